//! Uploads the initial content (the seeds) of a project's volumes, and detects changes that would separate a service from its data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_compose::{Project, SOURCE_LABEL, Service, repository_part};
use quorate_resources::extensions::{COLOCATION_SUFFIX, SEED_LABEL};
use quorate_responses::{admin, ecs};
use serde_json::{Value, json};

use super::{Applier, Result};
use crate::commands::image::{self, files::Files};
use crate::commands::service::progress::tasks;
use crate::response::Typed;

pub(super) struct Source {
    files: Files,
    pub(super) image: String,
}

/// Maps a container and a path to the name of the mounted volume and its [`SOURCE_LABEL`].
type Mounts = BTreeMap<(String, String), (String, String)>;

pub(super) fn mounts(of: &ecs::TaskDefinition) -> Mounts {
    let source = |name: &str| {
        of.volumes
            .iter()
            .find(|it| it.name == name)?
            .docker_volume_configuration
            .labels
            .get(SOURCE_LABEL)
            .cloned()
    };
    let points = of.container_definitions.iter().flat_map(|container| {
        container
            .mount_points
            .iter()
            .map(|it| (container.name.clone(), it.clone()))
    });
    points
        .map(|(container, it)| {
            (
                (container, it.container_path),
                (
                    it.source_volume.clone(),
                    source(&it.source_volume).unwrap_or_default(),
                ),
            )
        })
        .collect()
}

/// Returns the innermost mount that contains the path.
fn holder<'a>(
    all: &'a Mounts,
    (container, path): &(String, String),
) -> Option<&'a (String, String)> {
    all.iter()
        .rfind(|((own, above), _)| own == container && Path::new(path).starts_with(above))
        .map(|it| it.1)
}

/// The ways in which a service would no longer see its data.
fn hidden(before: &Mounts, wanted: &Mounts, filled: &BTreeSet<String>) -> BTreeSet<String> {
    before.keys().chain(wanted.keys()).filter_map(|place| {
let (old, source) = holder(before, place).filter(|(old, source)| !source.is_empty() && filled.contains(old))?;
if place.1.ends_with(old) && !wanted.contains_key(place) && wanted.values().any(|it| it.0 == *old) { return Some(format!("{source} was a file, and would be a directory; create an empty file here")); }
let (new, of_new) = holder(wanted, place)?;
(new != old && (before.contains_key(place) || !of_new.is_empty())).then(|| format!("{} would no longer show the data that was written there, which stays in the volume {old}", place.1))
}).collect()
}

impl Applier<'_> {
    pub(super) fn files_repository(&self) -> String {
        format!("compose-files/{}", repository_part(&self.project.name))
    }

    /// Adds a risk for each mount change that would hide data. With Docker Compose, renaming a local directory moves its data.
    /// Here the data is in a volume, so it does not follow the directory.
    pub(in super::super) async fn note_volumes(&mut self, project: &mut Project) -> Result<()> {
        let listed: admin::VolumeList = self
            .client
            .call_quorate("ListVolumes", json!({"cluster": self.cluster}))
            .await?
            .typed()?;
        self.filled = listed
            .volumes
            .into_iter()
            .filter(|it| it.has_data != Some(false))
            .map(|it| it.location.name)
            .collect();
        let all: Vec<Mounts> = project
            .services
            .iter()
            .map(|it| Ok(mounts(&it.definition.clone().typed()?)))
            .collect::<Result<_>>()?;
        let is_of_path = |name: &&String| {
            name.starts_with(&format!("{}_", project.name))
                && name
                    .rsplit(['-', '_'])
                    .next()
                    .is_some_and(|it| it.len() == 6 && hex::decode(it).is_ok())
        };
        let unused = self
            .filled
            .iter()
            .filter(is_of_path)
            .find(|name| all.iter().flatten().all(|(_, it)| it.0 != **name));
        for (service, wanted) in project.services.iter().zip(&all) {
            let definition = self.newest(&service.family).await?.task_definition;
            let before = mounts(&definition);
            for (place, (name, _)) in &before {
                if let Some(old) = definition
                    .volumes
                    .iter()
                    .find(|it| it.name == *name && !it.host.source_path.is_empty())
                    && wanted.get(place).is_some_and(|it| !it.1.is_empty())
                {
                    project.notes.risks.insert(format!("services.{}.volumes: {} would be a volume instead of the instance's directory {}", service.name, place.1, old.host.source_path));
                }
            }
            let new = wanted.iter().find(|(place, (name, source))| {
                source.starts_with(['.', '~'])
                    && !self.filled.contains(name)
                    && !before.contains_key(place)
            });
            let renamed = new.zip(unused).map(|((_, (_, source)), old)| {
                format!(
                    "{source} gets a new volume, while the data in the volume {old} is not used"
                )
            });
            project.notes.risks.extend(
                hidden(&before, wanted, &self.filled)
                    .iter()
                    .chain(&renamed)
                    .map(|why| format!("services.{}.volumes: {why}", service.name)),
            );
        }
        Ok(())
    }

    pub(super) async fn ensure_seeds(&mut self) -> Result<()> {
        let repository = self.files_repository();
        for (volume, seed) in &self.project.seeds {
            let path = seed.path.display().to_string();
            if seed.is_data && self.filled.contains(volume) {
                if !Files::is_empty(seed) {
                    self.say(&format!("{path} is not sent again: a service can write there, so it lives in the volume {volume}. Only read-only paths follow local changes"))?;
                }
                continue;
            }
            let files = self
                .seeds
                .remove(volume)
                .map_or_else(|| Files::read(seed), |it| Ok(it.files))?;
            let mut digest = image::find(self.client, &repository, &files.tag).await?;
            if digest.is_none() && !self.is_plan {
                digest = Some(files.push(self.client, &repository).await?);
            }
            if digest.is_none() && self.seeds.values().all(|it| it.files.tag != files.tag) {
                self.list_change("send", "files", &path);
            }
            self.seeds.insert(
                volume.clone(),
                Source {
                    files,
                    image: format!(
                        "{}@{}",
                        image::uri(self.client, &repository).await?,
                        digest.unwrap_or_default()
                    ),
                },
            );
        }
        Ok(())
    }

    /// Labels volumes with their seed images, and returns those images. It handles the sticky volumes if `of_data` is true, or else the others.
    pub(super) fn set_seeds(&self, definition: &mut Value, of_data: bool) -> Vec<&String> {
        let volumes = definition
            .get_mut("volumes")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        volumes
            .filter_map(|volume| {
                let (_, source) = self
                    .seeds
                    .get_key_value(volume["name"].as_str()?)
                    .filter(|(name, _)| self.project.seeds[*name].is_data == of_data)?;
                volume["dockerVolumeConfiguration"]["labels"][SEED_LABEL] =
                    source.image.as_str().into();
                Some(&source.image)
            })
            .collect()
    }

    /// Adds a placement constraint that keeps a service on its instance, if it writes to a host path and has no colocation volume yet.
    pub(super) async fn keep_on_instance(
        &self,
        service: &Service,
        found: &ecs::Service,
        update: &mut Value,
    ) -> Result<()> {
        if !service.has_host_data || !found.placement_constraints.is_empty() {
            return Ok(());
        }
        let volumes = self
            .newest(&found.task_definition)
            .await?
            .task_definition
            .volumes;
        if volumes
            .iter()
            .any(|it| it.name.ends_with(COLOCATION_SUFFIX))
            || volumes.iter().all(|it| it.host.source_path.is_empty())
        {
            return Ok(());
        }
        if let Some(task) = tasks(
            self.client,
            &self.cluster,
            json!({"serviceName": service.family}),
        )
        .await?
        .first()
        {
            for other in self.project.services.iter().filter(|it| it.has_host_data) {
                if self
                    .describe(std::slice::from_ref(&other.family))
                    .await?
                    .is_empty()
                {
                    continue;
                }
                let running = tasks(
                    self.client,
                    &self.cluster,
                    json!({"serviceName": other.family}),
                )
                .await?;
                if running
                    .iter()
                    .any(|it| it.container_instance_arn != task.container_instance_arn)
                {
                    let what = format!(
                        "{} and {} use paths of different instances",
                        service.name, other.name
                    );
                    return Err(
                        crate::failure::Failure::new(crate::failure::Exit::Usage, what).next(
                            "the two services must run on one instance: move one service's data to the other instance, and then delete that service",
                        ),
                    );
                }
            }
            let found: ecs::DescribeContainerInstancesResponse = self.call("ecs:DescribeContainerInstances", json!({"cluster": self.cluster, "containerInstances": [task.container_instance_arn]})).await?.typed()?;
            update["placementConstraints"] = found.container_instances.iter().map(|it| json!({"type": "memberOf", "expression": format!("ec2InstanceId == {}", it.ec2_instance_id)})).collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_hides_written_data_is_found() {
        let parse = |text: &str| {
            Mounts::from_iter(text.split(' ').filter_map(|it| it.split_once(':')).map(
                |(name, path)| {
                    (
                        (String::new(), path.to_owned()),
                        (name.to_owned(), format!("./{name}")),
                    )
                },
            ))
        };
        for (before, wanted, count) in [
            ("a:/x", "a:/y", 0),
            ("a:/x", "a:/x c:/xy", 0),
            ("c:/x", "a:/x", 0),
            ("a:/x", "c:/x", 1),
            ("a:/x", "a:/x c:/x/y", 1),
            ("a:/x b:/x/y", "a:/x", 1),
            ("a:/x a:/files/a", "a:/x", 1),
        ] {
            assert_eq!(
                hidden(
                    &parse(before),
                    &parse(wanted),
                    &["a".to_owned(), "b".to_owned()].into()
                )
                .len(),
                count,
                "{before} to {wanted}"
            );
        }
    }
}
