//! Topics and alerts with a real webhook and mail server. `terraform::public_stack` has an application that fails.
#![allow(clippy::unwrap_used)]

use std::path::PathBuf;
use std::time::Duration;

use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::json;

/// The webhook and mail server that `receivers.py` runs.
pub(crate) struct Receivers {
    file: PathBuf,
    _process: tokio::process::Child,
}

impl Receivers {
    /// Starts the receivers, and configures the cluster to send mail and alerts to them.
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let (file, operator) = (cluster.directory().join("received"), Operator::of(cluster));
        let mut command = tokio::process::Command::from(
            operator.python_command("receivers.py", &[file.to_str().unwrap()]),
        );
        let this = Self {
            file,
            _process: command.kill_on_drop(true).spawn().unwrap(),
        };
        this.until("listening", "").await;
        for words in [
            "alerts configure --smtp smtp://127.0.0.1:2525 --from quorate@example.com",
            "alerts add http://127.0.0.1:8025/alerts",
            "alerts add team@example.com",
        ] {
            let _ = operator.ok(&Vec::from_iter(words.split(' ')));
        }
        this
    }

    pub(crate) fn has(&self, to: &str, text: &str) -> bool {
        std::fs::read_to_string(&self.file)
            .unwrap_or_default()
            .lines()
            .any(|line| line.starts_with(to) && line.contains(text))
    }

    pub(crate) async fn until(&self, to: &str, text: &str) {
        eventually(
            &format!("{to} gets {text}"),
            Duration::from_secs(240),
            || async { self.has(to, text).then_some(()) },
        )
        .await;
    }
}

#[tokio::test]
async fn subscribers_confirm_and_verify_and_a_message_outlasts_the_leader() {
    let mut cluster = TestCluster::start_enrolled(|options| options.agents = 0).await;
    let (receivers, operator, ecs) = (
        Receivers::start(&cluster).await,
        Operator::of(&cluster),
        cluster.any(),
    );
    let _ = operator.ok(&[
        "alerts",
        "add",
        "--heartbeat",
        "http://127.0.0.1:8025/heartbeat",
    ]);
    receivers.until("/heartbeat", "").await;
    let _ = operator.ok(&["alerts", "test"]);
    assert!(receivers.has("/alerts", "a test") && receivers.has("team@", "a test"));
    let _ = operator.ok(&[
        "alerts",
        "add",
        "--heartbeat",
        "http://127.0.0.1:8025/moved",
    ]);
    let (code, printed, _) = operator.run(&["alerts", "test"]);
    assert!(
        code == 1 && printed.contains("307") && !receivers.has("/followed", ""),
        "{printed}"
    );

    let sns = async |operation, input| {
        ecs.client()
            .call_service("sns", operation, input)
            .await
            .unwrap()
    };
    let topic = sns("CreateTopic", json!({"Name": "t"})).await["TopicArn"].take();
    for (protocol, endpoint, seen_as) in [
        ("http", "http://127.0.0.1:8025/topic", "/topic"),
        ("email", "topic@example.com", "topic@"),
    ] {
        sns(
            "Subscribe",
            json!({"TopicArn": topic, "Protocol": protocol, "Endpoint": endpoint}),
        )
        .await;
        receivers.until(seen_as, "subscribe").await;
    }
    sns(
        "SetTopicAttributes",
        json!({"TopicArn": topic, "AttributeName": "SignatureVersion", "AttributeValue": "2"}),
    )
    .await;
    let leader = cluster.the_leader().await;
    sns(
        "Publish",
        json!({"TopicArn": topic, "Subject": "Grüße", "Message": "5 €"}),
    )
    .await;
    cluster.kill(&leader).unwrap();
    for to in ["/topic", "topic@"] {
        receivers.until(to, "Grüße 5 €").await;
    }
}
