//! Records a new backup and expires old ones. A deployment or an emptied volume must not make backups disappear before the operator has noticed.

use std::collections::BTreeSet;

use quorate_core::restoration::Restoration;
use quorate_core::{Millis, State};
use quorate_services_base::records::Record;

use super::off_site::OffSite;
use super::ownership::identity;
use super::policy::BackupPolicy;
use super::repository::is_missing;
use super::rows::{Backup, Job, Volume};
use super::users::Users;

const GRACE_MS: u64 = 7 * 86_400_000;
const KEPT: &str =
    "The earlier backups are kept until you acknowledge this, and for at least 7 days.";
/// The maximum number of backups in their grace period. Without it, repeated changes would let the row grow without limit.
const PROTECTED_MAX: usize = 100;
/// A volume smaller than this counts as emptied only when it has no bytes left.
const SHRINKING_MIN_BYTES: u64 = 1 << 20;

fn is_suddenly_empty(before: u64, now: u64) -> bool {
    now == 0 && before > 0 || before >= SHRINKING_MIN_BYTES && now < before / 10
}

impl Volume {
    /// Whether a backup's grace period still applies. It does not end while a warning is unacknowledged.
    fn is_in_grace(&self, backup: &Backup, now: Millis) -> bool {
        backup
            .kept_until
            .is_some_and(|until| until > now || self.warning.is_some())
    }

    /// Keeps the present backups for the grace period. A grace period that is still running is not extended.
    fn protect_backups(&mut self, now: Millis) {
        let protected_count = self
            .backups
            .iter()
            .filter(|backup| self.is_in_grace(backup, now))
            .count();
        if protected_count >= PROTECTED_MAX {
            return;
        }
        for backup in &mut self.backups {
            if backup.kept_until.is_none_or(|until| until <= now) {
                backup.kept_until = Some(now.plus_ms(GRACE_MS));
                backup.is_expired = false;
            }
        }
    }

    /// Warns about changes to the volume since the last check. Returns whether the row has changed.
    pub fn follow(&mut self, users: &Users<'_>, name: &str, now: Millis) -> bool {
        self.follow_labels(users, name, now)
            | self.note_rollback(users.holder(name), name, now).is_some()
    }

    /// Warns once if the holder has booted from a disk that is older than a backup of the volume.
    fn note_rollback(
        &mut self,
        holder: Option<&quorate_core::state::Instance>,
        name: &str,
        now: Millis,
    ) -> Option<()> {
        let holder = holder?;
        let owner = holder
            .ownership
            .as_ref()
            .filter(|it| it.id != self.rolled_back_claim && it.disk_time > Millis(0))?;
        if holder.sticky_volumes[name].tied_at > owner.since {
            return None;
        }
        let newer = self
            .history()
            .rfind(|it| (owner.disk_time.plus_ms(1)..owner.since).contains(&it.started_at))?;
        self.warning = Some(format!(
            "The disk of container instance {} was rolled back, and backup {id} is newer than the volume on that disk. \
         To get the newer data, run `quorate volume restore {name} --backup {id}`. {KEPT}",
            holder.id,
            id = newer.id
        ));
        self.protect_backups(now);
        self.rolled_back_claim.clone_from(&owner.id);
        Some(())
    }

    /// Copies the backup labels from the service or task that writes the volume, and warns if they reduce retention. Returns
    /// whether the row has changed.
    pub fn follow_labels(&mut self, users: &Users<'_>, name: &str, now: Millis) -> bool {
        let labels = users.labels(name, self);
        let has_new_labels = labels != self.labels;
        self.labels = labels;
        let Ok(policy) = users.declared_policy(name, self) else {
            return has_new_labels;
        };
        let before = self.seen_policy.replace(policy.clone());
        let mut reductions = before
            .as_ref()
            .map(|it| policy.reductions_from(it))
            .unwrap_or_default();
        // Each backup of another volume of the task counts against this volume's `keep`.
        let seen = std::mem::replace(
            &mut self.companion_schedules,
            users.companion_schedules(name),
        );
        let added = self
            .companion_schedules
            .difference(&seen)
            .filter(|it| before.is_some() && policy.schedule.as_ref() != Some(it));
        reductions
            .extend(added.map(|it| format!("the schedule of another volume of the task to {it}")));
        if !reductions.is_empty() && self.history().next().is_some() {
            self.protect_backups(now);
            self.warning = Some(format!(
                "A deployment changed {}. {KEPT}",
                reductions.join(" and ")
            ));
        }
        // Earlier releases counted the backups of each volume of a task separately, and so kept more.
        if before.is_none() && users.group(name).len() > 1 {
            self.protect_backups(now);
        }
        has_new_labels || before != Some(policy) || seen != self.companion_schedules
    }

    /// The schedule that the off-site backup gives to a volume must not expire the backups that were made by hand before.
    pub(super) fn pin_manual_backups(&mut self, state: &State) {
        let has_no_schedule = self
            .seen_policy
            .as_ref()
            .is_some_and(|it| it.schedule.is_none());
        if let Some(off_site) = OffSite::of(state).filter(|_| has_no_schedule) {
            for backup in &mut self.backups {
                backup.is_pinned |= backup.started_at < off_site.data.since;
            }
        }
    }

    fn add_backup(&mut self, backup: Backup, generation: u64) {
        let is_other_copy = std::mem::replace(&mut self.generation, generation) != generation;
        if let Some(last) = self.backups.iter_mut().rfind(|it| !it.is_of_other_cluster) {
            let is_emptied = is_suddenly_empty(last.saved.bytes, backup.saved.bytes);
            last.is_pinned |= is_other_copy;
            // The old image may need this backup.
            if backup.is_of_newer_image && !last.is_of_newer_image {
                last.kept_until = last
                    .kept_until
                    .max(Some(backup.started_at.plus_ms(GRACE_MS)));
            }
            if is_emptied {
                let warning = format!(
                    "The volume shrank from {} to {} bytes after backup {}. {KEPT}",
                    last.saved.bytes, backup.saved.bytes, last.id
                );
                self.protect_backups(backup.started_at);
                self.warning = Some(warning);
            }
        }
        self.backups.push(backup);
        self.failure = None;
    }
}

/// Adds the job's backup to each of its volumes, whose `rows` are in the job's order, and expires the backups that the policy no longer keeps.
pub fn record_backup(state: &State, id: &str, job: &Job, rows: &mut [Record<Volume>]) {
    let users = Users::of(state, &job.cluster);
    let is_of_newer_image = job.volumes.iter().any(|it| users.has_newer_data(&it.name));
    for (at, (row, volume)) in rows.iter_mut().zip(&job.volumes).enumerate() {
        // A backup that began before a reboot and has ended after it is no sign of a rollback.
        let holder = state.volume_holder(&job.cluster, &volume.name);
        if let Some(owner) = holder
            .and_then(|it| it.ownership.as_ref())
            .filter(|it| it.since > job.since)
        {
            row.data.note_rollback(holder, &volume.name, owner.since);
            row.data.rolled_back_claim.clone_from(&owner.id);
        }
        let backup = Backup {
            id: id.to_owned(),
            started_at: job.since,
            destination: volume.policy.destination.clone(),
            repository: volume.repository,
            consistency: job.consistency(),
            saved: volume.saved.clone(),
            is_of_companion: at > 0,
            is_of_newer_image,
            is_by_default: job.options.is_by_default,
            ..Backup::default()
        };
        row.data
            .add_backup(backup, volume.from.map_or(0, |(_, generation)| generation));
    }
    expire(state, &job.volumes[0].policy, rows, job.since);
}

/// A backup of several volumes expires in all of them or in none.
fn expire(state: &State, policy: &BackupPolicy, rows: &mut [Record<Volume>], now: Millis) {
    let me = identity(state);
    let kept = kept_backups(state, &me, policy, rows, now);
    for Record { data: row, .. } in rows {
        for backup in &mut row.backups {
            backup.is_expired = false;
        }
        for backup in expiry_candidates(row, &me, policy) {
            if !kept.contains(&backup.id) {
                expire_backup(row, &me, &backup);
            }
        }
    }
}

/// The ids of the backups that at least one volume keeps: by a pin, for a grace period, or under the policy.
fn kept_backups(
    state: &State,
    me: &Restoration,
    policy: &BackupPolicy,
    rows: &[Record<Volume>],
    now: Millis,
) -> BTreeSet<String> {
    let mut unusable = BTreeSet::<String>::new();
    let mut kept = BTreeSet::new();
    for row in rows {
        for backup in &row.data.backups {
            if backup.damage.is_some() || is_missing(state, row, backup) {
                unusable.insert(backup.id.clone());
            }
            if backup.is_pinned || row.data.is_in_grace(backup, now) {
                kept.insert(backup.id.clone());
            }
        }
    }
    for row in rows {
        let candidates = expiry_candidates(&row.data, me, policy);
        let expired = policy.expired(&candidates, |backup| unusable.contains(&backup.id));
        for backup in candidates {
            if !expired.contains(&backup.id) {
                kept.insert(backup.id);
            }
        }
    }
    kept
}

/// The backups to which the policy applies: those at its destination or in an off-site copy, if this cluster may delete them.
fn expiry_candidates(volume: &Volume, me: &Restoration, policy: &BackupPolicy) -> Vec<Backup> {
    let mut candidates = Vec::new();
    for backup in &volume.backups {
        let is_covered = backup.destination == policy.destination || is_in_copy(volume, backup);
        if is_covered && volume.check_deletion(me, backup).is_ok() {
            candidates.push(backup.clone());
        }
    }
    candidates
}

/// Whether the backup's repository is the off-site copy of another repository.
fn is_in_copy(volume: &Volume, backup: &Backup) -> bool {
    volume.repository_at(backup.repository).copy_of.is_some()
}

/// Expires one backup. Its repository determines what happens to its snapshot.
fn expire_backup(volume: &mut Volume, me: &Restoration, backup: &Backup) {
    let repository = volume.repository_at(backup.repository);
    if repository == volume.own_repository(me, &backup.destination) {
        volume.forget(&backup.destination, &backup.id);
    } else if is_in_copy(volume, backup) || backup.is_absent {
        volume.unlist(&backup.id);
    } else {
        // The backup is in an ancestor's repository. It stays on the list until a separate job deletes it.
        for listed in &mut volume.backups {
            if listed.id == backup.id {
                listed.is_expired = true;
            }
        }
    }
}
