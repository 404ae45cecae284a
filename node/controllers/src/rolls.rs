//! Performs a roll, which drains each instance of a cluster in turn and runs a maintenance hook on it. Instances are ordered by
//! zone and id, and each goes through these phases:
//!
//! ```text
//! [MOVING_VOLUMES ->] DRAINING -> RUNNING_HOOK -> RETURNING -> RESTORING
//! ```

use quorate_bugs::{Bug, is_seeded};
use quorate_core::ids::ServiceKey;
use quorate_core::state::{Instance, InstanceStatus, Task, health};
use quorate_core::{Command, IdGenerator};
use quorate_services::Context;
use quorate_services::fleet::hooks::{self, HookRun};
use quorate_services::fleet::roll::{Roll, RollMember, RollPhase, RollStatus, awaited_task, zone};
use quorate_services::records::Record;
use quorate_services::volumes::rows::{Job, JobKind, Volume};
use quorate_services::volumes::start::JobOrder;

use crate::fleet_change::FleetChange;
use crate::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// The controller that advances rolls.
pub struct Rolls;

impl Controller for Rolls {
    const NAME: &'static str = "rolls";
    /// Its timeouts wait until agents have had time to reconnect.
    const CLOCK: ClockTrust = ClockTrust::Full;
    const GATHER_MS: u64 = 500;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        _: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let is_open = |roll: &Record<Roll>| {
            roll.data.status == RollStatus::InProgress || !roll.data.members.is_empty()
        };
        let open: Vec<_> = Record::list(cx.state, "").filter(is_open).collect();
        if open.is_empty() {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let cx = Context {
            now: cx.wall,
            ..*cx
        };
        ControllerStep::periodic(
            open.into_iter()
                .filter_map(|roll| advance(&cx, roll))
                .collect(),
            Self::GATHER_MS,
        )
    }
}

enum Progress {
    /// The phase continues. The text says what it is waiting for.
    Waiting(String),
    Next(RollPhase),
    Done,
    Failed {
        reason: String,
        output: String,
    },
}

/// Starts on more instances, all in one zone. Returns whether any instances were still waiting for their turn.
fn begin_more(roll: &mut Roll, cx: &Context<'_>, step: &mut FleetChange) -> bool {
    let remaining = roll.remaining(cx.state);
    let busy = if is_seeded(Bug::RollTooWide) {
        0
    } else {
        roll.members.len()
    };
    for instance in remaining.iter().take(roll.at_once - busy) {
        if !roll.members.is_empty()
            && roll
                .cursor
                .as_ref()
                .is_some_and(|(current, _)| current != zone(instance))
        {
            break;
        }
        let is_sticky = |task: &&Task| {
            cx.state
                .definition(&task.definition)
                .is_some_and(|one| !one.spec.sticky_volumes.is_empty())
        };
        let healthy = cx
            .state
            .live_tasks_on(&instance.id)
            .filter(|task| is_healthy(cx, task));
        roll.members.push(RollMember {
            instance: instance.id,
            phase: if roll.moves_volumes {
                RollPhase::MovingVolumes
            } else {
                RollPhase::Draining
            },
            volume_job: roll.moves_volumes.then(String::new),
            since: cx.now,
            was_active: instance.status == InstanceStatus::Active,
            sticky_services: healthy
                .filter(is_sticky)
                .filter_map(Task::service_key)
                .collect(),
        });
        roll.cursor = Some((zone(instance).to_owned(), instance.id));
        if !roll.moves_volumes {
            step.set_draining(instance.id, true);
        }
    }
    !remaining.is_empty()
}

fn check(
    roll: &Roll,
    cx: &Context<'_>,
    member: &mut RollMember,
    step: &mut FleetChange,
) -> Progress {
    let Some(instance) = cx
        .state
        .instance(&member.instance)
        .filter(|one| one.status != InstanceStatus::Inactive)
    else {
        return Progress::Done;
    };
    let failed = |reason: String| Progress::Failed {
        reason,
        output: String::new(),
    };
    match member.phase {
        RollPhase::MovingVolumes => move_volumes(cx, instance, member, step).unwrap_or_else(failed),
        RollPhase::Draining if instance.status == InstanceStatus::Active => {
            failed("it was activated while it drained".to_owned())
        }
        RollPhase::Draining => match awaited_task(cx.state, instance.id, cx.now) {
            Some(task) => Progress::Waiting(task),
            None if hooks::request(
                cx,
                instance.id,
                &roll.hook,
                roll.timeout_s,
                &mut step.changes,
            ) =>
            {
                Progress::Next(RollPhase::RunningHook)
            }
            None => Progress::Waiting("an earlier hook to end".to_owned()),
        },
        RollPhase::RunningHook => {
            match HookRun::of(cx.state, instance.id).map(|run| run.data.status(cx.now)) {
                Some(hooks::HookStatus::Pending | hooks::HookStatus::Running) => {
                    Progress::Next(RollPhase::RunningHook)
                }
                Some(hooks::HookStatus::Succeeded) => Progress::Next(RollPhase::Returning),
                Some(hooks::HookStatus::Failed { error, output }) => Progress::Failed {
                    reason: format!("the hook {} failed: {error}", roll.hook),
                    output,
                },
                None => failed("the result of its hook has expired".to_owned()),
            }
        }
        RollPhase::Returning if !instance.connected => {
            Progress::Waiting("its agent to connect".to_owned())
        }
        RollPhase::Returning if instance.runtime_outage.is_some() => {
            Progress::Waiting("its container runtime to answer".to_owned())
        }
        RollPhase::Returning if member.was_active => {
            step.set_draining(instance.id, false);
            Progress::Next(RollPhase::Restoring)
        }
        RollPhase::Returning => Progress::Done,
        RollPhase::Restoring => match member.sticky_services.iter().find(|key| is_down(cx, key)) {
            Some(key) => Progress::Waiting(format!("service {key} to be healthy")),
            None => Progress::Done,
        },
        RollPhase::Failed => Progress::Next(RollPhase::Failed),
    }
}

/// Moves the instance's sticky volumes away one at a time, then starts the drain.
fn move_volumes(
    cx: &Context<'_>,
    instance: &Instance,
    member: &mut RollMember,
    step: &mut FleetChange,
) -> Result<Progress, String> {
    let last = member
        .volume_job
        .as_ref()
        .and_then(|id| Job::find(cx.state, id))
        .map(|it| it.data);
    let is_busy = |name: &String| {
        Volume::record(cx.state, &instance.cluster, name).is_ok_and(|it| it.data.job.is_some())
    };
    if last.as_ref().is_some_and(|job| job.phase().is_some())
        || instance.sticky_volumes.keys().any(is_busy)
    {
        return Ok(Progress::Waiting("its volumes to move".to_owned()));
    }
    if let Some(why) = last.and_then(|job| job.failure) {
        return Err(why);
    }
    // A replica's volumes stay, because the other replicas serve meanwhile.
    let is_replicated = |name| {
        cx.state
            .replica_of_volume(&instance.cluster, name)
            .is_some_and(|(it, _)| it.replica_count() > 1)
    };
    let Some((name, _)) = instance
        .sticky_volumes
        .iter()
        .find(|(name, it)| it.has_data && !is_replicated(name.as_str()))
    else {
        member.volume_job = None;
        step.set_draining(instance.id, true);
        return Ok(Progress::Next(RollPhase::Draining));
    };
    let members = Record::<Roll>::get(cx.state, instance.cluster.as_str())
        .into_iter()
        .flat_map(|it| it.data.members);
    let order = JobOrder {
        kind: JobKind::Move,
        names: vec![name.clone()],
        excluded: members.map(|it| it.instance).collect(),
        ..JobOrder::default()
    };
    let seed = format!("{} {} {}", instance.id, cx.state.applied_index(), cx.now.0);
    let job = order
        .start(cx, &instance.cluster, seed, &mut step.changes)
        .map_err(|why| why.message().to_owned())?;
    member.volume_job = Some(job.key.id);
    Ok(Progress::Next(RollPhase::MovingVolumes))
}

fn is_healthy(cx: &Context<'_>, task: &Task) -> bool {
    health::healthy_at(task).is_some_and(|at| at <= cx.now)
}

fn is_down(cx: &Context<'_>, key: &ServiceKey) -> bool {
    let healthy = cx
        .state
        .live_tasks_of(key)
        .filter(|task| is_healthy(cx, task))
        .count() as u64;
    cx.state
        .service(key)
        .is_some_and(|service| healthy < service.spec.desired_count)
}

/// Returns the roll's next command, if any. After a failure or a stop, no further instance starts, but the instances in progress finish.
fn advance(cx: &Context<'_>, mut record: Record<Roll>) -> Option<Command> {
    let (before, roll) = (record.data.clone(), &mut record.data);
    let mut step = FleetChange::new(&roll.cluster, None);
    for mut member in std::mem::take(&mut roll.members) {
        let progress = match check(roll, cx, &mut member, &mut step) {
            Progress::Waiting(what) if cx.now.since_ms(member.since) > roll.timeout_s * 1000 => {
                Progress::Failed {
                    reason: format!("waited {} s for {what}", roll.timeout_s),
                    output: String::new(),
                }
            }
            other => other,
        };
        match progress {
            Progress::Next(phase) if phase != member.phase => {
                (member.phase, member.since) = (phase, cx.now);
            }
            Progress::Waiting(_) | Progress::Next(_) => {}
            Progress::Done => {
                roll.done += 1;
                continue;
            }
            Progress::Failed { reason, output } => {
                let reason = format!("instance {}: {reason}", member.instance);
                step.emit("ROLL_FAILED", reason.clone());
                member.phase = RollPhase::Failed;
                if roll.status != RollStatus::Failed {
                    (roll.status, roll.reason, roll.output) = (RollStatus::Failed, reason, output);
                }
            }
        }
        roll.members.push(member);
    }
    if roll.status == RollStatus::InProgress
        && roll.members.len() < roll.at_once
        && !begin_more(roll, cx, &mut step)
        && roll.members.is_empty()
    {
        roll.status = RollStatus::Completed;
        step.emit(
            "ROLL_COMPLETED",
            format!("the hook {} ran on {} instances", roll.hook, roll.done),
        );
    }
    (*roll != before).then_some(())?;
    step.changes.put(&record);
    Some(step.into_command())
}
