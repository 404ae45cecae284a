//! Parses agents' claims, builds the refusals, and relays challenges. This module does no I/O.
//!
//! A claim identifies the agent that wants to own an instance, so that a cloned machine can be told from the original. When a
//! rival claims an instance, the current owner gets a challenge, and answers it to show that it still runs.

use quorate_core::command::NewInstance;
use quorate_core::ids::{InstanceId, SessionId};
use quorate_core::network::ADDRESS_ATTRIBUTE;
use quorate_core::state::{AgentLocation, Claim, ClaimRefusal};
use quorate_core::{Command, Millis, State};
use quorate_proto::agent as wire;
use quorate_proto::agent::refused::Code;

use super::messages::refused;
use super::report::cut;

/// Bounds on what one claim writes to the log.
const TEXT_MAX_CHARS: usize = 64;
const EARLIER_IDS_MAX: usize = 8;

pub(super) fn parse(claim: &wire::Claim, new: &NewInstance) -> Claim {
    let short = |text: &String| cut(text, TEXT_MAX_CHARS);
    Claim {
        id: short(&claim.id),
        location: AgentLocation {
            boot: short(&claim.boot),
            directory: short(&claim.directory),
            address: new
                .attributes
                .get(ADDRESS_ATTRIBUTE)
                .map(short)
                .unwrap_or_default(),
        },
        earlier_ids: claim
            .earlier_ids
            .iter()
            .take(EARLIER_IDS_MAX)
            .map(short)
            .collect(),
        disk_time: Millis(claim.disk_time_ms),
        is_duplicate: claim.is_duplicate,
    }
}

pub(super) fn refusal(state: &State, id: InstanceId, refusal: ClaimRefusal) -> wire::Refused {
    let owner = state.instance(&id).and_then(|it| it.ownership.as_ref());
    let address = owner
        .map(|it| format!(" at {}", it.location.address))
        .unwrap_or_default();
    match refusal {
        ClaimRefusal::Contested => refused(
            Code::Contested,
            format!("the nodes are checking that the previous agent of {id}{address} has ended"),
        ),
        ClaimRefusal::Duplicate { shares_machine } => wire::Refused {
            shares_machine,
            ..refused(
                Code::Duplicate,
                format!("the instance {id} belongs to another agent{address}"),
            )
        },
    }
}

/// An agent of an older release has no claim. It may be a clone from before the upgrade, so it does not displace a connected agent that has a claim.
pub(super) fn check_unclaimed(state: &State, id: InstanceId) -> Result<(), wire::Refused> {
    match state
        .instance(&id)
        .is_some_and(|it| it.connected && it.ownership.is_some())
    {
        true => Err(refused(
            Code::Retry,
            format!("another agent with the identity of {id} is connected"),
        )),
        false => Ok(()),
    }
}

/// The rival claims that the instance's agent has to answer.
pub(super) fn challenges(state: &State, id: InstanceId) -> Vec<String> {
    let owner = state.instance(&id).and_then(|it| it.ownership.as_ref());
    owner
        .iter()
        .flat_map(|it| it.challenges())
        .cloned()
        .collect()
}

/// The command for the open challenges that a heartbeat has answered.
pub(super) fn defence(
    state: &State,
    (instance, session): (InstanceId, SessionId),
    answered: &[String],
) -> Option<Command> {
    let mut rivals = challenges(state, instance);
    rivals.retain(|id| answered.contains(id));
    (!rivals.is_empty()).then_some(Command::DefendInstance {
        instance,
        session,
        rivals,
    })
}
