//! Starts the due backups, verifications and backup deletions of sticky volumes. It also applies changes to the volumes' labels,
//! and adopts copies that are newer than a restored state.

use std::collections::BTreeMap;

use quorate_core::command::{VolumeAction, VolumeChange};
use quorate_core::restoration::Mode;
use quorate_core::state::{ClusterStatus, DesiredStatus, Instance, StopCode, VolumeBlock};
use quorate_core::{Command, IdGenerator};
use quorate_services::Context;
use quorate_services::records::{Changes, Record, Resource as _};
use quorate_services::volumes::off_site::OffSite;
use quorate_services::volumes::ownership::identity;
use quorate_services::volumes::rows::{JobKind, JobOptions, Volume};
use quorate_services::volumes::start::JobOrder;
use quorate_services::volumes::users::Users;
use quorate_services::volumes::{destinations, replicas};

use crate::{ClockTrust, Controller, ControllerStep, Observations};

/// The interval between passes. A deployment or a first task can give a volume a schedule without any change to the table.
const AGAIN_MS: u64 = 10_000;

/// After a restored cluster takes over, the original's backups are not deleted for this long. This leaves time to notice an
/// original that is still running.
const TAKE_OVER_GRACE_MS: u64 = 7 * 86_400_000;

/// The time from a volume's creation to its first backup, unless its owner has chosen a schedule.
const FIRST_DEFAULT_BACKUP_MS: u64 = 120_000;

/// The controller that starts scheduled volume jobs.
pub struct VolumeSchedules;

impl Controller for VolumeSchedules {
    const NAME: &'static str = "volume-schedules";
    const CLOCK: ClockTrust = ClockTrust::Full;
    const GATHER_MS: u64 = 1000;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        _: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep {
        let mut users = BTreeMap::new();
        let is_scheduling =
            cx.state.mode() != Mode::Drill && destinations::unlisted(cx.state).is_none();
        let holders = cx.state.instances().filter(|it| {
            !it.sticky_volumes.is_empty()
                && it.is_reporting()
                && !it.awaits_volume_report
                && is_scheduling
        });
        // A pass does not see its own commands, so it starts a job on only one of the instances that have replicas.
        let mut has_replica_job = false;
        let commands = holders.filter_map(|holder| {
            let has_replicas = cx
                .state
                .live_tasks_on(&holder.id)
                .any(|it| it.replica.is_some());
            start(
                cx,
                holder,
                users
                    .entry(&holder.cluster)
                    .or_insert_with(|| Users::of(cx.state, &holder.cluster)),
                mint,
            )
            .filter(|_| !(has_replicas && std::mem::replace(&mut has_replica_job, true)))
        });
        ControllerStep::periodic(
            commands
                .chain(remove_orphans(cx))
                .chain(stop_waiting_tasks(cx))
                .chain(adoptions(cx))
                .collect(),
            AGAIN_MS,
        )
    }
}

/// Stops tasks that a restored state would start on an outdated copy. This avoids a deadlock: the agent waits until a copy is
/// chosen, and no copy can be chosen until the task ends.
fn stop_waiting_tasks(cx: &Context<'_>) -> Vec<Command> {
    let mut stops = Vec::new();
    for holder in cx.state.instances().filter(|it| !it.awaits_volume_report) {
        let outdated = holder.sticky_volumes.iter().filter(|(name, volume)| {
            volume.is_restored
                && matches!(
                    cx.state.volume_doubt(&holder.cluster, name),
                    Some(VolumeBlock::NewerCopy(..) | VolumeBlock::Superseded(..))
                )
        });
        for (name, _) in outdated {
            let waiting = cx
                .state
                .tasks_mounting(holder, name)
                .filter(|it| it.started_at.is_none() && it.desired == DesiredStatus::Running);
            stops.extend(waiting.map(|task| Command::StopTask {
                task: task.id,
                code: StopCode::TaskFailedToStart,
                reason: format!(
                    "Its copy of the sticky volume {name} is not the newest. See: quorate volume ls"
                ),
            }));
        }
    }
    stops
}

fn adoptions(cx: &Context<'_>) -> impl Iterator<Item = Command> {
    let tied = cx.state.instances().flat_map(|it| {
        it.sticky_volumes
            .iter()
            .filter(|(_, volume)| volume.is_restored)
            .map(|(name, _)| (&it.cluster, name))
    });
    tied.filter(|(cluster, name)| cx.state.adoptable_copy(cluster, name).is_some())
        .map(|(cluster, name)| {
            Command::ChangeVolume(Box::new(VolumeChange {
                cluster: cluster.clone(),
                name: name.clone(),
                action: VolumeAction::Adopt,
            }))
        })
}

/// The job that is due for a volume.
fn due_order(cx: &Context<'_>, users: &Users<'_>, name: &str, volume: &Volume) -> Option<JobOrder> {
    let policy = users.policy(name, volume).ok()?;
    let order = JobOrder {
        names: vec![name.to_owned()],
        ..JobOrder::default()
    };
    let is_requested =
        OffSite::of(cx.state).is_some_and(|it| it.data.wants_backup(volume, &policy));
    if is_requested
        || policy
            .due_at(volume, cx.wall)
            .is_some_and(|at| at <= cx.wall)
    {
        let options = JobOptions {
            is_by_default: policy.has_default_schedule,
            ..JobOptions::default()
        };
        return Some(JobOrder { options, ..order });
    }
    let newest = volume.history().rfind(|it| !it.is_absent)?;
    if policy.is_verification_due(volume, cx.wall) {
        let options = JobOptions {
            verifies_all: true,
            ..JobOptions::default()
        };
        return Some(JobOrder {
            kind: JobKind::Verify,
            backup: Some(newest.id.clone()),
            options,
            ..order
        });
    }
    let me = identity(cx.state);
    me.taken_over_at
        .filter(|at| cx.wall.since_ms(*at) > TAKE_OVER_GRACE_MS)?;
    let expired = volume
        .backups
        .iter()
        .find(|it| it.is_expired && volume.check_deletion(&me, it).is_ok())?;
    Some(JobOrder {
        kind: JobKind::Delete,
        backup: Some(expired.id.clone()),
        ..order
    })
}

/// Whether a volume with the default schedule is so new that its program may still be initializing it.
fn is_too_new(cx: &Context<'_>, holder: &Instance, order: &JobOrder) -> bool {
    let tied_at = holder.sticky_volumes[&order.names[0]].tied_at;
    order.options.is_by_default && cx.now.since_ms(tied_at) < FIRST_DEFAULT_BACKUP_MS
}

/// Starts the job that has waited longest on `holder`. An agent copies only one volume at a time.
fn start(
    cx: &Context<'_>,
    holder: &Instance,
    users: &Users<'_>,
    mint: &mut IdGenerator,
) -> Option<Command> {
    let used = holder.sticky_volumes.iter().filter(|(_, it)| it.has_data);
    let mut all = Vec::from_iter(used.filter_map(|(name, _)| {
        Some((name, Volume::record(cx.state, &holder.cluster, name).ok()?))
    }));
    if all.iter().any(|(_, row)| row.data.job.is_some()) {
        return None;
    }
    let mut changes = Changes::default();
    let due = all
        .iter()
        .filter_map(|(name, row)| Some((due_order(cx, users, name, &row.data)?, row.clone())))
        .filter(|(order, _)| {
            let name = &order.names[0];

            order.kind != JobKind::Backup
                || !replicas::must_wait(cx.state, &holder.cluster, name, users)
                    && !is_too_new(cx, holder, order)
        });
    let Some((order, mut row)) =
        due.min_by_key(|(order, row)| (order.kind != JobKind::Backup, row.data.attempted_at))
    else {
        for (name, row) in &mut all {
            if row.data.follow(users, name, cx.wall) {
                changes.put(row);
            }
        }
        return (!changes.is_empty()).then(|| changes.into_command());
    };
    let kind = order.kind;
    if let Err(why) = order.start(cx, &holder.cluster, mint.request(), &mut changes) {
        let why = Some(why.message().to_owned());
        match kind {
            JobKind::Backup => (row.data.attempted_at, row.data.failure) = (Some(cx.wall), why),
            JobKind::Verify => {
                (row.data.verify_from, row.data.verify_failure) = (Some(cx.wall), why);
            }
            // Clear the expiry marks. The next backup sets them again.
            _ => row
                .data
                .backups
                .iter_mut()
                .for_each(|it| it.is_expired = false),
        }
        changes.put(&row);
    }
    Some(changes.into_command())
}

/// Removes the settings of volumes whose cluster was deleted.
fn remove_orphans(cx: &Context<'_>) -> Option<Command> {
    let has_cluster = |id: &str| {
        id.split('/')
            .next()
            .and_then(|name| cx.state.cluster(&name.parse().ok()?))
            .is_some_and(|it| it.status == ClusterStatus::Active)
    };
    let (orphans, mut changes) = (
        cx.state
            .table()
            .resources(Volume::KIND, "")
            .filter(|row| !has_cluster(&row.key.id)),
        None::<Changes>,
    );
    for mut row in orphans
        .filter_map(Record::<Volume>::of)
        .filter(|it| it.data.backups.is_empty() && it.data.job.is_none())
    {
        if row.data.forgotten_through == quorate_core::Millis(0) {
            changes.get_or_insert_default().delete(&row);
        } else if row.data.reset() {
            // Keep the row: a destination may still have the forgotten backups, and a new cluster of the same name must not inherit them.
            changes.get_or_insert_default().put(&row);
        }
    }
    changes.map(Changes::into_command)
}
