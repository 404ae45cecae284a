//! Turns what heartbeats report about a machine into commands, and builds the orders for its sticky volumes. Pure.
//!
//! Every heartbeat repeats its report. So a command is needed only if the report differs from the state, and a failed command
//! needs no retry.

use std::collections::BTreeSet;

use quorate_core::ids::{InstanceId, SessionId};
use quorate_core::state::{CopyStatus, FoundCopy, Instance, VolumeCopy, VolumeReport};
use quorate_core::{Command, State};
use quorate_proto::agent as wire;
use quorate_resources::copy_mark::CopyMark;

use super::report::{cut, time};

/// The most characters of a fault's text, or of a name, that are written to the Raft log.
const TEXT_MAX_CHARS: usize = 300;
/// The most volume copies that are recorded for one machine.
const COPIES_MAX: usize = 500;

/// An instance, and its agent's session.
type Reporter = (InstanceId, SessionId);

fn text(reported: &str) -> Option<String> {
    (!reported.is_empty()).then(|| cut(reported, TEXT_MAX_CHARS))
}

pub(super) fn runtime_health(
    state: &State,
    (instance, session): Reporter,
    error: &str,
) -> Option<Command> {
    let known = state.instance(&instance)?;
    (known.runtime_outage.is_none() != error.is_empty()).then(|| Command::SetRuntimeHealth {
        instance,
        session,
        error: text(error),
    })
}

pub(super) fn machine_health(
    state: &State,
    (instance, session): Reporter,
    reported: &wire::MachineHealth,
) -> Option<Command> {
    let known = state.instance(&instance)?.health.as_deref();
    let (problem, warning) = (text(&reported.problem), text(&reported.warning));
    let is_known = known.and_then(|it| Some(&it.problem.as_ref()?.cause)) == problem.as_ref()
        && known.and_then(|it| it.warning.as_ref()) == warning.as_ref();
    (!is_known).then_some(Command::SetMachineHealth {
        instance,
        session,
        problem,
        warning,
    })
}

/// The problems with probes that a network check should have reached. Older agents and disconnected agents start no probes, so
/// they are skipped.
pub(super) fn unreached_probes(state: &State, check: &wire::NetworkCheck) -> BTreeSet<String> {
    let runs_probes = |id: &str| {
        let instance = id.parse().ok().and_then(|id| state.instance(&id));
        instance.is_some_and(|one| {
            one.connected && one.attributes.contains_key("quorate.capability.probes")
        })
    };
    let expected = check
        .unreached_probes
        .iter()
        .filter(|(id, _)| runs_probes(id));
    expected.map(|(_, problem)| problem.clone()).collect()
}

pub(super) fn volumes(
    state: &State,
    (instance, session): Reporter,
    reported: &wire::VolumeReport,
) -> Option<Command> {
    let known = state.instance(&instance)?;
    let copy = |copy: &wire::VolumeCopy| FoundCopy {
        seed: copy.seed.as_ref().map(|it| cut(it, TEXT_MAX_CHARS)),
        mark: copy.mark.map(|it| CopyMark {
            epoch: it.epoch,
            is_superseded: it.is_superseded,
            is_written: it.is_written,
        }),
        name: cut(&copy.name, TEXT_MAX_CHARS),
        generation: copy.generation,
        runtime_name: cut(&copy.runtime_name, TEXT_MAX_CHARS),
        bytes: copy.bytes,
        written_at: copy.written_ms.and_then(time),
    };
    let is_tied = |name: &&String| known.sticky_volumes.contains_key(*name);
    let report = VolumeReport {
        assignments_index: reported.assignments_index,
        in_use: reported.in_use.iter().filter(is_tied).cloned().collect(),
        copies: reported.copies.iter().take(COPIES_MAX).map(copy).collect(),
    };
    known.with_volume_report(&report)?;
    Some(Command::ReportVolumes {
        instance,
        session,
        report: Box::new(report),
    })
}

pub(super) fn volume_orders(state: &State, instance: InstanceId) -> Option<wire::VolumeOrders> {
    let instance = state
        .instance(&instance)
        .filter(|one| one.knows_generations())?;
    let copies = || instance.volume_copies.iter();
    let names = copies()
        .map(|copy| &copy.name)
        .chain(instance.sticky_volumes.keys());
    let mut names = BTreeSet::from_iter(names.cloned());
    // An agent without copies reports only if it is asked for some name.
    names.extend(instance.awaits_volume_report.then(String::new));
    let deleting = copies().filter(|copy| copy.status == CopyStatus::Deleting);
    let (discard, delete): (Vec<_>, Vec<_>) =
        deleting.partition(|copy| copy.is_discarded && instance.stores_marks());
    let undecided = copies().filter(|copy| state.is_undecided(instance, copy));
    let is_needed = |copy: &&VolumeCopy| {
        let has_data = instance.is_current(copy) && instance.sticky_volumes[&copy.name].has_data;
        copy.status == CopyStatus::Present
            && (has_data
                || copy.mark.is_some_and(|mark| mark.is_written)
                || copy.is_partial
                || state.is_undecided(instance, copy)
                || state.may_be_rejoined_copy(instance, copy))
    };
    Some(wire::VolumeOrders {
        keep: copies().filter(is_needed).map(named).collect(),
        names: Vec::from_iter(names),
        delete: delete.into_iter().map(named).collect(),
        discard: discard.into_iter().map(named).collect(),
        decisions: copies()
            .filter_map(|copy| pending_decision(instance, copy))
            .collect(),
        undecided: undecided.map(|copy| copy.name.clone()).collect(),
        awaits_report: instance.awaits_volume_report,
    })
}

fn named(copy: &VolumeCopy) -> wire::VolumeCopy {
    wire::VolumeCopy {
        name: copy.name.clone(),
        generation: copy.generation,
        ..wire::VolumeCopy::default()
    }
}

/// The state's decision about a copy, until the copy's mark has that decision or a newer one.
fn pending_decision(instance: &Instance, copy: &VolumeCopy) -> Option<wire::VolumeCopy> {
    let current = instance
        .sticky_volumes
        .get(&copy.name)
        .filter(|_| instance.is_current(copy));
    let (epoch, is_superseded) =
        current.map_or((copy.superseded_in, true), |it| (it.epoch, it.is_fenced));
    let mark = copy.mark.unwrap_or(CopyMark::UNMARKED);
    let is_pending = epoch > 0
        && copy.status == CopyStatus::Present
        && mark.with_decision(epoch, is_superseded) != mark;
    (is_pending && instance.stores_marks()).then(|| wire::VolumeCopy {
        mark: Some(wire::CopyMark {
            epoch,
            is_superseded,
            is_written: false,
        }),
        ..named(copy)
    })
}
