//! Explanations of placement, and plans.

responses! {
    /// The response of DescribePlacement, for an existing task or for a service's next task.
    pub struct Placement {
        #[serde(skip_serializing_if = "String::is_empty")]
        pub task_definition_arn: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub rules: Option<PlacementRules>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub container_instances: Option<Vec<Candidate>>,
        pub chosen: Option<Choice>,
        pub notes: Vec<String>,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub service_arn: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub task_arn: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub container_instance_arn: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub decided_at: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub decision_kept: Option<bool>,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub status: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub desired_count: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub running_count: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub pending_count: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub missing_count: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub blocked: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub events: Option<Vec<ServiceEvent>>,
    }

    pub struct PlacementRules {
        pub constraints: Vec<String>,
        pub strategies: Vec<String>,
    }

    /// An instance with its score, or with the reason why it does not take the task.
    pub struct Candidate {
        pub container_instance_arn: String,
        pub fits: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub score: Option<Score>,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub reason: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub detail: Option<String>,
    }

    /// An instance's score. The fields are in the order in which they are compared.
    pub struct Score {
        pub strategies: Vec<StrategyScore>,
        pub group_tasks: u64,
        pub memory_left: u64,
        pub cpu_left: u64,
    }

    pub struct StrategyScore {
        pub strategy: String,
        pub value: u64,
    }

    /// The best instance, and the criterion by which it beats the runner-up.
    pub struct Choice {
        pub container_instance_arn: String,
        pub by: String,
        pub reason: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub over: Option<String>,
    }

    pub struct ServiceEvent {
        pub id: String,
        pub created_at: f64,
        pub message: String,
    }

    /// The response of DescribePlan.
    pub struct Plan {
        pub moves: Vec<Move>,
        pub services: Vec<PlannedService>,
        pub shortfalls: Vec<Shortfall>,
        pub left: Vec<StayingTask>,
        pub fits: bool,
        pub settled: bool,
    }

    /// A task that a plan would start or stop. A task that would be started has no ARN.
    pub struct Move {
        pub after_seconds: u64,
        pub action: String,
        pub container_instance_arn: Option<String>,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub task_arn: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub service_name: String,
        /// The index of the replica, if the service is stateful.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub replica: Option<u32>,
    }

    pub struct PlannedService {
        pub service_name: String,
        pub service_arn: String,
        pub desired_count: u64,
        pub running_count: u64,
        pub pending_count: u64,
        pub missing_count: u64,
        pub rollout_state: Option<String>,
    }

    pub struct Shortfall {
        pub service_name: String,
        pub missing_count: u64,
        pub container_instances: Vec<Candidate>,
        pub messages: Vec<String>,
    }

    pub struct StayingTask {
        #[serde(skip_serializing_if = "String::is_empty")]
        pub task_arn: String,
        pub container_instance_arn: String,
        pub group: String,
    }
}
