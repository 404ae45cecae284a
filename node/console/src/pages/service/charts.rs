//! A service's CPU, memory and request charts.

use maud::{Markup, html};
use quorate_operations::{WithJson, cloudwatch, ecs, elbv2};

use crate::api::ApiError;
use crate::context::Context;
use crate::ui::chart::{Window, chart};
use crate::ui::widgets::{self, choices, section};

const RANGES: [(&str, &str, f64); 3] = [
    ("", "15 min", 900.0),
    ("3h", "3 h", 10_800.0),
    ("24h", "24 h", 86_400.0),
];

pub(super) async fn card(cx: &Context, service: &ecs::Service) -> Markup {
    let span_s = RANGES
        .iter()
        .find(|range| range.0 == cx.param("range"))
        .unwrap_or(&RANGES[0])
        .2;
    // The finest period that nodes keep for the start of the window.
    let period_s = match cx.request.now_s - cx.clock_s + span_s {
        ..=900.0 => 10.0,
        ..=10_800.0 => 60.0,
        _ => 300.0,
    };
    let window = Window {
        start_s: cx.clock_s - span_s,
        end_s: cx.clock_s,
        period_s,
    };
    let routes = routes(cx, service).await;
    let queries = queries(cx, service, &routes, period_s);
    let input = cloudwatch::GetMetricData {
        metric_data_queries: queries.clone(),
        start_time: Some(window.start_s + period_s),
        end_time: Some(window.end_s),
    };
    section(
        "Metrics",
        cx.send_if_allowed(input)
            .await.map_err(|error| match error.status {
                403 => ApiError::invalid("Charts need the permission cloudwatch:GetMetricData, which covers all clusters. The command quorate top shows what your tasks use now."),
                _ => error,
            }),
        |data| {
            // The newest period is incomplete, so its sum would look like a drop.
            let whole = points(&data, "requests")
                .into_iter()
                .filter(|(time, _)| time + period_s + 5.0 <= cx.request.now_s);
            let rates: Vec<_> = whole.map(|(time, sum)| (time, sum / period_s)).collect();
            widgets::card(
                "Metrics",
                choices(cx, "range", &RANGES.map(|(value, label, _)| (value, label))),
                html! { div.charts {
                    (chart("CPU", "%", window, &points(&data, "cpu")))
                    (chart("Memory", "%", window, &points(&data, "memory")))
                    @if !routes.is_empty() { (chart("Requests", "/s", window, &rates)) }
                } },
            )
        },
    )
}

/// The dimensions of each pair of a target group of the service and its balancer.
async fn routes(cx: &Context, service: &ecs::Service) -> Vec<[cloudwatch::Dimension; 2]> {
    let arns = super::target_groups(service);
    if arns.is_empty() {
        return Vec::new();
    }
    let groups: elbv2::DescribeTargetGroupsOutput = cx
        .read_if_allowed(elbv2::DescribeTargetGroups {
            target_group_arns: arns.clone(),
            ..Default::default()
        })
        .await
        .unwrap_or_default();
    let dimensions = |group: &WithJson<elbv2::TargetGroup>| {
        let (balancer, group) = (group.load_balancer_arns.first()?, &group.target_group_arn);
        Some([
            dimension("LoadBalancer", balancer.split_once(":loadbalancer/")?.1),
            dimension("TargetGroup", group.rsplit(':').next()?),
        ])
    };
    groups.target_groups.iter().filter_map(dimensions).collect()
}

/// The sum of the results whose ids start with `prefix`, in time order.
pub(crate) fn points(data: &cloudwatch::GetMetricDataOutput, prefix: &str) -> Vec<(f64, f64)> {
    let results = data
        .metric_data_results
        .iter()
        .filter(|result| result.id.starts_with(prefix));
    let pairs = results.flat_map(|result| result.timestamps.iter().zip(&result.values));
    let mut all: Vec<(f64, f64)> = pairs.map(|(time, value)| (*time, *value)).collect();
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    all.chunk_by(|a, b| a.0 == b.0)
        .map(|same| (same[0].0, same.iter().map(|point| point.1).sum()))
        .collect()
}

fn dimension(name: &str, value: &str) -> cloudwatch::Dimension {
    cloudwatch::Dimension {
        name: name.to_owned(),
        value: value.to_owned(),
    }
}

fn queries(
    cx: &Context,
    service: &ecs::Service,
    routes: &[[cloudwatch::Dimension; 2]],
    period_s: f64,
) -> Vec<cloudwatch::MetricDataQuery> {
    let query = |id: &str,
                 namespace: &str,
                 name: &str,
                 dimensions: &[cloudwatch::Dimension],
                 statistic: &str| cloudwatch::MetricDataQuery {
        id: id.to_owned(),
        metric_stat: cloudwatch::MetricStat {
            metric: cloudwatch::Metric {
                namespace: namespace.to_owned(),
                metric_name: name.to_owned(),
                dimensions: dimensions.to_vec(),
            },
            period: (period_s as u32).into(),
            stat: statistic.to_owned(),
            ..Default::default()
        },
        ..Default::default()
    };
    let of_service = [
        dimension("ClusterName", &cx.cluster),
        dimension("ServiceName", &service.service_name),
    ];
    let mut queries = vec![
        query("cpu", "AWS/ECS", "CPUUtilization", &of_service, "Average"),
        query(
            "memory",
            "AWS/ECS",
            "MemoryUtilization",
            &of_service,
            "Average",
        ),
    ];
    queries.extend(routes.iter().enumerate().map(|(place, route)| {
        query(
            &format!("requests{place}"),
            "AWS/ApplicationELB",
            "RequestCount",
            route,
            "Sum",
        )
    }));
    queries
}
