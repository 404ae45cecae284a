//! Versions of the replicated state: what nodes may write, what their programs know, and when a cluster moves to the next.
//!
//! A program must never meet an unknown command in the log: a node that skipped it would diverge permanently. So each node records the newest version
//! that its program knows, a command is written only if the cluster has the version that introduced it, and a cluster moves to a version once all its
//! members know it. Until then each of them can be rolled back.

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
    /// That of a cluster when it begins, and what a program knows that does not say what it knows.
    pub const FIRST: Self = Self(1);
    /// Adds the generic table, sticky volumes, pinned image digests, runtime health and `healthy-after`.
    pub const WORKLOADS: Self = Self(2);
    /// Adds IAM, join tokens and the security settings. Every node authorizes calls and uses TLS.
    pub const SECURITY: Self = Self(3);
    /// Adds the task network, VPCs, security groups and Cloud Map.
    pub const NETWORK: Self = Self(4);
    /// Adds load balancers, certificates, traffic shifts, hook tasks and Service Connect.
    pub const BALANCING: Self = Self(5);
    /// Adds log groups, metric alarms and deployment alarms. Every node stores logs and metrics.
    pub const MONITORING: Self = Self(6);
    /// Adds schedules, event rules and autoscaling: rows that are due at a time, and atomic groups of commands.
    pub const AUTOMATION: Self = Self(7);
    /// Adds hooks, rolls, managed scaling and their events.
    pub const FLEET: Self = Self(8);
    /// Adds lost tasks that stay until they are replaced, agents' reports of steady tasks, the copies of sticky volumes and impaired instances.
    pub const RESILIENCE: Self = Self(9);
    /// Adds stable addresses, the names and gateway ports of balancers, and the key algorithms of requested certificates.
    pub const ADDRESSES: Self = Self(10);
    /// Adds the image registry, the blob store and OpenID Connect providers.
    pub const DELIVERY: Self = Self(11);
    /// Adds hosted zones, and the check that expired images are still unused.
    pub const ZONES: Self = Self(12);
    /// Adds the backups and moves of sticky volumes.
    pub const VOLUME_BACKUPS: Self = Self(13);
    /// Adds topics, alerts, metric filters, prefix lists, early success of deployments, and the records of KMS and EFS.
    pub const NOTIFICATIONS: Self = Self(14);
    /// What Compose asks of containers, names and ports, and Express services.
    pub const COMPOSE: Self = Self(15);
    /// Adds the epochs and marks of volume copies, the owners of repositories, and the off-site backup.
    pub const RESTORES: Self = Self(16);
    /// Adds the claims that tell an agent from its clone, and health checkers that abstain.
    pub const CLAIMS: Self = Self(17);
    /// The newest that a release has. Builds for the tests of upgrades know one more.
    pub const CURRENT: Self = Self::CLAIMS;
    /// The newest that this program knows.
    pub const NEWEST: Self = Self(Self::CURRENT.0 + cfg!(feature = "next-version") as u32);
}

impl Default for StateVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for StateVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The step to a newer version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Raise {
    /// The version that the cluster has from then on.
    pub to: StateVersion,
    /// The members it was decided on: refused if one of them has gone back to an older program meanwhile.
    pub members: Vec<NodeId>,
}

/// A node whose program does not know the version that it would need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("node {node} knows the cluster's state up to version {knows}, and needs version {needs}")]
pub struct Outdated {
    /// Which.
    pub node: NodeId,
    /// The newest version that its program knows.
    pub knows: StateVersion,
    /// The version it would need.
    pub needs: StateVersion,
}

/// The command that raises the state to the newest version that all `members` know, if it is lower.
#[must_use]
pub fn raise(state: &State, members: &[NodeId]) -> Option<Raise> {
    let known = members.iter().map(|member| state.node(*member));
    // A member that never said what it knows may know less.
    let known: Option<Vec<_>> = known.map(|node| Some(node?.state_version)).collect();
    let known = known?.into_iter();
    let to = if is_seeded(Bug::RaisedTooEarly) {
        known.max()?
    } else {
        known.min()?
    };
    (to > state.version()).then(|| Raise {
        to,
        members: members.to_vec(),
    })
}

/// The version that the state has to have before all of `items` may be written.
#[must_use]
pub fn needed(items: &[Item]) -> StateVersion {
    let since = items.iter().map(|item| item.command.since());
    since.max().unwrap_or_default()
}

/// Refuses what needs a version that the cluster does not have yet.
///
/// # Errors
/// Which nodes hold it back.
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

/// Why something may not be written yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooEarly {
    /// The version that it needs.
    pub needs: StateVersion,
    /// The version that the cluster has.
    pub has: StateVersion,
    /// Nodes whose programs know less, with the versions of these.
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
                "It follows within seconds of every node having a program that knows it",
            );
        }
        f.write_str("Older programs hold it back: ")?;
        for (at, (node, program)) in self.held_back_by.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}node {node} runs {program}")?;
        }
        f.write_str(". `quorate upgrade plan` says what to do")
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
    fn a_version_rises_once_all_members_know_it_and_binds_from_then_on() {
        let mut state = State::default();
        let members = [NodeId(1), NodeId(2)];
        carry_out(&mut state, runs(1, "0.2.0", 2)).unwrap();
        assert_eq!(raise(&state, &members), None, "node 2 never said");
        carry_out(&mut state, runs(2, "0.1.0", 1)).unwrap();
        assert_eq!(raise(&state, &members), None, "node 2 is older");
        let refused = admit(&state, StateVersion(2)).unwrap_err();
        assert_eq!(refused.held_back_by, [(NodeId(2), "0.1.0".to_owned())]);
        let text = refused.to_string();
        assert!(text.contains("node 2 runs 0.1.0."), "{text}");

        carry_out(&mut state, runs(2, "0.3.0", 3)).unwrap();
        let step = raise(&state, &members).expect("both know version 2");
        assert_eq!(step.to, StateVersion(2));
        // It goes back to the old program before the step is carried out.
        carry_out(&mut state, runs(2, "0.1.0", 1)).unwrap();
        let refused = carry_out(&mut state, Command::RaiseVersion(step.clone()));
        assert!(
            matches!(refused, Err(Rejection::Outdated(_))),
            "{refused:?}"
        );
        assert_eq!(state.version(), StateVersion::FIRST);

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
