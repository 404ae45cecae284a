//! Detects a node whose disk was replaced by an empty one. All calls of the Raft service name the store that their sender has on record
//! for the target. A target with another store answers none of them, so it counts in no quorum.

use std::time::Duration;

use http::HeaderValue;
use quorate_core::ids::{NodeId, StoreId};
use quorate_proto::peer::AdmitRequest;
use quorate_proto::peer::raft_client::RaftClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::Connect;
use crate::leadership::{StopReason, stop_for};
use crate::membership::have_same_founders;
use crate::node::Consensus;
use crate::shared::Shared;
use crate::state_machine::View;

/// The header, with the value `CLUSTER-ID NODE STORE-ID`. Releases without this check neither send nor read it.
pub const HEADER: &str = "quorate-target";
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// The stores that this node's state has on record.
pub(crate) struct RecordedStores {
    cluster: String,
    view: View,
}

impl RecordedStores {
    pub(crate) fn new(cluster: String, view: View) -> Self {
        Self { cluster, view }
    }

    /// The header of a call to `node`, once its store is on record.
    pub(super) fn header(&self, node: u64) -> Option<HeaderValue> {
        let store = self.view.state().node(NodeId(node))?.store?;
        HeaderValue::from_str(&format!("{} {node} {store}", self.cluster))
            .inspect_err(|error| {
                tracing::error!(%error, cluster = self.cluster, "calls cannot name their target's store");
            })
            .ok()
    }
}

impl Consensus {
    /// Sends only the header to the member at `peer_address`, over a connection that need not be trusted. The answer is ignored.
    pub async fn name_recorded_store(&self, peer_address: &str, connect: Connect) {
        let mut members = self.status().members.into_iter();
        let Some(member) = members.find(|member| member.peer_address == peer_address) else {
            return;
        };
        let channels = &self.shared.channels;
        let wire = channels.with_recorded_store(member.node.0, connect.to(peer_address));
        let mut client = RaftClient::new(wire);
        let _ = timeout(NOTICE_TIMEOUT, client.admit(AdmitRequest::default())).await;
    }
}

/// A node of a cluster, on one store.
#[derive(Clone, Copy, Debug)]
struct Identity<'a> {
    cluster: &'a str,
    node: u64,
    store: StoreId,
}

impl<'a> Identity<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self {
            cluster: words.next()?,
            node: words.next()?.parse().ok()?,
            store: words.next()?.parse().ok()?,
        })
    }

    /// Whether this is the node that `expected` names, started with the same settings on another disk.
    fn replaces(&self, expected: &Self) -> bool {
        self.node == expected.node
            && self.store != expected.store
            && have_same_founders(self.cluster, expected.cluster)
    }
}

/// Why a call is not for this node.
pub(super) enum Mismatch {
    /// The call is for an earlier disk of this node, which stops.
    Replaced(String),
    /// The caller is left over from an earlier cluster with the same settings. This node's current cluster has other members, so
    /// the caller must not stop it.
    OutdatedCaller(String),
    /// The header is malformed.
    InvalidHeader,
}

impl From<Mismatch> for Status {
    fn from(mismatch: Mismatch) -> Self {
        match mismatch {
            Mismatch::Replaced(why) | Mismatch::OutdatedCaller(why) => {
                Self::failed_precondition(why)
            }
            Mismatch::InvalidHeader => {
                Self::invalid_argument(format!("{HEADER} must be CLUSTER-ID NODE STORE-ID"))
            }
        }
    }
}

/// Refuses a call that is meant for another disk of this node, and stops the node if its disk was replaced.
pub(super) fn check(shared: &Shared, headers: &MetadataMap) -> Result<(), Mismatch> {
    let Some(header) = headers.get(HEADER) else {
        return Ok(());
    };
    let expected = header.to_str().ok().and_then(Identity::parse);
    let expected = expected.ok_or(Mismatch::InvalidHeader)?;
    let me = Identity {
        cluster: &shared.address.cluster,
        node: shared.address.node,
        store: shared.store_id,
    };
    if !me.replaces(&expected) {
        return Ok(());
    }
    let why = format!(
        "node {} is known with another store, {}, in cluster {}",
        me.node, expected.store, expected.cluster
    );
    if shared.view.state().present_nodes().count() > 1 {
        return Err(Mismatch::OutdatedCaller(why));
    }
    stop_for(&shared.stopped, StopReason::Refused(why.clone()));
    Err(Mismatch::Replaced(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_node_of_the_same_founders_on_another_store_is_a_replacement() {
        let cluster = "0123456789abcdef0000000000000000";
        let me = Identity {
            cluster,
            node: 1,
            store: StoreId::from_u128(1),
        };
        let replaces = |cluster: &str, node: u64, store: u128| {
            let header = format!("{cluster} {node} {}", StoreId::from_u128(store));
            me.replaces(&Identity::parse(&header).expect("a valid header"))
        };
        assert!(replaces(cluster, 1, 2));
        assert!(replaces("0123456789abcdef1111111111111111", 1, 2));
        assert!(!replaces(cluster, 1, 1));
        assert!(!replaces(cluster, 2, 2), "another node had this address");
        let restored = "ffffffffffffffff0000000000000000";
        assert!(!replaces(restored, 1, 2));
    }
}
