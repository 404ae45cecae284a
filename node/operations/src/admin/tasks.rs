//! Tasks: their search, output, logs, volumes and schedules.

use quorate_resources::events::Target;
use serde_json::Value;

responses! {
    /// The response of SearchTasks.
    pub struct TaskSearch {
        pub task_arns: Vec<String>,
        pub total: usize,
    }

    /// The response of DescribeTaskOutput.
    pub struct TaskOutputList {
        pub tasks: Vec<TaskOutput>,
        pub failures: Vec<Value>,
    }

    pub struct TaskOutput {
        pub task_arn: String,
        pub containers: Vec<ContainerOutput>,
        /// The members of the task's definition that were not applied.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub not_applied: Vec<String>,
    }

    pub struct ContainerOutput {
        pub name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub exit_code: Option<i32>,
        pub last_output: String,
    }

    /// The response of ReadTaskLogs.
    pub struct LogPage {
        pub events: Vec<LogEvent>,
        pub ended: Vec<EndedLog>,
        pub warnings: Vec<String>,
        pub has_more: bool,
        pub next_token: String,
    }

    pub struct LogEvent {
        pub timestamp: i64,
        pub task_id: String,
        pub container: String,
        pub is_stderr: bool,
        pub message: String,
    }

    pub struct EndedLog {
        pub task_id: String,
        pub container: String,
    }

    /// The response of ValidateTaskDefinition.
    pub struct Validation {
        pub sticky_volumes: Vec<String>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub is_stateful: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unknown_member: Option<UnknownMember>,
    }

    pub struct UnknownMember {
        pub path: String,
        pub known: Vec<String>,
    }

    /// The response of DescribeReplicas. The list is empty if the service is not stateful.
    pub struct ReplicaList {
        pub is_stateful: bool,
        pub replicas: Vec<Replica>,
    }

    pub struct Replica {
        pub index: u32,
        pub host: String,
        pub status: String,
        /// Whether the replica is known to pass the route check. Absent if the service has no such check.
        pub is_routed: Option<bool>,
        pub task: Option<String>,
        pub task_definition: Option<String>,
        pub instance: Option<String>,
        pub machine: Option<String>,
        pub volumes: Vec<String>,
    }

    /// The response of ListVolumes.
    pub struct VolumeList {
        pub volumes: Vec<Volume>,
        pub copies: Vec<VolumeCopy>,
        /// The ARNs of the instances that have not reported their copies since the control plane was restored.
        pub unreported_instances: Vec<String>,
        /// The ARNs of the instances on which a service has data in a host path, or in a shared Docker volume that is not sticky.
        pub instances_with_local_data: Vec<String>,
    }

    pub struct VolumeLocation {
        pub name: String,
        pub generation: Option<u64>,
        pub container_instance_arn: String,
        pub hostname: String,
        pub instance_status: String,
        pub agent_connected: bool,
    }

    pub struct Volume {
        #[serde(flatten)]
        pub location: VolumeLocation,
        pub tied_at: f64,
        /// Whether a task has run with the volume.
        pub has_data: Option<bool>,
        pub task_arns: Vec<String>,
    }

    pub struct VolumeCopy {
        #[serde(flatten)]
        pub location: VolumeLocation,
        pub status: String,
        pub docker_volume: Option<String>,
        pub size_bytes: Option<u64>,
        /// Whether the copy's mark on its machine says that another copy has replaced it.
        pub superseded: bool,
        /// Whether this copy was current more recently than the copy that the state records as current.
        pub newer: bool,
        pub last_used_at: Option<f64>,
    }

    /// The response of ReleaseVolume, UseVolumeCopy and DeleteVolumeCopy.
    pub struct VolumeHolder {
        pub container_instance_arn: Option<String>,
        pub instance_status: Option<String>,
        pub agent_connected: Option<bool>,
    }

    /// The response of DescribeSchedules.
    pub struct ScheduleList {
        pub schedules: Vec<Schedule>,
        pub next_token: Option<String>,
    }

    /// A schedule or a rule. Its runs are listed newest first.
    pub struct Schedule {
        pub source: String,
        pub state: String,
        pub expression: Option<String>,
        pub time_zone: Option<String>,
        pub event_pattern: Option<String>,
        pub targets: Vec<Target>,
        pub next: Vec<f64>,
        pub runs: Vec<Run>,
    }

    pub struct Run {
        pub number: u64,
        pub status: String,
        pub reason: String,
        pub exit_code: Option<i32>,
        pub attempts: u64,
        pub target_id: String,
        pub tasks: Vec<String>,
        pub scheduled_at: f64,
        pub started_at: Option<f64>,
        pub ended_at: Option<f64>,
    }

    /// The response of RunSchedule.
    pub struct QueuedRuns {
        pub runs: Vec<u64>,
    }
}
