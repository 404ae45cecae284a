//! Tests metric math against the values in the guide of CloudWatch.

use quorate_proto::monitoring::{NodeReply, Series, SeriesQuery};
use serde_json::json;

use super::*;
use crate::cloudwatch::SeriesStore;

const WINDOW: Window = Window {
    start_s: 6000,
    end_s: 6240,
    resolution_s: 60,
};

/// The values of `expression` in four minutes. `a` has 2, nothing, 6 and 0; `b` has 1, 5 and nothing more.
fn evaluate(expression: &str) -> Result<String, String> {
    let metric = |id: &str| json!({"Namespace": "Shop/Orders", "MetricName": "QueueDepth", "Dimensions": [{"Name": "Queue", "Value": id}]});
    let query = |id| json!({"Id": id, "ReturnData": false, "MetricStat": {"Metric": metric(id), "Period": 60, "Stat": "Sum"}});
    let queries = json!([{"Id": "e", "Expression": expression}, query("a"), query("b")]);
    let plan = Plan::single(&serde_json::from_value::<Vec<_>>(queries).unwrap())
        .and_then(|plan| plan.check_cost(4).map(|()| plan))
        .map_err(|it| it.message().to_owned())?;
    let mut store = SeriesStore::default();
    for (id, minute, value) in [
        ("a", 0, 2.0),
        ("a", 2, 6.0),
        ("a", 3, 0.0),
        ("b", 0, 1.0),
        ("b", 1, 5.0),
    ] {
        let series = Series {
            key: MetricId::of_metric(&serde_json::from_value(metric(id)).unwrap()).key(),
            buckets: vec![metric::sample(WINDOW.start_s + 60 * minute, value, 1.0)],
            ..Series::default()
        };
        store.add(&[series], WINDOW.end_s);
    }
    let ranges = plan.ranges(&|_| WINDOW);
    let count = ranges.len();
    let series = store.query(&SeriesQuery {
        ranges,
        ..SeriesQuery::default()
    });
    let values = plan.values(
        WINDOW,
        &Samples::merge(
            vec![NodeReply {
                series,
                ..NodeReply::default()
            }],
            count,
        ),
    );
    let shown = (0..4).map(|minute| {
        values
            .get(&(WINDOW.start_s + 60 * minute))
            .map_or("-".to_owned(), f64::to_string)
    });
    Ok(Vec::from_iter(shown).join(" "))
}

#[test]
fn expressions_have_the_values_that_cloudwatch_documents() {
    for (expression, expected) in [
        ("a - b", "1 -5 6 0"),
        ("a / b", "2 0 - -"),
        ("1 + a * 2 ^ 2", "9 - 25 1"),
        ("-a^2 + .5e1", "1 - -31 5"),
        ("a > 1 AND a != 6 || b >= 5", "1 1 0 0"),
        ("IF(a > 1, b, 7)", "1 - 0 7"),
        ("IF(a < 1, 7, b)", "1 - - 7"),
        ("IF(a, 3)", "3 - 3 -"),
        ("IF(MAX(a) > 5, 1, b)", "1 1 1 1"),
        ("FILL(a, 9)", "2 9 6 0"),
        ("FILL(b, a)", "1 5 6 0"),
        ("FILL(b, REPEAT)", "1 5 5 5"),
        ("FILL(a, LINEAR)", "2 4 6 0"),
        ("SUM([a, b])", "3 5 6 0"),
        ("AVG(METRICS())", "1.5 2.5 3 0"),
        ("MIN(METRICS('b') * 2)", "2 10 - -"),
        ("a / SUM(a) * PERIOD(a)", "15 - 45 0"),
        ("RATE(a) * 60", "- - 2 -6"),
        (
            "SUM(SEARCH('{Shop/Orders,Queue} MetricName=\"QueueDepth\"', 'Sum', 60))",
            "3 5 6 0",
        ),
        (
            "MAX(REMOVE_EMPTY(SEARCH('depth \"Queue\"=(\"b\" OR \"c\")', 'Sum')))",
            "1 5 - -",
        ),
        (
            "SUM(SEARCH('Namespace=orders NOT Queue=b', 'p50'))",
            "2 - 6 0",
        ),
        (
            "FILL(SUM(SEARCH('{Shop/Orders} QueueDepth', 'Sum')), 0)",
            "0 0 0 0",
        ),
    ] {
        assert_eq!(
            evaluate(expression).as_deref(),
            Ok(expected),
            "{expression}"
        );
    }
}

#[test]
fn an_invalid_expression_is_refused_with_its_fault() {
    for (expression, expected) in [
        ("a +", "ends too early"),
        ("a b", "b is not expected"),
        ("a + c", "refers to c, but no query has that Id."),
        ("e + 1", "refer to each other in a cycle"),
        ("SUM(a)", "must be one time series"),
        ("METRICS()", "must be one time series"),
        ("METRICS() + METRICS()", "at most one array"),
        (
            "ANOMALY_DETECTION_BAND(a)",
            "ANOMALY_DETECTION_BAND is not supported",
        ),
        ("SUM(SEARCH('{a', 'Sum'))", "the search is invalid"),
        ("SUM(SEARCH('a', 'Sum', 300))", "the same Period"),
        (
            &format!(
                "SUM({}SEARCH('a', 'Sum'){})",
                "ABS(".repeat(20),
                ")".repeat(20)
            ),
            "compute more than",
        ),
        (&"(".repeat(200), "nested more than"),
        (&"a+".repeat(200), "more than 256 words"),
    ] {
        let message = evaluate(expression).unwrap_err();
        assert!(message.contains(expected), "{expression}: {message}");
    }
}

#[test]
fn nested_arrays_are_refused_before_they_are_copied() {
    let array = |id, of| json!({"Id": id, "ReturnData": false, "Expression": format!("[{}]", [of; 120].join(","))});
    let metric = json!({"Metric": {"Namespace": "n", "MetricName": "m"}, "Stat": "Sum"});
    let queries = json!([
        {"Id": "m", "ReturnData": false, "MetricStat": metric},
        array("a", "m"), array("b", "a"), array("c", "b"), array("d", "c"),
        {"Id": "z", "Expression": "SUM(d)"},
    ]);
    let queries: Vec<MetricQuery> = serde_json::from_value(queries).unwrap();
    let stored = Plan::single(&queries).err().unwrap();
    let asked = Plan::new(&queries)
        .unwrap()
        .results(&|_| WINDOW, &[])
        .err()
        .unwrap();
    assert!(
        [stored, asked]
            .iter()
            .all(|it| it.message().contains("compute more than"))
    );
}
