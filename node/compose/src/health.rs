//! The health check of a service.

use quorate_resources::task_definition::HealthCheck;

use super::Reader;
use super::item::{Item, Result};

/// Compose's default timeout of a health check. ECS's default is 5 seconds.
const TIMEOUT_S: i64 = 30;

impl Reader {
    /// Translates `healthcheck`. Timings are clamped to ECS's ranges, and exact values that differ are stored in the extensions.
    ///
    /// The image's own check is used only if the Compose file asks for it. That check often fails in a worker that shares a web
    /// server's image, and ECS replaces an unhealthy task.
    pub(super) fn health_check(
        &mut self,
        mut item: Item,
        is_awaited: bool,
    ) -> Result<Option<HealthCheck>> {
        let test = item.take("test");
        let command = match test.value.as_str() {
            Some(line) => vec!["CMD-SHELL".to_owned(), line.to_owned()],
            None => test
                .items()
                .iter()
                .map(|word| Ok(word.text()?.unwrap_or_default()))
                .collect::<Result<_>>()?,
        };
        if item.take("disable").is_true()? || command == ["NONE"] {
            return if is_awaited {
                Err(item
                    .error("the health check is disabled, but another service waits until this service is healthy"))
            } else {
                Ok(None)
            };
        }
        self.extensions.image_health_check = command.is_empty()
            && (is_awaited || item.value.as_object().is_some_and(|it| !it.is_empty()));
        let mut check = HealthCheck {
            command: command.clone(),
            timeout: Some(TIMEOUT_S),
            ..HealthCheck::default()
        };
        let exact = &mut self.extensions.health_timing;
        for (key, member, (min, max), exact) in [
            (
                "interval",
                &mut check.interval,
                (5, 300),
                &mut exact.interval_ms,
            ),
            (
                "timeout",
                &mut check.timeout,
                (2, 60),
                &mut exact.timeout_ms,
            ),
            (
                "start_period",
                &mut check.start_period,
                (0, 300),
                &mut exact.start_period_ms,
            ),
            ("retries", &mut check.retries, (1, 10), &mut exact.retries),
        ] {
            let (value, unit) = if key == "retries" {
                (item.take(key).parse("a number")?, 1)
            } else {
                (item.take(key).milliseconds()?, 1000)
            };
            if let Some(value) = value.filter(|it| *it > 0) {
                let allowed = value.div_ceil(unit).clamp(min, max);
                *member = Some(allowed.into());
                *exact = (command.is_empty() || allowed * unit != value).then_some(value);
            }
        }
        self.project.notes.rest(item);
        Ok((!command.is_empty()).then_some(check))
    }
}
