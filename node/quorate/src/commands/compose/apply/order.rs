//! Deploys each service as soon as its `depends_on` conditions hold, and waits until all services are stable.

use std::collections::BTreeMap;

use quorate_compose::{Condition, Dependency, Service};
use serde_json::json;
use tokio::time::{Duration, Instant, sleep};

use super::balancer::Groups;
use super::jobs::DONE_TAG;
use super::network::Network;
use super::secrets::References;
use super::services::POLL;
use super::{Applier, Result, tag};
use crate::commands::service::progress::{Progress, Stage};
use crate::failure::{Exit, Failure};

/// How long container exits are tolerated. Many applications exit until their database has initialized itself.
const PATIENCE: Duration = Duration::from_mins(1);
const REPORT_EVERY: Duration = Duration::from_secs(30);

pub(super) struct Resources<'a> {
    pub(super) network: &'a Network,
    pub(super) secrets: References,
    pub(super) groups: Groups,
}

enum Work {
    Service(Box<Progress>),
    /// The ARN of the job's task.
    Job(String),
}

struct Deployed<'a> {
    service: &'a Service,
    work: Work,
    stage: Result<Stage>,
    is_changed: bool,
    began: Instant,
    report_at: Instant,
}

impl Deployed<'_> {
    fn is_in_progress(&self) -> bool {
        self.stage.as_ref().is_ok_and(|it| *it < Stage::Stable)
    }

    fn meets(&self, dependency: &Dependency) -> bool {
        let needed = match dependency.condition {
            Condition::Started => Stage::Started,
            Condition::Healthy => Stage::Healthy,
            Condition::Completed => Stage::Stable,
        };
        self.stage
            .as_ref()
            .map_or(!dependency.is_required, |it| *it >= needed)
    }
}

impl<'a> Applier<'a> {
    /// Deploys the services in dependency order. Returns whether any deployment can still be rolled back.
    pub(super) async fn deploy_in_order(
        &mut self,
        resources: &Resources<'_>,
        waits: bool,
    ) -> Result<bool> {
        let (services, mut all) = (
            &self.project.services,
            BTreeMap::<&String, Deployed<'_>>::new(),
        );
        loop {
            for service in services {
                if !all.contains_key(&service.name)
                    && (self.is_plan
                        || service
                            .depends_on
                            .iter()
                            .all(|it| all.get(&it.name).is_some_and(|other| other.meets(it))))
                {
                    let is_forced = self.is_forced
                        || service
                            .depends_on
                            .iter()
                            .any(|it| it.restarts && all[&it.name].is_changed);
                    all.insert(
                        &service.name,
                        self.deploy(service, resources, is_forced).await?,
                    );
                }
            }
            if all.len() == services.len() && !(waits && all.values().any(Deployed::is_in_progress))
            {
                return Ok(!self.is_plan && all.values().any(|it| matches!(&it.work, Work::Service(progress) if progress.service.deployments.len() > 1)));
            }
            sleep(POLL).await;
            for one in all.values_mut().filter(|it| it.is_in_progress()) {
                let is_optional = services
                    .iter()
                    .flat_map(|it| &it.depends_on)
                    .filter(|it| it.name == one.service.name)
                    .map(|it| it.is_required)
                    .max()
                    == Some(false);
                one.stage = match self.poll(one).await {
                    Err(failure) if is_optional => {
                        self.say(&format!("{} is not required. {failure}", one.service.name))?;
                        Err(failure)
                    }
                    other => Ok(other?),
                };
            }
        }
    }

    async fn poll(&self, one: &mut Deployed<'_>) -> Result<Stage> {
        let (name, is_late) = (&one.service.family, one.began.elapsed() > self.timeout);
        let job = match &one.work {
            Work::Job(arn) => Some(quorate_presentation::short_task(arn).to_owned()),
            Work::Service(_) => None,
        };
        let (stage, running, detail) = match &mut one.work {
            Work::Service(progress) => (
                progress.poll(self.client).await,
                progress.service.running_count,
                progress.detail.as_str(),
            ),
            Work::Job(arn) => (
                self.poll_job(one.service, arn).await,
                0,
                "its task has not ended",
            ),
        };
        // Transient errors, as during an election, are retried.
        let stage = match stage {
            Err(failure) if failure.code == Exit::Unreachable as u8 && !is_late => Stage::Pending,
            other => other?,
        };
        match stage {
            Stage::Stable if let Some(id) = job => self.say(&format!(
                "{name} has completed; `quorate logs {id}` shows its output"
            ))?,
            Stage::Stable if running == 0 && one.service.replicas > Some(0) => {
                self.say(&format!("{name} has completed"))?;
            }
            Stage::Stable => self.say(&format!("{name} is stable, with {running} running"))?,
            _ if is_late => {
                return Err(Failure::new(
                    Exit::WaitTimedOut,
                    format!(
                        "{name} is not stable after {} s: {detail}",
                        self.timeout.as_secs()
                    ),
                )
                .next(format!(
                    "`quorate service describe {name}` shows its events"
                )));
            }
            _ if Instant::now() > one.report_at => {
                one.report_at = Instant::now() + REPORT_EVERY;
                self.say(&format!("waiting for {name}: {detail}"))?;
            }
            _ => {}
        }
        Ok(stage)
    }

    async fn deploy(
        &mut self,
        service: &'a Service,
        resources: &Resources<'_>,
        is_forced: bool,
    ) -> Result<Deployed<'a>> {
        let (
            Resources {
                network,
                secrets,
                groups,
            },
            before,
        ) = (resources, self.changes.len());
        let definition = self.ensure_definition(service, secrets).await?;
        let mut body = json!({"cluster": self.cluster, "taskDefinition": definition.task_definition.task_definition_arn, "enableExecuteCommand": true});
        if service.has_own_address() {
            body["networkConfiguration"] = json!({"awsvpcConfiguration": {"subnets": [network.subnet], "securityGroups": network.groups_of(service), "assignPublicIp": "DISABLED"}});
        }
        let (work, stage) = if !service.is_job() {
            let container = &service.definition["containerDefinitions"][0]["name"];
            body["loadBalancers"] = service.ports.iter().map(|port| json!({"targetGroupArn": groups[&(port.published, port.protocol.clone())], "containerName": container, "containerPort": port.target})).collect();
            body["serviceRegistries"] = network
                .names
                .get(&service.name.to_lowercase())
                .filter(|_| service.has_own_address())
                .map(|it| json!({"registryArn": it.arn}))
                .into_iter()
                .collect();
            (
                Work::Service(Box::new(Progress::of(
                    self.ensure_service(service, body, is_forced).await?,
                    PATIENCE,
                ))),
                Stage::Pending,
            )
        } else if tag(&definition.tags, DONE_TAG).is_none() || self.is_forced {
            (
                Work::Job(self.start_job(service, body).await?),
                Stage::Pending,
            )
        } else {
            (Work::Job(String::new()), Stage::Stable)
        };
        Ok(Deployed {
            service,
            work,
            stage: Ok(stage),
            is_changed: self.changes.len() > before,
            began: Instant::now(),
            report_at: Instant::now() + REPORT_EVERY / 4,
        })
    }
}
