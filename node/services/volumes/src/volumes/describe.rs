//! The operations that describe volumes, their backups, and jobs.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_operations::admin::DescribeVolumeBackups;
use quorate_operations::admin::VolumeJobId;
use quorate_services_base::access::{check, on_cluster};
use quorate_services_base::condition::span;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::json;
use quorate_services_base::records::Record;

use super::condition::{condition, is_unrestored};
use super::ownership::identity;
use super::policy::{BackupPolicy, Settings};
use super::repository::is_missing;
use super::rows::{AgentStep, Backup, ENDED_JOB, Job, JobKind, Volume};
use super::start::not_found;
use super::users::Users;
use super::{choice, destinations, off_site};

pub(super) fn find_job(cx: &Context<'_>, request: &VolumeJobId) -> Result<Record<Job>, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    Job::find(cx.state, &request.id)
        .filter(|job| job.data.cluster == *cluster)
        .ok_or_else(|| {
            not_found(format!(
                "The cluster {cluster} has no job {:.64}. Finished jobs are kept for a day.",
                request.id
            ))
        })
}

pub fn job(cx: &Context<'_>, request: VolumeJobId) -> Result<admin::VolumeJob, Exception> {
    Ok(shown_job(cx.state, &find_job(cx, &request)?))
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
        done_bytes: AgentStep::of(state, record).map_or(0, |step| step.data.done_bytes),
        reason: job.failure.clone(),
        backup: job.backup.clone(),
        target_instance: job.target.map(|id| id.to_string()),
        started_at: job.started_at.as_epoch_seconds(),
        pause_ms: job.pause_ms,
        stopped_ms: job.stopped_ms,
        skipped_paths: job.skipped.0.clone(),
        skipped_count: job.skipped.1,
    }
}

/// Finds a volume that has a current copy or a backup.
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

pub fn backups(
    cx: &Context<'_>,
    request: DescribeVolumeBackups,
) -> Result<admin::VolumeBackupList, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let (users, prefix) = (Users::of(cx.state, cluster), format!("{cluster}/"));
    let is_awaited = destinations::unlisted(cx.state).is_some()
        || cx
            .state
            .instances_in(cluster)
            .any(|it| it.is_reporting() && it.awaits_volume_report);
    if let Some(name) = request.name {
        let volume = admin::BackedUpVolume {
            last_restore: last_restore(cx.state, cluster, &name),
            ..shown(cx, (cluster, &users), name, usize::MAX)?
        };
        return Ok(admin::VolumeBackupList {
            is_awaited,
            volumes: vec![volume],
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
        is_awaited,
        volumes: names
            .into_iter()
            .map(|name| shown(cx, (cluster, &users), name, 1))
            .collect::<Result<_, _>>()?,
    })
}

fn last_restore(state: &State, cluster: &ClusterName, name: &str) -> Option<admin::VolumeJob> {
    let ended = state.table().resources(ENDED_JOB, "");
    let restores = ended.filter_map(Record::<Job>::of).filter(|it| {
        matches!(it.data.kind, JobKind::Restore | JobKind::Recover)
            && it.data.cluster == *cluster
            && it.data.volumes.iter().any(|it| it.copy_name == name)
    });
    let newest = restores.max_by_key(|it| it.data.started_at)?;
    Some(shown_job(state, &newest))
}

/// A command may contain a password, so only a caller who may configure backups sees it.
fn shown_settings(cx: &Context<'_>, cluster: &ClusterName, policy: &BackupPolicy) -> Settings {
    let cx = cx.for_authorization();
    let mut settings = policy.shown();
    if check(
        &cx,
        on_cluster(&cx, "quorate:ConfigureVolumeBackups", cluster),
    )
    .is_err()
    {
        for (key, value) in &mut settings {
            if matches!(key.as_str(), "before" | "after") && !value.is_empty() {
                "(hidden)".clone_into(value);
            }
        }
    }
    settings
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
    let condition = condition(cx, (cluster, users), &name, &record);
    let me = identity(cx.state);
    let shown_backup = |it: &Backup| admin::VolumeBackup {
        damaged: it.damage.is_some(),
        off_site: it.off_site_copy.is_some() || it.destination == off_site::DESTINATION,
        owner: match volume.is_own(&me, it) {
            true => "THIS_CLUSTER",
            false if it.is_of_other_cluster => "OTHER_CLUSTER",
            false => "ORIGINAL_CLUSTER",
        }
        .to_owned(),
        kept_until: it
            .kept_until
            .filter(|until| *until > cx.wall)
            .map(Millis::as_epoch_seconds),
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
    };
    let backups = volume.backups.iter().rev().take(count).map(shown_backup);
    let default_backup = choice::default_backup(cx.state, (cluster, users), &name, &record, true);
    Ok(admin::BackedUpVolume {
        default_backup: default_backup.map(shown_backup),
        needs_recovery: holder.map_or_else(
            || is_unrestored(cx.state, cluster, &name, volume),
            |it| !it.is_reporting(),
        ),
        verified_at: volume.verified_at.map(Millis::as_epoch_seconds),
        hostname: holder.map(|it| it.hostname.to_string()),
        companions: users.group(&name).split_off(1),
        status: condition.status.to_owned(),
        detail: condition.detail,
        settings: policy
            .as_ref()
            .map(|it| shown_settings(cx, cluster, it))
            .unwrap_or_default(),
        next_backup_at: holder
            .and(policy)
            .and_then(|it| it.due_at(volume, cx.wall))
            .map(Millis::as_epoch_seconds),
        backups: backups.collect(),
        last_restore: None,
        job: volume
            .job
            .as_ref()
            .and_then(|id| Some(shown_job(cx.state, &Job::find(cx.state, id)?))),
        name,
    })
}
