//! The first log entry of a restored cluster, and the steps by which that cluster takes the place of the original.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_core::events::FleetEvent;
use quorate_core::ids::InstanceId;
use quorate_core::restoration::{Mode, Restoration};
use quorate_core::state::{InstanceStatus, StopCode};
use quorate_core::{Command, Millis, State};
use quorate_operations::admin::TakeOver;
use quorate_resources::Empty;
use quorate_resources::sites::NetworkConfiguration;
use quorate_services_automation::automation::runs::{self, Run};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_ecs::fleet::hooks::HookRun;
use quorate_services_ecs::fleet::roll::{self, Roll};
use quorate_services_ecs::fleet::scaling::{self, ScaledMachine};
use quorate_services_identity::security::tokens;
use quorate_services_volumes::volumes::off_site::OffSite;
use quorate_services_volumes::volumes::rows::{Job, Volume};

const REASON: &str = "the control plane was restored from an earlier state";

/// The commands that record the restore, and that cancel all work in progress without deleting any data. The original cluster may
/// have continued that work after the backup.
#[must_use]
pub fn first_commands(state: &State, mode: Mode, now: Millis) -> Vec<Command> {
    let restoration = next_restoration(state, mode, now);
    let mut changes = Changes::default();
    changes.put(&Record::upsert(state, Restoration::ROW_ID, restoration));
    let mut commands = vec![changes.into_command(), Command::DistrustVolumes];

    let mut changes = Changes::default();
    end_volume_jobs(state, now, &mut changes);
    end_rolls(state, &mut changes, &mut commands);
    end_scaling(state, &mut changes, &mut commands);
    commands.extend(crate::fis::end_after_restore(state, now));
    tokens::revoke_open(state, &mut changes);
    end_pending_runs(state, now, &mut changes);
    commands.push(changes.into_command());
    commands.extend(stop_waiting_tasks(state));

    // Otherwise the drill's DNS and balancers would lead to the original's tasks.
    let inherited = state
        .instances()
        .filter(|it| mode == Mode::Drill && it.status != InstanceStatus::Inactive);
    commands.extend(inherited.map(|it| Command::DeregisterInstance {
        instance: it.id,
        force: true,
    }));
    commands
}

/// Sets the outside ranges that a new drill may reach. The public addresses lead to the original cluster, so the drill forgets them.
pub fn configure_drill(state: &State, destinations: &[Ipv4Net], changes: &mut Changes) {
    let configuration = NetworkConfiguration {
        public_addresses: Vec::new(),
        drill_destinations: destinations.iter().map(Ipv4Net::trunc).collect(),
        ..state.network_configuration()
    };
    changes.put(&Record::upsert(
        state,
        NetworkConfiguration::ID,
        configuration,
    ));
}

fn next_restoration(state: &State, mode: Mode, now: Millis) -> Restoration {
    let Restoration {
        id, mut ancestors, ..
    } = Restoration::of(state).unwrap_or_default();
    ancestors.push(id);
    Restoration {
        id: format!(
            "{:013}-{}",
            now.0,
            hex::encode(quorate_services_base::entropy::bytes::<3>())
        ),
        ancestors,
        at: now,
        state_at: state.now(),
        mode,
        taken_over_at: None,
    }
}

fn end_volume_jobs(state: &State, now: Millis, changes: &mut Changes) {
    for mut job in Record::<Job>::list(state, "") {
        job.data.at = job.data.phases.len();
        job.data.failure = Some(format!(
            "{REASON}, so the outcome of this job is unknown. No copy was deleted; see `quorate volume ls`"
        ));
        Job::end(&job, now, changes);
    }
    for mut volume in Record::<Volume>::list(state, "").filter(|it| it.data.job.is_some()) {
        // The destination may have the backup that this job went on to make.
        let job = volume.data.job.take();
        volume
            .data
            .recent_jobs
            .retain(|it| Some(it) != job.as_ref());
        changes.put(&volume);
    }
    if let Some(mut off_site) = OffSite::of(state) {
        off_site.data.requested_at = None;
        off_site.data.attempted_at = None;
        changes.put(&off_site);
    }
}

fn end_pending_runs(state: &State, now: Millis, changes: &mut Changes) {
    for mut run in
        Record::<Run>::list(state, "").filter(|it| it.data.status == runs::RunStatus::Pending)
    {
        Run::finish(
            &mut run,
            now,
            runs::RunStatus::Missed,
            format!("{REASON}, so the original cluster may have started this run"),
        );
        changes.put(&run);
    }
}

fn stop_waiting_tasks(state: &State) -> impl Iterator<Item = Command> {
    let waiting = state
        .waiting_tasks()
        .filter(|it| it.stopped.is_none() && it.new.service_key().is_none());
    waiting.map(|task| Command::StopTask {
        task: task.new.id,
        code: StopCode::TaskFailedToStart,
        reason: format!("Not started: {REASON}, so the original cluster may have run this task"),
    })
}

fn activate_instance(instance: InstanceId) -> Command {
    Command::SetDraining {
        instances: vec![instance],
        is_draining: false,
    }
}

fn end_rolls(state: &State, changes: &mut Changes, commands: &mut Vec<Command>) {
    for mut record in Record::<Roll>::list(state, "") {
        let roll = &mut record.data;
        let begun = roll
            .members
            .extract_if(.., |it| it.phase != roll::RollPhase::Failed);
        commands.extend(
            begun
                .filter(|it| it.was_active)
                .map(|it| activate_instance(it.instance)),
        );
        if roll.status == roll::RollStatus::InProgress {
            roll.status = roll::RollStatus::Stopped;
            REASON.clone_into(&mut roll.reason);
        }
        changes.put(&record);
    }
    for run in Record::<HookRun>::list(state, "").filter(|it| it.data.is_open(state.now())) {
        changes.delete(&run);
    }
}

fn end_scaling(state: &State, changes: &mut Changes, commands: &mut Vec<Command>) {
    for mut record in Record::<ScaledMachine>::list(state, "") {
        let machine = &mut record.data;
        match machine.status {
            scaling::MachineStatus::Running => {}
            scaling::MachineStatus::Draining => {
                machine.enter(scaling::MachineStatus::Running, state.now());
                commands.extend(machine.instance.map(activate_instance));
                changes.put(&record);
            }
            // A machine that was joining may hold data by now, and the join timeout would destroy that machine.
            scaling::MachineStatus::Creating
            | scaling::MachineStatus::Joining
            | scaling::MachineStatus::Destroying => {
                commands.push(Command::EmitFleetEvent(Box::new(FleetEvent {
                    cluster: machine.cluster.clone(),
                    provider: machine.provider.clone(),
                    name: "MACHINE_FAILED".to_owned(),
                    reason: format!("machine {} is no longer managed, because {REASON}. If the machine exists, join it again or destroy it", machine.name()),
                })));
                changes.delete(&record);
            }
        }
    }
}

/// The command that ends standby, if the agent of `instance` has come over from the original cluster.
#[must_use]
pub fn activation(state: &State, instance: InstanceId) -> Option<Command> {
    let mut record = Record::<Restoration>::of(Restoration::row(state)?)
        .filter(|it| it.data.mode == Mode::Standby)?;
    state
        .instance(&instance)
        .filter(|it| record.data.inherited(it))?;
    record.data.mode = Mode::Active;
    let mut changes = Changes::default();
    changes.put(&record);
    Some(changes.into_command())
}

/// TakeOver: the operator confirms that the original cluster is gone.
pub(crate) fn take_over(
    cx: &Context<'_>,
    request: TakeOver,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record =
        Record::<Restoration>::get(cx.state, Restoration::ROW_ID).ok_or_else(|| {
            Exception::client(
                "This cluster was not restored or recovered, so there is nothing to take over.",
            )
        })?;
    let restoration = &mut record.data;
    if restoration.mode == Mode::Drill {
        return Err(Exception::client(
            "A drill cannot take over. To replace the original cluster, restore the backup again without --drill.",
        ));
    }
    let written =
        Record::<Volume>::list(cx.state, "").find(|it| it.data.shows_original_running(restoration));
    let sign = written
        .map(|it| format!("backed up the volume {}", it.id()))
        .or_else(|| {
            quorate_services_volumes::volumes::off_site::other_writer(cx.state)
                .map(|_| "sent an off-site backup".to_owned())
        });
    if let Some(sign) = sign.filter(|_| !request.force) {
        return Err(Exception::client(format!(
            "The original cluster has {sign} since this cluster was restored, so it seems to be running. If you have shut it down since, add --force."
        )));
    }
    restoration.mode = Mode::Active;
    restoration.taken_over_at = Some(cx.wall);
    changes.put(&record);
    Ok(Empty {})
}
