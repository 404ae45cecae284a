//! An entry of the setting `scaling-groups`.

use quorate_controllers::machines::GroupLimits;
use serde::{Deserialize, Serialize};

use super::Span;

const MACHINES_MAX: usize = 10_000;

/// The provider that creates and destroys a group's machines, and the group's limits.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ScalingGroup {
    /// The absolute path of a program, or a URL.
    pub provider: String,
    /// The bearer token of requests to a URL.
    pub secret: Option<String>,
    #[serde(default)]
    min: usize,
    max: usize,
    join_timeout: Option<Span>,
    scale_in_after: Option<Span>,
}

impl ScalingGroup {
    pub(crate) fn limits(&self) -> GroupLimits {
        GroupLimits {
            min: self.min,
            max: self.max,
            join_timeout_ms: self.join_timeout.map_or(600_000, Span::as_millis),
            scale_in_after_ms: self.scale_in_after.map_or(900_000, Span::as_millis),
        }
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let url = self
            .provider
            .parse::<http::Uri>()
            .ok()
            .filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        if url.is_none() && !self.provider.starts_with('/') {
            return Err("provider must be the absolute path of a program, or an http or https URL");
        }
        if self
            .secret
            .as_ref()
            .is_some_and(|it| it.is_empty() || !it.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            return Err("secret must consist of printable ASCII characters, without spaces");
        }
        if url.is_some_and(|url| {
            !is_loopback(&url) && (url.scheme_str() != Some("https") || self.secret.is_none())
        }) {
            return Err(
                "a provider on another machine needs an https URL and a secret, because requests destroy machines and carry join tokens",
            );
        }
        if self.min > self.max || self.max > MACHINES_MAX {
            return Err("min must be at most max, and max at most 10000");
        }
        if !(1000..=86_400_000).contains(&self.limits().join_timeout_ms) {
            return Err("join-timeout must be between 1s and 24h");
        }
        Ok(())
    }
}

fn is_loopback(url: &http::Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_provider_needs_tls_and_a_secret() {
        for (provider, secret, is_accepted) in [
            ("/usr/bin/scale", None, true),
            ("http://127.0.0.1:8000/scale", None, true),
            ("http://[::1]/scale", None, true),
            ("https://machines.example/scale", Some("word"), true),
            ("https://machines.example/scale", Some("two words"), false),
            ("https://machines.example/scale", None, false),
            ("http://machines.example/scale", Some("word"), false),
        ] {
            let group: ScalingGroup = serde_json::from_value(
                serde_json::json!({"provider": provider, "secret": secret, "max": 1}),
            )
            .unwrap();
            assert_eq!(group.check().is_ok(), is_accepted, "{provider} {secret:?}");
        }
    }
}
