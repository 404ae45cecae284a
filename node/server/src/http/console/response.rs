//! The console's responses, with their security headers.

use bytes::Bytes;
use http::StatusCode;
use http::header::{self, HeaderName, HeaderValue};
use http_body_util::Full;
use quorate_console::{Asset, ROOT};

use crate::http::response_body::ResponseBody;

pub(super) type Response = http::Response<ResponseBody>;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
    (header::CACHE_CONTROL, "no-store"),
];

pub(super) fn with_body(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body).into());
    *response.status_mut() = status;
    for (name, value) in HEADERS
        .into_iter()
        .chain([(header::CONTENT_TYPE, content_type)])
    {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(super) fn empty(status: StatusCode) -> Response {
    html(status, String::new())
}

pub(super) fn html(status: StatusCode, html: String) -> Response {
    with_body(status, "text/html; charset=utf-8", html.into())
}

/// The response for a terminal page. It allows inline styles, because xterm.js creates style elements.
pub(super) fn terminal(page: String) -> Response {
    let (mut response, policy) = (
        html(StatusCode::OK, page),
        POLICY.replace("style-src", "style-src 'unsafe-inline'"),
    );
    response.headers_mut().insert(
        header::CONTENT_SECURITY_POLICY,
        policy.parse().expect("it is ASCII"),
    );
    response
}

pub(super) fn download(text: String) -> Response {
    let mut response = with_body(StatusCode::OK, "text/plain; charset=utf-8", Bytes::new());
    // The length tells the browser if the download is cut off.
    response
        .headers_mut()
        .insert(header::CONTENT_LENGTH, text.len().into());
    *response.body_mut() = ResponseBody::Pieces(text.into());
    response.headers_mut().insert(
        header::CONTENT_DISPOSITION,
        HeaderValue::from_static("attachment"),
    );
    response
}

pub(super) fn refusal(status: StatusCode, message: &str) -> Response {
    html(status, quorate_console::refusal_page(message))
}

pub(super) fn asset(asset: &Asset) -> Response {
    let mut response = with_body(
        StatusCode::OK,
        asset.content_type,
        Bytes::from_static(asset.text.as_bytes()),
    );
    if asset.is_current {
        response.headers_mut().insert(
            header::CACHE_CONTROL,
            HeaderValue::from_static("max-age=31536000, immutable"),
        );
    }
    response
}

/// Redirects to `target`. A target outside the console is replaced by the console's start page.
pub(super) fn redirect(target: &str) -> Response {
    let location = HeaderValue::from_bytes(target.as_bytes())
        .ok()
        .filter(|_| target.starts_with(ROOT));
    let mut response = empty(StatusCode::SEE_OTHER);
    response.headers_mut().insert(
        header::LOCATION,
        location.unwrap_or(HeaderValue::from_static(ROOT)),
    );
    response
}
