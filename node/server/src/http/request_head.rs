//! Reads where a request comes from, and which host it calls.

use http::request::Parts;

use super::connection::Origin;

pub(super) fn origin(parts: &Parts) -> Origin {
    *parts.extensions.get().expect("the connection adds it")
}

/// The host and port that the client says it has called.
pub(super) fn called_host(parts: &Parts) -> &str {
    let header = || parts.headers.get(http::header::HOST)?.to_str().ok();
    parts
        .uri
        .authority()
        .map(http::uri::Authority::as_str)
        .or_else(header)
        .unwrap_or_default()
}
