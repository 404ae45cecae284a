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
    /// The version of a new cluster. It is also assumed for a node that reports no version.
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
    /// Adds the container options, names and ports that Compose needs, and Express services.
    pub const COMPOSE: Self = Self(15);
    /// Adds the epochs and marks of volume copies, the owners of repositories, and the off-site backup.
    pub const RESTORES: Self = Self(16);
    /// Adds the claims that tell an agent from its clone, and health checkers that abstain.
    pub const CLAIMS: Self = Self(17);
    /// Adds projects, the clusters that own rows and families, and the seeds of volume copies.
    pub const PROJECTS: Self = Self(18);
    /// Adds sites, the encrypted task network, and pulls that precede the stop of a task.
    pub const SITES: Self = Self(19);
    /// Adds queued Fargate tasks and their timeout, session tags, Auto Scaling groups, and alarms with percentiles and metric math.
    pub const CLIENTS: Self = Self(20);
    /// Adds stateful services: the indexes of replicas, and their route checks.
    pub const STATEFUL: Self = Self(21);
    /// Adds the experiments of the Fault Injection Service, and their service events.
    pub const EXPERIMENTS: Self = Self(22);
    /// Adds the reports of silent neighbours, and suspected tasks. An exit before a restore or at a reboot completes no service.
    pub const NEIGHBOURS: Self = Self(23);
    /// The version of release 0.4. It enforces what 0.3 only stored; see [`crate::migrate`].
    pub const SAFE_DEFAULTS: Self = Self(24);
    /// The newest version in a release build. Builds for upgrade tests support one version more.
    pub const CURRENT: Self = Self::SAFE_DEFAULTS;
    /// The newest version that this build supports.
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
    let known = members.iter().map(|member| state.node(*member));
    // A member without a record may support only an older version.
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
        // Node 2 is rolled back before the command is applied.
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
