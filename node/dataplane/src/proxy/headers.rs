//! What the proxy reads from and changes in the heads of requests and responses. Does no I/O.

use std::borrow::Cow;
use std::net::SocketAddrV4;

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, Entry, HOST, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version};
use quorate_resources::CONSOLE_COOKIE_PREFIX;

use super::frontend::{ForwardedFor, Frontend};
use super::records::Redirect;
use super::tls::Session;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(super) const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
pub(super) const TRACE_ID: HeaderName = HeaderName::from_static("x-amzn-trace-id");
/// ALB's limits: a longer trace is replaced, and more addresses in `X-Forwarded-For` are refused.
const TRACE_MAX_BYTES: usize = 7 << 10;
const HOPS_MAX: usize = 30;

/// Normalizes the request to the single `Host` header that rules match. Returns false if the host is missing, repeated or invalid.
pub(super) fn normalize_host(head: &mut Parts, local: SocketAddrV4) -> bool {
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

/// The request's host name in lower case, without the port and the final dot.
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

pub(super) fn host_port(headers: &HeaderMap, is_tls: bool) -> u16 {
    let stated = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok()?.rsplit_once(':')?.1.parse().ok());
    stated.unwrap_or(if is_tls { 443 } else { 80 })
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
            // Keep `Host`, because rules were matched against it.
            if !name.eq_ignore_ascii_case("host") {
                headers.remove(name);
            }
        }
    }
    for name in [KEEP_ALIVE, PROXY_CONNECTION, UPGRADE] {
        headers.remove(name);
    }
}

/// The protocol to which the client may switch: WebSocket, or with `allows_any` everything but HTTP. Requests inside another HTTP
/// connection would bypass the listener's rules.
pub(super) fn upgrade(headers: &HeaderMap, allows_any: bool) -> Option<HeaderValue> {
    let protocols = headers.get(UPGRADE)?;
    let is_http = |name: &str| {
        ["h2", "http/", "tls/"]
            .iter()
            .any(|it| name.trim().starts_with(it))
    };
    let names = protocols.to_str().ok()?.to_ascii_lowercase();
    (names == "websocket" || allows_any && !names.split(',').any(is_http))
        .then(|| protocols.clone())
}

pub(super) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// Normalizes `Content-Length` (RFC 9110, section 8.6). hyper accepts a repeated length and a length in a 204, but HTTP/2 clients do not.
pub(super) fn repair_length(headers: &mut HeaderMap, status: http::StatusCode) {
    let Entry::Occupied(mut length) = headers.entry(CONTENT_LENGTH) else {
        return;
    };
    if status == http::StatusCode::NO_CONTENT {
        length.remove();
    } else if length.iter().count() > 1 || length.get().as_bytes().contains(&b',') {
        let first = length
            .get()
            .as_bytes()
            .split(|byte| *byte == b',')
            .next()
            .unwrap_or_default();
        if let Ok(first) = HeaderValue::from_bytes(first.trim_ascii()) {
            length.insert(first);
        }
    }
}

/// Rewrites a client's request head for the target. `client` is the client's address as a header value.
pub(super) fn prepare(
    head: &mut Parts,
    frontend: &Frontend,
    (client, port): (&HeaderValue, u16),
    tls: Option<Session>,
) {
    let headers = &mut head.headers;
    // The console sets its cookies for this path, so browsers send them with no other request.
    if head.uri.path().starts_with("/console") {
        remove_console_cookies(headers);
    }
    // Keep `TE: trailers`, which gRPC servers require. Clients must list it in `Connection`, so it would be removed as hop-by-hop.
    let trailers = headers.remove(TE).filter(|value| value == "trailers");
    remove_hop_by_hop(headers);
    headers.remove(EXPECT);
    if let Some(value) = trailers {
        headers.insert(TE, value);
    }
    let Some(ingress) = &frontend.ingress else {
        return;
    };
    if ingress.drops_invalid_headers {
        remove_invalid_headers(headers);
    }
    match ingress.forwarded_for {
        ForwardedFor::Preserve => {}
        ForwardedFor::Remove => drop(headers.remove(FORWARDED_FOR)),
        ForwardedFor::Append { with_port } => {
            let with_its_port = || {
                format!("{}:{port}", client.to_str().unwrap_or_default())
                    .parse()
                    .ok()
            };
            let entry = if with_port { with_its_port() } else { None };
            let had_earlier_value =
                headers.append(FORWARDED_FOR, entry.unwrap_or_else(|| client.clone()));
            if had_earlier_value {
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
    if let Some(names) = &ingress.tls_headers {
        let values = tls.map(|tls| {
            [if tls.is_tls13 { "TLSv1.3" } else { "TLSv1.2" }, tls.cipher]
                .map(HeaderValue::from_static)
        });
        names.iter().for_each(|name| drop(headers.remove(name)));
        headers.extend(names.iter().cloned().zip(values.into_iter().flatten()));
    }
}

/// Removes the headers whose names have a character other than a letter, a digit or a hyphen.
fn remove_invalid_headers(headers: &mut HeaderMap) {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let invalid = headers
        .keys()
        .filter(|name| !name.as_str().bytes().all(is_valid));
    for name in Vec::from_iter(invalid.cloned()) {
        headers.remove(name);
    }
}

/// Browsers send a host's cookies to all its ports, so an application on a node's machine would get the console's session.
fn remove_console_cookies(headers: &mut HeaderMap) {
    let lines = headers.get_all(COOKIE).iter();
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let (removed, kept): (Vec<_>, Vec<_>) = cookies
        .map(<[u8]>::trim_ascii)
        .partition(|cookie| cookie.starts_with(CONSOLE_COOKIE_PREFIX.as_bytes()));
    if removed.is_empty() {
        return;
    }
    match HeaderValue::from_bytes(&kept.join(&b"; "[..])) {
        Ok(rest) if !rest.is_empty() => drop(headers.insert(COOKIE, rest)),
        Ok(_) | Err(_) => drop(headers.remove(COOKIE)),
    }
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

/// Sets `X-Amzn-Trace-Id`: starts a trace, or adds this hop to the client's trace.
pub(super) fn trace(headers: &mut HeaderMap, now_s: i64, random: [u8; 12]) {
    let given = headers
        .get(TRACE_ID)
        .filter(|value| value.len() <= TRACE_MAX_BYTES)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let fields = given
        .split(';')
        .map(str::trim)
        .filter(|field| field.contains('=') && !field.starts_with("Self="));
    let mut text = Vec::with_capacity(40 + given.len());
    text.extend(if fields.clone().any(|field| field.starts_with("Root=")) {
        b"Self=1"
    } else {
        b"Root=1"
    });
    for number in [&(now_s as u32).to_be_bytes()[..], &random] {
        text.push(b'-');
        text.extend(
            number
                .iter()
                .flat_map(|byte| [byte >> 4, byte & 15])
                .map(|digit| b"0123456789abcdef"[usize::from(digit)]),
        );
    }
    for field in fields {
        text.push(b';');
        text.extend(field.as_bytes());
    }
    if let Ok(value) = HeaderValue::from_maybe_shared(bytes::Bytes::from(text)) {
        headers.insert(TRACE_ID, value);
    }
}

/// Whether the request has passed so many proxies that it is probably in a loop.
pub(super) fn has_too_many_hops(headers: &HeaderMap) -> bool {
    headers
        .get_all(FORWARDED_FOR)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .count()
        > HOPS_MAX
}

/// Builds a redirect's `Location`; `None` if it is not a valid header value. Inserted values are not expanded again.
pub(super) fn location(
    redirect: &Redirect,
    head: &Parts,
    frontend: &Frontend,
) -> Option<HeaderValue> {
    let (host, port) = (host_name(&head.headers), frontend.port.to_string());
    // A template is split at each `#{`, so a placeholder's name is matched together with its closing brace.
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
    let location = format!(
        "{protocol}://{}:{}{}{mark}{query}",
        expand(&redirect.host),
        expand(&redirect.port),
        expand(&redirect.path)
    );
    // A request's path and query can contain UTF-8, which `from_str` rejects.
    HeaderValue::from_bytes(location.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_application_does_not_get_the_consoles_session() {
        for (lines, expected) in [
            (["a=1; quorate-12=secret", "b=2"], Some("a=1; b=2")),
            (["quorate-12=secret", "quorate-sign-in=x"], None),
        ] {
            let mut headers =
                HeaderMap::from_iter(lines.map(|line| (COOKIE, line.parse().unwrap())));
            remove_console_cookies(&mut headers);
            let left = Vec::from_iter(headers.values().map(|line| line.to_str().unwrap()));
            assert_eq!(left, Vec::from_iter(expected));
        }
    }

    #[test]
    fn a_trace_keeps_its_root_and_fields_and_gets_this_hop() {
        let (id, long) = (
            "1-000000ff-1a1a1a1a1a1a1a1a1a1a1a1a",
            format!("Root={}", "a".repeat(8000)),
        );
        for (given, expected) in [
            ("", "Root=ID"),
            ("Root=r;App=a", "Self=ID;Root=r;App=a"),
            ("Self=s;Root=r", "Self=ID;Root=r"),
            (&long, "Root=ID"),
        ] {
            let mut headers = HeaderMap::from_iter([(TRACE_ID, given.parse().unwrap())]);
            trace(&mut headers, 255, [0x1a; 12]);
            assert_eq!(headers[TRACE_ID], expected.replace("ID", id));
        }
    }
}
