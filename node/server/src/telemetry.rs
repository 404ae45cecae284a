//! A node's metrics, in the Prometheus format. The binary sets up logging.
//!
//! Metric names are `quorate_*` with base units; histograms have fixed buckets, so that they can be added up over nodes.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{
    BuildError, Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};

use crate::clock;

/// Histogram buckets for durations, from an in-memory read up to a call's timeout.
const SECONDS: [f64; 17] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];
/// Histogram buckets for sizes, from a heartbeat up to a large snapshot.
const BYTES: [f64; 8] = [
    256.0,
    1024.0,
    4096.0,
    16384.0,
    65536.0,
    1_048_576.0,
    16_777_216.0,
    268_435_456.0,
];
/// Histogram buckets for counts, such as the entries in a batch.
const COUNTS: [f64; 11] = [
    1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0,
];

/// The name and help text of each gauge.
const GAUGES: [(&str, &str); 23] = [
    (
        "quorate_attention_items",
        "Items that `quorate status` lists as needing attention, by kind.",
    ),
    (
        "quorate_logs_disk_bytes",
        "Disk space that the logs of tasks use on this node.",
    ),
    (
        "quorate_metric_series",
        "CloudWatch metrics in this node's memory.",
    ),
    (
        "quorate_insecure_access_accepted",
        "1 while this node accepts plain HTTP, agents without a token, or nodes without TLS.",
    ),
    ("quorate_has_leader", "1 if this node knows a leader."),
    ("quorate_is_leader", "1 if this node leads."),
    (
        "quorate_raft_term",
        "Raft's term, which rises with each election.",
    ),
    (
        "quorate_raft_last_index",
        "Index of the last entry in this node's log.",
    ),
    (
        "quorate_snapshot_index",
        "Index of the last log entry in the newest snapshot on disk.",
    ),
    ("quorate_snapshot_bytes", "Size of the newest snapshot."),
    (
        "quorate_proposals_pending",
        "Changes that wait for their outcome at this node.",
    ),
    (
        "quorate_peer_lag_entries",
        "At the leader: entries that another node lacks.",
    ),
    (
        "quorate_peer_clock_seconds",
        "At the leader: how far another node's clock is ahead of this one's.",
    ),
    (
        "quorate_disk_is_slow",
        "1 if writing the log has taken longer than an election for a while.",
    ),
    (
        "quorate_log_disk_bytes",
        "Disk space that the Raft log uses.",
    ),
    (
        "quorate_log_blob_files",
        "Blob files in the sled log engine, which are never fsynced. Must be 0.",
    ),
    (
        "quorate_agents_connected",
        "Agents that are connected to this node.",
    ),
    (
        "quorate_services_without_room",
        "Services for whose tasks no instance has room. The same at every node.",
    ),
    (
        "quorate_tasks_waiting",
        "Tasks in PROVISIONING that wait for room. The same at every node.",
    ),
    ("quorate_connections", "Open connections, by listener."),
    (
        "quorate_backup_last_success_time_seconds",
        "When a scheduled backup last succeeded, in Unix time.",
    ),
    ("quorate_blob_bytes", "Size of this node's blob files."),
    (
        "quorate_blobs_absent",
        "Recorded blobs that this node has yet to fetch.",
    ),
];
const COUNTERS: [(&str, &str); 23] = [
    (
        "quorate_controller_panics_total",
        "Restarts of a controller after a panic.",
    ),
    (
        "quorate_controller_retries_total",
        "Passes of a controller whose commands were not all committed.",
    ),
    (
        "quorate_logs_evicted_events_total",
        "Log events that this node deleted to stay within its disk limit.",
    ),
    (
        "quorate_logs_damaged_blocks_total",
        "Times that a block of logs could not be read.",
    ),
    (
        "quorate_logs_refused_total",
        "Batches of log events that could not be stored on two nodes.",
    ),
    (
        "quorate_rule_event_gaps_total",
        "Times that event rules missed events.",
    ),
    (
        "quorate_metric_points_dropped_total",
        "Points that were dropped at the limit on series.",
    ),
    (
        "quorate_leader_changes_total",
        "Times that the leader was lost or found; an election is both.",
    ),
    (
        "quorate_leader_gave_way_total",
        "Times that this node transferred leadership to a healthier one.",
    ),
    (
        "quorate_proposals_committed_total",
        "Entries of the log known to be committed.",
    ),
    (
        "quorate_proposals_applied_total",
        "Entries of the log that are in this node's state.",
    ),
    (
        "quorate_proposals_failed_total",
        "Proposals that failed, or whose outcome is unknown.",
    ),
    (
        "quorate_plans_outrun_total",
        "Placements that were retried because the state had changed.",
    ),
    (
        "quorate_gateway_forwarded_total",
        "Calls forwarded to the leader, by result.",
    ),
    (
        "quorate_gateway_retries_total",
        "Calls tried again after a change of leader.",
    ),
    (
        "quorate_gateway_unanswered_total",
        "Calls that timed out with an unknown outcome.",
    ),
    (
        "quorate_agent_registrations_total",
        "Agents that registered, by outcome.",
    ),
    ("quorate_agent_heartbeats_total", "Heartbeats of agents."),
    ("quorate_agent_reports_total", "Reports of agents."),
    (
        "quorate_backups_total",
        "Scheduled backups, by result: saved, unchanged, failed.",
    ),
    (
        "quorate_registry_requests_total",
        "Requests of the image registry, by status.",
    ),
    (
        "quorate_blobs_damaged_total",
        "Blob files that failed their hash, and were removed.",
    ),
    (
        "quorate_blob_repair_failures_total",
        "Passes over the blobs in which something failed.",
    ),
];
const HISTOGRAMS: [(&str, &str); 4] = [
    (
        "quorate_controller_pass_seconds",
        "Time that a controller takes to observe and decide.",
    ),
    (
        "quorate_log_flush_seconds",
        "Time to make a batch of entries durable.",
    ),
    (
        "quorate_log_flush_entries",
        "Entries in each batch that is made durable.",
    ),
    (
        "quorate_snapshot_write_duration_seconds",
        "Time to write a snapshot.",
    ),
];

/// Telemetry that could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// Metrics were set up before, or the buckets are wrong.
    #[error("could not set up metrics")]
    Metrics(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The metrics of this process.
#[derive(Clone)]
pub struct Metrics {
    handle: PrometheusHandle,
    process: Arc<Process>,
    monitor: Option<Arc<crate::monitoring::Monitor>>,
}

impl Metrics {
    /// Installs the global metrics recorder. Call it once per process.
    pub fn start() -> Result<Self, TelemetryError> {
        let recorder = recorder().map_err(|error| TelemetryError::Metrics(error.into()))?;
        let handle = recorder.handle();
        metrics::set_global_recorder(recorder)
            .map_err(|error| TelemetryError::Metrics(error.to_string().into()))?;
        describe();
        Ok(Self {
            handle,
            process: Arc::new(Process::begin()),
            monitor: None,
        })
    }

    /// Metrics without a global recorder, for tests of the health listener.
    #[cfg(test)]
    pub(crate) fn unregistered() -> Self {
        let handle = recorder().expect("the buckets are constants").handle();
        Self {
            handle,
            process: Arc::new(Process::begin()),
            monitor: None,
        }
    }

    /// The text that Prometheus scrapes.
    pub fn render(&self) -> String {
        self.process.record();
        let of_tasks = self
            .monitor
            .as_ref()
            .map(|monitor| monitor.render_for_prometheus());
        self.handle.render() + &of_tasks.unwrap_or_default()
    }

    /// Adds the tasks' resource usage to the rendered metrics.
    pub(crate) fn with(self, monitor: Arc<crate::monitoring::Monitor>) -> Self {
        Self {
            monitor: Some(monitor),
            ..self
        }
    }

    /// Folds recorded samples into buckets; to be called every few seconds, or they pile up until the next scrape.
    pub fn upkeep(&self) {
        self.handle.run_upkeep();
    }
}

fn recorder() -> Result<PrometheusRecorder, BuildError> {
    let recorder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".into()), &BYTES)?
        .set_buckets(&COUNTS)?
        .build_recorder();
    Ok(recorder)
}

fn describe() {
    for (name, help) in GAUGES {
        describe_gauge!(name, help);
    }
    for (name, help) in COUNTERS {
        describe_counter!(name, help);
    }
    for (name, help) in HISTOGRAMS {
        describe_histogram!(name, help);
    }
    describe_gauge!(
        "quorate_build_info",
        "Always 1; its labels have the version."
    );
    gauge!("quorate_build_info", "version" => quorate_proto::build_info::version()).set(1.0);
    describe_counter!(
        "quorate_api_requests_total",
        "Calls answered, by operation and HTTP status."
    );
    describe_histogram!(
        "quorate_api_request_duration_seconds",
        "Time from a request's headers to its response."
    );
    describe_counter!(
        "quorate_connections_refused_total",
        "Connections closed at once because of a limit."
    );
    describe_gauge!(
        "process_start_time_seconds",
        "When the process started, in Unix time."
    );
    describe_gauge!("process_resident_memory_bytes", "Memory in use.");
    describe_gauge!("process_open_fds", "Open file descriptors.");
    describe_gauge!("process_threads", "Threads.");
    describe_counter!(
        "process_cpu_seconds_total",
        "Whole seconds of CPU time used, in user and system mode."
    );
}

/// The standard `process_*` metrics of Prometheus client libraries.
struct Process {
    start: Duration,
}

impl Process {
    fn begin() -> Self {
        Self {
            start: Duration::from_millis(clock::wall().0),
        }
    }

    /// Updates the process metrics. Most are missing on a system without `/proc`.
    fn record(&self) {
        gauge!("process_start_time_seconds").set(self.start.as_secs_f64());
        if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
            gauge!("process_open_fds").set(descriptors.count() as f64);
        }
        let Some(stat) = fs::read_to_string("/proc/self/stat")
            .ok()
            .as_deref()
            .and_then(Stat::parse)
        else {
            return;
        };
        counter!("process_cpu_seconds_total")
            .absolute(stat.cpu_ticks / rustix::param::clock_ticks_per_second());
        gauge!("process_threads").set(stat.threads as f64);
        gauge!("process_resident_memory_bytes")
            .set((stat.resident_pages * rustix::param::page_size() as u64) as f64);
    }
}

/// The part of `/proc/self/stat` that is of use here.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    cpu_ticks: u64,
    threads: u64,
    resident_pages: u64,
}

impl Stat {
    /// Parses the file. Fields are counted from the end of the command's name, which may contain spaces and parentheses.
    fn parse(text: &str) -> Option<Self> {
        let (_, fields) = text.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        // proc(5) counts from 1 and the command is the second field, so its field n is here n - 3.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            resident_pages: field(24)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use metrics::histogram;

    use super::*;

    #[test]
    fn durations_have_buckets_of_seconds() {
        let recorder = recorder().expect("the buckets are constants");
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            histogram!("quorate_api_request_duration_seconds", "op" => "RunTask").record(0.003);
        });
        let text = handle.render();
        assert!(
            text.contains(
                r#"quorate_api_request_duration_seconds_bucket{op="RunTask",le="0.0025"} 0"#
            ),
            "{text}"
        );
        assert!(
            text.contains(
                r#"quorate_api_request_duration_seconds_bucket{op="RunTask",le="0.005"} 1"#
            ),
            "{text}"
        );
    }

    #[test]
    fn a_process_knows_its_own_figures() {
        let recorder = recorder().expect("the buckets are constants");
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || Process::begin().record());
        let text = handle.render();
        for name in [
            "process_start_time_seconds",
            "process_resident_memory_bytes",
            "process_threads",
        ] {
            assert!(text.contains(&format!("\n{name} ")), "{text}");
        }
    }

    #[test]
    fn a_command_with_a_parenthesis_does_not_shift_the_fields() {
        let text = "7 (a) b) S 1 1 1 0 -1 4194560 1 2 3 4 50 60 0 0 20 0 9 0 100 2000 300 rest";
        assert_eq!(
            Stat::parse(text),
            Some(Stat {
                cpu_ticks: 110,
                threads: 9,
                resident_pages: 300
            })
        );
        assert_eq!(Stat::parse(""), None);
    }
}
