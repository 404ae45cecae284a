//! What clients stand on: clusters that are tagged, a definition for tasks, services. Made once, before anything goes wrong.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Caller, HOUSEKEEPER, NotReady, Options, Outcome};

/// How long one thing may take to be made.
const WITHIN: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// Things whose tags are written and read: few, so that clients meet.
const REGISTERS: usize = 5;

/// What clients of any run make has a name that begins so. Agents make `default`, and clusters that come and go do no harm.
pub(super) const OURS: &str = "chaos-";

/// The family of the tasks that clients run.
pub(super) const JOB: &str = "chaos-job";

/// What is there for all clients.
#[derive(Clone)]
pub(super) struct Ground {
    /// ARNs of what is tagged.
    pub(super) registers: Arc<[String]>,
    /// Names of services.
    pub(super) services: Arc<[String]>,
}

impl Ground {
    pub(super) async fn prepare(caller: &Caller, options: &Options) -> Result<Self, NotReady> {
        // On a cluster that stays, another run has values and tokens of its own.
        let run = format!("{OURS}{:08x}", fastrand::u32(..));
        let mut registers = Vec::new();
        for number in 0..REGISTERS {
            let body = json!({ "clusterName": format!("{run}-register-{number}") });
            let made = insist(caller, "CreateCluster", body).await?;
            let arn = made["cluster"]["clusterArn"].as_str().unwrap_or_default();
            registers.push(arn.to_owned());
        }
        // Agents make it when they come; services need it at once.
        insist(caller, "CreateCluster", json!({ "clusterName": "default" })).await?;
        insist(caller, "RegisterTaskDefinition", definition(JOB)).await?;
        let mut services = Vec::new();
        for number in 0..options.services {
            let name = format!("{run}-web-{number}");
            let definition = insist(caller, "RegisterTaskDefinition", definition(&name)).await?;
            let service = json!({
                "serviceName": name, "taskDefinition": revision(&definition), "desiredCount": 3, "clientToken": name,
                "deploymentConfiguration": { "minimumHealthyPercent": 50, "maximumPercent": 200 },
            });
            insist(caller, "CreateService", service).await?;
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

/// A task that costs next to nothing and holds a port.
pub(super) fn definition(family: &str) -> Value {
    let container = json!({
        "name": "main", "image": "none", "command": ["sleep", "1000000"], "cpu": 8, "memory": 16, "essential": true, "stopTimeout": 2,
        "portMappings": [{ "containerPort": 80, "hostPort": 0 }],
    });
    json!({ "family": family, "networkMode": "bridge", "containerDefinitions": [container] })
}

/// Calls one node after the other until it is done.
pub(crate) async fn insist(
    caller: &Caller,
    operation: &'static str,
    body: Value,
) -> Result<Value, NotReady> {
    let begun = Instant::now();
    let mut place = 0;
    loop {
        let why = match caller
            .call(HOUSEKEEPER, place, operation, &body, "ground")
            .await
        {
            Outcome::Done(output) => return Ok(output),
            other => format!("{other:?}"),
        };
        if begun.elapsed() > WITHIN {
            return Err(NotReady {
                operation,
                within: WITHIN,
                why,
            });
        }
        place += 1;
        sleep(PAUSE).await;
    }
}
