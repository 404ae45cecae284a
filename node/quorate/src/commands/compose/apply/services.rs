//! Creates, updates and removes a project's task definitions and ECS services.

use quorate_client::client_token;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::{Duration, Instant, sleep};

use super::secrets::References;
use super::{Applier, PROJECT_TAG, Result, tag};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::{Typed, list_all};
use quorate_compose::Service;
use quorate_responses::{WithJson, ecs};

/// A tag with the hash of the definition as it was sent. Definitions cannot be compared directly, because the API adds defaults.
const HASH_TAG: &str = "quorate:compose-hash";
pub(super) const POLL: Duration = Duration::from_millis(500);
/// The health check grace period. It is long because Compose never stops a container for starting slowly.
const GRACE_S: u64 = 300;
/// The grace period in the first deployment of a service with volumes. A database that is stopped during its initial import would
/// restart with half of its data.
const FIRST_GRACE_S: u64 = 86_400;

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

    pub(in super::super) async fn validate(&self) -> Result<()> {
        crate::commands::upgrade::require_compose(self.client).await?;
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

    pub(super) async fn describe(&self, names: &[String]) -> Result<Vec<WithJson<ecs::Service>>> {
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
    pub(super) async fn newest(&self, family: &str) -> Result<ecs::DescribeTaskDefinitionResponse> {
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

    pub(super) async fn ensure_definition(
        &mut self,
        service: &Service,
        secrets: &References,
    ) -> Result<ecs::DescribeTaskDefinitionResponse> {
        let mut body = service.definition.clone();
        for container in body["containerDefinitions"]
            .as_array_mut()
            .into_iter()
            .flatten()
        {
            self.set_image(container);
            if service.is_single() {
                container["dockerLabels"][quorate_resources::extensions::REQUIRE_MOUNTS_LABEL] =
                    "true".into();
            }
            for secret in container
                .get_mut("secrets")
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
        }
        self.set_seeds(&mut body, false);
        // The hash excludes the seeds of sticky volumes, so that dropping a seed that is no longer needed causes no deployment.
        let (hash, needed, newest) = (
            hex::encode(Sha256::digest(body.to_string())),
            self.set_seeds(&mut body, true),
            self.newest(&service.family).await?,
        );
        let labels = Vec::from_iter(
            newest
                .task_definition
                .volumes
                .iter()
                .flat_map(|it| it.docker_volume_configuration.labels.values()),
        );
        if tag(&newest.tags, HASH_TAG) == Some(&hash) && needed.iter().all(|it| labels.contains(it))
        {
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

    pub(super) async fn ensure_service(
        &mut self,
        service: &Service,
        mut body: Value,
        is_forced: bool,
    ) -> Result<ecs::Service> {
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
                let is_forced = is_forced
                    || found
                        .deployments
                        .first()
                        .is_some_and(|it| it.rollout_state == "FAILED");
                if !is_forced && is_up_to_date(&found.json, &body) {
                    return Ok(found.value);
                }
                (body["service"], body["forceNewDeployment"]) =
                    (name.as_str().into(), is_forced.into());
                let has_run = found
                    .deployments
                    .iter()
                    .any(|it| it.rollout_state == "COMPLETED");
                if has_run {
                    body["healthCheckGracePeriodSeconds"] = GRACE_S.into();
                }
                body["deploymentConfiguration"] = deployment(service, has_run || service.runs_once);
                self.keep_on_instance(service, &found, &mut body).await?;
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
            if service.definition.get("volumes").is_some() {
                FIRST_GRACE_S
            } else {
                GRACE_S
            }
            .into(),
        );
        // A new service normally gets no circuit breaker: there is nothing to roll back to, and Compose keeps restarting a failing container.
        body["deploymentConfiguration"] = deployment(service, service.runs_once);
        let created = self
            .change(("create", "service", name), "ecs:CreateService", body)
            .await?;
        Ok(created.typed::<ecs::UpdateServiceResponse>()?.service.value)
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

    async fn own_services(&self) -> Result<Vec<String>> {
        let arns = list_all(
            self.client,
            "ListServices",
            json!({"cluster": self.cluster}),
            "serviceArns",
        )
        .await?;
        let names = Vec::from_iter(
            arns.iter()
                .map(|arn| short(arn).to_owned())
                .filter(|name| name.starts_with(&self.project.name)),
        );
        Ok(self
            .describe(&names)
            .await?
            .into_iter()
            .filter(|it| self.is_own(&it.tags))
            .map(|it| it.value.service_name)
            .collect())
    }

    /// Reports a risk if every existing service would be removed. That happens when two directories have the same name, or `-f` was forgotten.
    pub(in super::super) async fn replacement_risk(&self) -> Result<Option<String>> {
        let own = self.own_services().await?;
        let is_replaced = !own.is_empty()
            && self
                .project
                .services
                .iter()
                .all(|it| !own.contains(&it.family));
        Ok(is_replaced.then(|| format!("services: every existing service of the project {} would be removed ({}); if this is a different application, choose another --project-name", self.project.name, own.join(", "))))
    }

    /// Removes the project's services and definitions that the file no longer has.
    pub(super) async fn remove_services(&mut self) -> Result<()> {
        let (services, prefix, mut extra) = (
            &self.project.services,
            format!("{}-", self.project.name),
            self.own_services().await?,
        );
        extra.retain(|name| {
            services
                .iter()
                .all(|one| one.family != *name || one.is_job())
        });
        self.remove(&extra).await?;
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
                if !is_listed {
                    self.stop_jobs(&family).await?;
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

/// Whether the described service already has what the request `body` asks for.
fn is_up_to_date(described: &Value, body: &Value) -> bool {
    [
        "taskDefinition",
        "networkConfiguration",
        "desiredCount",
        "loadBalancers",
        "serviceRegistries",
    ]
    .iter()
    .all(|member| {
        body.get(member)
            .is_none_or(|wanted| described[member] == *wanted)
    })
}

fn deployment(service: &Service, has_breaker: bool) -> Value {
    let mut all =
        json!({"deploymentCircuitBreaker": {"enable": has_breaker, "rollback": has_breaker}});
    if service.replicas.is_some() {
        [all["minimumHealthyPercent"], all["maximumPercent"]] = if service.stops_first {
            [0, 100]
        } else {
            [100, 200]
        }
        .map(Value::from);
    }
    all
}
