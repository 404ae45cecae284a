//! Connections through an HTTP proxy with CONNECT, as `HTTPS_PROXY` and `NO_PROXY` ask for. TLS runs inside the tunnel.

use std::fmt::Display;
use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _, service_fn};

/// How long a proxy may take to connect to the target.
const TUNNEL_LIMIT: Duration = Duration::from_secs(15);
/// A proxy URL for the matcher that only evaluates `NO_PROXY`. Nothing connects to it.
const PLACEHOLDER: &str = "http://proxy.invalid";

/// An HTTP proxy, and the hosts that are reached without it.
#[derive(Debug)]
pub struct HttpProxy {
    /// `None` if the URL is invalid, which matters only once a host needs the proxy.
    proxy: Option<Intercept>,
    exceptions: Matcher,
}

impl HttpProxy {
    /// The proxy at `url`, which is `http://[USER:PASSWORD@]HOST:PORT`. `no_proxy` lists names, domains, addresses and ranges.
    #[must_use]
    pub fn new(url: &str, no_proxy: &str) -> Self {
        let proxy = Matcher::builder()
            .https(url.trim())
            .build_lossy()
            .intercept(&Uri::from_static("https://host"));
        let no_proxy = no_proxy.split([',', ' ']).map(|it| {
            if it == "*" {
                it
            } else {
                without_port(it.trim_start_matches('*'))
            }
        });
        // An unescaped character ends the URL's authority, and part of the password would then count as the host.
        let is_cut = url.rsplit_once('@').is_some_and(|(start, _)| {
            start
                .trim()
                .trim_start_matches("http://")
                .contains(['/', '?', '#'])
        });
        Self {
            proxy: proxy.filter(|it| {
                !is_cut
                    && it.uri().scheme_str() == Some("http")
                    && !it.uri().to_string().contains('@')
            }),
            exceptions: Matcher::builder()
                .https(PLACEHOLDER)
                .no(Vec::from_iter(no_proxy).join(","))
                .build_lossy(),
        }
    }

    /// The values of `HTTPS_PROXY` and `NO_PROXY`, in upper or lower case. An empty variable counts as unset.
    pub fn variables(get: impl Fn(&str) -> Option<String>) -> [Option<String>; 2] {
        ["HTTPS_PROXY", "NO_PROXY"].map(|name| {
            [name.to_owned(), name.to_lowercase()]
                .iter()
                .find_map(|name| get(name).filter(|it| !it.is_empty()))
        })
    }

    /// The proxy's `HOST:PORT`.
    ///
    /// # Errors
    /// If the URL is invalid. The error does not quote the URL, which may hold a password.
    pub fn address(&self) -> io::Result<String> {
        let uri = self.intercept()?.uri();
        Ok(format!(
            "{}:{}",
            uri.host().unwrap_or_default(),
            uri.port_u16().unwrap_or(80)
        ))
    }

    fn intercept(&self) -> io::Result<&Intercept> {
        self.proxy.as_ref().ok_or_else(|| {
            io::Error::other("the proxy's URL must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with special characters in the password percent-encoded")
        })
    }

    /// Whether connections to `target`, a `HOST:PORT`, use the proxy. Connections to loopback never do.
    #[must_use]
    pub fn applies_to(&self, target: &str) -> bool {
        https(target).is_ok_and(|uri| {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let is_local = host == "localhost"
                || host.ends_with(".localhost")
                || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
            !is_local && self.exceptions.intercept(&uri).is_some()
        })
    }

    /// Asks the proxy to connect to `target`, a `HOST:PORT`. `connect` opens the connection to the proxy's own `HOST:PORT`.
    ///
    /// # Errors
    /// If the URL is invalid, or the proxy is unreachable, refuses, or does not answer in time.
    pub async fn tunnel<F, E>(
        &self,
        target: &str,
        connect: impl FnOnce(String) -> F,
    ) -> io::Result<TcpStream>
    where
        F: Future<Output = Result<TcpStream, E>>,
        E: Display,
    {
        let (proxy, address) = (self.intercept()?, self.address()?);
        let stream = connect(address.clone()).await.map_err(|error| {
            io::Error::other(format!("the proxy {address} is not reachable ({error})"))
        })?;
        let mut stream = Some(TokioIo::new(stream));
        let connected = service_fn(move |_| {
            ready(
                stream
                    .take()
                    .ok_or(io::Error::from(io::ErrorKind::NotConnected)),
            )
        });
        let mut tunnel = Tunnel::new(proxy.uri().clone(), connected);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        let why = match tokio::time::timeout(TUNNEL_LIMIT, tunnel.oneshot(https(target)?)).await {
            Ok(Ok(stream)) => return Ok(stream.into_inner()),
            // The error's type is private, so only its text tells the causes apart.
            Ok(Err(error)) if error.to_string().contains("authorization required") => {
                "it asks for a user name and password, or rejects those in its URL"
            }
            Ok(Err(_)) => {
                "it rejects the password, does not allow that host and port, or does not reach them"
            }
            Err(_) => "it does not answer",
        };
        Err(io::Error::other(format!(
            "the proxy {address} did not connect to {target}: {why}"
        )))
    }
}

/// The host of an entry of `NO_PROXY`. An IPv6 address also loses its brackets, which the matcher does not accept.
fn without_port(host: &str) -> &str {
    if let Some((address, _)) = host.strip_prefix('[').and_then(|it| it.split_once(']')) {
        return address;
    }
    host.split_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(host, |(host, _)| host)
}

fn https(target: &str) -> io::Result<Uri> {
    format!("https://{target}")
        .parse()
        .map_err(io::Error::other)
}

/// Opens the TCP connection below a request.
pub(crate) type Connector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, BoxError>;

/// A connector that uses the proxy of this process's environment for `https://` endpoints.
pub(crate) fn connector(direct: HttpConnector) -> Connector {
    let [url, no_proxy] = HttpProxy::variables(|name| std::env::var(name).ok());
    let proxy = url.map(|url| Arc::new(HttpProxy::new(&url, &no_proxy.unwrap_or_default())));
    BoxCloneSyncService::new(service_fn(move |uri: Uri| {
        let target = format!(
            "{}:{}",
            uri.host().unwrap_or_default(),
            uri.port_u16().unwrap_or(443)
        );
        let proxy = proxy
            .clone()
            .filter(|it| uri.scheme_str() == Some("https") && it.applies_to(&target));
        let direct = direct.clone();
        async move {
            let Some(proxy) = proxy else {
                return Ok(direct.oneshot(uri).await?);
            };
            let connect = |address| async move {
                let stream = direct.oneshot(format!("http://{address}").parse()?).await?;
                Ok::<_, BoxError>(stream.into_inner())
            };
            proxy.tunnel(&target, connect).await.map(TokioIo::new).map_err(|why| format!("{why}. The proxy comes from HTTPS_PROXY; to connect directly, add the host to NO_PROXY").into())
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_and_loopback_are_reached_directly() {
        let proxy = HttpProxy::new("proxy:3128", "10.0.0.0/8, .lan:6571,*.corp.example");
        for (target, applies) in [
            ("hq.example:443", true),
            ("192.168.1.1:6571", true),
            ("10.1.2.3:6571", false),
            ("node.lan:6571", false),
            ("node.corp.example:6571", false),
            ("127.0.0.1:6570", false),
            ("[::1]:6570", false),
            ("localhost:6570", false),
        ] {
            assert_eq!(proxy.applies_to(target), applies, "{target}");
        }
        assert!(!HttpProxy::new("proxy:3128", "*").applies_to("192.168.1.1:6571"));
    }

    #[test]
    fn no_proxy_takes_an_ipv6_address_with_brackets_and_a_port() {
        for entry in ["2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:6571"] {
            let proxy = HttpProxy::new("proxy:3128", entry);
            assert!(!proxy.applies_to("[2001:db8::1]:6571"), "{entry}");
            assert!(proxy.applies_to("[2001:db8::2]:6571"), "{entry}");
        }
    }

    #[test]
    fn an_invalid_url_is_not_quoted() {
        let address = |url| HttpProxy::new(url, "").address();
        assert_eq!(
            address("http://me:p%40ss@proxy:3128/").unwrap(),
            "proxy:3128"
        );
        for url in [
            "socks5://proxy:1080",
            "https://proxy",
            "http://me:p@secret@proxy:3128",
            "http://secret:123/x@proxy",
            "a b",
        ] {
            assert!(
                !address(url).unwrap_err().to_string().contains("secret"),
                "{url}"
            );
        }
    }
}
