//! Instance rolls and managed scaling.

responses! {
    /// The response of every operation on instance rolls.
    pub struct OneRoll {
        pub roll: Roll,
    }

    pub struct Roll {
        pub hook: String,
        pub status: String,
        pub reason: String,
        pub output: String,
        pub started_at: f64,
        pub done_count: usize,
        pub total_count: usize,
        pub instances: Vec<RollingInstance>,
    }

    pub struct RollingInstance {
        pub container_instance_arn: String,
        pub hostname: Option<String>,
        pub zone: Option<String>,
        pub phase: String,
        pub since: f64,
        pub task_count: u64,
        /// While the instance drains: the task that it waits for, and why.
        pub waiting_for: Option<String>,
    }

    /// The response of DescribeManagedScaling.
    pub struct ManagedScaling {
        pub capacity_providers: Vec<ScalingProvider>,
    }

    pub struct ScalingProvider {
        pub name: String,
        pub group: Option<String>,
        pub desired_count: Option<usize>,
        pub problem: Option<String>,
        pub machines: Vec<ScaledMachine>,
    }

    pub struct ScaledMachine {
        pub name: String,
        pub status: String,
        pub since: f64,
        pub instance_id: Option<String>,
        pub error: String,
    }
}
