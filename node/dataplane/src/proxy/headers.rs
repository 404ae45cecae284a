//! What the proxy reads from and changes in the heads of requests and responses. Pure.

use std::borrow::Cow;
use std::net::SocketAddrV4;

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, Entry, HOST, SET_COOKIE, TE, TRANSFER_ENCODING,
    UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version};

use super::frontend::{ForwardedFor, Frontend};
use super::records::Redirect;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");

/// Leaves exactly one `Host`, the one that rules see; false if the request has none or several, or it is no host.
pub(super) fn settle_host(head: &mut Parts, local: SocketAddrV4) -> bool {
    let stated = head
        .uri
        .authority()
        .map(|authority| HeaderValue::from_str(authority.as_str()));
    let fallback = (head.version == Version::HTTP_10 && !head.headers.contains_key(HOST))
        .then(|| local.to_string().parse());
    if let Some(Ok(host)) = stated.or(fallback) {
        head.headers.insert(HOST, host);
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    let is_host = |host: &HeaderValue| {
        !host.is_empty()
            && host
                .as_bytes()
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(byte))
    };
    hosts.next().is_some_and(is_host) && hosts.next().is_none()
}

/// In lower case, without the port and the final dot.
pub(super) fn host_name(headers: &HeaderMap) -> Cow<'_, str> {
    let host = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default();
    let name = host
        .rsplit_once(':')
        .filter(|_| !host.ends_with(']'))
        .map_or(host, |(name, _)| name)
        .trim_end_matches('.');
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

/// Removes the headers that concern one connection only.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if headers.remove(TRANSFER_ENCODING).is_some() {
        headers.remove(CONTENT_LENGTH);
    }
    if let Entry::Occupied(entry) = headers.entry(CONNECTION) {
        let values: Vec<HeaderValue> = entry
            .remove_entry_mult()
            .1
            .filter(|value| value != "keep-alive")
            .collect();
        for name in values
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .map(str::trim)
        {
            // Rules were matched against the host.
            if !name.eq_ignore_ascii_case("host") {
                headers.remove(name);
            }
        }
    }
    for name in [KEEP_ALIVE, PROXY_CONNECTION, UPGRADE] {
        headers.remove(name);
    }
}

pub(super) fn is_websocket(headers: &HeaderMap) -> bool {
    headers
        .get(UPGRADE)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

pub(super) fn set_websocket(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Turns a client's head into the one for a target. `client` is its address as a header value.
pub(super) fn prepare(head: &mut Parts, frontend: &Frontend, (client, port): (&HeaderValue, u16)) {
    let headers = &mut head.headers;
    remove_hop_by_hop(headers);
    headers.remove(EXPECT);
    if headers.get(TE).is_some_and(|value| value != "trailers") {
        headers.remove(TE);
    }
    let Some(ingress) = &frontend.ingress else {
        return;
    };
    if ingress.drops_invalid_headers {
        let invalid = headers.keys().filter(|name| {
            !name
                .as_str()
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        });
        invalid
            .cloned()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|name| drop(headers.remove(name)));
    }
    match ingress.forwarded_for {
        ForwardedFor::Preserve => {}
        ForwardedFor::Remove => drop(headers.remove(FORWARDED_FOR)),
        ForwardedFor::Append { with_port } => {
            let own = with_port
                .then(|| {
                    format!("{}:{port}", client.to_str().unwrap_or_default())
                        .parse()
                        .ok()
                })
                .flatten();
            if headers.append(FORWARDED_FOR, own.unwrap_or_else(|| client.clone())) {
                join(headers, FORWARDED_FOR, b", ");
            }
        }
    }
    headers.insert(
        FORWARDED_PROTO,
        HeaderValue::from_static(if frontend.tls.is_some() {
            "https"
        } else {
            "http"
        }),
    );
    headers.insert(FORWARDED_PORT, ingress.port.clone());
}

/// Puts the host and the cookies where the target's version of HTTP has them.
pub(super) fn translate(head: &mut Parts, is_http2: bool, is_tls: bool) {
    if !is_http2 && head.version == Version::HTTP_2 {
        join(&mut head.headers, COOKIE, b"; ");
    }
    head.version = if is_http2 {
        Version::HTTP_2
    } else {
        Version::HTTP_11
    };
    if is_http2 || head.uri.authority().is_some() {
        let mut parts = http::uri::Parts::default();
        parts.path_and_query = head.uri.path_and_query().cloned();
        if is_http2 {
            parts.authority = head
                .headers
                .remove(HOST)
                .and_then(|host| Authority::try_from(host.as_bytes()).ok());
            parts.scheme = Some(if is_tls { Scheme::HTTPS } else { Scheme::HTTP });
        }
        head.uri = Uri::from_parts(parts).unwrap_or_default();
    }
}

fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    let values: Vec<&[u8]> = headers
        .get_all(&name)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if values.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&values.join(separator))
    {
        headers.insert(name, joined);
    }
}

/// The token in one of the proxy's own cookies.
pub(super) fn cookie(headers: &HeaderMap, name: &str) -> Option<u64> {
    let mut pairs = headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| {
        u64::from_str_radix(
            str::from_utf8(pair)
                .ok()?
                .trim()
                .strip_prefix(name)?
                .strip_prefix('=')?,
            16,
        )
        .ok()
    })
}

pub(super) fn set_cookie(headers: &mut HeaderMap, name: &str, token: u64, seconds: u32) {
    headers.extend(
        format!("{name}={token:016x}; Max-Age={seconds}; Path=/; HttpOnly")
            .parse()
            .map(|value| (SET_COOKIE, value)),
    );
}

pub(super) fn sets_cookie(headers: &HeaderMap, name: &str) -> bool {
    headers.get_all(SET_COOKIE).iter().any(|value| {
        value
            .as_bytes()
            .strip_prefix(name.as_bytes())
            .is_some_and(|rest| rest.starts_with(b"="))
    })
}

/// `None` if the result is no header value. What a placeholder inserts is not expanded again.
pub(super) fn location(
    redirect: &Redirect,
    head: &Parts,
    frontend: &Frontend,
) -> Option<HeaderValue> {
    let (host, port) = (host_name(&head.headers), frontend.port.to_string());
    let values = [
        (
            "protocol}",
            if frontend.tls.is_some() {
                "https"
            } else {
                "http"
            },
        ),
        ("host}", &host),
        ("port}", &port),
        (
            "path}",
            head.uri.path().strip_prefix('/').unwrap_or_default(),
        ),
        ("query}", head.uri.query().unwrap_or_default()),
    ];
    let expand = |template: &str| {
        let mut pieces = template.split("#{");
        let first = pieces.next().unwrap_or_default().to_owned();
        pieces.fold(first, |text, piece| {
            match values
                .iter()
                .find_map(|(name, value)| Some((value, piece.strip_prefix(name)?)))
            {
                Some((value, rest)) => text + value + rest,
                None => text + "#{" + piece,
            }
        })
    };
    let query = expand(&redirect.query);
    let (protocol, mark) = (
        expand(&redirect.protocol).to_lowercase(),
        if query.is_empty() { "" } else { "?" },
    );
    format!(
        "{protocol}://{}:{}{}{mark}{query}",
        expand(&redirect.host),
        expand(&redirect.port),
        expand(&redirect.path)
    )
    .parse()
    .ok()
}
