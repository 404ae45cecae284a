//! Serves the two public documents of the cluster's OpenID Connect issuer.

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use quorate_services::task_access::{DISCOVERY_PATH, KEYS_PATH, TaskAccess};

use super::response_body::ResponseBody;
use crate::gateway::Gateway;

/// The document that the request asks for. `None` for any other request, and while the issuer is off.
pub(super) fn document(gateway: &Gateway, parts: &Parts) -> Option<Response<ResponseBody>> {
    // The issuer's URL may have a path of its own.
    let path = [DISCOVERY_PATH, KEYS_PATH]
        .into_iter()
        .find(|it| parts.method == Method::GET && parts.uri.path().ends_with(it))?;
    let issuer = TaskAccess::of(&gateway.consensus().state()).issuer?;
    let document = match path {
        DISCOVERY_PATH => issuer.discovery(),
        _ => issuer.key_set(gateway.keychain()).ok()?,
    };
    let mut response = Response::new(ResponseBody::Whole(document.to_string().into()));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Some(response)
}
