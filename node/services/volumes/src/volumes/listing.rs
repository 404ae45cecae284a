//! Reconciles a volume's list of backups with the content of a bucket or a directory. A node lists the destination, and these
//! functions compute the changes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::ids::ClusterName;
use quorate_core::restoration::Restoration;
use quorate_core::{Millis, State};
use quorate_proto::agent::SavedVolume;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use serde::Deserialize;

use super::off_site;
use super::ownership::{Descriptor, identity};
use super::policy::{BLOB_STORE, Consistency};
use super::rows::{Backup, Job, Volume};

/// Limits a volume's backups, because its row must fit into a log entry. At the limit, only backups newer than every listed
/// backup are added.
const LISTED_MAX: usize = 300;
const NEWER_MAX: usize = 20;
const STARTED_TAG: &str = "started-ms=";
const CONSISTENCY_TAG: &str = "consistency=";
const JOB_ID_DIGITS: usize = 12;

/// The snapshots of one repository.
pub struct Listed {
    pub repository: Descriptor,
    /// The ids of all its snapshots.
    pub snapshots: BTreeSet<String>,
    /// The decoded snapshots. They include every snapshot that the state does not list yet.
    pub decoded: Vec<Backup>,
}

/// The snapshot tags that store the facts for which restic has no field. [`backup_of`] reads them back.
pub(super) fn tags(job: &Job) -> Vec<String> {
    vec![
        format!("{STARTED_TAG}{}", job.since.0),
        format!(
            "{CONSISTENCY_TAG}{}",
            quorate_services_base::json::name(job.consistency())
        ),
    ]
}

/// The backup that a snapshot stands for, from its content, time and tags. `None` if no job made the snapshot.
pub fn backup_of((saved, at_ms, tags): (SavedVolume, u64, Vec<String>)) -> Option<Backup> {
    let tag = |prefix: &str| tags.iter().find_map(|it| it.strip_prefix(prefix));
    let consistency = match tag(CONSISTENCY_TAG) {
        Some("none") => Consistency::None,
        Some("stop") => Consistency::Stop,
        _ => Consistency::Pause,
    };
    Some(Backup {
        id: tags
            .iter()
            .find(|it| {
                it.len() == JOB_ID_DIGITS && it.bytes().all(|byte| byte.is_ascii_hexdigit())
            })?
            .clone(),
        started_at: Millis(
            tag(STARTED_TAG)
                .and_then(|it| it.parse().ok())
                .unwrap_or(at_ms),
        ),
        consistency,
        saved: (&saved).into(),
        ..Backup::default()
    })
}

/// The repositories to list, by volume: the repositories that the state records at the destination, plus `found`. Omits the
/// repositories of clusters that were restored later than this cluster, such as drills.
pub fn repositories(
    state: &State,
    destination: &str,
    found: Vec<Descriptor>,
) -> BTreeMap<String, Vec<Descriptor>> {
    let me = identity(state);
    let mut all = BTreeMap::<String, Vec<Descriptor>>::new();
    let mut add = |new: Descriptor| {
        let known = all.entry(new.volume.clone()).or_default();
        if known.iter().all(|it| it.id != new.id) {
            known.push(new);
        }
    };
    found
        .into_iter()
        .filter(|it| {
            (it.id.owner <= me.id || me.ancestors.contains(&it.id.owner)) && has_valid_name(it)
        })
        .for_each(&mut add);
    for volume in Record::<Volume>::list(state, "") {
        let backups = || volume.data.backups.iter();
        let stored = backups()
            .filter(|it| it.destination == destination)
            .map(|it| it.repository);
        let copies = backups()
            .filter_map(|it| it.off_site_copy)
            .filter(|_| destination == off_site::DESTINATION);
        // A restored state may not know all repositories of an earlier release, and those have no descriptor.
        let first = (!me.id.is_empty() && !volume.data.repository.is_empty()).then_some(None);
        for position in BTreeSet::from_iter(stored.chain(copies.map(Some)).chain(first)) {
            add(Descriptor::new(
                state,
                &volume,
                volume.data.repository_at(position),
            ));
        }
    }
    all
}

fn has_valid_name(repository: &Descriptor) -> bool {
    repository
        .volume
        .split_once('/')
        .is_some_and(|(cluster, name)| {
            cluster.parse::<ClusterName>().is_ok() && super::operations::check_name(name).is_ok()
        })
}

/// Merges the listings of one volume into its row. `before` is the row as it was before the listings, because a job may have ended since.
pub fn record(
    state: &State,
    destination: &str,
    before: &Volume,
    listings: &[Listed],
    changes: &mut Changes,
) {
    let Some(id) = listings.first().map(|it| &it.repository.volume) else {
        return;
    };
    let mut row = Record::get(state, id).unwrap_or_else(|| Record::new(id, Volume::default()));
    let unchanged = row.data.backups.clone();
    let me = identity(state);
    for listed in listings {
        let id = &listed.repository.id;
        let is_related = listed.repository.origin == state.origin()
            && (id.owner == me.id || me.ancestors.contains(&id.owner));
        let merge = Merge {
            me: &me,
            destination,
            before,
            listed,
            is_related,
        };
        merge.check_known(&mut row.data);
        merge.add_unknown(&mut row.data);
    }
    if row.data.backups != unchanged {
        changes.put(&row);
    }
}

fn has_backup(volume: &Volume, id: &str) -> bool {
    volume.backups.iter().any(|backup| backup.id == id)
}

/// The state of merging one listing into a volume's row.
struct Merge<'a> {
    me: &'a Restoration,
    destination: &'a str,
    before: &'a Volume,
    listed: &'a Listed,
    /// This cluster or an ancestor owns the repository.
    is_related: bool,
}

impl Merge<'_> {
    fn is_own(&self) -> bool {
        self.is_related && self.listed.repository.id.owner == self.me.id
    }

    /// Updates the backups that the row has already: whether their snapshots are present, and whether they have an off-site copy.
    fn check_known(&self, volume: &mut Volume) {
        let id = &self.listed.repository.id;
        let position = volume.position_of(id);
        let is_copy = id.copy_of.is_some() && self.destination == off_site::DESTINATION;
        let is_in_repository = |backup: &Backup| {
            backup.destination == self.destination && backup.repository == position
        };
        for backup in &mut volume.backups {
            let is_present = self.listed.snapshots.contains(&backup.saved.snapshot);
            if is_in_repository(backup) {
                // A backup that ended after the listing began may be missing from the listing.
                backup.is_absent = !is_present && has_backup(self.before, &backup.id);
            } else if is_copy && is_present {
                backup.off_site_copy = backup.off_site_copy.max(position);
            } else if is_copy && backup.off_site_copy == position {
                backup.off_site_copy = None;
            }
        }
        if self.keeps_absent_backups() {
            return;
        }
        volume.backups.retain(|backup| {
            let is_gone =
                is_in_repository(backup) && backup.is_absent && backup.off_site_copy.is_none();
            !is_gone
        });
    }

    /// Whether a backup stays on the list when the repository lacks its snapshot.
    fn keeps_absent_backups(&self) -> bool {
        // In a repository of another owner, that owner has expired the backup. But if an ancestor's repository is empty, an
        // unmounted share is the more likely cause.
        let may_be_unmounted = self.is_related && self.listed.snapshots.is_empty();
        self.is_own() || may_be_unmounted
    }

    /// Whether this cluster decides when the repository's backups expire.
    fn expires_here(&self) -> bool {
        let has_taken_over = self.me.taken_over_at.is_some();
        let is_copy_of_blob_store =
            self.listed.repository.id.copy_of.as_deref() == Some(BLOB_STORE);
        self.is_own() || (self.is_related && (has_taken_over || is_copy_of_blob_store))
    }

    /// Whether the row lists the backup, waits to delete it, or has recently run its job in this repository.
    fn is_known_to(&self, row: &Volume, found: &Backup) -> bool {
        let is_of_recent_job = self.is_own() && row.recent_jobs.contains(&found.id);
        let awaits_deletion = row.forgotten.iter().any(|(_, job)| *job == found.id);
        is_of_recent_job || awaits_deletion || has_backup(row, &found.id)
    }

    /// Whether a backup in the listing is neither known nor expired.
    fn is_new(&self, volume: &Volume, found: &Backup) -> bool {
        if self.is_known_to(volume, found) || self.is_known_to(self.before, found) {
            return false;
        }
        // A destination that cannot delete still has the snapshots of expired backups.
        let has_expired = self.expires_here() && found.started_at <= volume.forgotten_through;
        !has_expired
    }

    /// Adds the listing's new backups to the row. If the row lacks room for all of them, the newest are added.
    fn add_unknown(&self, volume: &mut Volume) {
        let id = &self.listed.repository.id;
        if self.is_own() && id.copy_of.is_some() {
            return;
        }
        let decoded = self.listed.decoded.iter();
        let mut found = Vec::from_iter(decoded.filter(|backup| self.is_new(volume, backup)));
        found.sort_by_key(|it| std::cmp::Reverse(it.started_at));
        // A step that was repeated leaves two snapshots.
        let mut seen = BTreeSet::new();
        found.retain(|backup| seen.insert(backup.id.clone()));
        let newest = volume.history().next_back().map(|it| it.started_at);
        let newer = found
            .iter()
            .take(NEWER_MAX)
            .filter(|it| self.is_related && Some(it.started_at) > newest)
            .count();
        let room = LISTED_MAX.saturating_sub(volume.backups.len());
        found.truncate(room.max(newer));
        let repository = volume.position_of(id);
        for backup in found {
            let at = volume
                .backups
                .partition_point(|it| it.started_at <= backup.started_at);
            volume.backups.insert(
                at,
                Backup {
                    destination: self.destination.to_owned(),
                    repository,
                    // A clone of this cluster may have made the backup.
                    is_pinned: self.is_own(),
                    is_of_other_cluster: !self.is_related,
                    ..backup.clone()
                },
            );
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RefreshRequest {
    cluster: Option<String>,
}

/// The input of RefreshVolumeBackups: the cluster whose repositories are to be listed.
pub fn to_refresh(cx: &Context<'_>, input: Input) -> Result<ClusterName, Exception> {
    let request: RefreshRequest = input.read()?;
    let cluster =
        quorate_services_base::ecs_state::clusters::existing(cx, request.cluster.as_deref())?;
    Ok(cluster.name.clone())
}
