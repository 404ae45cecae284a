//! I30: every acknowledged message reaches its recipient, and the alerts for a problem alternate between raised and resolved.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::{Failure, failure};
use crate::workload::setup::call;

const RULE: &str = "I30 notifications";
/// How many seconds deliveries may take after the faults end.
const SETTLING_S: u32 = 600;

pub(super) async fn run(cluster: Cluster) -> Result<(), Failure> {
    let (api, mut acknowledged) = (ClientApi::new(cluster.clone()), 0);
    let alarm = |treatment| {
        json!({
                "AlarmName": "a", "Namespace": "shop", "MetricName": "Load", "Unit": "Bits", "Statistic": "Sum", "Period": 10, "EvaluationPeriods": 1,
                "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold", "TreatMissingData": treatment,
        })
    };
    for round in (0..).take_while(|_| !cluster.faults_over().is_cancelled()) {
        // Any call may be refused.
        let _ = call(
            &api,
            "quorate",
            "AddAlertRecipient",
            json!({"endpoint": "https://hooks.example/a"}),
        )
        .await;
        let _ = call(
            &api,
            "cloudwatch",
            "PutMetricAlarm",
            alarm(["breaching", "notBreaching"][round / 8 % 2]),
        )
        .await;
        acknowledged += usize::from(call(&api, "quorate", "TestAlerts", json!({})).await.is_ok());
        sleep(Duration::from_secs(10)).await;
    }
    for _ in 0..SETTLING_S {
        if count_test_messages(&cluster)? >= acknowledged.max(1) {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(failure(
        RULE,
        &format!(
            "{} of {acknowledged} messages have arrived",
            count_test_messages(&cluster)?
        ),
    ))
}

/// Counts the distinct test messages that the webhook received, and checks the order of the alerts.
fn count_test_messages(cluster: &Cluster) -> Result<usize, Failure> {
    let (mut ids, mut open, mut tests) = (BTreeSet::new(), BTreeSet::new(), 0);
    for message in cluster
        .external()
        .1
        .lock()
        .iter()
        .filter(|it| ids.insert(it["id"].to_string()))
    {
        let [problems, resolved] = ["problems", "resolved"]
            .map(|name| message[name].as_array().cloned().unwrap_or_default());
        tests += usize::from(problems.is_empty() && resolved.is_empty());
        if !problems.iter().all(|it| open.insert(it.to_string()))
            || !resolved.iter().all(|it| open.remove(&it.to_string()))
        {
            return Err(failure(
                RULE,
                &format!("this alert is out of order: {}", message["text"]),
            ));
        }
    }
    Ok(tests)
}
