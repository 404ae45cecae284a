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
        let is_url = self
            .provider
            .parse::<http::Uri>()
            .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
        if !is_url && !self.provider.starts_with('/') {
            return Err("provider must be the absolute path of a program, or an http or https URL");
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
