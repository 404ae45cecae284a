//! What the scheduler needs to know of log groups and alarms, which are rows of the generic table, and a container's `awslogs` options.

use std::collections::BTreeMap;

use quorate_resources::Resource;
use quorate_resources::cloudwatch::{Alarm, AlarmState};
use serde::{Deserialize, Serialize};

use crate::table::Table;
use crate::time::Millis;

/// The kind of a log group. Its id is its name.
pub const LOG_GROUP: &str = "logs:log-group";
/// The kind of a metric alarm.
pub const ALARM: &str = Alarm::KIND;
/// The attribute of an agent that collects logs.
pub const AWSLOGS_CAPABILITY: &str = "com.amazonaws.ecs.capability.logging-driver.awslogs";

/// The maximum delay between the end of a period and the change of an alarm's state.
const EVALUATION_DELAY_MS: u64 = 20_000;

/// `deploymentConfiguration.earlySuccessCriteria`, if it is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlySuccess {
    /// The percentage of the desired count that must be healthy.
    pub healthy_percent: u64,
    /// `true` for `BLOCKING`, `false` for `DEFERRED`.
    pub waits_for_old_tasks: bool,
}

/// `deploymentConfiguration.alarms`, if it is enabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentAlarms {
    /// The alarms' names. The alarms need not exist.
    pub names: Vec<String>,
    /// Whether a firing alarm rolls back to the last completed deployment.
    pub rollback: bool,
}

impl DeploymentAlarms {
    /// The first alarm that has fired since a deployment began. One that fired earlier does not count, so that a fix can be deployed.
    pub(crate) fn fired_since(&self, table: &Table, began: Millis) -> Option<&str> {
        let has_fired = |alarm: Alarm| {
            alarm.status.state_value == AlarmState::Alarm
                && alarm.status.state_transitioned_timestamp > began.as_epoch_seconds()
        };
        self.names
            .iter()
            .map(String::as_str)
            .find(|name| table.read::<Alarm>(name).is_some_and(has_fired))
    }

    /// How long the new tasks must run until every alarm has been evaluated on their figures alone.
    pub(crate) fn bake_ms(&self, table: &Table) -> u64 {
        let alarms = self
            .names
            .iter()
            .filter_map(|name| table.read::<Alarm>(name));
        alarms
            .map(|alarm| {
                (alarm.period_s() * (alarm.condition.evaluation_periods + 1)).unsigned_abs() * 1000
                    + EVALUATION_DELAY_MS
            })
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn missing<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a String> {
        self.names
            .iter()
            .filter(|name| table.read::<Alarm>(name).is_none())
    }

    /// The reason of a deployment that the alarm ended.
    #[must_use]
    pub fn failure_reason(name: &str) -> String {
        format!("ECS deployment failed: alarm detected: {name}")
    }
}

/// The options of the `awslogs` driver that decide where lines go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Awslogs {
    /// `awslogs-group`.
    pub group: String,
    /// `awslogs-stream-prefix`; may be empty.
    pub stream_prefix: String,
    /// `awslogs-create-group`.
    pub creates_group: bool,
    /// The text that describes the group as missing, shown for a task while the group does not exist.
    pub(crate) missing_group: String,
}

impl Awslogs {
    /// The options that are applied, or that always hold here: logs have one region, and collecting them never blocks.
    pub(crate) const OPTIONS: [&str; 8] = [
        "awslogs-create-group",
        "awslogs-datetime-format",
        "awslogs-group",
        "awslogs-multiline-pattern",
        "awslogs-region",
        "awslogs-stream-prefix",
        "max-buffer-size",
        "mode",
    ];

    pub(crate) fn of(options: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| options.get(name).cloned().unwrap_or_default();
        let group = text("awslogs-group");
        Self {
            missing_group: format!("the log group {group:?}, which does not exist"),
            group,
            stream_prefix: text("awslogs-stream-prefix"),
            creates_group: matches!(
                text("awslogs-create-group").to_ascii_lowercase().as_str(),
                "true" | "t" | "1"
            ),
        }
    }

    /// The regular expression of a line that begins an event. The datetime format wins, as in Docker.
    pub(crate) fn multiline_pattern(options: &BTreeMap<String, String>) -> Option<String> {
        let text = |name: &str| {
            options
                .get(name)
                .map(String::as_str)
                .filter(|text| !text.is_empty())
        };
        text("awslogs-datetime-format")
            .map(datetime_pattern)
            .or_else(|| text("awslogs-multiline-pattern").map(str::to_owned))
    }
}

/// Replaces strftime's conversions. The rest of the format is already a regular expression.
fn datetime_pattern(format: &str) -> String {
    const MONTHS: &str = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)";
    const CONVERSIONS: [(&str, &str); 18] = [
        ("%a", "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)"),
        ("%A", "(?:Mon|Tues|Wednes|Thurs|Fri|Satur|Sun)day"),
        ("%w", "[0-6]"),
        ("%d", "[0-3][0-9]"),
        ("%b", MONTHS),
        (
            "%B",
            "(?:January|February|March|April|May|June|July|August|September|October|November|December)",
        ),
        ("%m", "[01][0-9]"),
        ("%Y", "[0-9]{4}"),
        ("%y", "[0-9]{2}"),
        ("%H", "[0-2][0-9]"),
        ("%I", "[01][0-9]"),
        ("%p", "[AP]M"),
        ("%M", "[0-5][0-9]"),
        ("%S", "[0-6][0-9]"),
        ("%f", "[0-9]{6}"),
        ("%L", r"\.[0-9]{3}"),
        ("%z", "[+-][0-9]{4}"),
        ("%Z", "[A-Z]{1,4}T"),
    ];
    let pattern = CONVERSIONS.iter().fold(
        format.replace("%j", "[0-3][0-9]{2}"),
        |pattern, (conversion, regex)| pattern.replace(conversion, regex),
    );
    // Docker drops a conversion that it does not know.
    let parts = pattern.split('%').enumerate();
    parts
        .flat_map(|(place, part)| part.chars().skip(place.min(1)))
        .collect()
}
