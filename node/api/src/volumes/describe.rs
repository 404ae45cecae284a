//! Shows volumes with their backups, and jobs.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_core::{Millis, State};
use quorate_responses::admin;
use serde::Deserialize;

use super::policy::Policy;
use super::repository::is_missing;
use super::rows::{Job, Step, Volume};
use super::start::not_found;
use super::users::Users;
use crate::attention::{Condition, span};
use crate::context::Context;
use crate::ecs::clusters;
use crate::json;
use crate::records::Record;

/// How long after its time a backup may end.
const OVERDUE_MS: u64 = 3_600_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobRequest {
    cluster: Option<String>,
    id: String,
}

impl JobRequest {
    pub(super) fn find(&self, cx: &Context<'_>) -> Result<Record<Job>, Exception> {
        let cluster = &clusters::existing(cx, self.cluster.as_deref())?.name;
        Job::find(cx.state, &self.id)
            .filter(|job| job.data.cluster == *cluster)
            .ok_or_else(|| {
                not_found(format!(
                    "The cluster {cluster} has no job {:.64}. Ended ones are kept for a day.",
                    self.id
                ))
            })
    }
}

pub(crate) fn job(cx: &Context<'_>, request: JobRequest) -> Result<admin::VolumeJob, Exception> {
    Ok(shown_job(cx.state, &request.find(cx)?))
}

pub(super) fn shown_job(state: &State, record: &Record<Job>) -> admin::VolumeJob {
    let job = &record.data;
    let status = match (job.phase(), &job.failure) {
        (Some(_), _) => "IN_PROGRESS",
        (None, Some(_)) => "FAILED",
        (None, None) => "COMPLETED",
    };
    admin::VolumeJob {
        id: record.id().to_owned(),
        kind: json::name(job.kind),
        volumes: job.volumes.iter().map(|it| it.copy_name.clone()).collect(),
        status: status.to_owned(),
        phase: job.phase().map(json::name),
        done_bytes: Step::of(state, record).map_or(0, |step| step.data.done_bytes),
        reason: job.failure.clone(),
        backup: job.backup.clone(),
        target_instance: job.target.map(|id| id.to_string()),
        started_at: job.started_at.as_epoch_seconds(),
        pause_ms: job.pause_ms,
        stopped_ms: job.stopped_ms,
    }
}

/// One that has a current copy or a backup.
pub(super) fn existing(
    state: &State,
    cluster: &ClusterName,
    name: &str,
) -> Result<Record<Volume>, Exception> {
    let volume = Volume::record(state, cluster, name)?;
    if volume.data.backups.is_empty() && state.volume_holder(cluster, name).is_none() {
        return Err(not_found(format!(
            "The cluster {cluster} has no sticky volume {name:.255}. See: quorate volume backups"
        )));
    }
    Ok(volume)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    cluster: Option<String>,
    name: Option<String>,
}

pub(crate) fn backups(
    cx: &Context<'_>,
    request: Request,
) -> Result<admin::VolumeBackupList, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let (users, prefix) = (Users::of(cx.state, cluster), format!("{cluster}/"));
    if let Some(name) = request.name {
        return Ok(admin::VolumeBackupList {
            volumes: vec![shown(cx, (cluster, &users), name, usize::MAX)?],
        });
    }
    let stored = Record::<Volume>::list(cx.state, &prefix)
        .filter(|it| !it.data.backups.is_empty())
        .map(|it| it.id()[prefix.len()..].to_owned());
    let names = BTreeSet::from_iter(
        stored.chain(
            cx.state
                .instances_in(cluster)
                .flat_map(|it| it.sticky_volumes.keys().cloned()),
        ),
    );
    Ok(admin::VolumeBackupList {
        volumes: names
            .into_iter()
            .map(|name| shown(cx, (cluster, &users), name, 1))
            .collect::<Result<_, _>>()?,
    })
}

fn shown(
    cx: &Context<'_>,
    (cluster, users): (&ClusterName, &Users<'_>),
    name: String,
    count: usize,
) -> Result<admin::BackedUpVolume, Exception> {
    let record = existing(cx.state, cluster, &name)?;
    let (volume, holder) = (&record.data, cx.state.volume_holder(cluster, &name));
    let policy = users.policy(&name, volume).ok();
    let condition = holder.map_or(Condition::fine("Released"), |_| {
        condition(cx, users, &name, &record)
    });
    let backups = volume
        .backups
        .iter()
        .rev()
        .take(count)
        .map(|it| admin::VolumeBackup {
            id: it.id.clone(),
            started_at: it.started_at.as_epoch_seconds(),
            age: span(cx.wall.since_ms(it.started_at)),
            destination: it.destination.clone(),
            snapshot: it.saved.snapshot.clone(),
            bytes: it.saved.bytes,
            added_bytes: it.saved.added_bytes,
            consistency: json::name(it.consistency),
            pinned: it.is_pinned,
            missing: is_missing(cx.state, &record, it),
        });
    Ok(admin::BackedUpVolume {
        hostname: holder.map(|it| it.hostname.to_string()),
        companions: users.group(&name).split_off(1),
        status: condition.status.to_owned(),
        detail: condition.detail,
        settings: policy.as_ref().map(Policy::shown).unwrap_or_default(),
        next_backup_at: holder
            .and(policy)
            .and_then(|it| it.due_at(volume, cx.wall))
            .map(Millis::as_epoch_seconds),
        backups: backups.collect(),
        job: volume
            .job
            .as_ref()
            .and_then(|id| Some(shown_job(cx.state, &Job::find(cx.state, id)?))),
        name,
    })
}

/// Of a volume with a current copy.
pub(crate) fn condition(
    cx: &Context<'_>,
    users: &Users<'_>,
    name: &str,
    record: &Record<Volume>,
) -> Condition {
    let volume = &record.data;
    // It is empty.
    if name.ends_with(quorate_resources::extensions::COLOCATION_SUFFIX) {
        return Condition::fine("Backups off");
    }
    let policy = match users.policy(name, volume) {
        Ok(policy) if policy.schedule.as_deref() == Some("off") => {
            return Condition::fine("Backups off");
        }
        Ok(policy) => policy,
        Err(why) => return Condition::problem("Backup failed", why.message()),
    };
    if let Some(why) = &volume.failure {
        return Condition::problem("Backup failed", why);
    }
    if volume
        .backups
        .iter()
        .any(|it| is_missing(cx.state, record, it))
    {
        return Condition::problem(
            "Backup missing",
            format!(
                "No node has the files of the backups that `quorate volume backups {name}` marks as missing. Copy their blobs into a node's blob-dir, or make a new backup and forget those."
            ),
        );
    }
    if let Some(why) = volume
        .backups
        .iter()
        .rev()
        .find_map(|it| it.damage.as_ref())
    {
        return Condition::problem(
            "Backup unreadable",
            format!("{why}. Then verify that backup again with --backup, or forget it."),
        );
    }
    if policy.schedule.is_some() && policy.next_after(cx.wall).is_none() {
        return Condition::problem("Backup overdue", "Its schedule has no time in the future.");
    }
    match volume.backups.last() {
        None if policy.schedule.is_some() => {
            Condition::problem("No backup", "Its first backup is not complete yet.")
        }
        None => Condition::problem(
            "No backup",
            format!(
                "If its machine dies, the data is gone. Run `quorate volume configure {name} schedule=daily`, or accept that with schedule=off."
            ),
        ),
        Some(last)
            if policy
                .next_after(last.started_at)
                .is_some_and(|due| cx.wall.since_ms(due) > OVERDUE_MS) =>
        {
            Condition::problem(
                "Backup overdue",
                format!(
                    "Its newest backup is {} old. See: quorate volume backups {name}",
                    span(cx.wall.since_ms(last.started_at))
                ),
            )
        }
        Some(_) => Condition::fine("Backed up"),
    }
}
