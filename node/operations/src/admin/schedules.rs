//! The request of CreateTaskSchedule.

use serde_json::Value;

/// The IAM role that starts a schedule's tasks if the user names no other role.
pub const DEFAULT_SCHEDULER_ROLE: &str = "quorate-scheduler";

responses! {
    /// A schedule that runs a task.
    #[serde(deny_unknown_fields)]
    pub struct TaskScheduleRequest {
        pub name: String,
        /// The default is `default`.
        pub group: Option<String>,
        pub cluster: Option<String>,
        /// A family, `FAMILY:REVISION` or an ARN.
        pub task_definition: String,
        /// `cron(...)`, `crontab(...)`, `rate(...)` or `at(...)`.
        pub expression: String,
        /// The default is UTC.
        pub time_zone: Option<String>,
        /// `allow`, `skip` or `replace`.
        pub overlap: Option<String>,
        /// `run-once` or `skip`.
        pub missed: Option<String>,
        /// A span such as `30m`.
        pub time_limit: Option<String>,
        /// How often a run whose task has failed starts again.
        pub retries: u32,
        /// How long a run waits for capacity. The default is a day.
        pub deadline_s: Option<u64>,
        /// The service whose subnets and security groups are copied. The default is the service that runs the family.
        pub network_of: Option<String>,
        pub subnets: Vec<String>,
        pub security_groups: Vec<String>,
        /// The name of the role that starts the task. The default is [`DEFAULT_SCHEDULER_ROLE`], or the role of a team's cluster.
        pub role: Option<String>,
        /// The task's `overrides`, as RunTask takes them.
        pub overrides: Option<Value>,
        pub client_token: Option<String>,
    }

    /// The response of CreateTaskSchedule.
    pub struct TaskSchedule {
        /// The service whose version each run uses.
        pub follows: Option<String>,
        /// The name of the role, if the call has created it.
        pub created_role: Option<String>,
    }
}

/// The expression for cron fields: the five fields of a crontab or a name such as `@daily`, or else AWS's six fields.
#[must_use]
pub fn cron_expression(fields: &str) -> String {
    let kind = if fields.split_whitespace().count() < 6 {
        "crontab"
    } else {
        "cron"
    };
    format!("{kind}({})", fields.trim())
}
