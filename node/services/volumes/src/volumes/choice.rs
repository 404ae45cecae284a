//! Chooses the backup that a job reads, the volumes that belong to that backup, and the place from which it is read.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_services_base::records::Record;

use super::policy::BLOB_STORE;
use super::repository::{StoredFiles, is_missing};
use super::rows::{Backup, Volume};
use super::start::{not_found, refused};
use super::users::Users;
use super::{destinations, off_site};

/// The backup whose id begins with `id`.
pub(super) fn named_backup<'a>(
    name: &str,
    volume: &'a Volume,
    id: &str,
) -> Result<&'a Backup, Exception> {
    let mut found = volume
        .backups
        .iter()
        .filter(|it| !id.is_empty() && it.id.starts_with(id));
    match (found.next(), found.next()) {
        (Some(backup), None) => Ok(backup),
        (Some(_), Some(_)) => Err(refused(format!("several backups begin with {id}"))),
        (None, _) => Err(not_found(format!(
            "The volume {name} has no backup {id:.64}. See: quorate volume backups {name}"
        ))),
    }
}

/// The backup that a job reads if the request names none: the newest, unless it is partial and the backup before it is whole.
///
/// A backup is whole if the other volumes of the task have it too. It can be partial, because a site can be lost between its
/// snapshots. A recovery also skips backups that are lost and have no off-site copy.
pub(super) fn default_backup<'a>(
    state: &State,
    (cluster, users): (&ClusterName, &Users<'_>),
    name: &str,
    volume: &'a Record<Volume>,
    is_recovery: bool,
) -> Option<&'a Backup> {
    let others = Vec::from_iter(
        users.group(name)[1..]
            .iter()
            .filter_map(|it| Volume::record(state, cluster, it).ok()),
    );
    let is_whole = |backup: &Backup| {
        others
            .iter()
            .all(|other| other.data.backups.iter().any(|it| it.id == backup.id))
    };
    let has_copies = volume.data.history().any(|it| it.off_site_copy.is_some());
    let is_lost = |backup: &Backup| {
        if backup.off_site_copy.is_some() {
            return false;
        }
        // A failing destination counts as a loss only if another backup has an off-site copy to read instead.
        is_missing(state, volume, backup) || (has_copies && is_out_of_reach(state, volume, backup))
    };
    // If every backup is lost, a recovery chooses among all of them.
    let skips_lost = is_recovery && !volume.data.history().all(is_lost);
    let history = volume.data.history();
    let mut candidates = history.rev().filter(|it| !(skips_lost && is_lost(it)));
    let newest = candidates.next()?;
    if is_whole(newest) {
        return Some(newest);
    }
    match candidates.next() {
        Some(previous) if is_whole(previous) => Some(previous),
        _ => Some(newest),
    }
}

/// The volumes of the cluster that are part of a backup.
pub(super) fn volumes_of(state: &State, cluster: &ClusterName, backup: &str) -> Vec<String> {
    let prefix = format!("{cluster}/");
    let rows = Record::<Volume>::list(state, &prefix)
        .filter(|row| row.data.backups.iter().any(|it| it.id == backup));
    rows.map(|row| row.id()[prefix.len()..].to_owned())
        .collect()
}

fn is_out_of_reach(state: &State, volume: &Record<Volume>, backup: &Backup) -> bool {
    is_missing(state, volume, backup) || destinations::failure(state, &backup.destination).is_some()
}

/// Whether the backup's own destination may be unable to give all of its data.
pub(super) fn is_impaired(state: &State, volume: &Record<Volume>, backup: &Backup) -> bool {
    backup.damage.is_some()
        || is_out_of_reach(state, volume, backup)
        || backup.destination == BLOB_STORE && !StoredFiles::of(volume).lost_packs(state).is_empty()
}

/// The destination and the repository from which a backup is restored: its off-site copy, if something is wrong with the backup itself.
pub(super) fn source(
    state: &State,
    volume: &Record<Volume>,
    backup: &Backup,
) -> (String, Option<usize>) {
    let is_impaired = is_impaired(state, volume, backup);
    match backup
        .off_site_copy
        .filter(|_| is_impaired && destinations::failure(state, off_site::DESTINATION).is_none())
    {
        Some(copy) => (off_site::DESTINATION.to_owned(), Some(copy)),
        None => (backup.destination.clone(), backup.repository),
    }
}
