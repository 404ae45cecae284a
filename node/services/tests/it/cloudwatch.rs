//! Custom metrics and alarms.

use quorate_proto::monitoring::SeriesQuery;
use quorate_proto::monitoring::node_request::Kind as Ask;

use super::*;
use super::{items, text};
use quorate_controllers::alarms::Evaluation;
use quorate_services::monitoring::Monitoring as _;

fn call(api: &mut TestApi, operation: &str, input: Value) -> Result<Value, Exception> {
    api.call_service("cloudwatch", operation, input)
}

fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    base
}

fn metric() -> Value {
    json!({"Namespace": "app", "MetricName": "jobs", "Dimensions": [{"Name": "queue", "Value": "a"}]})
}

fn put(api: &mut TestApi, datum: Value) -> Result<Value, Exception> {
    call(
        api,
        "PutMetricData",
        json!({"Namespace": "app", "MetricData": [with(metric(), datum)]}),
    )
}

fn alarm(more: Value) -> Value {
    let base = json!({"AlarmName": "busy", "Statistic": "Maximum", "Period": 10, "EvaluationPeriods": 2, "Threshold": 5, "ComparisonOperator": "GreaterThanThreshold"});
    with(with(metric(), base), more)
}

#[test]
fn samples_are_combined_by_period() {
    let mut api = TestApi::today();
    let start = api.now().0 / 60_000 * 60 - 600;
    put(&mut api, json!({"Timestamp": start + 1, "Value": 2})).unwrap();
    put(
        &mut api,
        json!({"Timestamp": start + 59, "Values": [1, 5], "Counts": [1, 2]}),
    )
    .unwrap();
    put(&mut api, json!({"Timestamp": start + 60, "StatisticValues": {"SampleCount": 2, "Sum": 20, "Minimum": 9, "Maximum": 11}})).unwrap();
    let range = json!({"StartTime": start + 5, "EndTime": start + 300});
    let statistics = json!({"Period": 60, "Statistics": ["SampleCount", "Average", "Sum", "Minimum", "Maximum"]});
    let found = call(
        &mut api,
        "GetMetricStatistics",
        with(with(metric(), range.clone()), statistics),
    )
    .unwrap();
    assert_eq!(
        found["Datapoints"][0],
        json!({"Timestamp": start as f64, "Unit": "None", "SampleCount": 4.0, "Average": 3.25, "Sum": 13.0, "Minimum": 1.0, "Maximum": 5.0})
    );

    let query = |id: &str, period: u64| json!({"Id": id, "MetricStat": {"Metric": metric(), "Period": period, "Stat": "Sum"}});
    let mut request = with(
        range,
        json!({"MetricDataQueries": [query("a", 60), query("b", 120)], "MaxDatapoints": 2}),
    );
    let values = |page: &Value| {
        items(&page["MetricDataResults"])
            .iter()
            .map(|one| one["Values"].clone())
            .collect::<Value>()
    };
    let first = call(&mut api, "GetMetricData", request.clone()).unwrap();
    request["NextToken"] = first["NextToken"].clone();
    assert_eq!(
        (
            values(&first),
            values(&call(&mut api, "GetMetricData", request).unwrap())
        ),
        (json!([[20.0, 13.0], []]), json!([[], [33.0]]))
    );

    let mut list = |filter: Value| call(&mut api, "ListMetrics", filter).unwrap()["Metrics"].take();
    assert_eq!(
        [
            json!({"Namespace": "app", "Dimensions": [{"Name": "queue"}]}),
            json!({"Namespace": "ap"})
        ]
        .map(&mut list),
        [json!([metric()]), json!([])]
    );
}

#[test]
fn what_would_be_lost_or_misread_is_refused() {
    let mut api = TestApi::today();
    put(&mut api, json!({"Value": 1})).unwrap();
    for datum in [
        json!({}),
        json!({"Value": 1, "Values": [1]}),
        json!({"Value": 1e300}),
        json!({"Values": [1], "Counts": [0]}),
        json!({"Value": 1, "Timestamp": 5}),
        json!({"Value": 1, "Unit": "Bytes"}),
    ] {
        assert!(
            put(&mut api, datum.clone())
                .unwrap_err()
                .kind()
                .name()
                .starts_with("InvalidParameter"),
            "{datum}"
        );
    }
    assert!(
        call(
            &mut api,
            "PutMetricData",
            json!({"Namespace": "AWS/ECS", "MetricData": [{"MetricName": "m", "Value": 1}]})
        )
        .is_err()
    );
    for (more, word) in [
        (json!({"ExtendedStatistic": "p99"}), "ExtendedStatistic"),
        (
            json!({"Metrics": [{"Id": "e", "Expression": "m1"}]}),
            "Metrics",
        ),
        (json!({"Period": 45}), "Period"),
        (
            json!({"Period": 60, "EvaluationPeriods": 500}),
            "EvaluationPeriods",
        ),
        (json!({"DatapointsToAlarm": 3}), "DatapointsToAlarm"),
        (json!({"Threshold": null}), "Threshold"),
        (
            json!({"EvaluateLowSampleCountPercentile": "nope"}),
            "EvaluateLowSampleCountPercentile",
        ),
    ] {
        assert!(
            call(&mut api, "PutMetricAlarm", alarm(more))
                .unwrap_err()
                .message()
                .contains(word),
            "{word}"
        );
    }
}

#[test]
fn only_changes_of_an_alarm_are_written() {
    let mut api = TestApi::today();
    call(
        &mut api,
        "PutMetricAlarm",
        alarm(json!({"AlarmActions": ["arn:aws:sns:us-east-1:000000000000:ops"]})),
    )
    .unwrap();
    let revision = api.state.table().revision();
    for value in [[1; 6], [9; 6], [1; 6]]
        .concat()
        .into_iter()
        .map(Some)
        .chain([None; 8])
    {
        value.map(|value| put(&mut api, json!({"Value": value})).unwrap());
        api.skip_ms(9_000);
        let evaluations = Evaluation::all(&api.state, api.now());
        let query = SeriesQuery {
            ranges: evaluations.iter().flat_map(Evaluation::ranges).collect(),
            ..SeriesQuery::default()
        };
        for command in Evaluation::decide_all(
            evaluations,
            at_once(api.ask_all(Ask::Series(query))).replies,
            api.now(),
        ) {
            api.apply(command).unwrap();
        }
    }
    let history = call(
        &mut api,
        "DescribeAlarmHistory",
        json!({"ScanBy": "TimestampAscending"}),
    )
    .unwrap();
    let ends: Vec<&str> = items(&history["AlarmHistoryItems"])
        .iter()
        .filter_map(|item| text(&item["HistorySummary"]).rsplit(' ').next())
        .collect();
    assert_eq!(
        (ends, api.state.table().revision() - revision),
        (vec!["OK", "ALARM", "OK", "INSUFFICIENT_DATA"], 4)
    );
}

#[test]
fn a_task_counts_as_one_sample_a_minute_even_if_a_report_is_lost() {
    use quorate_proto::monitoring::{Bucket, Series};
    let mut api = TestApi::today();
    let start = (api.now().0 / 60_000 * 60 - 600).cast_signed();
    let buckets = (1..24)
        .map(|report| Bucket {
            time_s: start + report * 5,
            count: 20.0,
            sum: 60.0,
            min: 3.0,
            max: 3.0,
            bins: Vec::new(),
        })
        .collect();
    api.add_points(vec![Series {
        key: r#"["AWS/ECS","CPUUtilization",{}]"#.into(),
        unit: "Percent".into(),
        buckets,
        ..Series::default()
    }])
    .unwrap();
    for (period, count) in [(60, 20.0), (120, 40.0)] {
        let request = json!({"Namespace": "AWS/ECS", "MetricName": "CPUUtilization", "StartTime": start, "EndTime": start + 120, "Period": period, "Statistics": ["SampleCount", "Sum"]});
        let first = call(&mut api, "GetMetricStatistics", request).unwrap()["Datapoints"][0].take();
        assert_eq!(
            (&first["SampleCount"], &first["Sum"]),
            (&json!(count), &json!(count * 3.0))
        );
    }
}

#[test]
fn many_alarms_are_evaluated_when_they_or_their_periods_change() {
    use quorate_controllers::Controller as _;
    let (mut api, mut alarms) = (
        TestApi::today(),
        quorate_controllers::alarms::Alarms::default(),
    );
    let set = |api: &mut TestApi, number: u32| {
        call(
            api,
            "PutMetricAlarm",
            alarm(json!({"AlarmName": format!("a{number}"), "Period": 60})),
        )
        .unwrap()
    };
    let mut evaluated = |api: &TestApi| {
        let cx = api.context(find("ecs", "RunTask").unwrap());
        let count = alarms.query(&cx, 0).series.len();
        let observed = quorate_controllers::Observations {
            series: vec![Default::default(); 3],
            ..Default::default()
        };
        alarms.reconcile(&cx, observed, &mut IdGenerator::new([1; 32]));
        count
    };
    (0..101).for_each(|number| drop(set(&mut api, number)));
    api.skip_ms(80_000 - api.now().0 % 60_000);
    assert_eq!([evaluated(&api), evaluated(&api)], [101, 0]);
    set(&mut api, 5);
    assert_eq!(evaluated(&api), 1);
    api.skip_ms(60_000);
    assert_eq!(evaluated(&api), 101);
}
