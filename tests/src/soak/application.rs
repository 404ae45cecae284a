//! A real application that runs during the soak test: a load-balanced service with logs, metrics, a schedule and images. Each
//! round exercises and checks all of them.

use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::{Cluster, ask};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::process::Command;
use tokio::time::sleep;

use crate::ecs::{CLUSTER, Ecs};
use crate::tools::Operator;

/// The attribute that marks the only instance that runs real processes.
pub(super) const ATTRIBUTE: &str = "soak.real";
const NAME: &str = "app";
const REQUESTS: usize = 500;
const REQUEST_PAUSE: Duration = Duration::from_millis(20);
const DEPLOY_EVERY: u32 = 5;

pub(super) struct Application {
    ecs: Ecs,
    address: String,
    layer: PathBuf,
}

impl Application {
    pub(super) async fn deploy(cluster: &Cluster) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let this = Self {
            ecs: Ecs::new(cluster.client(&["n1"], super::load::CALL_LIMIT)?),
            address: address.to_string(),
            layer: cluster.directory().join("layer"),
        };
        let options = json!({"awslogs-group": NAME, "awslogs-region": this.ecs.client().region(), "awslogs-stream-prefix": NAME});
        this.call("logs", "CreateLogGroup", json!({"logGroupName": NAME}))
            .await?;
        this.call("ecr", "CreateRepository", json!({"repositoryName": NAME}))
            .await?;
        let definition = json!({
            "family": NAME, "placementConstraints": [{"type": "memberOf", "expression": format!("attribute:{ATTRIBUTE} exists")}],
            "containerDefinitions": [{
                "name": NAME, "image": NAME, "memory": 128, "command": [cluster.member("n1")?.binary(), "sample-app"],
                "portMappings": [{"containerPort": 8080}], "logConfiguration": {"logDriver": "awslogs", "options": options},
            }],
        });
        this.ecs.call("RegisterTaskDefinition", definition).await;
        for line in [
            "service create app --task-definition app --desired-count 2",
            &format!("service expose app --port {}", address.port()),
            "schedule create job app --every 1m -- echo scheduled",
        ] {
            let _ = Operator::of(cluster).ok(&Vec::from_iter(line.split(' ')));
        }
        Ok(this)
    }

    async fn call(
        &self,
        service: &'static str,
        operation: &'static str,
        input: Value,
    ) -> Result<Value> {
        self.ecs
            .client()
            .call_service(service, operation, input)
            .await
            .context(operation)
    }

    /// Exercises the application, and checks the logs and metrics of the previous minute.
    pub(super) async fn round(&self, minute: u32) -> Result<()> {
        if minute % DEPLOY_EVERY == 2 {
            self.ecs
                .call(
                    "UpdateService",
                    json!({"service": NAME, "forceNewDeployment": true}),
                )
                .await;
        }
        for _ in 0..REQUESTS {
            let status = ask(&self.address, &format!("/minute{minute}x"))
                .await?
                .status;
            ensure!(status == 200, "the balancer answers with {status}");
            sleep(REQUEST_PAUSE).await;
        }
        self.push_and_pull(minute).await?;
        if minute == 1 {
            return Ok(());
        }
        let now_s = jiff::Timestamp::now().as_second();
        for (word, counts) in [
            (format!("minute{}x", minute - 1), REQUESTS..=REQUESTS),
            ("scheduled".to_owned(), 1..=3),
        ] {
            let input = json!({"logGroupName": NAME, "filterPattern": word, "startTime": (now_s - 120) * 1000});
            let found = self.call("logs", "FilterLogEvents", input).await?["events"]
                .as_array()
                .map_or(0, Vec::len);
            ensure!(counts.contains(&found), "{found} log lines have {word}");
        }
        let input = json!({
            "Namespace": "AWS/ECS", "MetricName": "MemoryUtilization", "Statistics": ["Maximum"], "Period": 60, "StartTime": now_s - 120, "EndTime": now_s,
            "Dimensions": [{"Name": "ClusterName", "Value": CLUSTER}, {"Name": "ServiceName", "Value": NAME}],
        });
        let found = self
            .call("monitoring", "GetMetricStatistics", input)
            .await?;
        ensure!(
            found["Datapoints"][0]["Maximum"].as_f64() > Some(0.0),
            "the service has no metrics: {found}"
        );
        Ok(())
    }

    /// Pushes, pulls and deletes a new 4 MB image.
    async fn push_and_pull(&self, minute: u32) -> Result<()> {
        let token = self.call("ecr", "GetAuthorizationToken", json!({})).await?;
        let token = token["authorizationData"][0]["authorizationToken"]
            .as_str()
            .context("no token")?;
        let curl = async |path: &str, more: &[&str]| {
            let url = format!("{}/v2/{NAME}/{path}", self.ecs.client().endpoint());
            let done = Command::new("curl")
                .args([
                    "-sSf",
                    "-m",
                    "20",
                    "-H",
                    &format!("Authorization: Basic {token}"),
                    &url,
                ])
                .args(more)
                .output()
                .await?;
            ensure!(
                done.status.success(),
                "{url}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
            Ok(done.stdout)
        };
        let mut blobs = Vec::new();
        for (kind, bytes) in [
            ("config.v1+json", b"{}".to_vec()),
            ("layer.v1.tar", minute.to_be_bytes().repeat(1_000_000)),
        ] {
            let digest = format!("sha256:{}", hex::encode(Sha256::digest(&bytes)));
            std::fs::write(&self.layer, &bytes)?;
            curl(
                &format!("blobs/uploads/?digest={digest}"),
                &["--data-binary", &format!("@{}", self.layer.display())],
            )
            .await?;
            ensure!(
                curl(&format!("blobs/{digest}"), &[]).await? == bytes,
                "a pulled blob differs"
            );
            blobs.push(json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()}));
        }
        let manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": blobs[0], "layers": [blobs[1]]});
        let input = json!({"repositoryName": NAME, "imageManifest": manifest.to_string()});
        let pushed = self.call("ecr", "PutImage", input).await?;
        let input = json!({"repositoryName": NAME, "imageIds": [pushed["image"]["imageId"]]});
        self.call("ecr", "BatchDeleteImage", input).await.map(drop)
    }
}
