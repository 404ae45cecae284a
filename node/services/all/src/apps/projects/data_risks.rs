//! Finds the ways in which a submission could hide the data of a volume, or leave it older than the user expects.

use std::collections::BTreeSet;

use quorate_operations::project::Directory;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::records::Record;

use super::definition::Wanted;
use super::directories::unwritten_seed;
use super::mounts::{self, Mount, Storage, has_data, volumes_of};
use super::pass::Pass;
use super::row::Project;

/// A local directory with content that is not sent, because its volume has data of its own.
struct UnsentDirectory<'a> {
    volume: String,
    directory: &'a Directory,
    /// Whether an earlier submission had a path for the volume, so that an edit can be told.
    is_known: bool,
}

impl Pass<'_> {
    pub(super) fn hidden_data(&self, definitions: &[TaskDefinition]) -> Vec<String> {
        let state = self.steps.cx.state;
        let Project {
            cluster,
            mounts: before,
            ..
        } = &self.project;
        let wanted = Vec::from_iter(definitions.iter().flat_map(mounts::of));
        let containers = BTreeSet::from_iter(definitions.iter().flat_map(mounts::containers));
        let is_untouched = |old: &Mount| {
            !containers.contains(old.container.as_str())
                && self
                    .specification
                    .services
                    .iter()
                    .flat_map(|it| mounts::containers(&it.definition))
                    .any(|it| it == old.container)
        };
        let recent = self.recent_mounts();
        let mut risks = Vec::new();
        for old in before {
            let may_have_data =
                old.storage == Storage::Outside || has_data(state, cluster, &old.source);
            if !may_have_data || is_untouched(old) || self.becomes_copy(old, &wanted) {
                continue;
            }
            let is_kept = containers.contains(old.container.as_str());
            // A service that an earlier version removed counts as new when it returns in place of `old`.
            let known = if !is_kept && recent.contains(old) {
                &recent
            } else {
                before
            };
            risks.extend(mounts::hidden(old, known, &wanted, is_kept));
        }
        risks
    }

    /// Whether `old` only gains `:ro`, on a directory that no service has written to. That loses nothing.
    fn becomes_copy(&self, old: &Mount, wanted: &[Mount]) -> bool {
        let new = wanted.iter().find(|new| is_copy_at(new, old));
        let Some(directory) = new.and_then(|new| self.specification.directories.get(&new.source))
        else {
            return false;
        };
        let Some(volume) = self.project.volumes.get(&old.source) else {
            return false;
        };
        let is_same_path =
            directory.path.trim_start_matches("./") == volume.source.trim_start_matches("./");
        let is_unwritten =
            unwritten_seed(self.steps.cx.state, &self.project.cluster, &old.source).is_some();
        !directory.is_empty && is_same_path && is_unwritten
    }

    /// The recorded mounts of the containers that the last deployed version had. A failed version counts, because the services that
    /// it has created or removed stay that way. Versions of `down` are skipped.
    fn recent_mounts(&self) -> BTreeSet<Mount> {
        let submitted = self.project.versions[0].number;
        let is_repeated = self.project.applied.contains(&submitted);
        let last = self
            .history
            .iter()
            .rfind(|(number, it)| (**number < submitted || is_repeated) && !it.services.is_empty());
        let services = last.into_iter().flat_map(|(_, it)| &it.services);
        let containers =
            BTreeSet::from_iter(services.flat_map(|it| mounts::containers(&it.definition)));
        let all = self.project.mounts.iter();
        all.filter(|it| containers.contains(it.container.as_str()))
            .cloned()
            .collect()
    }

    /// Says why a volume that is about to be created would have older data than its service had before.
    pub(super) fn older_data(&self, name: &str) -> Option<String> {
        match self.project.volumes.get(name) {
            Some(volume) if volume.had_data => Some(self.recreated_volume(name)),
            Some(_) => None,
            None => self.data_of_predecessor(name),
        }
    }

    fn recreated_volume(&self, name: &str) -> String {
        match &self.project.former_cluster {
            Some(cluster) if has_data(self.steps.cx.state, cluster, name) => format!(
                "volumes.{name}: the volume would be created anew, because its data is in the cluster {cluster}. To use that data, add --cluster {cluster}."
            ),
            _ => format!(
                "volumes.{name}: the volume was released or lost, so it would be created anew. To get its data back, run `quorate volume restore {name}` first."
            ),
        }
    }

    /// Finds the data that the same directory's services wrote while the project had another name.
    fn data_of_predecessor(&self, name: &str) -> Option<String> {
        let cx = self.steps.cx;
        let suffix = name.strip_prefix(&self.project.name)?;
        let directory = self.specification.directories.get(name);
        for other in Record::<Project>::list(cx.state, "").map(|record| record.data) {
            if other.name == self.project.name || !super::describe::may_see(cx, &other.cluster) {
                continue;
            }
            let volume = format!("{}{suffix}", other.name);
            let has_only_its_seed = !other.is_down()
                && unwritten_seed(cx.state, &other.cluster, &volume)
                    .is_some_and(|seed| !seed.is_empty());
            let has_written_data =
                has_data(cx.state, &other.cluster, &volume) && !has_only_its_seed;
            if has_written_data && self.succeeds(&other, &volume, directory) {
                let what = directory.map_or(name, |directory| &directory.path);
                let old = &other.written_name;
                return Some(format!(
                    "volumes: {what} would not show the data that this directory's services wrote as the project {old}, which stays in the volume {volume}. To go on with that data, add `name: {old}` to the file."
                ));
            }
        }
        None
    }

    /// Whether this checkout continues the project `other`. `directory` is the local directory that stands in for its `volume`.
    fn succeeds(&self, other: &Project, volume: &str, directory: Option<&Directory>) -> bool {
        let origin = &self.specification.origin;
        let fingerprint = directory
            .filter(|directory| !directory.is_empty && !directory.fingerprint.is_empty())
            .map(|directory| &directory.fingerprint);
        other.checkouts.iter().any(|checkout| {
            // With another --project-name, Compose gives the same directory new named volumes too.
            let expects_its_data =
                directory.is_some() || checkout.origin.directory != origin.directory;
            let is_same_place = checkout.origin.is_same_checkout(origin) && expects_its_data;
            let has_same_files =
                fingerprint.is_some() && checkout.fingerprints.get(volume) == fingerprint;
            is_same_place || (other.is_down() && has_same_files)
        })
    }

    /// The unsent directories whose content the cluster has not seen.
    fn unsent_directories(&self) -> Vec<UnsentDirectory<'_>> {
        let checkouts = &self.project.checkouts;
        let submitted = self.project.versions[0].number;
        let previous = self
            .project
            .applied_versions(self.history)
            .find(|(version, _)| version.number != submitted);
        let mut unsent = Vec::new();
        for volume in volumes_of(self.selected()).into_keys() {
            let Some(directory) = self.specification.directories.get(&volume) else {
                continue;
            };
            if directory.is_empty || directory.image.is_some() {
                continue;
            }
            let was_seen = checkouts
                .iter()
                .any(|checkout| checkout.fingerprints.get(&volume) == Some(&directory.fingerprint));
            let is_edit_undone = previous
                .as_ref()
                .and_then(|(_, specification)| specification.directories.get(&volume))
                .is_some_and(|before| before.fingerprint == directory.fingerprint);
            if was_seen || is_edit_undone {
                continue;
            }
            let is_known = checkouts
                .iter()
                .any(|checkout| checkout.permissions.contains_key(&volume));
            unsent.push(UnsentDirectory {
                volume,
                directory,
                is_known,
            });
        }
        unsent
    }

    pub(super) fn unsent_edits(&self) -> Vec<String> {
        let volumes = volumes_of(self.selected());
        let mut risks = Vec::new();
        for unsent in self.unsent_directories() {
            let name = &unsent.volume;
            let path = &unsent.directory.path;
            let is_bind_mount = volumes
                .get(name)
                .is_some_and(|volume| volume.is_directory());
            let is_edited = unsent.is_known && !unsent.directory.fingerprint.is_empty();
            if is_bind_mount && is_edited {
                risks.push(format!("volumes: the path {path} has changed on this machine, but is not sent, because that could overwrite what a service wrote to the volume {name}. Copy single files with `quorate cp`. If no service needs to write there, mount the path with :ro."));
            } else if !is_bind_mount && !unsent.is_known {
                risks.push(format!("volumes: {path} is not sent, because the volume {name} already has data. To use that directory, give the volume a new name in the file."));
            }
        }
        risks
    }

    /// Reports the directories of which the cluster cannot tell whether they were edited.
    pub(super) fn note_unsent_directories(&mut self) {
        let mut notes = Vec::new();
        for unsent in self.unsent_directories() {
            if !unsent.is_known {
                notes.push(format!(
                    "{} is not sent, because the volume {} already has data, which may differ.",
                    unsent.directory.path, unsent.volume
                ));
            }
        }
        self.drift.extend(notes);
    }

    /// Finds the mounted files and read-only directories that have content in the cluster, and none on the submitter's machine.
    pub(super) fn emptied_mounts(&self, wanted: &Wanted) -> Vec<String> {
        let mut risks = Vec::new();
        for new in mounts::of(&wanted.definition) {
            let Some(directory) = self.specification.directories.get(&new.source) else {
                continue;
            };
            if directory.is_empty && self.loses_content(wanted, &new) {
                risks.push(format!("services.{}.volumes: {} is empty or missing on this machine, so the running service would lose the content of {}. Bring those files into this checkout.", new.container, directory.path, new.path));
            }
        }
        risks
    }

    /// Whether the running service has content at the path where the empty mount `new` would be.
    fn loses_content(&self, wanted: &Wanted, new: &Mount) -> bool {
        let mut secrets = wanted
            .running
            .container(&new.container)
            .into_iter()
            .flat_map(|container| &container.secrets);
        if secrets.any(|secret| secret.name == new.path) {
            return true;
        }
        let seed =
            |definition: &TaskDefinition, name: &str| definition.volume(name)?.seed().cloned();
        let old_seed = mounts::of(&wanted.running)
            .into_iter()
            .find(|old| is_copy_at(old, new))
            .and_then(|old| seed(&wanted.running, &old.source));
        let mut directories = self
            .history
            .values()
            .flat_map(|version| version.directories.values());
        let was_empty =
            directories.any(|directory| directory.is_empty && directory.image == old_seed);
        old_seed.is_some() && !was_empty && old_seed != seed(&wanted.definition, &new.source)
    }
}

/// Whether `mount` is a disposable copy at the container and path of `other`.
fn is_copy_at(mount: &Mount, other: &Mount) -> bool {
    mount.storage == Storage::Disposable
        && mount.container == other.container
        && mount.path == other.path
}
