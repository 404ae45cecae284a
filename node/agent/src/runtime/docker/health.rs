//! Converts health checks to Docker's configuration, and Docker's results to health statuses. The engine runs the checks.

use std::time::Duration;

use super::api::{
    ContainerState, ContainerSummary, HealthConfig, HealthStatusEnum, InspectImageOptions,
};
use crate::runtime::{Health, HealthCheck, HealthStatus};

/// Docker's default number of retries.
pub(super) const DEFAULT_RETRIES: i64 = 3;
const NANO_PER_S: i64 = 1_000_000_000;
/// The shortest start period that Docker accepts. Zero would mean "use the image's value".
const NO_START_PERIOD_NANO: i64 = 1_000_000;

/// Docker's configuration for `check`. `None` explicitly disables the image's own check, which ECS does not run.
pub(super) fn config(check: Option<&HealthCheck>) -> HealthConfig {
    let Some(check) = check else {
        return HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..Default::default()
        };
    };
    let nano = |seconds: u64| {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        Some(seconds.saturating_mul(NANO_PER_S))
    };
    HealthConfig {
        test: Some(check.command.clone()),
        interval: nano(check.interval_s),
        timeout: nano(check.timeout_s),
        retries: i64::try_from(check.retries).ok(),
        start_period: nano(check.start_period_s).map(|period| period.max(NO_START_PERIOD_NANO)),
        ..Default::default()
    }
}

/// Like [`config`], with Quorate's extensions to the task definition applied. The engine takes unset values from the image.
pub(super) fn extended(
    check: Option<&HealthCheck>,
    extensions: &quorate_resources::extensions::Extensions,
) -> HealthConfig {
    let (base, timing) = (
        if extensions.image_health_check && check.is_none() {
            HealthConfig::default()
        } else {
            config(check)
        },
        &extensions.health_timing,
    );
    let nano = |ms: Option<u32>| ms.map(|ms| i64::from(ms) * (NANO_PER_S / 1000));
    HealthConfig {
        interval: nano(timing.interval_ms).or(base.interval),
        timeout: nano(timing.timeout_ms).or(base.timeout),
        start_period: nano(timing.start_period_ms).or(base.start_period),
        retries: timing.retries.map(i64::from).or(base.retries),
        ..base
    }
}

/// The time in which all retries of a check time out. Docker's default for the interval and for the timeout is 30 seconds.
pub(super) fn time_to_notice_hang(check: &HealthConfig) -> Duration {
    let or = |value: Option<i64>, default: i64| {
        value.filter(|it| *it > 0).unwrap_or(default).unsigned_abs()
    };
    let attempt_ns = or(check.interval, 30 * NANO_PER_S) + or(check.timeout, 30 * NANO_PER_S);
    Duration::from_nanos(attempt_ns.saturating_mul(or(check.retries, DEFAULT_RETRIES)))
}

impl super::Docker {
    /// Fails if the image has no `HEALTHCHECK`, because the task would then never become healthy.
    pub(super) async fn require_health_check(&self, image: &str) -> Result<(), String> {
        let found = self
            .engine
            .inspect_image(image, None::<InspectImageOptions>)
            .await
            .map_err(|error| super::api::text(&error))?;
        let test = found
            .config
            .and_then(|it| it.healthcheck?.test)
            .unwrap_or_default();
        (test.len() > 1).then_some(()).ok_or_else(|| {
            format!("the container needs a health check, and the image {image} has no HEALTHCHECK")
        })
    }
}

/// Parses the health from a listing's status text, such as `Up 5 minutes (healthy)`, which all engine versions have. `None`
/// without a check.
pub(super) fn of_summary(summary: &ContainerSummary) -> Option<HealthStatus> {
    let (_, health) = summary.status.as_deref()?.rsplit_once('(')?;
    match health.trim_end_matches(')') {
        "health: starting" => Some(HealthStatus::Unknown),
        "healthy" => Some(HealthStatus::Healthy),
        "unhealthy" => Some(HealthStatus::Unhealthy),
        _ => None,
    }
}

/// The health of an inspected container, with the output of its latest check.
pub(super) fn of_state(state: &ContainerState, retries: i64) -> Health {
    let Some(health) = &state.health else {
        return Health::default();
    };
    let status = match health.status {
        Some(HealthStatusEnum::HEALTHY) => HealthStatus::Healthy,
        // After a pause, the engine reports "unhealthy" until the next check passes. Ignore that.
        Some(HealthStatusEnum::UNHEALTHY) if health.failing_streak.unwrap_or(0) < retries => {
            if health
                .log
                .iter()
                .flatten()
                .any(|run| run.exit_code == Some(0))
            {
                HealthStatus::Healthy
            } else {
                HealthStatus::Unknown
            }
        }
        Some(HealthStatusEnum::UNHEALTHY) => HealthStatus::Unhealthy,
        Some(HealthStatusEnum::STARTING | HealthStatusEnum::NONE | HealthStatusEnum::EMPTY)
        | None => HealthStatus::Unknown,
    };
    let newest = health.log.iter().flatten().next_back();
    let output = newest.and_then(|run| run.output.as_deref()).unwrap_or("");
    Health::new(status, output.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_tell_health_behind_the_time() {
        let of = |status: &str| {
            of_summary(&ContainerSummary {
                status: Some(status.to_owned()),
                ..Default::default()
            })
        };
        assert_eq!(of("Up 5 minutes"), None);
        assert_eq!(of("Up 5 minutes (Paused)"), None);
        assert_eq!(of("Exited (0) 3 seconds ago"), None);
        assert_eq!(
            of("Up 1 second (health: starting)"),
            Some(HealthStatus::Unknown)
        );
        assert_eq!(of("Up 2 days (healthy)"), Some(HealthStatus::Healthy));
        assert_eq!(of("Up 2 days (unhealthy)"), Some(HealthStatus::Unhealthy));
    }

    #[test]
    fn the_images_own_check_and_start_period_count_for_nothing() {
        assert_eq!(config(None).test, Some(vec!["NONE".to_owned()]));
        let check = HealthCheck {
            command: vec!["CMD".to_owned(), "true".to_owned()],
            interval_s: 30,
            timeout_s: 5,
            retries: 3,
            start_period_s: 0,
        };
        let told = config(Some(&check));
        assert_eq!(told.interval, Some(30 * NANO_PER_S));
        assert_eq!(told.start_period, Some(NO_START_PERIOD_NANO));
    }
}
