//! State versions, which make rolling upgrades safe by controlling which commands nodes may write.
//!
//! A node must never find an unknown command in the log, because skipping it would make the node diverge permanently. Each node
//! therefore records the newest state version that it supports. A command is written only if the cluster has the version that
//! introduced it. The cluster moves to a version once all members support it. Until then, any node can be rolled back.

use std::fmt;

use quorate_bugs::{Bug, is_seeded};
use serde::{Deserialize, Serialize};

use crate::command::Item;
use crate::ids::NodeId;
use crate::state::State;

/// A version of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateVersion(pub u32);

impl StateVersion {
    /// The version of release 0.3, the only release that can run beside this one. Below it, a cluster takes no write except those
    /// that raise its version.
    pub const BASE: Self = Self(23);
    /// The version of release 0.4. It enforces what 0.3 only stored; see [`crate::migrate`].
    pub const SAFE_DEFAULTS: Self = Self(24);
    /// The newest version in a release build. Builds for upgrade tests support one version more.
    pub const CURRENT: Self = Self::SAFE_DEFAULTS;
    /// The newest version that this build supports.
    pub const NEWEST: Self = Self(Self::CURRENT.0 + cfg!(feature = "next-version") as u32);
}

impl Default for StateVersion {
    /// The version with which every log begins. It is also assumed for a node that reports no version.
    fn default() -> Self {
        Self(1)
    }
}

impl fmt::Display for StateVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A request to raise the state version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Raise {
    /// The version that the cluster has from then on.
    pub to: StateVersion,
    /// The members at the time of the decision. The request is rejected if any of them has since been rolled back to an older release.
    pub members: Vec<NodeId>,
}

/// A node whose program does not know the version that it would need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "node {node} supports the cluster's state only up to version {knows}, and needs version {needs}; upgrade Quorate on that node"
)]
pub struct Outdated {
    /// The node.
    pub node: NodeId,
    /// The newest version that its program knows.
    pub knows: StateVersion,
    /// The version it would need.
    pub needs: StateVersion,
}

/// The command that raises the state to the newest version that all `members` know, if it is lower.
#[must_use]
pub fn raise(state: &State, members: &[NodeId]) -> Option<Raise> {
    let records = Vec::from_iter(members.iter().filter_map(|member| state.node(*member)));
    // A founder that has never started must not keep the others from serving. It has to start with this release.
    let has_absent_founder = !records.is_empty() && records.len() < members.len();
    let known = records
        .iter()
        .map(|record| record.state_version)
        .chain(has_absent_founder.then_some(StateVersion::CURRENT));
    let to = if is_seeded(Bug::RaisedTooEarly) {
        known.max()?
    } else {
        known.min()?
    };
    (to > state.version()).then(|| Raise {
        to,
        members: records.iter().map(|record| record.node).collect(),
    })
}

/// The version that the state has to have before all of `items` may be written.
#[must_use]
pub fn needed(items: &[Item]) -> StateVersion {
    let since = items.iter().map(|item| item.command.since());
    since.max().unwrap_or_default()
}

/// Checks that the cluster has at least the state version `needs`.
///
/// # Errors
/// The cluster's version is too low. The error lists the nodes that need an upgrade.
pub fn admit(state: &State, needs: StateVersion) -> Result<(), TooEarly> {
    if needs <= state.version() {
        return Ok(());
    }
    let older = state
        .present_nodes()
        .filter(|node| node.state_version < needs);
    Err(TooEarly {
        needs,
        has: state.version(),
        held_back_by: older
            .map(|node| (node.node, node.version.clone()))
            .collect(),
    })
}

/// A request needs a newer state version than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooEarly {
    /// The version that it needs.
    pub needs: StateVersion,
    /// The version that the cluster has.
    pub has: StateVersion,
    /// The nodes that do not support the needed version, each with its release version.
    pub held_back_by: Vec<(NodeId, String)>,
}

impl std::error::Error for TooEarly {}

impl fmt::Display for TooEarly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { needs, has, .. } = self;
        write!(
            f,
            "this needs version {needs} of the cluster's state, which has version {has}. "
        )?;
        if self.held_back_by.is_empty() {
            return f.write_str(
                "The version is raised within seconds once every node runs a release that supports it",
            );
        }
        f.write_str("These nodes must be upgraded first: ")?;
        for (at, (node, program)) in self.held_back_by.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}node {node} runs {program}")?;
        }
        if *has < StateVersion::BASE {
            return f.write_str(". Only release 0.3 can run beside this release");
        }
        f.write_str(". Run `quorate upgrade plan` for the steps")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Entry, Outcome, Rejection};
    use crate::ids::{RequestId, StoreId};
    use crate::{Millis, apply};

    fn carry_out(state: &mut State, command: Command) -> Outcome {
        let index = state.applied_index() + 1;
        let item = Item {
            request: RequestId::from_u128(u128::from(index)),
            command,
            by: None,
        };
        let entry = Entry {
            at: Millis(index),
            items: vec![item],
        };
        apply(state, index, &entry).outcomes.remove(0)
    }

    fn runs(node: u64, program: &str, knows: u32) -> Command {
        Command::RecordNode {
            node: NodeId(node),
            store: StoreId::from_u128(node.into()),
            peer_address: String::new(),
            api_address: String::new(),
            version: program.to_owned(),
            state_version: StateVersion(knows),
        }
    }

    #[test]
    fn a_founder_that_has_never_started_holds_nothing_back() {
        let mut state = State::default();
        let members = [NodeId(1), NodeId(2)];
        assert_eq!(raise(&state, &members), None);
        carry_out(&mut state, runs(1, "9.0.0", StateVersion::CURRENT.0 + 1)).unwrap();
        let step = raise(&state, &members).unwrap();
        carry_out(&mut state, Command::RaiseVersion(step)).unwrap();
        assert_eq!(state.version(), StateVersion::CURRENT);
    }

    #[test]
    fn an_older_cluster_takes_only_the_writes_that_raise_its_version() {
        let mut state = State::at_version(StateVersion(15));
        carry_out(&mut state, runs(2, "0.2.0", 15)).unwrap();
        let refusal = admit(&state, Command::PurgeDefinitions.since()).unwrap_err();
        let text = refusal.to_string();
        assert!(text.contains("node 2 runs 0.2.0. Only release"), "{text}");
        assert_eq!(admit(&state, runs(2, "0.4.0", 24).since()), Ok(()));
    }

    #[test]
    fn a_version_rises_once_all_members_know_it_and_binds_from_then_on() {
        let mut state = State::default();
        let members = [NodeId(1), NodeId(2)];
        carry_out(&mut state, runs(1, "0.2.0", 2)).unwrap();
        carry_out(&mut state, runs(2, "0.1.0", 1)).unwrap();
        assert_eq!(raise(&state, &members), None, "node 2 is older");
        let refused = admit(&state, StateVersion(2)).unwrap_err();
        assert_eq!(refused.held_back_by, [(NodeId(2), "0.1.0".to_owned())]);
        let text = refused.to_string();
        assert!(text.contains("node 2 runs 0.1.0."), "{text}");

        carry_out(&mut state, runs(2, "0.3.0", 3)).unwrap();
        let step = raise(&state, &members).expect("both know version 2");
        assert_eq!(step.to, StateVersion(2));
        // Node 2 is rolled back before the command is applied.
        carry_out(&mut state, runs(2, "0.1.0", 1)).unwrap();
        let refused = carry_out(&mut state, Command::RaiseVersion(step.clone()));
        assert!(
            matches!(refused, Err(Rejection::Outdated(_))),
            "{refused:?}"
        );
        assert_eq!(state.version(), StateVersion::default());

        carry_out(&mut state, runs(2, "0.2.0", 2)).unwrap();
        carry_out(&mut state, Command::RaiseVersion(step)).unwrap();
        assert_eq!(state.version(), StateVersion(2));
        assert_eq!(admit(&state, StateVersion(2)), Ok(()));
        assert_eq!(raise(&state, &members), None);
        let too_old = carry_out(&mut state, runs(1, "0.1.0", 1));
        let expected = Outdated {
            node: NodeId(1),
            knows: StateVersion(1),
            needs: StateVersion(2),
        };
        assert_eq!(too_old, Err(Rejection::Outdated(expected)));
    }
}
