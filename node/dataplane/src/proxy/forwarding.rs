//! The headers that tell an application behind a domain who its client is. Applications base sign-in limits and bans on them, so only
//! the proxy and the proxies that it trusts may set them. Does no I/O.

use std::net::{IpAddr, Ipv4Addr};

use http::header::{FORWARDED, HOST};
use http::{HeaderMap, HeaderName, HeaderValue};
use ipnet::Ipv4Net;

use super::headers::{FORWARDED_FOR, FORWARDED_PORT, FORWARDED_PROTO};

const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// The request as the first trusted proxy received it.
pub(super) struct Original {
    client: IpAddr,
    /// The headers in which a trusted proxy has described that request.
    described: Vec<(HeaderName, HeaderValue)>,
}

/// Whether the header describes the original request. CGI and WSGI do not tell an underscore from a hyphen.
fn is_forwarding(name: &HeaderName) -> bool {
    let text = name.as_str();
    name == FORWARDED
        || text.starts_with('x') && {
            let text = text.replace('_', "-");
            text.starts_with("x-forwarded-") || REAL_IP == text.as_str()
        }
}

/// Whether a value of `X-Forwarded-Proto` names a scheme with TLS.
pub(super) fn is_secure(scheme: &HeaderValue) -> bool {
    [&b"https"[..], b"wss"]
        .iter()
        .any(|it| scheme.as_bytes().eq_ignore_ascii_case(it))
}

/// Removes the forwarding headers that `peer` may not set, and returns what the others say.
pub(super) fn take(headers: &mut HeaderMap, peer: Ipv4Addr, trusted: &[Ipv4Net]) -> Original {
    let is_trusted = |address: &IpAddr| matches!(address, IpAddr::V4(it) if trusted.iter().any(|range| range.contains(it)));
    let peer = IpAddr::from(peer);
    let is_refused = |name: &&HeaderName| {
        is_forwarding(name) && (!is_trusted(&peer) || name.as_str().contains('_'))
    };
    for name in Vec::from_iter(headers.keys().filter(is_refused).cloned()) {
        headers.remove(name);
    }
    // Each proxy appends its own peer, so the entries before the last untrusted address may be the client's invention.
    let list = if headers.contains_key(FORWARDED_FOR) {
        FORWARDED_FOR
    } else {
        REAL_IP
    };
    let entries = headers
        .get_all(list)
        .into_iter()
        .rev()
        .flat_map(|it| it.to_str().unwrap_or_default().rsplit(','));
    let mut client = peer;
    for address in entries.map_while(|it| it.trim().parse().ok()) {
        if is_trusted(&client) {
            client = address;
        }
    }
    let given = |name: HeaderName| Some((name.clone(), headers.get(name)?.clone()));
    let scheme = given(FORWARDED_PROTO);
    let usual_port = scheme
        .as_ref()
        .map(|(_, it)| (FORWARDED_PORT, if is_secure(it) { 443 } else { 80 }.into()));
    let described = [
        scheme,
        given(FORWARDED_PORT).or(usual_port),
        given(FORWARDED_HOST),
    ];
    Original {
        client,
        described: described.into_iter().flatten().collect(),
    }
}

impl Original {
    /// Sets the headers. Call this after the headers of a load balancer have been set.
    pub(super) fn write(self, headers: &mut HeaderMap) {
        if let Some(host) = headers.get(HOST).cloned() {
            headers.insert(FORWARDED_HOST, host);
        }
        let client = self
            .client
            .to_string()
            .parse()
            .expect("an address is a header value");
        for (name, value) in self.described.into_iter().chain([(REAL_IP, client)]) {
            headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The forwarding headers of a request from `peer`, where 10.0.0.0/8 is trusted.
    fn forwarded(peer: [u8; 4], sent: &[(&'static str, &'static str)]) -> String {
        let all = sent.iter().chain(&[("host", "shop.example")]);
        let mut headers = HeaderMap::from_iter(all.map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        }));
        take(&mut headers, peer.into(), &["10.0.0.0/8".parse().unwrap()]).write(&mut headers);
        let mut lines = Vec::from_iter(
            headers
                .iter()
                .filter(|it| is_forwarding(it.0))
                .map(|(name, value)| format!("{name}={}", value.to_str().unwrap())),
        );
        lines.sort();
        lines.join(" ")
    }

    #[test]
    fn a_client_chooses_none_of_the_headers() {
        let sent = [
            ("x-real-ip", "10.0.0.1"),
            ("x_real_ip", "10.0.0.1"),
            ("x-forwarded-for", "10.0.0.1"),
            ("x-forwarded-host", "other"),
            ("x-forwarded-prefix", "/x"),
            ("forwarded", "for=10.0.0.1"),
        ];
        assert_eq!(
            forwarded([203, 0, 113, 9], &sent),
            "x-forwarded-host=shop.example x-real-ip=203.0.113.9"
        );
    }

    #[test]
    fn a_trusted_proxy_names_the_client_and_the_scheme() {
        let sent = [
            ("x-real-ip", "10.9.9.9"),
            ("x-forwarded-for", "10.9.9.9, 2001:db8::1, 10.0.0.2"),
            ("x-forwarded-proto", "https"),
        ];
        assert_eq!(
            forwarded([10, 0, 0, 1], &sent),
            "x-forwarded-for=10.9.9.9, 2001:db8::1, 10.0.0.2 x-forwarded-host=shop.example x-forwarded-port=443 x-forwarded-proto=https x-real-ip=2001:db8::1"
        );
    }
}
