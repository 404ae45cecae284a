//! A project's task definitions and services.

use quorate_client::client_token;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::{Duration, Instant, sleep};

use super::balancer::Groups;
use super::jobs::DONE_TAG;
use super::network::Network;
use super::secrets::References;
use super::{Applier, PROJECT_TAG, Result, tag};
use crate::commands::service::stable;
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::{Typed, list_all};
use quorate_compose::{Condition, Service};
use quorate_responses::{WithJson, ecs};

/// Of the definition as it was sent, which the API returns with defaults added.
const HASH_TAG: &str = "quorate:compose-hash";
const POLL: Duration = Duration::from_millis(500);
/// Compose never stops a container for starting slowly.
const GRACE_S: u64 = 300;

impl Applier<'_> {
    pub(super) fn taken(&self, kind: &str, name: &str) -> Failure {
        Failure::new(
            Exit::Failed,
            format!(
                "the {kind} {name} exists and does not belong to the project {}",
                self.project.name
            ),
        )
        .next("choose another --project-name")
    }

    pub(super) fn is_own(&self, tags: &[ecs::Tag]) -> bool {
        tag(tags, PROJECT_TAG).is_some_and(|name| name == self.project.name)
    }

    pub(super) async fn validate(&self) -> Result<()> {
        if let Some(found) = self
            .describe(&self.project.disabled)
            .await?
            .iter()
            .find(|one| self.is_own(&one.tags))
        {
            let what = format!(
                "the service {} exists, and none of its profiles is enabled",
                found.service_name
            );
            return Err(Failure::new(Exit::Usage, what)
                .next("keep it with --profile, or remove it from the file"));
        }
        for service in &self.project.services {
            let validated = self
                .client
                .call_quorate("ValidateTaskDefinition", service.definition.clone())
                .await;
            validated.map_err(|error| match error.code() {
                Some(
                    "ClientException"
                    | "InvalidParameterException"
                    | "UnsupportedFeatureException"
                    | "SerializationException",
                ) => Failure::new(Exit::Usage, format!("services.{}: {error}", service.name)),
                _ => error.into(),
            })?;
        }
        Ok(())
    }

    async fn describe(&self, names: &[String]) -> Result<Vec<WithJson<ecs::Service>>> {
        let mut described: ecs::DescribeServicesResponse = self
            .client
            .describe(
                "DescribeServices",
                json!({"cluster": self.cluster, "include": ["TAGS"]}),
                "services",
                names,
            )
            .await?
            .typed()?;
        described.services.retain(|one| one.status != "INACTIVE");
        Ok(described.services)
    }

    /// The newest revision with its tags; empty if there is none.
    async fn newest(&self, family: &str) -> Result<ecs::DescribeTaskDefinitionResponse> {
        match self
            .client
            .call(
                "DescribeTaskDefinition",
                json!({"taskDefinition": family, "include": ["TAGS"]}),
            )
            .await
        {
            Err(error) if error.code() == Some("ClientException") => Ok(Default::default()),
            other => Ok(other?.typed()?),
        }
    }

    async fn ensure_definition(
        &mut self,
        service: &Service,
        secrets: &References,
    ) -> Result<ecs::DescribeTaskDefinitionResponse> {
        let mut body = service.definition.clone();
        for secret in body
            .pointer_mut("/containerDefinitions/0/secrets")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if let Some(reference) = secret
                .get("valueFrom")
                .and_then(|name| secrets.get(name.as_str()?))
            {
                secret["valueFrom"] = reference.as_str().into();
            }
        }
        let hash: String = Sha256::digest(body.to_string())
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let newest = self.newest(&service.family).await?;
        if tag(&newest.tags, HASH_TAG) == Some(&hash) {
            return Ok(newest);
        }
        // `quorate deploy` may have registered revisions without the tags.
        if tag(&newest.tags, PROJECT_TAG).is_some_and(|owner| owner != self.project.name) {
            return Err(self.taken("task definition", &service.family));
        }
        body["tags"] = json!([{"key": PROJECT_TAG, "value": self.project.name}, {"key": HASH_TAG, "value": hash}]);
        let registered = self
            .change(
                (
                    if newest.task_definition.family.is_empty() {
                        "create"
                    } else {
                        "update"
                    },
                    "task definition",
                    &service.family,
                ),
                "ecs:RegisterTaskDefinition",
                body,
            )
            .await?;
        Ok(registered.typed()?)
    }

    /// Returns the services that have not been waited for yet.
    pub(super) async fn ensure_services(
        &mut self,
        network: &Network,
        secrets: &References,
        groups: &Groups,
    ) -> Result<Vec<ecs::Service>> {
        let mut deployed = Vec::new();
        for service in &self.project.services {
            let definition = self.ensure_definition(service, secrets).await?;
            let mut body = json!({"cluster": self.cluster, "taskDefinition": definition.task_definition.task_definition_arn});
            if service.has_own_address() {
                body["networkConfiguration"] = json!({"awsvpcConfiguration": {"subnets": [network.subnet], "securityGroups": [network.group]}});
            }
            if service.is_job() {
                if tag(&definition.tags, DONE_TAG).is_none() {
                    self.run_once(
                        service,
                        &definition.task_definition.task_definition_arn,
                        body,
                    )
                    .await?;
                }
                continue;
            }
            let own: ecs::TaskDefinition = service.definition.clone().typed()?;
            let container = &own.container_definitions[0];
            let balancers = service.ports.iter().map(|port| json!({"targetGroupArn": groups[&port.published], "containerName": container.name, "containerPort": port.target}));
            let registry = network
                .names
                .get(&service.name.to_lowercase())
                .filter(|_| service.has_own_address());
            (body["loadBalancers"], body["serviceRegistries"]) = (
                balancers.collect(),
                registry
                    .map(|one| json!({"registryArn": one.arn}))
                    .into_iter()
                    .collect(),
            );
            let answer = self.ensure_service(service, body).await?;
            match service.awaited.filter(|_| !self.is_plan) {
                // A task with checks is ready only once they pass.
                Some(Condition::Started)
                    if container.health_check.is_none() && service.ports.is_empty() =>
                {
                    let runs = |found: &[WithJson<ecs::Service>]| {
                        found.iter().all(|one| {
                            one.running_count != 0
                                || one.desired_count == 0
                                || one
                                    .deployments
                                    .first()
                                    .is_some_and(|it| it.rollout_state == "FAILED")
                        })
                    };
                    self.wait_for(&service.family, "running", runs).await?;
                    deployed.push(answer);
                }
                Some(_) => self.wait_until_stable(&answer).await?,
                None => deployed.push(answer),
            }
        }
        Ok(deployed)
    }

    async fn ensure_service(&mut self, service: &Service, mut body: Value) -> Result<ecs::Service> {
        let (name, strategy) = (
            &service.family,
            if service.replicas.is_some() {
                "REPLICA"
            } else {
                "DAEMON"
            },
        );
        if let Some(count) = service.replicas {
            body["desiredCount"] = count.into();
        }
        match self.describe(std::slice::from_ref(name)).await?.pop() {
            Some(found) if !self.is_own(&found.tags) => return Err(self.taken("service", name)),
            Some(found) if found.status == "ACTIVE" && found.scheduling_strategy == strategy => {
                if [
                    "taskDefinition",
                    "desiredCount",
                    "loadBalancers",
                    "serviceRegistries",
                ]
                .iter()
                .all(|member| {
                    body.get(member)
                        .is_none_or(|wanted| found.json[member] == *wanted)
                }) {
                    return Ok(found.value);
                }
                body["service"] = name.as_str().into();
                let updated = self
                    .change(("update", "service", name), "ecs:UpdateService", body)
                    .await?;
                return Ok(updated.typed::<ecs::UpdateServiceResponse>()?.service.value);
            }
            Some(_) => self.remove(std::slice::from_ref(name)).await?,
            None => {}
        }
        (
            body["serviceName"],
            body["schedulingStrategy"],
            body["clientToken"],
        ) = (name.as_str().into(), strategy.into(), client_token().into());
        (body["tags"], body["healthCheckGracePeriodSeconds"]) = (
            json!([{"key": PROJECT_TAG, "value": self.project.name}]),
            GRACE_S.into(),
        );
        body["deploymentConfiguration"] =
            json!({"deploymentCircuitBreaker": {"enable": true, "rollback": true}});
        let created = self
            .change(("create", "service", name), "ecs:CreateService", body)
            .await?;
        Ok(created.typed::<ecs::UpdateServiceResponse>()?.service.value)
    }

    pub(super) async fn wait_until_stable(&self, changed: &ecs::Service) -> Result<()> {
        let service = stable::wait(self.client, changed, self.timeout).await?;
        self.say(&format!(
            "{} is stable, with {} running",
            service.service_name, service.running_count
        ))
    }

    async fn wait_for(
        &self,
        name: &str,
        what: &str,
        holds: impl Fn(&[WithJson<ecs::Service>]) -> bool,
    ) -> Result<()> {
        let deadline = Instant::now() + self.timeout;
        while !self.is_plan && !holds(&self.describe(&[name.to_owned()]).await?) {
            if Instant::now() > deadline {
                let failure = Failure::new(
                    Exit::WaitTimedOut,
                    format!("{name} is not {what} after {} s", self.timeout.as_secs()),
                );
                return Err(failure.next(format!(
                    "`quorate service describe {name}` shows its events"
                )));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn remove(&mut self, names: &[String]) -> Result<()> {
        for name in names {
            self.change(
                ("remove", "service", name),
                "ecs:DeleteService",
                json!({"cluster": self.cluster, "service": name, "force": true}),
            )
            .await?;
        }
        for name in names {
            self.wait_for(name, "removed", <[_]>::is_empty).await?;
        }
        Ok(())
    }

    /// Removes the project's services and definitions that the file no longer has.
    pub(super) async fn remove_services(&mut self) -> Result<()> {
        let (services, prefix) = (&self.project.services, format!("{}-", self.project.name));
        let arns = list_all(
            self.client,
            "ListServices",
            json!({"cluster": self.cluster}),
            "serviceArns",
        )
        .await?;
        let names = arns
            .iter()
            .map(|arn| short(arn).to_owned())
            .filter(|name| name.starts_with(&prefix));
        let extra = Vec::from_iter(names.filter(|name| {
            services
                .iter()
                .all(|one| one.family != *name || one.is_job())
        }));
        let own = self
            .describe(&extra)
            .await?
            .into_iter()
            .filter(|one| self.is_own(&one.tags));
        self.remove(&Vec::from_iter(own.map(|one| one.value.service_name)))
            .await?;
        let families = list_all(
            self.client,
            "ListTaskDefinitionFamilies",
            json!({"familyPrefix": prefix, "status": "ACTIVE"}),
            "families",
        )
        .await?;
        for family in families
            .into_iter()
            .filter(|family| services.iter().all(|one| one.family != *family))
        {
            let mut is_listed = false;
            for arn in list_all(
                self.client,
                "ListTaskDefinitions",
                json!({"familyPrefix": family}),
                "taskDefinitionArns",
            )
            .await?
            {
                let (found, body) = (self.newest(&arn).await?, json!({"taskDefinition": arn}));
                if !self.is_own(&found.tags) || found.task_definition.family != family {
                    continue;
                }
                match std::mem::replace(&mut is_listed, true) {
                    true => self.write("ecs:DeregisterTaskDefinition", body).await?,
                    false => {
                        self.change(
                            ("remove", "task definition", &family),
                            "ecs:DeregisterTaskDefinition",
                            body,
                        )
                        .await?
                    }
                };
            }
        }
        Ok(())
    }
}
