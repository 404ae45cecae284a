//! The metrics of ECS, Container Insights and load balancers: from what agents report, and from the state. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::balancing::rows::{self, BALANCER, GROUP, RegisteredTarget, TARGET};
use quorate_core::state::{DesiredStatus, Health, Instance, InstanceStatus, Task};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_proto::monitoring::{Bin, Bucket, Series, TaskUsage, Traffic};
use quorate_resources::Resource as _;
use quorate_services_network::elbv2::rows::balancers_of;

use super::metric::{self, INSIGHTS, MetricId};
use crate::autoscaling::targets::ScalableTargetRow;

const ECS: &str = "AWS/ECS";
/// A service's `CPUUtilization` without the tasks that are warming up. Only a service with a scalable target has this metric.
pub const WARM_CPU: &str = "WarmCPUUtilization";
/// How long after its start a task's CPU usage says nothing about the service's load.
const WARM_UP_MS: u64 = 60_000;
const ELB: &str = "AWS/ApplicationELB";
const MIB: f64 = 1_048_576.0;
/// A task that reserves no CPU is measured against one core.
const CORE_UNITS: u64 = 1024;

/// The labels and percentages that are reported with a task's resource usage.
pub struct UsageLabels<'a> {
    /// The task's cluster, which for Fargate may not be the instance's.
    pub cluster: &'a str,
    /// Empty if no service started it.
    pub service: &'a str,
    /// The CPU usage, as a percentage of the task's reservation.
    pub cpu_percent: f64,
    /// The memory usage, as a percentage of the task's reservation.
    pub memory_percent: f64,
    started_at: Option<Millis>,
}

impl<'a> UsageLabels<'a> {
    /// `None` unless the task runs on `instance`.
    #[must_use]
    pub fn of(state: &'a State, instance: &Instance, usage: &TaskUsage) -> Option<Self> {
        let task: &Task = state
            .task(&usage.task_id.parse().ok()?)
            .filter(|task| task.instance == instance.id && task.holds_resources())?;
        let reserved =
            |amount: u64, otherwise: u64| if amount > 0 { amount } else { otherwise.max(1) } as f64;
        Some(Self {
            cluster: task.cluster.as_str(),
            service: task
                .service
                .as_ref()
                .map_or("", |member| member.name.as_str()),
            cpu_percent: 100.0 * usage.cpu_units / reserved(task.reserved.cpu_units, CORE_UNITS),
            memory_percent: 100.0 * usage.memory_bytes as f64
                / MIB
                / reserved(task.reserved.memory_mib, instance.registered.memory_mib),
            started_at: task.started_at,
        })
    }

    fn counts_for_scaling(&self, state: &State, now: Millis) -> bool {
        let target = || {
            RowKey::new(
                ScalableTargetRow::KIND,
                &format!("service/{}/{}", self.cluster, self.service),
            )
        };
        self.started_at
            .is_some_and(|at| now.since_ms(at) >= WARM_UP_MS)
            && state.table().get(&target()).is_some()
    }
}

/// A batch of samples to store, combined by metric and second.
#[derive(Default)]
pub struct Points(BTreeMap<String, Series>);

impl Points {
    /// Adds the samples of one series.
    pub fn add_series(&mut self, series: Series) {
        let Some(known) = self.0.get_mut(&series.key) else {
            return drop(self.0.insert(series.key.clone(), series));
        };
        for bucket in series.buckets {
            match known
                .buckets
                .last_mut()
                .filter(|last| last.time_s == bucket.time_s)
            {
                Some(last) => metric::combine(last, &bucket),
                None => known.buckets.push(bucket),
            }
        }
    }

    /// Returns one series for each metric.
    #[must_use]
    pub fn into_series(self) -> Vec<Series> {
        self.0.into_values().collect()
    }

    fn add(
        &mut self,
        (namespace, name, unit): (&str, &str, &str),
        dimensions: &[(&str, &str)],
        bucket: Bucket,
    ) {
        if bucket.count > 0.0
            && [bucket.sum, bucket.min, bucket.max]
                .iter()
                .all(|one| (0.0..1e30).contains(one))
        {
            let dimensions = dimensions
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let key = MetricId(namespace.to_owned(), name.to_owned(), dimensions.collect()).key();
            self.add_series(Series {
                key,
                unit: unit.to_owned(),
                buckets: vec![bucket],
                ..Series::default()
            });
        }
    }

    /// Adds an agent's usage report. A service gets one sample per task. The cluster gets one sample per core or GiB of the instance.
    pub fn add_usage(
        &mut self,
        state: &State,
        instance: &Instance,
        tasks: &[TaskUsage],
        now_s: i64,
    ) {
        let cluster = ("ClusterName", instance.cluster.as_str());
        let mut add = |dimensions: &[(&str, &str)], percents: [f64; 2], weights: [f64; 2]| {
            for ((name, percent), weight) in ["CPUUtilization", "MemoryUtilization"]
                .into_iter()
                .zip(percents)
                .zip(weights)
            {
                self.add(
                    (ECS, name, "Percent"),
                    dimensions,
                    metric::binned_sample(now_s, percent, weight),
                );
            }
        };
        for labels in tasks
            .iter()
            .filter_map(|usage| UsageLabels::of(state, instance, usage))
            .filter(|labels| !labels.service.is_empty())
        {
            add(
                &[
                    ("ClusterName", labels.cluster),
                    ("ServiceName", labels.service),
                ],
                [labels.cpu_percent, labels.memory_percent],
                [1.0; 2],
            );
        }
        let (cpu_units, memory_bytes) = tasks.iter().fold((0.0, 0.0), |(cpu, memory), usage| {
            (cpu + usage.cpu_units, memory + usage.memory_bytes as f64)
        });
        let (units, mib) = (
            instance.registered.cpu_units as f64,
            instance.registered.memory_mib as f64,
        );
        add(
            &[cluster],
            [100.0 * cpu_units / units, 100.0 * memory_bytes / MIB / mib],
            [units / 1024.0, mib / 1024.0],
        );
        for labels in tasks
            .iter()
            .filter_map(|usage| UsageLabels::of(state, instance, usage))
        {
            if labels.counts_for_scaling(state, Millis(now_s.unsigned_abs() * 1000)) {
                let service = [
                    ("ClusterName", labels.cluster),
                    ("ServiceName", labels.service),
                ];
                self.add(
                    (ECS, WARM_CPU, "Percent"),
                    &service,
                    metric::sample(now_s, labels.cpu_percent, 1.0),
                );
            }
        }
    }

    /// Adds what a proxy has counted for an application load balancer.
    pub fn add_traffic(&mut self, state: &State, traffic: &Traffic, now_s: i64) {
        let exists = |kind: &str, arn: &str| {
            rows::key(arn).filter(|key| key.kind == kind && state.table().get(key).is_some())
        };
        let Some(balancer) = exists(BALANCER, &traffic.balancer).filter(is_application) else {
            return;
        };
        let time_s = now_s - (traffic.age_ms / 1000) as i64;
        let of_balancer = ("LoadBalancer", balancer.id.as_str());
        if traffic.group.is_empty() {
            self.add_balancer_responses(traffic, of_balancer, time_s);
            return;
        }
        let Some(group) =
            exists(GROUP, &traffic.group).map(|key| format!("targetgroup/{}", key.id))
        else {
            return;
        };
        let responses = traffic
            .responses
            .iter()
            .filter(|(status, _)| (100..600).contains(*status));
        let (both, count) = (
            [of_balancer, ("TargetGroup", &group)],
            responses.clone().map(|(_, count)| *count as f64).sum(),
        );
        for dimensions in [&both[..1], &both[..]] {
            self.add(
                (ELB, "RequestCount", "Count"),
                dimensions,
                metric::sample(time_s, 1.0, count),
            );
            self.add(
                (ELB, "TargetResponseTime", "Seconds"),
                dimensions,
                Bucket {
                    time_s,
                    count,
                    sum: traffic.seconds_sum,
                    min: traffic.seconds_min,
                    max: traffic.seconds_max,
                    bins: response_times(traffic),
                },
            );
            for (status, count) in responses.clone().filter(|(status, _)| **status >= 200) {
                self.add(
                    (
                        ELB,
                        &format!("HTTPCode_Target_{}XX_Count", status / 100),
                        "Count",
                    ),
                    dimensions,
                    metric::sample(time_s, 1.0, *count as f64),
                );
            }
        }
        for dimensions in [&both[1..], &both[..]] {
            self.add(
                (ELB, "RequestCountPerTarget", "Count"),
                dimensions,
                metric::sample(
                    time_s,
                    count / f64::from(traffic.healthy_targets.max(1)),
                    1.0,
                ),
            );
        }
    }

    /// Adds the redirects and errors that the load balancer answered without a target group.
    fn add_balancer_responses(
        &mut self,
        traffic: &Traffic,
        of_balancer: (&str, &str),
        time_s: i64,
    ) {
        let responses = traffic
            .responses
            .iter()
            .filter(|(status, _)| (300..600).contains(*status));
        for (status, count) in responses {
            let exact = [500, 502, 503, 504]
                .contains(status)
                .then(|| status.to_string());
            for code in exact.into_iter().chain([format!("{}XX", status / 100)]) {
                self.add(
                    (ELB, &format!("HTTPCode_ELB_{code}_Count"), "Count"),
                    &[of_balancer],
                    metric::sample(time_s, 1.0, *count as f64),
                );
            }
        }
    }

    /// The metrics that follow from the state alone. Every node adds them to its own series.
    #[must_use]
    pub fn of_state(state: &State, now_s: i64) -> Self {
        let mut points = Self::default();
        for cluster in state.clusters() {
            let instances = || {
                state
                    .instances_in(&cluster.name)
                    .filter(|one| one.status != InstanceStatus::Inactive)
            };
            let percent = |amounts: fn(&Instance) -> (u64, u64)| {
                let (reserved, registered) = instances()
                    .map(amounts)
                    .fold((0.0, 0.0), |(a, b), (reserved, registered)| {
                        (a + reserved as f64, b + registered as f64)
                    });
                metric::sample(now_s, 100.0 * reserved / registered, 1.0)
            };
            let dimensions = [("ClusterName", cluster.name.as_str())];
            points.add(
                (ECS, "CPUReservation", "Percent"),
                &dimensions,
                percent(|one| (one.reserved.cpu_units, one.registered.cpu_units)),
            );
            points.add(
                (ECS, "MemoryReservation", "Percent"),
                &dimensions,
                percent(|one| (one.reserved.memory_mib, one.registered.memory_mib)),
            );
        }
        points.add_task_counts(state, now_s);
        points.add_target_groups(state, now_s);
        points
    }

    /// Adds the task counts of the services in clusters with Container Insights.
    fn add_task_counts(&mut self, state: &State, now_s: i64) {
        let has_insights = |it: &&quorate_core::state::Cluster| {
            it.document.object().get("settings").is_some_and(|all| {
                all[0]["value"]
                    .as_str()
                    .is_some_and(|value| value != "disabled")
            })
        };
        for service in state
            .clusters()
            .filter(has_insights)
            .flat_map(|it| state.services_in(&it.name))
            .filter(|it| it.status == quorate_core::state::ServiceStatus::Active)
        {
            let (running, pending) = state.task_counts_of(&service.key);
            let dimensions = [
                ("ClusterName", service.key.cluster.as_str()),
                ("ServiceName", service.key.name.as_str()),
            ];
            for (name, value) in [
                ("RunningTaskCount", running as f64),
                ("PendingTaskCount", pending as f64),
                ("DesiredTaskCount", service.spec.desired_count as f64),
            ] {
                self.add(
                    (INSIGHTS, name, "Count"),
                    &dimensions,
                    metric::sample(now_s, value, 1.0),
                );
            }
        }
    }

    /// Adds the metrics of target groups. Also adds a zero to the request counts, so that an idle balancer has values instead of gaps.
    fn add_target_groups(&mut self, state: &State, now_s: i64) {
        let pairs = state.table().resources(GROUP, "").flat_map(|row| {
            balancers_of(state, &row.key)
                .into_iter()
                .map(|balancer| (&row.key, balancer))
        });
        let pairs: BTreeSet<(&RowKey, RowKey)> = pairs.collect();
        let counts = if pairs.is_empty() {
            BTreeMap::new()
        } else {
            count_targets(state)
        };
        for (key, balancer) in pairs {
            let (group, [healthy, unhealthy]) = (
                format!("targetgroup/{}", key.id),
                counts.get(key).copied().unwrap_or_default(),
            );
            let both = [
                ("LoadBalancer", balancer.id.as_str()),
                ("TargetGroup", &group),
            ];
            for (name, dimensions, value) in [
                ("HealthyHostCount", &both[..], healthy),
                ("UnHealthyHostCount", &both[..], unhealthy),
                ("RequestCount", &both[..1], 0.0),
                ("RequestCount", &both[..], 0.0),
                ("RequestCountPerTarget", &both[1..], 0.0),
                ("RequestCountPerTarget", &both[..], 0.0),
            ] {
                let namespace = match is_application(&balancer) {
                    true => ELB,
                    false if name.ends_with("HostCount") => "AWS/NetworkELB",
                    false => continue,
                };
                self.add(
                    (namespace, name, "Count"),
                    dimensions,
                    metric::sample(now_s, value, 1.0),
                );
            }
        }
    }
}

/// The distribution that a proxy has reported, checked like any input.
fn response_times(traffic: &Traffic) -> Vec<Bin> {
    let mut bins = Vec::new();
    for bin in traffic
        .seconds
        .iter()
        .filter(|it| it.count > 0.0 && it.count.is_finite())
    {
        quorate_proto::distribution::add(&mut bins, *bin);
    }
    bins
}

fn is_application(balancer: &RowKey) -> bool {
    balancer.id.starts_with("app/")
}

/// The healthy and the unhealthy targets of each group.
fn count_targets(state: &State) -> BTreeMap<RowKey, [f64; 2]> {
    let mut counts: BTreeMap<RowKey, [f64; 2]> = BTreeMap::new();
    let mut count = |group: &str, health: Health| {
        if let Some(key) = rows::key(group).filter(|_| health != Health::Unknown) {
            counts.entry(key).or_default()[usize::from(health == Health::Unhealthy)] += 1.0;
        }
    };
    for target in state
        .tasks()
        .filter(|task| task.desired == DesiredStatus::Running)
        .flat_map(|task| &task.targets)
    {
        count(
            &target.spec.group,
            target
                .health
                .as_ref()
                .map_or(Health::Unknown, |health| health.status),
        );
    }
    for target in state
        .table()
        .resources(TARGET, "")
        .filter_map(|row| row.read::<RegisteredTarget>())
        .filter(|one| one.drains_until.is_none())
    {
        count(&target.group, target.health.status);
    }
    counts
}

/// False for a metric that AWS publishes and Quorate does not.
pub fn is_published(namespace: &str, name: &str) -> bool {
    let is_host_count = name.ends_with("HealthyHostCount");
    match namespace {
        ECS => [
            "CPUUtilization",
            "MemoryUtilization",
            "CPUReservation",
            "MemoryReservation",
            WARM_CPU,
        ]
        .contains(&name),
        INSIGHTS => ["RunningTaskCount", "PendingTaskCount", "DesiredTaskCount"].contains(&name),
        ELB => {
            is_host_count
                || name.starts_with("HTTPCode_")
                || name.starts_with("RequestCount")
                || name == "TargetResponseTime"
        }
        "AWS/NetworkELB" => is_host_count,
        _ => !namespace.starts_with(metric::BUILTIN_PREFIX),
    }
}
