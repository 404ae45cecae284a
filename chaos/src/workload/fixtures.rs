//! Creates the resources that all test clients share: ECS clusters to tag, a task definition, and services. This happens once,
//! before any fault.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Caller, NotReady, Options, Outcome, SETUP_CLIENT};

/// How long the creation of one resource is retried.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// The number of resources whose tags clients write and read. It is small, so that clients contend.
const REGISTERS: usize = 5;

/// The name prefix by which a later run finds leftover resources. The `default` cluster and the harmless short-lived clusters do
/// not have it.
pub(super) const NAME_PREFIX: &str = "chaos-";

/// The family of the tasks that clients run.
pub(super) const JOB: &str = "chaos-job";

/// The resources that all clients share.
#[derive(Clone)]
pub(super) struct Fixtures {
    /// The ARNs of the ECS clusters whose tags clients write and read.
    pub(super) registers: Arc<[String]>,
    /// Names of services.
    pub(super) services: Arc<[String]>,
}

impl Fixtures {
    pub(super) async fn prepare(caller: &Caller, options: &Options) -> Result<Self, NotReady> {
        // Unique names keep the tags and client tokens of different runs apart when a cluster is reused.
        let run = format!("{NAME_PREFIX}{:08x}", fastrand::u32(..));
        let mut registers = Vec::new();
        for number in 0..REGISTERS {
            let body = json!({ "clusterName": format!("{run}-register-{number}") });
            let made = call_until_success(caller, "CreateCluster", body).await?;
            let arn = made["cluster"]["clusterArn"].as_str().unwrap_or_default();
            registers.push(arn.to_owned());
        }
        // Agents create the default cluster when they register, but the services need it now.
        call_until_success(caller, "CreateCluster", json!({ "clusterName": "default" })).await?;
        call_until_success(caller, "RegisterTaskDefinition", definition(JOB)).await?;
        let mut services = Vec::new();
        for number in 0..options.services {
            let name = format!("{run}-web-{number}");
            let definition =
                call_until_success(caller, "RegisterTaskDefinition", definition(&name)).await?;
            let service = json!({
                "serviceName": name, "taskDefinition": revision(&definition), "desiredCount": 3, "clientToken": name,
                "deploymentConfiguration": { "minimumHealthyPercent": 50, "maximumPercent": 200 },
            });
            call_until_success(caller, "CreateService", service).await?;
            services.push(name);
        }
        Ok(Self {
            registers: registers.into(),
            services: services.into(),
        })
    }
}

/// `family:revision` of a definition that was just registered.
pub(crate) fn revision(registered: &Value) -> String {
    let arn = &registered["taskDefinition"]["taskDefinitionArn"];
    let arn = arn.as_str().unwrap_or_default();
    arn.rsplit('/').next().unwrap_or_default().to_owned()
}

/// A task definition that uses almost no resources and binds a dynamic host port.
pub(super) fn definition(family: &str) -> Value {
    let container = json!({
        "name": "main", "image": "none", "command": ["sleep", "1000000"], "cpu": 8, "memory": 16, "essential": true, "stopTimeout": 2,
        "portMappings": [{ "containerPort": 80, "hostPort": 0 }],
    });
    json!({ "family": family, "networkMode": "bridge", "containerDefinitions": [container] })
}

/// Retries a call on each node in turn until it succeeds or the time limit passes.
pub(crate) async fn call_until_success(
    caller: &Caller,
    operation: &'static str,
    body: Value,
) -> Result<Value, NotReady> {
    let begun = Instant::now();
    let mut node_index = 0;
    loop {
        let why = match caller
            .call(SETUP_CLIENT, node_index, operation, &body, "ground")
            .await
        {
            Outcome::Done(output) => return Ok(output),
            other => format!("{other:?}"),
        };
        if begun.elapsed() > TIME_LIMIT {
            return Err(NotReady {
                operation,
                within: TIME_LIMIT,
                why,
            });
        }
        node_index += 1;
        sleep(PAUSE).await;
    }
}
