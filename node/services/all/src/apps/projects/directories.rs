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
        .find(|it| it.origin.is_same_checkout(&specification.origin));
    let exists = |image: &str| {
        split_image(image).is_some_and(|(_, repository, digest)| {
            image_rows::image(state, repository, digest).is_some()
        })
    };
    for (name, directory) in &mut specification.directories {
        // Owners and modes differ between checkouts, so they count only when they change within one checkout.
        let has_new_permissions = checkout
            .and_then(|it| it.permissions.get(name))
            .is_some_and(|it| *it != directory.permissions);
        let is_unchanged = |sent: &&Directory| {
            !has_new_permissions
                && sent.fingerprint == directory.fingerprint
                && !sent.fingerprint.is_empty()
        };
        let mut earlier = history
            .values()
            .rev()
            .filter_map(|it| it.directories.get(name));
        let reused = match sticky
            .get(name)
            .filter(|_| has_data(state, &project.cluster, name))
        {
            None => earlier.next().filter(is_unchanged),
            Some(volume) => {
                let seed =
                    unwritten_seed(state, &project.cluster, name).filter(|_| volume.is_directory());
                let sent =
                    earlier.find(|it| seed.is_some() && it.image.as_deref().map(digest) == seed);
                // A fresh checkout lacks the directories that Git ignores, and must not empty their volumes.
                let was_empty = seed == Some("") || sent.is_some_and(|it| it.is_empty);
                let is_absent = !directory.has_seed
                    || directory.fingerprint.is_empty()
                    || directory.is_empty && !(was_empty && has_new_permissions);
                if seed.is_none() || is_absent {
                    directory.image = None;
                    directory.has_seed = false;
                } else if sent.filter(is_unchanged).is_none()
                    && directory.image.as_deref().map(digest) != seed
                {
                    seeds.refilled.insert(name.clone());
                }
                sent.filter(|it| is_absent || is_unchanged(it))
            }
        };
        if let Some(sent) = reused.filter(|it| it.image.as_deref().is_some_and(exists)) {
            *directory = Directory {
                permissions: directory.permissions.clone(),
                ..sent.clone()
            };
        }
        if directory.has_seed && directory.image.is_none() {
            seeds.missing.insert(name.clone());
        }
    }
    seeds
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
        let stale = self.project.work.refilled.iter().find_map(|name| {
            cx.state
                .tasks_mounting(cx.state.volume_holder(cluster, name)?, name)
                .next()?;
            self.specification.directories.get_key_value(name)
        });
        let Some((name, Directory { path, .. })) = stale else {
            return Ok(());
        };
        if unwritten_seed(cx.state, cluster, name).is_none() {
            // The next `up` must report the edit again.
            if let Some(checkout) = self.project.checkouts.first_mut() {
                checkout.fingerprints.remove(name);
            }
            self.fail(format!("The services run, but may not have your edits of {path}, because something has written to the volume {name}. Copy single files with `quorate cp`"), None);
            return Err(Stop::Commit);
        }
        if cx
            .now
            .since_ms(*self.project.work.refill_awaited_at.get_or_insert(cx.now))
            > REPORT_MS
        {
            return Err(invalid(format!("The services still have the old content of {path}, because a running container was using its files. Run `quorate down`, and then `quorate up`.")).into());
        }
        self.wait_for(format!("the new content of {path}"))
    }
}
