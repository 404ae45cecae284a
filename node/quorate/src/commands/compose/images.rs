//! Builds a project's images, and reads the volumes and ports that they declare.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::Client;
use quorate_compose::{Build, IMAGE_SOURCE, Options, Project, SOURCE_LABEL, Service};
use quorate_operations::project::{Change, ServiceState};
use quorate_resources::extensions::{IMAGE_ID_LABEL, REQUIRE_MOUNTS_LABEL};
use quorate_resources::profile;
use quorate_resources::task_definition;
use quorate_resources::task_definition::TaskDefinition;

use super::{Result, lookup};
use crate::commands::workloads::image::{self, build};
use crate::commands::workloads::owner::Intended;

/// The port of an image that this run neither builds, pulls nor deploys.
const ASSUMED_PORT: u16 = 80;
const NAME_TAKEN: &str = "the project's name is taken, so choose another name with -p NAME; if that project is yours, name its cluster with --cluster";

struct Image {
    name: String,
    /// The image's ports and volumes. `None` if this machine cannot read the image.
    facts: Option<quorate_agent::ImageFacts>,
    has_pull_failed: bool,
}

impl Image {
    /// The id of an image that cannot be pulled. A machine that cannot read the image keeps the deployed id, and so the tasks.
    fn local_id<'a>(&'a self, before: &'a TaskDefinition) -> Option<&'a String> {
        if let Some(facts) = &self.facts {
            return facts.local_id.as_ref();
        }
        let mut containers = before.container_definitions.iter();
        let deployed = containers.find(|container| container.image == self.name)?;
        deployed.docker_labels.get(IMAGE_ID_LABEL)
    }

    /// The risk that a deployed service is stopped for an image that cannot be pulled.
    fn outage(&self, service: &Service, before: &TaskDefinition) -> Option<String> {
        // The draft lacks the volumes that the deployed image declares.
        let has_image_volume = before
            .volumes
            .iter()
            .any(|volume| volume.label(SOURCE_LABEL) == Some(IMAGE_SOURCE));
        let stops_for_volumes = service.stops_first && !service.definition.volumes.is_empty();
        let stops_first = (stops_for_volumes || has_image_volume) && !service.is_job();
        let is_deployed = !before.container_definitions.is_empty();
        let is_changed = is_deployed && !has_image(before, &self.name);
        (self.has_pull_failed && stops_first && is_changed).then(|| {
            format!("services.{}.image: this machine could not pull {}. The service stops before its instance pulls the image, and is down if that fails too. Check the image's name.", service.name, self.name)
        })
    }
}

/// A service whose images are being prepared, and what this run does with the service.
struct ServiceContext<'a> {
    service: &'a Service,
    /// The deployed definition, which is empty for a new service.
    before: &'a TaskDefinition,
    is_selected: bool,
    /// Whether this run leaves the service as it is: the run is a dry run, or the service is not selected.
    only_looks: bool,
    /// Whether the service is selected, has at most one replica, and was deployed without regard to its images' volumes.
    is_unchecked: bool,
}

impl ServiceContext<'_> {
    /// Whether to pull an image that this machine cannot read, because the Compose file may rely on what the image declares.
    fn pulls_to_inspect(&self, image: &str) -> bool {
        let is_new = self.is_unchecked || !has_image(self.before, image);
        let needs_volumes = self.service.replicas == Some(1) || self.service.is_stateful();
        let needs_port = !self.service.domains.is_empty();
        is_new && (needs_volumes || needs_port) && !self.only_looks
    }
}

fn has_image(definition: &TaskDefinition, name: &str) -> bool {
    definition
        .container_definitions
        .iter()
        .any(|it| it.image == name)
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(super) struct Images {
    /// The cluster that the user means, if it is not the default.
    cluster: Option<String>,
    rebuilds: bool,
    is_dry_run: bool,
    pub(super) pulls_all: bool,
    /// Whether `pull_policy` applies.
    pub(super) pulls_by_policy: bool,
    /// The images whose tags are pulled again, each with the digests that this machine found for it.
    pub(super) pulls: BTreeMap<String, BTreeSet<String>>,
    /// What this run has built, by repository. Services with the same sources share a repository.
    built: BTreeMap<String, String>,
    /// The images, by their names in the Compose file.
    known: BTreeMap<String, Image>,
    /// The ids of local images, by the service's family and the image's name.
    local_ids: BTreeMap<(String, String), String>,
    pub(super) changes: Vec<Change>,
    pub(super) risks: Vec<String>,
}

/// Whether the service was deployed without regard to its images' volumes: with several replicas, or by an earlier release.
fn is_unchecked(definition: &TaskDefinition, desired_count: u64) -> bool {
    let containers = &definition.container_definitions;
    let has_label = |name| {
        containers
            .iter()
            .any(|it| it.docker_labels.contains_key(name))
    };
    // The `up` that reduced the replicas to one has checked the images, and has kept the definition.
    let was_reduced = desired_count <= 1 && has_label(profile::LABEL);
    !containers.is_empty() && !has_label(REQUIRE_MOUNTS_LABEL) && !was_reduced
}

/// Keeps what an earlier `up` learned from the images, because this machine may lack an image that another machine could read.
fn keep_facts(before: &TaskDefinition, options: &mut Options) {
    let is_of_image = |name: &str| {
        before
            .volumes
            .iter()
            .filter(|it| it.name == name)
            .filter_map(|it| it.labels().get(SOURCE_LABEL))
            .any(|it| it == IMAGE_SOURCE)
    };
    for container in &before.container_definitions {
        let points = container
            .mount_points
            .iter()
            .filter(|it| is_of_image(&it.source_volume));
        options
            .image_volumes
            .entry(container.name.clone())
            .or_default()
            .extend(points.map(|it| it.container_path.clone()));
        let ports = container
            .port_mappings
            .iter()
            .filter(|it| it.protocol != Some(task_definition::Protocol::Udp))
            .filter_map(|it| u16::try_from(it.container_port?).ok());
        options
            .image_ports
            .get_or_insert_default()
            .extend(ports.min().map(|it| (container.name.clone(), it)));
    }
}

/// Records the lowest TCP port and the volumes that a container's image declares.
fn add_facts(container: String, facts: &quorate_agent::ImageFacts, options: &mut Options) {
    let exposed = facts
        .ports
        .iter()
        .filter_map(|it| it.trim_end_matches("/tcp").parse::<u16>().ok());
    options
        .image_ports
        .get_or_insert_default()
        .extend(exposed.min().map(|it| (container.clone(), it)));
    options
        .image_volumes
        .entry(container)
        .or_default()
        .extend(facts.volumes.clone());
}

impl Images {
    pub(super) fn new(rebuilds: bool, is_dry_run: bool, cluster: Option<String>) -> Self {
        Self {
            cluster,
            rebuilds,
            is_dry_run,
            ..Self::default()
        }
    }

    /// Pulls the image again if `--pull` or the file's `pull_policy` asks for that, and records its digests.
    async fn pull_if_asked(
        &mut self,
        client: &Client,
        project: &Project,
        name: &str,
    ) -> Result<()> {
        if self.pulls_all || self.pulls_by_policy && project.always_pulled.contains(name) {
            let digests = if self.is_dry_run {
                BTreeSet::new()
            } else {
                image::pull_again(client, name).await?
            };
            self.pulls.insert(name.to_owned(), digests);
        }
        Ok(())
    }

    /// Builds or inspects a service's images, and adds what they declare to `options`.
    pub(super) async fn prepare(
        &mut self,
        client: &Client,
        project: &Project,
        service: &Service,
        deployed: Option<&ServiceState>,
        options: &mut Options,
    ) -> Result<()> {
        let before = &lookup::definition(client, deployed).await?;
        let desired_count = deployed.map_or(0, |it| it.desired_count);
        keep_facts(before, options);
        let is_selected = project
            .selected(&options.services)
            .iter()
            .any(|it| it.name == service.name);
        let only_looks = self.is_dry_run || !is_selected;
        let is_unchecked =
            is_selected && service.is_single() && is_unchecked(before, desired_count);
        let context = ServiceContext {
            service,
            before,
            is_selected,
            only_looks,
            is_unchecked,
        };
        for container in &service.definition.container_definitions {
            let build = project.builds.get(&container.image);
            if !self.known.contains_key(&container.image) {
                let loaded =
                    Box::pin(self.load(client, project, &container.image, &context)).await?;
                self.known.insert(container.image.clone(), loaded);
            }
            let known = &self.known[&container.image];
            if is_selected {
                self.risks.extend(known.outage(service, before));
            }
            let Image { name, facts, .. } = known;
            if let Some(id) = known.local_id(before) {
                self.local_ids
                    .insert((service.family.clone(), name.clone()), id.clone());
            }
            let ports = options.image_ports.get_or_insert_default();
            let Some(facts) = facts else {
                // The instance would refuse the new task only after the old one has stopped.
                if is_unchecked && build.is_none() {
                    let why = "if the image declares a VOLUME that the Compose file lacks, the service will lose that data with each task, or be down until it is rolled back";
                    self.risks.push(format!(
                        "services.{}: this machine cannot read {name}, and {why}",
                        service.name
                    ));
                }
                if only_looks {
                    ports.entry(container.name.clone()).or_insert(ASSUMED_PORT);
                }
                continue;
            };
            add_facts(container.name.clone(), facts, options);
        }
        Ok(())
    }

    /// Builds or pulls an image as needed, and reads what it declares. `written_name` is the image's name in the Compose file.
    async fn load(
        &mut self,
        client: &Client,
        project: &Project,
        written_name: &str,
        context: &ServiceContext<'_>,
    ) -> Result<Image> {
        let sources = project.builds.get(written_name);
        let name = self
            .build(client, written_name, sources, context.is_selected)
            .await?;
        if context.is_selected && sources.is_none() {
            self.pull_if_asked(client, project, &name).await?;
        }
        let (facts, has_pull_failed) = if context.pulls_to_inspect(&name) {
            image::inspect_or_pull(client, &name).await?
        } else {
            (image::inspect(client, &name).await?, false)
        };
        Ok(Image {
            name,
            facts,
            has_pull_failed,
        })
    }

    /// Returns the image's name for the task definition.
    async fn build(
        &mut self,
        client: &Client,
        name: &str,
        sources: Option<&Build>,
        is_selected: bool,
    ) -> Result<String> {
        let Some(sources) = sources else {
            return Ok(name.to_owned());
        };
        if let Some(built) = self.built.get(&sources.repository) {
            return Ok(built.clone());
        }
        let intended = Intended::Cluster(self.cluster.as_deref());
        intended
            .check_repository(client, &sources.repository)
            .await
            .map_err(|failure| {
                if failure.denial == Some(crate::failure::Denial::OtherOwner) {
                    failure.next(NAME_TAKEN)
                } else {
                    failure
                }
            })?;
        if !is_selected {
            return Ok(build::existing(client, sources)
                .await?
                .unwrap_or_else(|| name.to_owned()));
        }
        if !self.rebuilds
            && !sources.is_forced
            && let Some(found) = build::existing(client, sources).await?
        {
            return Ok(found);
        }
        self.changes.push(Change::new("build", "image", name));
        let built = if self.is_dry_run {
            name.to_owned()
        } else {
            build::run(client, sources, name, intended).await?
        };
        self.built.insert(sources.repository.clone(), built.clone());
        Ok(built)
    }

    /// Puts the images into a service's definition.
    pub(super) fn fill(&self, service: &mut Service) {
        let keeps_data = service.is_single() || service.is_stateful();
        for container in &mut service.definition.container_definitions {
            if let Some(image) = self.known.get(&container.image) {
                container.image.clone_from(&image.name);
                let key = (service.family.clone(), image.name.clone());
                if let Some(id) = self.local_ids.get(&key) {
                    container.set_label(IMAGE_ID_LABEL, id);
                }
            }
            if keeps_data {
                container.set_label(REQUIRE_MOUNTS_LABEL, "true");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_agent::ImageFacts;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_machine_that_cannot_read_an_image_keeps_its_deployed_id() {
        let container = json!({"image": "app", "dockerLabels": {IMAGE_ID_LABEL: "old"}});
        let before = serde_json::from_value(json!({"containerDefinitions": [container]})).unwrap();
        let id_of = |name: &str, facts| {
            let image = Image {
                name: name.to_owned(),
                facts,
                has_pull_failed: false,
            };
            image.local_id(&before).cloned()
        };
        let rebuilt = ImageFacts {
            local_id: Some("new".to_owned()),
            ..ImageFacts::default()
        };
        assert_eq!(id_of("app", None).as_deref(), Some("old"));
        assert_eq!(id_of("app", Some(rebuilt)).as_deref(), Some("new"));
        assert_eq!(id_of("app", Some(ImageFacts::default())), None);
        assert_eq!(id_of("other", None), None);
    }
}
