//! Checks that a plan keeps a majority of the nodes available at all times.

use std::collections::BTreeSet;

use super::{Chosen, Roster, Step};
use crate::inject::Fault;

/// How long a node still counts as unavailable after its fault ends, because it must start and catch up.
const SETTLE_MS: u64 = 4_000;

/// Finds the first step that would break the quorum. Returns its index and the number of unavailable nodes.
pub(super) fn lost_by(steps: &[Step], roster: &Roster) -> Option<(usize, usize)> {
    let minority = (roster.nodes.len().saturating_sub(1)) / 2;
    steps.iter().enumerate().find_map(|(at, step)| {
        let lasts =
            |other: &&Step| other.at_ms <= step.at_ms && step.at_ms < other.end_ms() + SETTLE_MS;
        let unavailable = unavailable(steps.iter().filter(lasts), roster);
        (step.fault.takes_node_away() && unavailable > minority).then_some((at, unavailable))
    })
}

/// Finds the first step that would break the quorum, and returns it with an error message.
pub(super) fn refusal<'a>(steps: &'a [Step], roster: &Roster) -> Option<(&'a Step, String)> {
    let (at, unavailable) = lost_by(steps, roster)?;
    let step = &steps[at];
    let what = format!(
        "{} at {:.1} s: {unavailable} of {} nodes would be unavailable, which breaks the quorum; target fewer nodes, leave more time between faults, or set `allowQuorumLoss: true`",
        step.action,
        step.at_ms as f64 / 1_000.0,
        roster.nodes.len()
    );
    Some((step, what))
}

/// The worst-case number of nodes that these steps together make unavailable.
fn unavailable<'a>(steps: impl Iterator<Item = &'a Step>, roster: &Roster) -> usize {
    let (mut known, mut leader, mut followers) = (BTreeSet::new(), 0, 0);
    for step in steps.filter(|step| step.fault.takes_node_away()) {
        match cut_off(step, roster) {
            Chosen::Members(members) => known.extend(
                members
                    .into_iter()
                    .filter(|name| roster.nodes.contains(name)),
            ),
            Chosen::Leader => leader = 1,
            Chosen::Followers { count, .. } => followers += count,
            Chosen::Others => known.extend(roster.nodes.iter().cloned()),
        }
    }
    (known.len() + leader + followers).min(roster.nodes.len())
}

/// The members that a step makes unavailable. For a partition, this is the side with fewer nodes.
fn cut_off(step: &Step, roster: &Roster) -> Chosen {
    if !matches!(step.fault, Fault::Partition { .. }) || step.from != Chosen::Others {
        return step.to.clone();
    }
    match &step.to {
        Chosen::Members(members) => {
            let (inside, outside): (Vec<_>, Vec<_>) = roster
                .nodes
                .iter()
                .cloned()
                .partition(|node| members.contains(node));
            Chosen::Members(if inside.len() <= outside.len() {
                inside
            } else {
                outside
            })
        }
        other => other.clone(),
    }
}
