//! The experiments of the Fault Injection Service, as the CLI and the console show them.

responses! {
    /// The response of DescribeExperiments: the experiments with a target in the cluster, newest first.
    pub struct ExperimentList {
        pub experiments: Vec<Experiment>,
    }

    pub struct Experiment {
        pub id: String,
        pub description: String,
        /// FIS's status: `running`, `stopping`, `completed`, `stopped` or `failed`.
        pub status: String,
        pub reason: String,
        pub started_at: f64,
        pub ended_at: Option<f64>,
        /// The names of the cluster's services that have a targeted task.
        pub services: Vec<String>,
        pub actions: Vec<ExperimentAction>,
    }

    pub struct ExperimentAction {
        pub name: String,
        pub action_id: String,
        /// An experiment's status, or `pending`, `initiating`, `cancelled` or `skipped`. A fault is in effect while it is `running`.
        pub status: String,
        /// The proof of the action's effect, or why the action failed.
        pub reason: String,
        pub started_at: Option<f64>,
        pub ended_at: Option<f64>,
    }
}
