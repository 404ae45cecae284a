//! Services, tasks, schedules and experiments.

use serde_json::Value;

use crate::admin::{
    ChaosReport, ChaosReportList, ExperimentList, ExposeRequest, Exposed, InstanceSummaryList,
    LaunchRequest, Launched, LogPage, Placement, Plan, QueuedRuns, ReplicaList, Schedule,
    ScheduleList, ServiceRoute, ServiceSummaryList, TaskOutputList, TaskSchedule,
    TaskScheduleRequest, TaskSearch, Usage, Validation,
};
use crate::{Empty, ecs};

requests! {
    struct DescribeTaskOutput => TaskOutputList {} optional {
        cluster: Option<String>,
        tasks: Vec<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ReadTaskLogs => LogPage {} optional {
        cluster: Option<String>,
        service: String,
        /// A task id, or a prefix of an id.
        task: String,
        container: String,
        /// The start of the period, in Unix milliseconds.
        start_time: i64,
        /// The inclusive end of the period, in Unix milliseconds.
        end_time: Option<i64>,
        /// Begin with this many of the newest events.
        tail: Option<u32>,
        /// A regular expression.
        grep: String,
        /// If too many nodes are down, continue with a warning. Lines that only those nodes have are permanently skipped.
        accepts_partial: bool,
        next_token: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeUsage => Usage {} optional {
        cluster: Option<String>,
        service: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ForwardPort => ecs::ExecuteCommandResponse {} optional {
        cluster: Option<String>,
        task: String,
        container: Option<String>,
        port: u16,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeExperiments => ExperimentList {} optional {
        cluster: Option<String>,
        id: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct PutChaosReport => Empty {
        report: ChaosReport,
    } optional {
        cluster: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeChaosReports => ChaosReportList {} optional {
        cluster: Option<String>,
        id: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeReplicas => ReplicaList {
        service: String,
    } optional {
        cluster: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ReplaceReplica => Empty {
        service: String,
        index: u32,
    } optional {
        cluster: Option<String>,
        /// Whether to go ahead although no other replica is healthy.
        force: bool,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeServiceRoute => ServiceRoute {
        service: String,
    } optional {
        cluster: Option<String>,
        url: String,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeSchedules => ScheduleList {} optional {
        source: Option<String>,
        next_token: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct RunSchedule => QueuedRuns {
        source: String,
    }

    #[serde(deny_unknown_fields)]
    struct SearchTasks => TaskSearch {} optional {
        cluster: Option<String>,
        service_name: Option<String>,
        container_instance: Option<String>,
        started_by: Option<String>,
        /// If unset, both running and stopped tasks match.
        desired_status: Option<DesiredStatus>,
        /// Part of a task's family, group or status, or the start of its id.
        filter: String,
        sort: TaskOrder,
        descending: bool,
        offset: usize,
        limit: Option<usize>,
    }

    #[serde(deny_unknown_fields)]
    struct SummaryRequest {} optional {
        cluster: Option<String>,
        /// Only the service with this name, or the instance with this id.
        name: Option<String>,
    }

    struct DescribePlacement => Placement {} optional {
        cluster: Option<String>,
        task: Option<String>,
        service: Option<String>,
    }

    struct DescribePlan => Plan {} optional {
        cluster: Option<String>,
        drain: Option<PlannedDrain>,
        scale: Option<PlannedScale>,
        lose: Option<PlannedLoss>,
        deploy: Option<PlannedDeployment>,
        rebalance: Option<PlannedRebalance>,
    }

    struct PlannedDrain {
        container_instances: Vec<String>,
    }

    struct PlannedScale {
        service: String,
        desired_count: u64,
    }

    struct PlannedLoss {
        attribute: String,
    } optional {
        value: String,
    }

    struct PlannedDeployment {
        service: String,
        task_definition: Value,
    }

    struct PlannedRebalance {
        service: String,
    }

    struct ExecuteCommandAsUser => ecs::ExecuteCommandResponse {
        task: String,
        command: String,
        interactive: bool,
        user: String,
    } optional {
        cluster: Option<String>,
        container: Option<String>,
    }
}

operations! {
    ListServiceSummaries(SummaryRequest) => ServiceSummaryList;
    ListInstanceSummaries(SummaryRequest) => InstanceSummaryList;
    LaunchService(LaunchRequest) => Launched;
    ExposeService(ExposeRequest) => Exposed;
    CreateTaskSchedule(TaskScheduleRequest) => TaskSchedule;
    ValidateTaskDefinition(Value) => Validation;
}

#[derive(Clone, Copy, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum DesiredStatus {
    #[default]
    Running,
    Stopped,
}

#[derive(Clone, Copy, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskOrder {
    #[default]
    Created,
    Task,
    Status,
    Definition,
    Group,
    Instance,
}

paged!(
    DescribeSchedules,
    next_token,
    next_token,
    schedules,
    Schedule
);
