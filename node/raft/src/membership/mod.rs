//! Cluster membership: the member type and the cluster id. The submodules handle joining, leaving, and which nodes may vote or lead.

pub(crate) mod admission;
pub(crate) mod arrival;
pub(crate) mod gate;
pub(crate) mod join;
pub(crate) mod leader_health;
pub(crate) mod leaderless;
pub(crate) mod quorum;
pub(crate) mod steps;
pub(crate) mod transfer;
pub(crate) mod versions;
pub(crate) mod watermarks;

use std::fmt;

use quorate_core::ids::NodeId;
use quorate_proto::peer;
use sha2::{Digest, Sha256};

use crate::config::ConsensusConfig;
use crate::types;

/// A member of the control plane, with its addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Its id; never reused.
    pub node: NodeId,
    /// Its address for nodes and agents, `host:port`.
    pub peer_address: String,
    /// Its address for API clients, `host:port`.
    pub api_address: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}", self.node, self.peer_address)
    }
}

impl From<peer::Member> for Member {
    fn from(member: peer::Member) -> Self {
        Self {
            node: NodeId(member.node),
            peer_address: member.peer_address,
            api_address: member.api_address,
        }
    }
}

impl From<Member> for peer::Member {
    fn from(member: Member) -> Self {
        Self {
            node: member.node.0,
            peer_address: member.peer_address,
            api_address: member.api_address,
        }
    }
}

impl Member {
    pub(crate) fn of(node: types::NodeId, member: &types::Member) -> Self {
        Self {
            node: NodeId(node),
            peer_address: member.peer_address.clone(),
            api_address: member.api_address.clone(),
        }
    }

    pub(crate) fn as_raft(&self) -> (types::NodeId, types::Member) {
        let member = types::Member {
            peer_address: self.peer_address.clone(),
            api_address: self.api_address.clone(),
        };
        (self.node.0, member)
    }
}

/// How many digits of a cluster id follow from the founders' settings, also for a sole founder.
const SETTINGS_DIGITS: usize = 16;

/// The id of the cluster that a node founds with these settings. `drawn` is a random number.
///
/// Several founders must derive the same id. A sole founder never derives the same one twice, because it cannot know that it has not founded before.
/// Unless `--init` was given, the first half of its id still identifies its settings.
pub(crate) fn cluster_id(config: &ConsensusConfig, drawn: u128) -> String {
    let (hash, drawn) = (
        settings_hash(&config.cluster_name, &config.members),
        format!("{drawn:032x}"),
    );
    match config.members.len() {
        1 if config.is_new_cluster => drawn,
        1 => [&hash[..SETTINGS_DIGITS], &drawn[SETTINGS_DIGITS..]].concat(),
        _ => hash,
    }
}

/// Whether two clusters are the same, or were founded with the same `nodes` and `cluster-name`.
#[must_use]
pub fn have_same_founders(cluster_id: &str, other: &str) -> bool {
    cluster_id.get(..SETTINGS_DIGITS) == other.get(..SETTINGS_DIGITS)
}

/// Hashes the cluster name and the founders. API addresses are excluded, so that changing an API port does not change the cluster id.
fn settings_hash(name: &str, members: &[Member]) -> String {
    let mut sorted: Vec<_> = members
        .iter()
        .map(|member| (member.node, &member.peer_address))
        .collect();
    sorted.sort_unstable();
    let mut hash = Sha256::new();
    for text in std::iter::once(name.to_owned()).chain(
        sorted
            .into_iter()
            .map(|(node, address)| format!("{node}={address}")),
    ) {
        hash.update((text.len() as u64).to_be_bytes());
        hash.update(text);
    }
    hex::encode(&hash.finalize()[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, port: u16) -> Member {
        Member {
            node: NodeId(node),
            peer_address: format!("host:{port}"),
            api_address: format!("host:{}", port + 1),
        }
    }

    #[test]
    fn the_cluster_id_follows_from_name_and_peers_in_any_order() {
        let (one, two) = (member(1, 10), member(2, 20));
        let id = settings_hash("main", &[one.clone(), two.clone()]);
        assert_eq!(id.len(), 32);
        assert_eq!(id, settings_hash("main", &[two.clone(), one.clone()]));
        assert_ne!(id, settings_hash("other", &[one.clone(), two.clone()]));
        assert_ne!(id, settings_hash("main", &[one.clone(), member(2, 21)]));
        let moved = Member {
            api_address: "host:99".to_owned(),
            ..one
        };
        assert_eq!(id, settings_hash("main", &[moved, two]));
    }

    #[test]
    fn only_several_founders_come_to_the_same_id_twice() {
        let ids = |members: &[Member], is_new_cluster| {
            let mut config = ConsensusConfig::new(NodeId(1), members.to_vec(), "".into());
            config.is_new_cluster = is_new_cluster;
            [u128::MAX, 7].map(|drawn| cluster_id(&config, drawn))
        };
        let founders = [member(1, 10), member(2, 20)];
        let [first, second] = ids(&founders, false);
        assert_eq!(first, second);

        let [first, second] = ids(&founders[..1], false);
        assert!(first != second && have_same_founders(&first, &second));
        let released = settings_hash("quorate", &founders[..1]);
        assert!(first.len() == 32 && have_same_founders(&first, &released));

        let [first, second] = ids(&founders[..1], true);
        assert!(!have_same_founders(&first, &second) && !have_same_founders(&first, &released));
    }
}
