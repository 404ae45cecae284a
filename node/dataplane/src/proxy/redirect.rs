//! The responses to requests that a rule redirects.

use std::net::Ipv4Addr;
use std::sync::Arc;

use http::header::LOCATION;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};

use super::forward::Reply;
use super::forwarding::is_secure;
use super::frontend::{Action, Frontend};
use super::group::Group;
use super::headers;
use super::http::own;
use super::records::Redirect;
use super::rules::Router;

/// The redirect of a domain from HTTP to HTTPS.
pub(super) struct ToHttps {
    /// The domain's target group, which names the trusted proxies.
    pub(super) group: Arc<Group>,
    /// The rules of the HTTPS listener.
    pub(super) router: Arc<Router<Action>>,
}

impl ToHttps {
    /// Whether the request comes from a trusted proxy that has received it over HTTPS, so that a redirect would loop.
    pub(super) fn has_arrived(&self, peer: Ipv4Addr, head: &Parts) -> bool {
        let settings = self.group.settings.load();
        let mut trusted = settings.trusted_proxies.iter().flatten();
        head.headers
            .get(headers::FORWARDED_PROTO)
            .is_some_and(is_secure)
            && trusted.any(|range| range.contains(&peer))
    }
}

/// Redirects as a load balancer of AWS does.
pub(super) fn redirect(frontend: &Frontend, to: &Redirect, head: &Parts) -> Response<Reply> {
    let status = match &*to.status_code {
        "HTTP_301" => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::FOUND,
    };
    respond(frontend, status, headers::location(to, head, frontend))
}

/// Redirects a domain as Traefik does.
pub(super) fn redirect_to_https(frontend: &Frontend, head: &Parts) -> Response<Reply> {
    // After a 301, most clients repeat a POST as a GET.
    let status = match head.method {
        Method::GET | Method::HEAD => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::PERMANENT_REDIRECT,
    };
    let path = head
        .uri
        .path_and_query()
        .map(|it| it.as_str())
        .filter(|it| it.starts_with('/'));
    let location = format!(
        "https://{}{}",
        headers::host_name(&head.headers),
        path.unwrap_or("/")
    );
    respond(
        frontend,
        status,
        HeaderValue::from_bytes(location.as_bytes()).ok(),
    )
}

fn respond(
    frontend: &Frontend,
    status: StatusCode,
    location: Option<HeaderValue>,
) -> Response<Reply> {
    let Some(location) = location else {
        return own(frontend, StatusCode::BAD_REQUEST);
    };
    let mut response = own(frontend, status);
    response.headers_mut().insert(LOCATION, location);
    response
}
