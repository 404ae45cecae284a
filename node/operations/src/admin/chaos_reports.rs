//! The reports of `quorate chaos test`.

responses! {
    /// The response of DescribeChaosReports, newest first. Only a report that is requested by its id has its timeline.
    pub struct ChaosReportList {
        pub reports: Vec<ChaosReport>,
    }

    #[derive(PartialEq)]
    pub struct ChaosReport {
        pub id: String,
        pub service: String,
        pub started_at: f64,
        /// The URL without its query, or the command without its arguments.
        pub probe: String,
        /// The thresholds, in words.
        pub thresholds: String,
        pub verdict: ChaosVerdict,
        pub faults: Vec<ChaosFault>,
        pub causes: Vec<ChaosCause>,
        /// The length of each period of the timeline.
        pub period_ms: u64,
        pub timeline: Vec<ChaosRequests>,
    }

    /// One fault and its effect. `start_ms`, `end_ms` and `healthy_ms` count from the start of the test.
    #[derive(PartialEq)]
    pub struct ChaosFault {
        pub name: String,
        pub description: String,
        pub verdict: ChaosVerdict,
        /// Why the verdict is not `passed`.
        pub reasons: Vec<String>,
        /// The id of the experiment. It is absent if the fault was not started, and then nothing was measured.
        pub experiment: Option<String>,
        /// The experiment's proof that the fault had an effect.
        pub effect: String,
        pub start_ms: u64,
        pub end_ms: u64,
        /// When all of the service's tasks were healthy again.
        pub healthy_ms: Option<u64>,
        pub requests: ChaosRequests,
        /// The longest time in which every request failed.
        pub outage_ms: u64,
        /// The time until requests stopped failing.
        pub recovery_ms: u64,
    }

    /// The requests of a period. The latencies are those of the successful requests.
    #[derive(PartialEq)]
    pub struct ChaosRequests {
        pub sent: u32,
        pub failed: u32,
        pub p50_ms: Option<u64>,
        pub p99_ms: Option<u64>,
    }

    /// A setting of the service that explains a failure.
    #[derive(PartialEq)]
    pub struct ChaosCause {
        pub code: String,
        pub message: String,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChaosVerdict {
    Passed,
    Failed,
    Skipped,
    /// The test was interrupted, or a fault could not be injected.
    #[default]
    Incomplete,
}

impl ChaosVerdict {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Incomplete => "incomplete",
        }
    }
}

impl ChaosFault {
    /// The titles of [`Self::figures`].
    pub const FIGURES: [&str; 7] = [
        "Requests", "Failed", "p50", "p99", "Outage", "Recovery", "Healthy",
    ];

    /// The measurements as the cells of a table. What was not measured is empty.
    #[must_use]
    pub fn figures(&self) -> [String; 7] {
        if self.experiment.is_none() {
            return Default::default();
        }
        let latency = |ms: Option<u64>| ms.map(|ms| format!("{ms} ms")).unwrap_or_default();
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
        [
            self.requests.sent.to_string(),
            self.requests.failed.to_string(),
            latency(self.requests.p50_ms),
            latency(self.requests.p99_ms),
            seconds(self.outage_ms),
            seconds(self.recovery_ms),
            self.healthy_ms
                .map(|at| seconds(at.saturating_sub(self.start_ms)))
                .unwrap_or_default(),
        ]
    }
}
