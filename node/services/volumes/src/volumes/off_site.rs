//! The settings and the status of the off-site backup, and which repositories it copies. The leader sends the files.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_aws::input::check_length;
use quorate_core::ids::ClusterName;
use quorate_core::restoration::Mode;
use quorate_core::state::Instance;
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_operations::admin::PutOffSiteBackup;
use quorate_operations::admin::StartOffSiteBackup;
use quorate_resources::Empty;
use quorate_services_base::condition::{Condition, span};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};

use super::choice;
use super::condition::OVERDUE_MS;
use super::destinations::Destination;
use super::ownership::{Descriptor, RepositoryId, identity};
use super::policy::{BLOB_STORE, BackupPolicy, expression, next_time};
use super::repository::{Location, StoredFiles, is_missing};
use super::rows::{Backup, Volume};
use super::users::Users;

/// The name of the off-site destination, and the id of the settings row.
pub const DESTINATION: &str = "off-site";
const RETRY_MS: u64 = 300_000;
/// The detail of the condition that follows every restore. It raises no alert.
pub const SENDING_FIRST: &str = "The first off-site backup since the restore is still being sent.";
const SCHEDULE_MAX: usize = 256;
const KEEP_DAILY_MAX: usize = 366;

/// The one row of the off-site backup.
#[derive(Default, Serialize, Deserialize)]
pub struct OffSite {
    pub(super) schedule: String,
    pub keep_daily: usize,
    /// When it was set up.
    pub since: Millis,
    /// When an operator requested a full backup. Cleared when that backup ends.
    pub requested_at: Option<Millis>,
    /// Whether the requested backup also verifies every file at the destination.
    pub verifies_all: bool,
    /// When the last attempt began.
    pub attempted_at: Option<Millis>,
    /// The [`backups_digest`] at the last attempt.
    attempted_backups: String,
    /// Why the last attempt failed or was incomplete.
    failure: Option<String>,
    /// The time of the state in the newest complete backup.
    complete_at: Option<Millis>,
    /// The time of the oldest volume data in the newest complete backup.
    volumes_at: Option<Millis>,
    /// [`Found::other_writer`] of the last listing.
    other_writer: Option<(Millis, String)>,
}

impl Resource for OffSite {
    const KIND: &'static str = "quorate:off-site-backup";
}

/// The backups found at the destination, from this cluster and from clusters that share its history through a restore.
pub struct Found {
    /// The time of the newest complete backup, in whole seconds.
    pub complete_at: Option<Millis>,
    /// The time and the folder of the newest backup that this cluster did not send.
    pub other_writer: Option<(Millis, String)>,
}

impl Found {
    /// Corrects the status. `before` is the state from before the listing, because a backup may have ended since.
    pub fn record(&self, before: &State, state: &State, changes: &mut Changes) {
        let Some(mut row) = OffSite::of(state) else {
            return;
        };
        let expected = OffSite::of(before).and_then(|it| it.data.complete_at);
        let is_lost = expected == row.data.complete_at
            && self.complete_at.map(|at| at.plus_ms(1000)) < expected;
        if is_lost {
            row.data.complete_at = self.complete_at;
            row.data.volumes_at = None;
            row.data.failure = Some("the destination no longer has the backup's files".to_owned());
        }
        if is_lost || row.data.other_writer != self.other_writer {
            row.data.other_writer.clone_from(&self.other_writer);
            changes.put(&row);
        }
    }
}

/// The folder of another cluster that has sent an off-site backup since this cluster should have been the only one.
pub fn other_writer(state: &State) -> Option<String> {
    let (at, folder) = OffSite::of(state)?.data.other_writer?;
    let me = identity(state);
    (at > me.taken_over_at.unwrap_or(me.at)).then_some(folder)
}

/// Each volume that has data and whose backups are not off, with its instance and its policy.
fn protected_volumes(state: &State) -> Vec<(&Instance, Record<Volume>, BackupPolicy)> {
    let mut all = Vec::new();
    for cluster in state.clusters().map(|it| &it.name) {
        let users = Users::of(state, cluster);
        for holder in state.instances_in(cluster) {
            for (name, _) in holder.sticky_volumes.iter().filter(|(_, it)| it.has_data) {
                let row = readable_or_empty(state, cluster, name);
                let policy = users.policy(name, &row.data).unwrap_or_default();
                all.extend((!policy.is_off()).then_some((holder, row, policy)));
            }
        }
    }
    all
}

fn readable_or_empty(state: &State, cluster: &ClusterName, name: &str) -> Record<Volume> {
    Volume::record(state, cluster, name)
        .unwrap_or_else(|_| Record::new(&format!("{cluster}/{name}"), Volume::default()))
}

/// A digest that changes whenever a job that backed up a volume ends.
fn backups_digest(state: &State) -> String {
    let newest = Record::<Volume>::list(state, "").filter_map(|Record { data, .. }| {
        Some(
            data.history()
                .rfind(|it| data.job.as_ref() != Some(&it.id))?
                .id
                .clone(),
        )
    });
    quorate_services_base::request::derived_id("", String::from_iter(newest))
}

impl OffSite {
    pub fn of(state: &State) -> Option<Record<Self>> {
        Record::get(state, DESTINATION)
    }

    /// Whether the operator's request still needs a new backup of this volume.
    pub fn wants_backup(&self, volume: &Volume, policy: &BackupPolicy) -> bool {
        policy.schedule.is_some() && !policy.is_off() && volume.attempted_at < self.requested_at
    }

    /// The time of the operator's request, once a backup of every reachable volume has been attempted.
    fn ready_request(&self, state: &State) -> Option<Millis> {
        let requested_at = self.requested_at?;
        for (holder, row, policy) in protected_volumes(state) {
            if !holder.is_reporting() {
                continue;
            }
            let name = row.id().rsplit('/').next().unwrap_or_default();
            let is_postponed = || super::replicas::is_degraded(state, &holder.cluster, name);
            if self.wants_backup(&row.data, &policy) && !is_postponed() {
                return None;
            }
            // A running job delays the request, unless another job has already made a backup since the request.
            if let Some(job) = &row.data.job {
                let has_fresh_backup = row
                    .data
                    .history()
                    .any(|backup| backup.started_at >= requested_at && backup.id != *job);
                if !has_fresh_backup {
                    return None;
                }
            }
        }
        Some(requested_at)
    }

    /// An attempt is due on schedule, on request, after a restore, soon after a failure, and after each new backup of a volume.
    pub fn is_due(&self, state: &State, now: Millis) -> bool {
        let Some(last) = self.attempted_at.or(self.requested_at) else {
            return true;
        };
        let is_in_future = last > now.plus_ms(RETRY_MS);
        if is_in_future {
            return true;
        }
        let is_scheduled = next_time(&self.schedule, last).is_some_and(|due| due <= now);
        let is_retry_due = self.failure.is_some() && now.since_ms(last) > RETRY_MS;
        if is_scheduled || is_retry_due || self.ready_request(state).is_some() {
            return true;
        }
        let was_restored_since = (last..now).contains(&identity(state).at);
        if was_restored_since {
            return true;
        }
        // While a request waits for the backups of all volumes, a single new backup starts no attempt.
        self.requested_at.is_none() && self.attempted_backups != backups_digest(state)
    }

    pub fn condition(&self, state: &State, now: Millis) -> Option<Condition> {
        if let Some(folder) = other_writer(state) {
            let advice = match identity(state).id.is_empty() {
                true => "delete that folder",
                false => "run: quorate backup take-over --force",
            };
            return Some(Condition::problem(
                "Two clusters",
                format!(
                    "Another copy of this cluster also sends off-site backups, to the folder {folder}. Shut one of the two clusters down. If you keep this cluster, then {advice}"
                ),
            ));
        }
        if let Some(why) = &self.failure {
            return Some(Condition::problem(
                "Incomplete",
                format!("The last off-site backup is incomplete: {why}"),
            ));
        }
        let last = self.complete_at.or(self.requested_at)?;
        if last < identity(state).at {
            let taken_over_at =
                quorate_core::restoration::Restoration::of(state).and_then(|it| it.taken_over_at);
            let detail = if now.since_ms(taken_over_at.unwrap_or(identity(state).at)) > OVERDUE_MS {
                "The first off-site backup since the restore is overdue. See: quorate backup offsite"
            } else {
                SENDING_FIRST
            };
            return Some(Condition::problem("Incomplete", detail));
        }
        let is_overdue =
            next_time(&self.schedule, last).is_none_or(|due| now.since_ms(due) > OVERDUE_MS);
        is_overdue.then(|| {
            Condition::warning(
                "Old",
                format!(
                    "No off-site backup was completed for {}. See: quorate backup offsite",
                    span(now.since_ms(last))
                ),
            )
        })
    }
}

/// A repository that the off-site backup copies.
pub struct Mirror {
    pub source: Location,
    pub copy: Descriptor,
    /// The ids of the snapshots that the source must have.
    pub snapshots: Vec<String>,
}

/// What one attempt has to send, beside the state and the images.
pub struct Plan {
    pub mirrors: Vec<Mirror>,
    /// The folders of the copies whose source has lost files. Their files do not expire, because each may be the last intact copy.
    pub retained: BTreeSet<String>,
    /// What keeps the backup from being complete.
    pub problems: Vec<String>,
    started_at: Millis,
    request: Option<Millis>,
    backups_digest: String,
    volumes_at: Option<Millis>,
}

/// The repository in which the off-site backup keeps a volume's backups from `destination`.
pub fn copy_of(state: &State, volume: &Record<Volume>, destination: &str) -> Descriptor {
    let id = RepositoryId {
        owner: identity(state).id,
        copy_of: Some(destination.to_owned()),
        ..volume.data.repository_at(None)
    };
    Descriptor::new(state, volume, id)
}

impl Plan {
    pub fn new(state: &State, keychain: &Keychain, now: Millis) -> Self {
        let me = identity(state);
        let mut plan = Self {
            mirrors: Vec::new(),
            retained: BTreeSet::new(),
            problems: Vec::new(),
            started_at: now,
            request: OffSite::of(state).and_then(|it| it.data.ready_request(state)),
            backups_digest: backups_digest(state),
            volumes_at: None,
        };
        let is_copied = |row: &Record<Volume>, it: &Backup| {
            it.destination != DESTINATION
                && row.data.repository_at(it.repository)
                    == row.data.own_repository(&me, &it.destination)
                && !is_missing(state, row, it)
        };
        for row in Record::<Volume>::list(state, "") {
            let impaired = row
                .data
                .history()
                .filter(|it| choice::is_impaired(state, &row, it));
            plan.retained
                .extend(impaired.map(|it| copy_of(state, &row, &it.destination).path()));
            let copied = || row.data.backups.iter().filter(|it| is_copied(&row, it));
            for destination in BTreeSet::from_iter(copied().map(|it| &it.destination)) {
                match Location::of(
                    state,
                    keychain,
                    &row,
                    (destination, &row.data.own_repository(&me, destination)),
                ) {
                    Ok(source) => plan.mirrors.push(Mirror {
                        source,
                        copy: copy_of(state, &row, destination),
                        snapshots: copied()
                            .filter(|it| it.destination == *destination)
                            .map(|it| it.saved.snapshot.clone())
                            .collect(),
                    }),
                    Err(why) => plan.problems.push(why.message().to_owned()),
                }
            }
        }
        plan.check_volumes(state, now, is_copied);
        plan
    }

    /// Notes a problem for each protected volume whose newest backup is unusable, and sets `volumes_at` from the other volumes.
    fn check_volumes(
        &mut self,
        state: &State,
        now: Millis,
        is_copied: impl Fn(&Record<Volume>, &Backup) -> bool,
    ) {
        for (_, row, _) in protected_volumes(state) {
            let is_sent = |it: &Backup| {
                is_copied(&row, it)
                    || it.off_site_copy.is_some()
                    || it.destination == DESTINATION && !it.is_absent
            };
            let is_damaged = |it: &Backup| {
                it.damage.is_some()
                    || it.destination == BLOB_STORE
                        && !StoredFiles::of(&row).lost_packs(state).is_empty()
            };
            let problem = match row.data.history().next_back() {
                None => "has no backup",
                Some(newest) if is_damaged(newest) => "has a damaged backup",
                Some(newest) if !is_sent(newest) => "needs a new backup",
                Some(newest)
                    if Some(newest.started_at) < self.request || row.data.failure.is_some() =>
                {
                    "could not be backed up"
                }
                Some(newest) => {
                    self.volumes_at = Some(newest.started_at.min(self.volumes_at.unwrap_or(now)));
                    continue;
                }
            };
            self.problems
                .push(format!("the volume {} {problem}", row.id()));
        }
    }

    /// Records the end of the attempt, which is complete if there are no problems.
    pub fn record(&self, state: &State, changes: &mut Changes) {
        let Some(mut row) = OffSite::of(state) else {
            return;
        };
        let off_site = &mut row.data;
        off_site
            .requested_at
            .take_if(|at| Some(*at) == self.request);
        off_site.verifies_all &= off_site.requested_at.is_some();
        off_site.attempted_at = Some(self.started_at);
        off_site.attempted_backups.clone_from(&self.backups_digest);
        off_site.failure =
            (!self.problems.is_empty()).then(|| format!("{:.1000}", self.problems.join("; ")));
        if self.problems.is_empty() {
            off_site.complete_at = Some(self.started_at);
            off_site.volumes_at = self.volumes_at;
        }
        changes.put(&row);
    }
}

fn existing(state: &State) -> Result<Record<OffSite>, Exception> {
    OffSite::of(state).ok_or_else(|| {
        Exception::client(
            "No off-site backup is set up. To set one up, run: quorate backup offsite URL",
        )
    })
}

/// Asks for new backups of all volumes, and then for an off-site backup.
fn request_backup(
    cx: &Context<'_>,
    mut row: Record<OffSite>,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    match cx.state.mode() {
        Mode::Drill => {
            return Err(Exception::client(
                "This cluster is a restore drill, so it sends no off-site backup. To read from another place, run: quorate volume destination set off-site URL",
            ));
        }
        Mode::Standby => {
            return Err(Exception::client(
                "This cluster was restored and is on standby, so it sends no off-site backup. If the original cluster is gone, run: quorate backup take-over",
            ));
        }
        Mode::Active => row.data.requested_at = Some(cx.wall),
    }
    changes.put(&row);
    Ok(Empty {})
}

pub fn put(
    cx: &Context<'_>,
    request: PutOffSiteBackup,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let PutOffSiteBackup {
        url,
        region,
        access_key_id,
        secret_access_key,
        schedule,
        keep_daily,
    } = request;
    let mut row = match url {
        Some(url) => {
            let new = || {
                Record::new(
                    DESTINATION,
                    OffSite {
                        schedule: "hourly".to_owned(),
                        keep_daily: 7,
                        since: cx.wall,
                        ..OffSite::default()
                    },
                )
            };
            let mut row = OffSite::of(cx.state).unwrap_or_else(new);
            if url_of(cx.state).is_some_and(|old| old != url) {
                if OffSite::of(cx.state).is_none() {
                    return Err(Exception::client(format!(
                        "A destination named {DESTINATION} exists with another URL. Remove it first: quorate volume destination rm {DESTINATION}"
                    )));
                }
                row.data.complete_at = None;
            }
            let destination = admin::DestinationRequest {
                name: DESTINATION.to_owned(),
                url,
                region,
                access_key_id,
                secret_access_key,
            };
            super::destinations::store(&destination, cx.state, cx.keychain, changes)?;
            row
        }
        None if region.or(access_key_id).or(secret_access_key).is_some() => {
            return Err(Exception::invalid_parameter(
                "A region or an access key needs the URL too.",
            ));
        }
        None => existing(cx.state)?,
    };
    if let Some(schedule) = schedule {
        check_length("A schedule", &schedule, SCHEDULE_MAX)?;
        if expression(&schedule).is_err() || next_time(&schedule, cx.wall).is_none() {
            return Err(Exception::invalid_parameter(format!(
                "Invalid schedule {schedule}: expected hourly, daily, weekly, rate(15 minutes) or cron(0 3 * * ? *), with a time in the future."
            )));
        }
        row.data.schedule = schedule;
    }
    row.data.keep_daily = keep_daily.unwrap_or(row.data.keep_daily);
    if !(1..=KEEP_DAILY_MAX).contains(&row.data.keep_daily) {
        return Err(Exception::invalid_parameter(format!(
            "The number of days to keep must be from 1 to {KEEP_DAILY_MAX}."
        )));
    }
    request_backup(cx, row, changes)
}

pub fn start(
    cx: &Context<'_>,
    request: StartOffSiteBackup,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut row = existing(cx.state)?;
    row.data.verifies_all |= request.verify;
    request_backup(cx, row, changes)
}

/// Turns the off-site backup off. The destination and its files are kept.
pub fn delete(cx: &Context<'_>, _: Empty, changes: &mut Changes) -> Result<Empty, Exception> {
    changes.delete(&existing(cx.state)?);
    Ok(Empty {})
}

fn url_of(state: &State) -> Option<String> {
    Record::<Destination>::get(state, DESTINATION).map(|it| it.data.url)
}

/// One line about the newest complete off-site backup.
pub fn summary(cx: &Context<'_>) -> String {
    let age = |at| span(cx.wall.since_ms(at));
    match OffSite::of(cx.state).map(|it| (it.data.complete_at, it.data.volumes_at)) {
        _ if cx.state.mode() != Mode::Active => "This restored cluster sends no off-site backup.".to_owned(),
        None => "There is no off-site backup. To survive the loss of all machines, run: quorate backup offsite URL".to_owned(),
        Some((None, _)) => "No off-site backup is complete yet.".to_owned(),
        Some((Some(at), None)) => format!("The newest complete off-site backup is {} old.", age(at)),
        Some((Some(at), Some(volumes_at))) => format!("The newest complete off-site backup is {} old. The oldest volume backup in it was made {} ago.", age(at), age(volumes_at)),
    }
}

pub fn describe(cx: &Context<'_>, _: Empty) -> Result<admin::OffSiteBackup, Exception> {
    let summary = summary(cx);
    Ok(match OffSite::of(cx.state).map(|it| it.data) {
        None => admin::OffSiteBackup {
            summary,
            ..Default::default()
        },
        Some(row) => admin::OffSiteBackup {
            url: url_of(cx.state),
            schedule: Some(row.schedule),
            keep_daily: Some(row.keep_daily),
            complete_at: row.complete_at.map(Millis::as_epoch_seconds),
            failure: row.failure,
            in_progress: row.requested_at.is_some(),
            summary,
        },
    })
}
