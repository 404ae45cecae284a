//! Records metric points in this node's time series, shares them with the other nodes, and renders the tasks' resource usage for
//! Prometheus.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::metrics::{counter, gauge};
use futures::future::join_all;
use quorate_core::State;
use quorate_core::ids::InstanceId;
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{
    InstanceUsage, Series, SeriesList, SeriesQuery, TaskUsage, UsageReport,
};
use quorate_raft::Member;
use quorate_resources::sites::{METERED_ATTRIBUTE, METERED_USAGE_EVERY_S};
use quorate_services::cloudwatch::{Points, UsageLabels};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tonic::Status;

use super::Monitor;

const SHARE_EVERY: Duration = Duration::from_secs(1);
/// How often the state is sampled: twice per shortest bucket, so that no bucket is skipped.
const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// An agent's report is shown for this long: three of its intervals.
const USAGE_KEPT_MS: i64 = 15_000;
/// Series in one call when a node copies another's. A page must fit into one message, even if its distributions have the most bins.
const RESTORE_PAGE: u32 = 10;
const RESTORE_TRIES: u32 = 5;
const BARRIER_WAIT: Duration = Duration::from_secs(5);
const BARRIER_PAUSE: Duration = Duration::from_millis(100);
/// How long a node that does not answer may delay this one's shutdown.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

type TaskGauge = (
    &'static str,
    &'static str,
    fn(&TaskUsage, &UsageLabels<'_>) -> f64,
);

const TASK_GAUGES: [TaskGauge; 6] = [
    (
        "quorate_task_cpu_cores",
        "CPU that a task uses.",
        |usage, _| usage.cpu_units / 1024.0,
    ),
    (
        "quorate_task_cpu_utilization_ratio",
        "CPU that a task uses, as a fraction of its reservation.",
        |_, labels| labels.cpu_percent / 100.0,
    ),
    (
        "quorate_task_memory_bytes",
        "Memory that a task uses.",
        |usage, _| usage.memory_bytes as f64,
    ),
    (
        "quorate_task_memory_utilization_ratio",
        "Memory that a task uses, as a fraction of its reservation.",
        |_, labels| labels.memory_percent / 100.0,
    ),
    (
        "quorate_task_network_receive_bytes_per_second",
        "Network traffic that a task receives.",
        |usage, _| usage.received_bytes_per_s,
    ),
    (
        "quorate_task_network_transmit_bytes_per_second",
        "Network traffic that a task sends.",
        |usage, _| usage.sent_bytes_per_s,
    ),
];

impl Monitor {
    pub(super) fn add_here(&self, points: &[Series]) {
        let dropped = self.series.write().add(points, self.now_ms() / 1000);
        counter!("quorate_metric_points_dropped_total").increment(dropped as u64);
    }

    /// Adds points from another node, unless series were copied a moment ago and may already include them. Reads prefer the node
    /// whose bucket has the most samples, so a missing point is harmless and a duplicate is not.
    pub(super) fn add_shared(&self, points: &[Series]) {
        if self
            .restored_at
            .lock()
            .is_none_or(|at| at.elapsed() > SHARE_EVERY)
        {
            self.add_here(points);
        }
    }

    pub(super) fn add_everywhere(&self, points: Vec<Series>) {
        self.add_here(&points);
        let mut unsent = self.unsent.lock();
        points
            .into_iter()
            .for_each(|series| unsent.add_series(series));
    }

    /// Adds custom metrics on all nodes. Series beyond the limit on custom metrics are dropped.
    pub(super) fn add_custom(&self, mut points: Vec<Series>) {
        let dropped = self.series.read().drop_surplus(&mut points);
        counter!("quorate_metric_points_dropped_total").increment(dropped as u64);
        self.add_everywhere(points);
    }

    /// Takes an agent's report. Its samples get this node's time.
    pub(super) fn record(&self, id: InstanceId, mut report: UsageReport) {
        let (state, time_ms, mut points) =
            (self.consensus.state(), self.now_ms(), Points::default());
        let Some(instance) = state.instance(&id) else {
            return;
        };
        report.tasks.sort_by(|a, b| a.task_id.cmp(&b.task_id));
        report.tasks.dedup_by(|a, b| a.task_id == b.task_id);
        report
            .tasks
            .retain(|usage| UsageLabels::of(&state, instance, usage).is_some());
        report.tasks.shrink_to_fit();
        points.add_usage(&state, instance, &report.tasks, time_ms / 1000);
        for traffic in report.traffic.iter().filter(|_| instance.proxy.is_some()) {
            points.add_traffic(&state, traffic, time_ms / 1000);
        }
        self.add_everywhere(points.into_series());
        self.usage.lock().insert(
            id,
            InstanceUsage {
                instance_id: id.to_string(),
                cluster: instance.cluster.to_string(),
                time_ms,
                tasks: report.tasks,
            },
        );
    }

    /// Sends new points to the other nodes. Missed points are not resent, because reads take each bucket from the node with the most samples.
    pub(super) async fn share_points(self: &Arc<Self>) {
        let share = async {
            loop {
                sleep(SHARE_EVERY).await;
                if let Some(points) = self.take_unsent() {
                    let this = Arc::clone(self);
                    self.spawn(async move { drop(this.ask_each(this.others(), &points).await) });
                }
            }
        };
        tokio::join!(share, self.restore_series());
    }

    fn take_unsent(&self) -> Option<Kind> {
        let series = std::mem::take(&mut *self.unsent.lock()).into_series();
        (!series.is_empty()).then_some(Kind::AddPoints(SeriesList { series }))
    }

    /// Sends the points that only this node has, before it stops.
    pub(crate) async fn flush_points(self: &Arc<Self>) {
        if let Some(points) = self.take_unsent() {
            let others = self.others();
            let sent = others.iter().map(|member| self.ask(member, points.clone()));
            let _ = timeout(FLUSH_WAIT, join_all(sent)).await;
        }
    }

    /// Copies the series of the other nodes after a start, so that history survives a rolling restart.
    async fn restore_series(self: &Arc<Self>) {
        // A restarted node names its last leader even if its network is not up yet. A barrier shows that it reaches the others.
        while self
            .consensus
            .barrier(Instant::now() + BARRIER_WAIT)
            .await
            .is_err()
        {
            sleep(BARRIER_PAUSE).await;
        }
        // Concurrently, so that a node that is down does not delay readiness.
        let copies = self.others().into_iter().map(|member| async move {
            for _ in 0..RESTORE_TRIES {
                if self.restore_from(&member).await.is_ok() {
                    self.is_restoring.store(false, Ordering::Relaxed);
                    break;
                }
                sleep(SHARE_EVERY).await;
            }
        });
        let has_peers = !join_all(copies).await.is_empty();
        if self.is_restoring.swap(false, Ordering::Relaxed) && has_peers {
            tracing::warn!(
                "could not copy the metrics of any other node; this node has only its own metric history"
            );
        }
    }

    /// Whether copying the series has finished. A rolling restart waits for `/readyz`, and must not stop the next node before then.
    pub(crate) fn is_ready(&self) -> bool {
        !self.is_restoring.load(Ordering::Relaxed)
    }

    async fn restore_from(self: &Arc<Self>, member: &Member) -> Result<(), Status> {
        let mut query = SeriesQuery {
            limit: RESTORE_PAGE,
            has_buckets: true,
            ..SeriesQuery::default()
        };
        loop {
            let series = self.ask(member, Kind::Series(query.clone())).await?.series;
            let Some(last) = series.last() else {
                return Ok(());
            };
            query.after.clone_from(&last.key);
            *self.restored_at.lock() = Some(Instant::now());
            self.series.write().restore(&series, self.now_ms() / 1000);
        }
    }

    /// Periodically records the metrics that derive from the state, and expires old data.
    pub(super) async fn sample_state(&self) {
        let mut ticks = interval(SAMPLE_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let now_ms = self.now_ms();
            // Without a leader the state may be outdated.
            if self.consensus.leadership().borrow().leader.is_some() {
                self.add_here(
                    &Points::of_state(&self.consensus.state(), now_ms / 1000).into_series(),
                );
            }
            self.series.write().expire(now_ms / 1000);
            let state = self.consensus.state();
            self.usage
                .lock()
                .retain(|id, report| (now_ms - report.time_ms).abs() < usage_kept_ms(&state, id));
            self.sessions.forget_closed();
        }
    }

    /// The resource usage of the tasks whose agents report to this node, in Prometheus's text format. Also updates the metrics of
    /// the log and series stores.
    pub(crate) fn render_for_prometheus(&self) -> String {
        let stats = self
            .store
            .get()
            .map(quorate_logstore::Store::stats)
            .unwrap_or_default();
        gauge!("quorate_logs_disk_bytes").set(stats.bytes as f64);
        counter!("quorate_logs_evicted_events_total").absolute(stats.evicted_events);
        counter!("quorate_logs_damaged_blocks_total").absolute(stats.damaged_blocks);
        gauge!("quorate_metric_series").set(self.series.read().count() as f64);
        let (state, reports, mut text) = (
            self.consensus.state(),
            self.usage.lock().clone(),
            String::new(),
        );
        let instances = reports
            .iter()
            .filter_map(|(id, report)| Some((state.instance(id)?, report)));
        let tasks = instances
            .flat_map(|(instance, report)| report.tasks.iter().map(move |usage| (instance, usage)));
        let tasks: Vec<_> = tasks
            .filter_map(|(instance, usage)| {
                Some((instance, usage, UsageLabels::of(&state, instance, usage)?))
            })
            .collect();
        for (name, help, value) in TASK_GAUGES {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
            // Names and ids have no character that a label would have to escape.
            for (instance, usage, labels) in &tasks {
                let (cluster, id, service, task) =
                    (labels.cluster, instance.id, labels.service, &usage.task_id);
                let _ = writeln!(
                    text,
                    r#"{name}{{ecs_cluster="{cluster}",ecs_service="{service}",task_id="{task}",instance_id="{id}"}} {}"#,
                    value(usage, labels)
                );
            }
        }
        text
    }
}

/// How long the last report of an instance is shown.
fn usage_kept_ms(state: &State, id: &InstanceId) -> i64 {
    let is_metered = state
        .instance(id)
        .is_some_and(|one| one.attributes.contains_key(METERED_ATTRIBUTE));
    USAGE_KEPT_MS + i64::from(is_metered) * 1000 * METERED_USAGE_EVERY_S as i64
}
