//! Makes a cluster match a project. Every step reads first and changes only what differs, so a run that was interrupted can be repeated.
//!
//! The project's VPC records that the project exists: it is created first and deleted last, and its tags name the project and the cluster.

mod balancer;
mod groups;
mod images;
mod jobs;
mod network;
mod order;
mod secrets;
mod services;
mod volumes;

use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::Client;
use serde::Serialize;
use serde_json::Value;

use crate::failure::{Exit, Failure};
use crate::render::print;
use crate::response::Typed;
use quorate_compose::Project;
use quorate_responses::ecs;

const PROJECT_TAG: &str = "quorate:compose-project";
/// A tag with the project's name as the user wrote it. It detects collisions: `my_shop` and `my-shop` get the same resource names.
const WRITTEN_NAME_TAG: &str = "quorate:compose-name";
const CLUSTER_TAG: &str = "quorate:compose-cluster";

type Result<T> = std::result::Result<T, Failure>;

/// A line of the plan.
#[derive(Serialize)]
pub(super) struct Change {
    pub(super) action: &'static str,
    pub(super) kind: &'static str,
    pub(super) name: String,
}

#[derive(Serialize)]
pub(super) struct Endpoint {
    pub(super) service: String,
    pub(super) address: String,
}

/// Compares a project with the cluster, and either lists the changes or makes them.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Applier<'a> {
    client: &'a Client,
    pub(super) project: &'a Project,
    cluster: String,
    /// Whether the resources with this project's name belong to another project.
    is_foreign: bool,
    pub(super) is_forced: bool,
    /// The images, by their names in the Compose file.
    images: BTreeMap<String, images::Image>,
    /// The sticky volumes that have data.
    filled: BTreeSet<String>,
    /// The initial content of volumes, by volume name.
    seeds: BTreeMap<String, volumes::Source>,
    timeout: Duration,
    /// Whether changes are only listed. A resource that would be created then has an empty id, and its children count as missing.
    is_plan: bool,
    pub(super) is_verbose: bool,
    pub(super) changes: Vec<Change>,
    pub(super) endpoints: Vec<Endpoint>,
}

impl<'a> Applier<'a> {
    pub(super) async fn open(
        client: &'a Client,
        project: &'a Project,
        cluster: Option<&str>,
        timeout: Duration,
    ) -> Result<Self> {
        let mut applier = Self {
            client,
            project,
            cluster: cluster.unwrap_or("default").to_owned(),
            timeout,
            is_plan: true,
            is_foreign: false,
            is_forced: false,
            images: BTreeMap::new(),
            filled: BTreeSet::new(),
            seeds: BTreeMap::new(),
            is_verbose: false,
            changes: Vec::new(),
            endpoints: Vec::new(),
        };
        if let Some(other) = applier
            .recorded(WRITTEN_NAME_TAG)
            .await?
            .filter(|it| *it != project.written_name)
        {
            applier.is_foreign = true;
            if !project.services.is_empty() {
                return Err(Failure::new(
                    Exit::Usage,
                    format!(
                        "the project {other} exists, and the project {} would get the same resource names",
                        project.written_name
                    ),
                )
                .next("choose another --project-name"));
            }
        }
        match applier.recorded(CLUSTER_TAG).await? {
            Some(own) if cluster.is_some_and(|given| given != own) => {
                return Err(Failure::new(
                    Exit::Usage,
                    format!("the project {} is in the cluster {own}", project.name),
                )
                .next("choose another --project-name"));
            }
            Some(own) => applier.cluster = own,
            None => {}
        }
        Ok(applier)
    }

    /// Lists the changes without making them. Fails early on conflicts that would otherwise stop `apply` halfway.
    pub(super) async fn plan(&mut self) -> Result<()> {
        self.converge(false).await
    }

    pub(super) async fn apply(&mut self, waits: bool) -> Result<()> {
        self.is_plan = false;
        self.converge(waits).await?;
        if waits && !self.endpoints.is_empty() {
            self.check_listening().await
        } else {
            Ok(())
        }
    }

    async fn converge(&mut self, waits: bool) -> Result<()> {
        if self.is_foreign {
            return Ok(());
        }
        self.endpoints.clear();
        self.ensure_seeds().await?;
        let network = self.ensure_network().await?;
        let secrets = self.ensure_secrets().await?;
        let groups = self.ensure_balancer(&network).await?;
        // A renamed service must give up its volumes before the new one can start.
        self.remove_services().await?;
        // A rollback needs the old secrets, ports and target groups, so the next run removes them.
        let may_roll_back = Box::pin(self.deploy_in_order(
            &order::Resources {
                network: &network,
                secrets,
                groups,
            },
            waits,
        ))
        .await?;
        self.prune_balancer(&network, may_roll_back).await?;
        if !may_roll_back {
            self.prune_groups(&network).await?;
            self.prune_images().await?;
            self.prune_secrets().await?;
        }
        self.prune_network(&network).await
    }

    /// Calls the API. `target` is `SERVICE:Operation`.
    async fn call(&self, target: &'static str, body: Value) -> Result<Value> {
        Ok(
            match target.split_once(':').expect("a target names its service") {
                ("ecs", operation) => self.client.call(operation, body).await?,
                (service, operation) => self.client.call_service(service, operation, body).await?,
            },
        )
    }

    /// Collects all pages of a list operation of an AWS service other than ECS.
    async fn list<R: DeserializeOwned + Default, T>(
        &self,
        target: &'static str,
        mut body: Value,
        items_of: fn(R) -> Vec<T>,
    ) -> Result<Vec<T>> {
        let mut all = Vec::new();
        loop {
            let page = self.call(target, body.clone()).await?;
            let next = page
                .get("NextToken")
                .filter(|token| !token.is_null())
                .cloned();
            all.extend(items_of(page.typed()?));
            match next {
                Some(token) => body["NextToken"] = token,
                None => return Ok(all),
            }
        }
    }

    fn list_change(&mut self, action: &'static str, kind: &'static str, name: &str) {
        self.changes.push(Change {
            action,
            kind,
            name: name.to_owned(),
        });
    }

    /// Adds a line to the plan, and makes the call unless this run only plans.
    async fn change(
        &mut self,
        (action, kind, name): (&'static str, &'static str, &str),
        target: &'static str,
        body: Value,
    ) -> Result<Value> {
        self.list_change(action, kind, name);
        self.write(target, body).await.map_err(|error| {
            Failure::with_code(error.code, format!("{action} {kind} {name}: {error}"))
        })
    }

    /// Makes a call that has no line of its own in the plan. Does nothing if this run only plans.
    async fn write(&self, target: &'static str, body: Value) -> Result<Value> {
        if self.is_plan {
            Ok(Value::Null)
        } else {
            self.call(target, body).await
        }
    }

    fn say(&self, line: &str) -> Result<()> {
        if self.is_verbose {
            print(&format!("{}\n", crate::escape::value(line)))
        } else {
            Ok(())
        }
    }
}

/// The value of one of the tags of an ECS resource.
fn tag<'a>(tags: &'a [ecs::Tag], key: &str) -> Option<&'a str> {
    tags.iter()
        .find(|one| one.key == key)
        .map(|one| one.value.as_str())
}
