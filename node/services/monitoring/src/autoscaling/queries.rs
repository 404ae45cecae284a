//! The metrics that policies depend on, and the samples to read for them.

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_proto::monitoring::SeriesRange;
use quorate_resources::autoscaling::{CustomMetric, TrackingConfiguration};
use quorate_resources::cloudwatch::{Dimension, Metric, MetricQuery, MetricStat, Statistic};
use quorate_services_base::request::{Given as _, refuse_others, validation};

use crate::cloudwatch::math::{Plan, Window};
use crate::cloudwatch::metric::{self, Samples};

/// Queries end at least this many seconds in the past, so that samples have time to arrive.
const SETTLE_S: i64 = 2;
/// As on AWS, the load must be low for this long before a scale-in, whatever the cooldown is.
pub const SCALE_IN_WINDOW_S: i64 = 15 * 60;

/// The values of a metric or an expression over consecutive periods.
pub struct Query {
    /// The metric's name, or the label of the expression.
    pub name: String,
    plan: Plan,
    pub period_s: i64,
    /// The query window advances in steps of at least this many seconds.
    step_s: i64,
}

impl Query {
    pub fn new(queries: &[MetricQuery]) -> Result<Self, Exception> {
        let plan = Plan::single(queries)?;
        let returned = queries.iter().find(|it| it.return_data != Some(false));
        let name = returned.map(|it| {
            let of_metric = it
                .metric_stat
                .as_ref()
                .and_then(|it| it.metric.metric_name.as_ref());
            it.label.as_ref().or(of_metric).unwrap_or(&it.id).clone()
        });
        let period_s = plan.period_s();
        // Some metrics arrive once a minute, so sums and counts are correct only over whole minutes.
        let step_s = if plan.counts() { period_s.min(60) } else { 10 };
        Ok(Self {
            name: name.unwrap_or_default(),
            plan,
            period_s,
            step_s,
        })
    }

    fn builtin(
        namespace: &str,
        name: &str,
        dimensions: &[(&str, &str)],
        statistic: Statistic,
    ) -> Self {
        let dimensions = dimensions.iter().map(|&(name, value)| Dimension {
            name: name.to_owned(),
            value: value.to_owned(),
        });
        let stat = MetricStat {
            metric: Metric {
                namespace: Some(namespace.to_owned()),
                metric_name: Some(name.to_owned()),
                dimensions: dimensions.collect(),
            },
            period: Some(10),
            stat: statistic.to_string(),
            unit: None,
        };
        Self::new(&stat.into_queries()).expect("its period and its statistic are valid")
    }

    pub fn of_service(name: &str, resource_id: &str) -> Self {
        let (cluster, service) = resource_id
            .strip_prefix("service/")
            .and_then(|names| names.split_once('/'))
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

    /// The window of the newest `periods` periods.
    pub fn window(&self, periods: i64, now: Millis) -> Window {
        let (span_s, settled_s) = (periods * self.period_s, (now.0 / 1000) as i64 - SETTLE_S);
        let resolution_s = metric::tier(self.period_s, span_s + self.step_s)
            .map_or(self.period_s, |(resolution_s, _)| resolution_s);
        let end_s = settled_s - settled_s % self.step_s.max(resolution_s);
        Window {
            start_s: end_s - span_s,
            end_s,
            resolution_s,
        }
    }

    pub fn ranges(&self, window: Window) -> Vec<SeriesRange> {
        self.plan.ranges(&|_| window)
    }

    /// The value for each period, newest first. `samples` start with the answers to [`Self::ranges`].
    pub fn values(&self, window: Window, samples: &[Samples]) -> Vec<Option<f64>> {
        let values = self.plan.values(window, samples);
        let ages = 1..=(window.end_s - window.start_s) / self.period_s;
        ages.map(|age| values.get(&(window.end_s - age * self.period_s)).copied())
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

/// Builds the query of a target tracking policy. Fails if the metric is not supported, or is too costly to read. A stored policy
/// for which this fails is suspended.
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
        ("ECSServiceAverageCPUUtilization", None) => Ok(Query {
            name: "CPUUtilization".to_owned(),
            ..Query::of_service(crate::cloudwatch::WARM_CPU, resource_id)
        }),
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
            let checked = Query::new(&custom_queries(custom)?).and_then(|query| {
                query.plan.check_cost(SCALE_IN_WINDOW_S / query.period_s)?;
                Ok(query)
            });
            checked.map_err(|error| validation(error.message()))
        }
        _ => Err(validation(
            "Target tracking needs one metric: ECSServiceAverageCPUUtilization, ECSServiceAverageMemoryUtilization, ALBRequestCountPerTarget or a customized one",
        )),
    }
}

fn custom_queries(custom: &CustomMetric) -> Result<Vec<MetricQuery>, Exception> {
    let queries = custom.metrics.clone().filter(|it| !it.is_empty());
    match (
        queries,
        custom.namespace.given(),
        custom.metric_name.given(),
        custom.statistic.given(),
    ) {
        (Some(queries), None, None, None) => Ok(queries),
        (None, Some(_), Some(_), Some(statistic)) => {
            let stat = MetricStat {
                metric: Metric {
                    namespace: custom.namespace.clone(),
                    metric_name: custom.metric_name.clone(),
                    dimensions: custom.dimensions.clone().unwrap_or_default(),
                },
                period: None,
                stat: statistic.to_owned(),
                unit: custom.unit.clone(),
            };
            Ok(stat.into_queries())
        }
        _ => Err(validation(
            "A customized metric needs a Namespace, a MetricName and a Statistic, or else only Metrics",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_may_be_named_service() {
        let query = Query::of_service("CPUUtilization", "service/service/web");
        let dimensions = [("ClusterName", "service"), ("ServiceName", "web")];
        let expected = Query::builtin("AWS/ECS", "CPUUtilization", &dimensions, Statistic::Average);
        let window = query.window(1, Millis(600_000));
        assert_eq!(query.ranges(window), expected.ranges(window));
    }
}
