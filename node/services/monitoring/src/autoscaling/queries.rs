//! The metrics that policies depend on, and the samples to read for them.

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_proto::monitoring::SeriesRange;
use quorate_resources::autoscaling::TrackingConfiguration;
use quorate_resources::cloudwatch::{Dimension, Statistic};
use quorate_services_base::request::{Given as _, refuse_others, validation};

use crate::cloudwatch::metric::{self, MetricId, Samples};

/// Queries end at least this many seconds in the past, so that samples have time to arrive.
const SETTLE_S: i64 = 2;

/// A statistic of a metric over consecutive periods.
pub struct Query {
    pub id: MetricId,
    statistic: Statistic,
    unit: Option<String>,
    pub period_s: i64,
    /// The query window advances in steps of at least this many seconds.
    step_s: i64,
}

impl Query {
    pub fn new(id: MetricId, unit: Option<String>, statistic: Statistic, period_s: i64) -> Self {
        // Some metrics arrive once a minute, so sums and counts are correct only over whole minutes.
        let step_s = if matches!(statistic, Statistic::Sum | Statistic::SampleCount) {
            period_s.min(60)
        } else {
            10
        };
        Self {
            id,
            statistic,
            unit,
            period_s,
            step_s,
        }
    }

    fn builtin(
        namespace: &str,
        name: &str,
        dimensions: &[(&str, &str)],
        statistic: Statistic,
    ) -> Self {
        let dimensions: Vec<_> = dimensions
            .iter()
            .map(|&(name, value)| Dimension {
                name: name.to_owned(),
                value: value.to_owned(),
            })
            .collect();
        Self::new(
            MetricId::new(namespace, name, &dimensions),
            None,
            statistic,
            10,
        )
    }

    pub fn of_service(name: &str, resource_id: &str) -> Self {
        let (cluster, service) = resource_id
            .trim_start_matches("service/")
            .split_once('/')
            .unwrap_or_default();
        Self::builtin(
            "AWS/ECS",
            name,
            &[("ClusterName", cluster), ("ServiceName", service)],
            Statistic::Average,
        )
    }

    pub fn of_requests(balancer: &str, group: &str) -> Self {
        let dimensions = [
            ("LoadBalancer", balancer),
            ("TargetGroup", &format!("targetgroup/{group}")),
        ];
        Self::builtin(
            "AWS/ApplicationELB",
            "RequestCountPerTarget",
            &dimensions,
            Statistic::Sum,
        )
    }

    pub fn range(&self, periods: i64, now: Millis) -> SeriesRange {
        let (span_s, settled_s) = (periods * self.period_s, (now.0 / 1000) as i64 - SETTLE_S);
        let resolution_s = metric::tier(self.period_s, span_s + self.step_s)
            .map_or(self.period_s, |(resolution_s, _)| resolution_s);
        let end_s = settled_s - settled_s % self.step_s.max(resolution_s);
        SeriesRange {
            key: self.id.key(),
            resolution_s: resolution_s as u32,
            start_s: end_s - span_s,
            end_s,
        }
    }

    /// The statistic for each period, newest first.
    pub fn values(&self, range: &SeriesRange, samples: &Samples) -> Vec<Option<f64>> {
        let periods = samples.periods(range.start_s, self.period_s, self.unit.as_deref());
        let starts = (1..=(range.end_s - range.start_s) / self.period_s)
            .map(|age| range.end_s - age * self.period_s);
        starts
            .map(|start_s| {
                periods
                    .iter()
                    .find(|one| one.time_s == start_s)
                    .map(|one| metric::value(self.statistic, one))
            })
            .collect()
    }
}

/// The ids of the balancer and the target group whose requests a configuration tracks.
pub fn resource_label(configuration: &TrackingConfiguration) -> Option<(&str, &str)> {
    let predefined = configuration
        .predefined
        .as_ref()
        .filter(|one| one.predefined_metric_type == "ALBRequestCountPerTarget")?;
    predefined
        .resource_label
        .as_ref()?
        .split_once("/targetgroup/")
}

/// The metric of a target tracking configuration.
pub fn tracked_metric(
    configuration: &TrackingConfiguration,
    resource_id: &str,
) -> Result<Query, Exception> {
    let predefined = configuration
        .predefined
        .as_ref()
        .map_or("", |one| &one.predefined_metric_type);
    match (
        predefined.trim_end_matches("HighResolution"),
        &configuration.custom,
    ) {
        ("ECSServiceAverageCPUUtilization", None) => {
            Ok(Query::of_service("CPUUtilization", resource_id))
        }
        ("ECSServiceAverageMemoryUtilization", None) => {
            Ok(Query::of_service("MemoryUtilization", resource_id))
        }
        ("ALBRequestCountPerTarget", None) => {
            let (balancer, group) = resource_label(configuration)
                .ok_or_else(|| validation("ALBRequestCountPerTarget needs a ResourceLabel of the form app/NAME/ID/targetgroup/NAME/ID"))?;
            Ok(Query::of_requests(balancer, group))
        }
        ("", Some(custom)) => {
            refuse_others(&custom.others)?;
            let (Some(namespace), Some(name)) =
                (custom.namespace.given(), custom.metric_name.given())
            else {
                return Err(validation(
                    "A customized metric needs a Namespace, a MetricName and a Statistic",
                ));
            };
            let statistic = metric::parse_statistic(custom.statistic.as_deref())
                .map_err(|error| validation(error.message()))?;
            let id = MetricId::new(
                namespace,
                name,
                custom.dimensions.as_deref().unwrap_or_default(),
            );
            Ok(Query::new(id, custom.unit.clone(), statistic, 60))
        }
        _ => Err(validation(
            "Target tracking needs one metric: ECSServiceAverageCPUUtilization, ECSServiceAverageMemoryUtilization, ALBRequestCountPerTarget or a customized one",
        )),
    }
}
