//! Decides which local directories have to be uploaded. The uploaded content of a directory is called a *seed*.
//!
//! A read-only directory is copied into every task, so it always needs its seed. A writable directory is a sticky volume, which
//! needs a seed until a service writes to it.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::image_use::split_image;
use quorate_operations::project::{Directory, Specification};
use quorate_services_base::shared_rows::image_rows;

use super::invalid;
use super::mounts::{has_data, volumes_of};
use super::pass::{Flow, Pass, Stop};
use super::row::{History, Project};

/// How long an agent may take to report the new content of a volume.
const REPORT_MS: u64 = 60_000;

pub(super) fn digest(image: &str) -> &str {
    image.rsplit('@').next().unwrap_or_default()
}

/// The digest of the seed that a sticky volume has, unless a service has written to the volume. Empty if the volume has no seed.
pub(super) fn unwritten_seed<'a>(
    state: &'a State,
    cluster: &ClusterName,
    name: &str,
) -> Option<&'a str> {
    state
        .volume_holder(cluster, name)?
        .current_record(name)?
        .seed
        .as_deref()
}

#[derive(Default)]
pub(super) struct Seeds {
    /// The volumes that need a seed which the specification does not name.
    pub(super) missing: BTreeSet<String>,
    /// The volumes whose content is to be replaced.
    pub(super) refilled: BTreeSet<String>,
}

/// What to do about the seed of one directory.
enum SeedChoice<'a> {
    /// The volume keeps its content. If no service has written to it, this is the upload that it came from.
    KeepContent(Option<&'a Directory>),
    /// An earlier upload has the same content.
    Reuse(&'a Directory),
    /// The directory needs a seed of its own.
    Upload,
    /// The directory needs a seed of its own, which replaces the content of its volume.
    Refill,
}

/// A directory of the checkout that runs `up`.
struct LocalDirectory<'a> {
    directory: &'a Directory,
    /// Owners and modes differ between checkouts, so they count only when they change within one checkout.
    has_new_permissions: bool,
    /// The directory in the project's earlier versions, newest first.
    uploads: Vec<&'a Directory>,
}

impl<'a> LocalDirectory<'a> {
    fn equals(&self, upload: &Directory) -> bool {
        !self.has_new_permissions
            && !upload.fingerprint.is_empty()
            && upload.fingerprint == self.directory.fingerprint
    }

    /// The choice for a read-only directory, and for a volume that has no data yet.
    fn choose_for_new_copy(&self) -> SeedChoice<'a> {
        match self.uploads.first() {
            Some(newest) if self.equals(newest) => SeedChoice::Reuse(newest),
            _ => SeedChoice::Upload,
        }
    }

    /// The choice for a volume that still has the content of the seed with this digest.
    fn choose_for_unwritten_volume(&self, seed: &str) -> SeedChoice<'a> {
        let has_that_seed =
            |directory: &Directory| directory.image.as_deref().map(digest) == Some(seed);
        let upload = self
            .uploads
            .iter()
            .copied()
            .find(|upload| has_that_seed(upload));
        let was_empty = seed.is_empty() || upload.is_some_and(|upload| upload.is_empty);
        // A user may give an empty directory to the service's user, so that the service can write to it.
        let only_permissions_changed = was_empty && self.has_new_permissions;
        // A fresh checkout lacks the directories that Git ignores, and must not empty their volumes.
        let has_nothing_to_upload = !self.directory.has_seed
            || self.directory.fingerprint.is_empty()
            || self.directory.is_empty && !only_permissions_changed;
        match upload {
            _ if has_nothing_to_upload => SeedChoice::KeepContent(upload),
            Some(upload) if self.equals(upload) => SeedChoice::Reuse(upload),
            _ if has_that_seed(self.directory) => SeedChoice::Upload,
            _ => SeedChoice::Refill,
        }
    }
}

/// Sets the image of each directory to the seed that its volume is to have, or to `None` if the volume keeps its content.
pub(super) fn resolve(
    state: &State,
    project: &Project,
    history: &History,
    specification: &mut Specification,
) -> Seeds {
    let sticky = volumes_of(&specification.services);
    let mut seeds = Seeds::default();
    let checkout = project
        .checkouts
        .iter()
        .find(|checkout| checkout.origin.is_same_checkout(&specification.origin));
    for (name, directory) in &mut specification.directories {
        let given = directory.clone();
        let local = LocalDirectory {
            directory: &given,
            has_new_permissions: checkout
                .and_then(|checkout| checkout.permissions.get(name))
                .is_some_and(|permissions| *permissions != given.permissions),
            uploads: history
                .values()
                .rev()
                .filter_map(|version| version.directories.get(name))
                .collect(),
        };
        let choice = match sticky.get(name) {
            Some(volume) if has_data(state, &project.cluster, name) => {
                match unwritten_seed(state, &project.cluster, name) {
                    Some(seed) if volume.is_directory() => local.choose_for_unwritten_volume(seed),
                    _ => SeedChoice::KeepContent(None),
                }
            }
            _ => local.choose_for_new_copy(),
        };
        match choice {
            SeedChoice::KeepContent(upload) => {
                directory.image = None;
                directory.has_seed = false;
                if let Some(upload) = upload {
                    reuse_if_stored(state, upload, directory);
                }
            }
            SeedChoice::Reuse(upload) => reuse_if_stored(state, upload, directory),
            SeedChoice::Upload => {}
            SeedChoice::Refill => {
                seeds.refilled.insert(name.clone());
            }
        }
        if directory.has_seed && directory.image.is_none() {
            seeds.missing.insert(name.clone());
        }
    }
    seeds
}

/// Gives `directory` the seed of an earlier upload, if the registry still has that seed.
fn reuse_if_stored(state: &State, upload: &Directory, directory: &mut Directory) {
    let is_stored =
        upload
            .image
            .as_deref()
            .and_then(split_image)
            .is_some_and(|(_, repository, digest)| {
                image_rows::image(state, repository, digest).is_some()
            });
    if is_stored {
        *directory = Directory {
            permissions: directory.permissions.clone(),
            ..upload.clone()
        };
    }
}

impl Pass<'_> {
    /// Takes the volumes that have got their new content off the list of refills.
    pub(super) fn record_refills(&mut self) {
        let Project { work, cluster, .. } = &mut self.project;
        work.refilled.retain(|name| {
            let wanted = self
                .specification
                .directories
                .get(name)
                .and_then(|it| it.image.as_deref());
            wanted.is_some_and(|it| {
                unwritten_seed(self.steps.cx.state, cluster, name) != Some(digest(it))
            })
        });
    }

    /// Waits until the edited directories have arrived. An agent keeps the old content if a service has written to the volume since
    /// the last report, or if another container is using its files.
    pub(super) fn confirm_refills(&mut self) -> Flow {
        let cx = self.steps.cx;
        let cluster = &self.project.cluster;
        // An agent refills a volume when a task starts with it, so a volume that no task mounts is not awaited.
        let is_mounted = |name: &&String| {
            let holder = cx.state.volume_holder(cluster, name);
            holder.is_some_and(|holder| cx.state.tasks_mounting(holder, name).next().is_some())
        };
        let mut awaited = self.project.work.refilled.iter().filter(is_mounted);
        let stale = awaited.find_map(|name| self.specification.directories.get_key_value(name));
        let Some((name, Directory { path, .. })) = stale else {
            return Ok(());
        };
        if unwritten_seed(cx.state, cluster, name).is_none() {
            // The first checkout is the one that ran this `up`. Its next `up` must report the edit again, so this change is committed.
            if let Some(checkout) = self.project.checkouts.first_mut() {
                checkout.fingerprints.remove(name);
            }
            self.fail(format!("The services run, but may not have your edits of {path}, because something has written to the volume {name}. Copy single files with `quorate cp`"), None);
            return Err(Stop::Commit);
        }
        let awaited_at = *self.project.work.refill_awaited_at.get_or_insert(cx.now);
        if cx.now.since_ms(awaited_at) > REPORT_MS {
            return Err(invalid(format!("The services still have the old content of {path}, because a running container was using its files. Run `quorate down`, and then `quorate up`.")).into());
        }
        self.wait_for(format!("the new content of {path}"))
    }
}
