//! StartInstanceRoll, ResumeInstanceRoll, StopInstanceRoll and DescribeInstanceRoll.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::check_at_most;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_operations::admin;
use quorate_operations::admin::RollRequest;
use quorate_operations::admin::StartInstanceRoll;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::{access, json};

use super::hooks;
use super::roll::{Roll, RollMember, RollPhase, RollStatus, zone};
use crate::ecs::{clusters, instances};

const AT_ONCE_MAX: usize = 100;
const NAMED_MAX: usize = 1000;
const TIMEOUT_DEFAULT_S: u64 = 1800;
const TIMEOUT_MAX_S: u64 = 86_400;

/// Refuses to start unless every instance is connected and has the hook.
pub fn start(
    cx: &Context<'_>,
    request: StartInstanceRoll,
    changes: &mut Changes,
) -> Result<admin::OneRoll, Exception> {
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let (at_once, timeout_s) = (
        request.at_once.unwrap_or(1),
        request.timeout_seconds.unwrap_or(TIMEOUT_DEFAULT_S),
    );
    if !(1..=AT_ONCE_MAX).contains(&at_once) || !(1..=TIMEOUT_MAX_S).contains(&timeout_s) {
        return Err(Exception::invalid_parameter(format!(
            "A roll takes 1 to {AT_ONCE_MAX} instances at once, with a timeout of 1 to {TIMEOUT_MAX_S} seconds."
        )));
    }
    check_at_most(
        "Container instances",
        &request.container_instances,
        NAMED_MAX,
    )?;
    let only = request
        .container_instances
        .iter()
        .map(|text| Ok(instances::named(cx, cluster, text)?.id));
    let roll = Roll {
        cluster: cluster.name.clone(),
        hook: request.hook,
        at_once,
        timeout_s,
        only: only.collect::<Result<_, Exception>>()?,
        started_at: cx.now,
        status: RollStatus::InProgress,
        reason: String::new(),
        output: String::new(),
        done: 0,
        cursor: None,
        members: Vec::new(),
        moves_volumes: request.move_volumes,
    };
    check_instances(cx, &roll)?;
    let record = match Record::<Roll>::get(cx.state, cluster.name.as_str()) {
        Some(last)
            if last.data.status == RollStatus::InProgress
                || last
                    .data
                    .members
                    .iter()
                    .any(|one| one.phase != RollPhase::Failed) =>
        {
            return Err(Exception::new(
                Kind::UpdateInProgress,
                "A roll is in progress in this cluster. Wait for it, or stop it.",
            ));
        }
        Some(last) => last.replaced(roll),
        None => Record::new(cluster.name.as_str(), roll),
    };
    changes.put(&record);
    Ok(shown(cx, &record.data))
}

/// Checks that the roll has instances, and that each is connected and has the hook.
fn check_instances(cx: &Context<'_>, roll: &Roll) -> Result<(), Exception> {
    let all = roll.remaining(cx.state);
    if all.is_empty() {
        return Err(Exception::client("There is no container instance to roll."));
    }
    refuse_any(
        &all,
        |one| !one.connected,
        "are not connected. Deregister them, or name only the connected instances",
    )?;
    let advice = format!(
        "have no hook {:.64}. Add it to `hooks` in their agents' settings and restart the agents",
        roll.hook
    );
    refuse_any(&all, |one| !hooks::is_defined(one, &roll.hook), &advice)
}

fn refuse_any(
    all: &[&Instance],
    is_bad: impl Fn(&Instance) -> bool,
    what: &str,
) -> Result<(), Exception> {
    let bad: Vec<String> = all
        .iter()
        .filter(|one| is_bad(one))
        .map(|one| one.id.to_string())
        .collect();
    match bad.len() {
        0 => Ok(()),
        count => Err(Exception::client(format!(
            "{count} of {} instances ({}) {what}.",
            all.len(),
            bad[..count.min(5)].join(", ")
        ))),
    }
}

/// Failed instances are tried again, unless the operator has activated them.
pub fn resume(
    cx: &Context<'_>,
    request: RollRequest,
    changes: &mut Changes,
) -> Result<admin::OneRoll, Exception> {
    let mut record = find(cx, &request)?;
    let roll = &mut record.data;
    if roll.status == RollStatus::Completed {
        return Err(Exception::client(
            "The last roll is complete. Start a new one.",
        ));
    }
    (roll.status, roll.reason, roll.output) =
        (RollStatus::InProgress, String::new(), String::new());
    for member in roll
        .members
        .iter_mut()
        .filter(|one| one.phase == RollPhase::Failed)
    {
        let is_active = cx
            .state
            .instance(&member.instance)
            .is_some_and(|one| one.status == InstanceStatus::Active);
        (member.phase, member.since) = (
            if member.volume_job.is_some() {
                member.volume_job = Some(String::new());
                RollPhase::MovingVolumes
            } else if is_active {
                RollPhase::Restoring
            } else {
                RollPhase::Draining
            },
            cx.now,
        );
    }
    changes.put(&record);
    Ok(shown(cx, &record.data))
}

/// Stops the roll. Instances that are still draining stay drained. Instances whose hook has started complete their remaining phases.
pub fn stop(
    cx: &Context<'_>,
    request: RollRequest,
    changes: &mut Changes,
) -> Result<admin::OneRoll, Exception> {
    let mut record = find(cx, &request)?;
    let roll = &mut record.data;
    if roll.status == RollStatus::InProgress {
        roll.status = RollStatus::Stopped;
    }
    roll.members
        .iter_mut()
        .filter(|one| matches!(one.phase, RollPhase::MovingVolumes | RollPhase::Draining))
        .for_each(|one| one.phase = RollPhase::Failed);
    changes.put(&record);
    Ok(shown(cx, &record.data))
}

pub fn describe(cx: &Context<'_>, request: RollRequest) -> Result<admin::OneRoll, Exception> {
    Ok(shown(cx, &find(cx, &request)?.data))
}

fn find(cx: &Context<'_>, request: &RollRequest) -> Result<Record<Roll>, Exception> {
    let name = &clusters::existing(cx, request.cluster.as_deref())?.name;
    Record::get(cx.state, name.as_str()).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("No roll was started in the cluster {name}."),
        )
    })
}

fn shown(cx: &Context<'_>, roll: &Roll) -> admin::OneRoll {
    let member = |member: &RollMember| {
        let instance = cx.state.instance(&member.instance);
        admin::RollingInstance {
            container_instance_arn: cx.arn_scope.instance(&roll.cluster, member.instance),
            hostname: instance.map(|one| one.hostname.to_string()),
            zone: instance.map(|one| zone(one).to_owned()),
            phase: json::name(member.phase),
            since: member.since.as_epoch_seconds(),
            task_count: cx.state.live_task_count(&member.instance) as u64,
            waiting_for: super::roll::awaited_task(cx.state, member.instance, cx.now)
                .filter(|_| member.phase == RollPhase::Draining),
        }
    };
    // A hook runs as root, so its output may have passwords.
    let may_read_output = access::check(
        cx,
        access::on_cluster(cx, "quorate:StartInstanceRoll", &roll.cluster),
    )
    .is_ok();
    let roll = admin::Roll {
        hook: roll.hook.clone(),
        status: json::name(roll.status),
        reason: roll.reason.clone(),
        output: if may_read_output {
            roll.output.clone()
        } else {
            Default::default()
        },
        started_at: roll.started_at.as_epoch_seconds(),
        done_count: roll.done,
        total_count: roll.done + roll.members.len() + roll.remaining(cx.state).len(),
        instances: roll.members.iter().map(member).collect(),
    };
    admin::OneRoll { roll }
}
