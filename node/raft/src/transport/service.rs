//! The gRPC service that other nodes call. Every call names the cluster and the node that it is meant for. Raft's calls are accepted only once this
//! node may vote.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, VoteRequest};
use openraft::{Snapshot, SnapshotMeta};
use quorate_core::ids::{InstanceId, NodeId, StoreId};
use quorate_core::{Item, codec, version};
use quorate_proto::peer;
use quorate_proto::peer::raft_server::Raft as RaftRpc;
use quorate_proto::peer::snapshot_chunk::Part;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{follower, forwarder, snapshots, store_check};
use crate::convert::{
    from_log_id, from_member, from_vote, to_log_id, to_stored_membership, to_vote,
};
use crate::membership::Member;
use crate::membership::admission::{self, Candidate};
use crate::membership::watermarks::Watermarks;
use crate::proposals::{Origin, ProposeError};
use crate::read_index::{Requester, read_index};
use crate::shared::Shared;
use crate::types::{SnapshotFile, StoredMembership, Vote};

/// Serves other nodes.
pub struct RaftService {
    shared: Arc<Shared>,
}

impl RaftService {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The message of a request, unless it is meant for another disk of this node.
    fn message<T>(&self, request: Request<T>) -> Result<T, Status> {
        store_check::check(&self.shared, request.metadata())?;
        Ok(request.into_inner())
    }

    /// Rejects a call if it is meant for another node, or if this node may not vote yet.
    fn check_raft(&self, cluster: &str, target: u64) -> Result<(), Status> {
        self.shared.address.check(cluster, target)?;
        self.shared.gate.check()
    }
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    type AppendStream = BoxStream<'static, Result<peer::AppendReply, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let incoming = self.message(request)?;
        self.shared.gate.check()?;
        let replies = follower::replies(Arc::clone(&self.shared), incoming);
        Ok(Response::new(replies))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let raft = &self.shared.raft;
        let mut rpc = VoteRequest::new(required(request.vote)?, request.last.map(to_log_id));
        if request.leader_transfer {
            let own = raft.with_raft_state(|state| *state.vote_ref()).await;
            let own = own.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
            rpc.leadership_transfer_from = transferring_leader(own, rpc.vote);
        }
        let answer = if request.pre_vote {
            raft.pre_vote(rpc).await
        } else {
            raft.vote(rpc).await
        };
        let mut answer = answer.map_err(|error| Status::unavailable(error.to_string()))?;
        // In earlier releases, a committed vote in this reply makes the candidate abandon every round.
        answer.vote.committed &= !request.pre_vote;
        Ok(Response::new(peer::VoteReply {
            vote: Some(from_vote(answer.vote)),
            granted: answer.vote_granted,
            last: answer.last_log_id.map(from_log_id),
        }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::SnapshotReply>, Status> {
        let mut pieces = self.message(request)?;
        let Some(peer::SnapshotChunk {
            part: Some(Part::Header(header)),
        }) = pieces.message().await?
        else {
            return Err(Status::invalid_argument(
                "a snapshot transfer must begin with a header",
            ));
        };
        self.check_raft(&header.cluster_id, header.target)?;
        let vote = required(header.vote)?;
        let last = header.last.map(to_log_id);
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: membership_of(header.membership)?,
        };
        let (offset, length) = (header.offset, header.length);
        let arriving = self.shared.snapshots.take(last, offset).await?;
        let incoming = snapshots::receive(&mut pieces, length, arriving).await?;
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotFile {
                path: incoming.path.clone(),
                length,
            },
        };
        // Install in a separate task. Otherwise a sender that disconnects would cancel this call and delete the file during the installation.
        let shared = Arc::clone(&self.shared);
        let installing = self.shared.tasks.spawn(async move {
            let checked = shared
                .snapshots
                .check(&incoming.path, last)
                .await
                .map_err(|error| Status::data_loss(error.to_string()));
            checked?;
            let installed = shared.raft.install_full_snapshot(vote, snapshot).await;
            drop(incoming);
            installed.map_err(|fatal| Status::unavailable(fatal.to_string()))
        });
        let answer = installing
            .await
            .map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(peer::SnapshotReply {
            vote: Some(from_vote(answer.vote)),
        }))
    }

    async fn snapshot_held(
        &self,
        request: Request<peer::SnapshotHeader>,
    ) -> Result<Response<peer::SnapshotHeldReply>, Status> {
        let header = self.message(request)?;
        self.check_raft(&header.cluster_id, header.target)?;
        let held = self.shared.snapshots.held(header.last.map(to_log_id));
        Ok(Response::new(held.await?))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let transfer = TransferLeaderRequest::new(
            required(request.from)?,
            request.to,
            request.last.map(to_log_id),
        );
        let answer = self.shared.raft.handle_transfer_leader(transfer).await;
        let reply = match answer.map_err(|fatal| Status::unavailable(fatal.to_string()))? {
            Ok(()) => peer::TransferLeaderReply {
                accepted: true,
                vote: None,
                last: None,
            },
            Err(TransferLeaderError::VoteChanged { actual, .. }) => peer::TransferLeaderReply {
                accepted: false,
                vote: Some(from_vote(actual)),
                last: None,
            },
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => peer::TransferLeaderReply {
                accepted: false,
                vote: None,
                last: actual.map(from_log_id),
            },
        };
        Ok(Response::new(reply))
    }

    async fn read_barrier(
        &self,
        request: Request<peer::ReadBarrierRequest>,
    ) -> Result<Response<peer::ReadBarrierReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let leadership = self.shared.leadership.borrow().clone();
        let reply = if leadership.is_me {
            let index = read_index(&self.shared.raft, Requester::of(&request)).await?;
            self.shared.awaited.raise(request.node, index);
            peer::ReadBarrierReply {
                index,
                probe: request.probe,
                not_leader: false,
                leader: None,
            }
        } else {
            let leader = leadership.leader.as_ref().map(message_of);
            peer::ReadBarrierReply {
                index: 0,
                probe: request.probe,
                not_leader: true,
                leader,
            }
        };
        Ok(Response::new(reply))
    }

    async fn propose(
        &self,
        request: Request<peer::ProposeRequest>,
    ) -> Result<Response<peer::ProposeReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        // Validate the items first, so that the log never gets an entry that no node can decode.
        let readable = request.items.iter().map(|bytes| Item::decode(bytes));
        let items = readable
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let needs = version::needed(&items);
        let deadline =
            Instant::now() + Duration::from_millis(request.deadline_ms).min(LONGEST_PROPOSAL);
        let proposed = self
            .shared
            .propose(Origin::Cluster, request.items, needs, deadline);
        let reply = match proposed.await {
            Ok(proposed) => peer::ProposeReply {
                outcomes: proposed
                    .outcomes
                    .iter()
                    .map(codec::encode_outcome)
                    .collect(),
                index: proposed.index,
                ..Default::default()
            },
            Err(ProposeError::NotLeader { leader }) => peer::ProposeReply {
                not_leader: true,
                leader: leader.as_ref().map(message_of),
                ..Default::default()
            },
            Err(error) => return Err(forwarder::status_of(&error)),
        };
        Ok(Response::new(reply))
    }

    async fn heard(
        &self,
        request: Request<peer::HeardRequest>,
    ) -> Result<Response<peer::HeardReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let is_leader = self.shared.leadership.borrow().is_me;
        if is_leader {
            let reports = request.instances.iter().map(|note| {
                note.instance_id
                    .parse::<InstanceId>()
                    .map(|instance| (instance, Duration::from_millis(note.age_ms)))
            });
            let reports = reports
                .collect::<Result<Vec<_>, _>>()
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            self.shared.heartbeats.record(reports, Instant::now());
        }
        Ok(Response::new(peer::HeardReply {
            not_leader: !is_leader,
        }))
    }

    /// Answers a peer's admission check. This is the only call that a node may make or answer before it has been admitted.
    async fn admit(
        &self,
        request: Request<peer::AdmitRequest>,
    ) -> Result<Response<peer::AdmitReply>, Status> {
        let names_another_store = match store_check::check(&self.shared, request.metadata()) {
            Ok(()) => false,
            // Continue, so that the response tells the caller that its own disk is outdated.
            Err(store_check::Mismatch::OutdatedCaller(_)) => true,
            Err(mismatch) => return Err(mismatch.into()),
        };
        let request = request.into_inner();
        if let Some(reply) = admission::superseded(&self.shared, &request.cluster_id) {
            return Ok(Response::new(reply));
        }
        self.shared
            .address
            .check(&request.cluster_id, self.shared.address.node)?;
        let store: StoreId = request
            .store_id
            .parse()
            .map_err(|_| Status::invalid_argument("store_id is not a store id"))?;
        let initialized = self
            .shared
            .raft
            .is_initialized()
            .await
            .map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        let candidate = Candidate {
            node: NodeId(request.node),
            store,
            found: Watermarks {
                vote: request.vote,
                end: request.end,
            },
        };
        let shared = &self.shared;
        let (state, status) = (shared.view.state(), shared.status());
        let removal_reason = admission::removal_reason(&state, &status.members, candidate.node);
        let removed = removal_reason.is_some();
        let duplicate_node = match removal_reason {
            None => admission::duplicate_node(shared, &candidate, &request.peer_address).await,
            Some(_) => None,
        };
        let copy = duplicate_node.is_some();
        let witnessed = shared.peer_watermarks.of(candidate.node);
        let held = witnessed.as_ref().and_then(|known| Some(known.held?.index));
        let recorded = state.node(candidate.node).and_then(|record| record.store);
        let unknown = (names_another_store && recorded.is_none())
            .then(|| format!("node {} has the disk of another cluster", candidate.node));
        let objection = removal_reason
            .or(duplicate_node)
            .or(unknown)
            .or_else(|| admission::objection(&state, witnessed.as_ref(), &candidate));
        if objection.is_none() {
            let channels = &shared.channels;
            channels.set_address(candidate.node.0, &request.peer_address);
        }
        Ok(Response::new(peer::AdmitReply {
            admitted: objection.is_none(),
            why: objection.unwrap_or_default(),
            initialized,
            node: shared.address.node,
            store_id: shared.store_id.to_string(),
            removed,
            region: shared.config.realm.region.clone(),
            account: shared.config.realm.account.clone(),
            followed: status.followed(candidate.node).max(held),
            copy,
        }))
    }

    async fn witness(
        &self,
        request: Request<peer::WitnessRequest>,
    ) -> Result<Response<peer::WitnessReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let promised = request
            .promised
            .ok_or_else(|| Status::invalid_argument("the request contains no watermarks"))?;
        self.shared
            .peer_watermarks
            .record(NodeId(request.node), promised);
        Ok(Response::new(peer::WitnessReply {}))
    }

    async fn digest(
        &self,
        request: Request<peer::DigestRequest>,
    ) -> Result<Response<peer::DigestReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        let digest = self.shared.view.digests().at(request.index);
        Ok(Response::new(peer::DigestReply {
            digest: digest.map_or_else(Bytes::new, |digest| Bytes::copy_from_slice(&digest.0)),
            version: self.shared.config.version.clone(),
        }))
    }

    async fn vitals(
        &self,
        request: Request<peer::VitalsRequest>,
    ) -> Result<Response<peer::VitalsReply>, Status> {
        let request = self.message(request)?;
        self.check_raft(&request.cluster_id, request.target)?;
        Ok(Response::new(self.shared.vitals()))
    }
}

/// The upper limit on a forwarded proposal's timeout. Senders give up much sooner.
const LONGEST_PROPOSAL: Duration = Duration::from_secs(120);

/// The vote of the leader that started a leadership transfer, if this node follows that leader. Only then may the transfer end the lease.
///
/// The request has only a flag. The target of a transfer campaigns in the term after its leader's, and a term has at most one leader.
fn transferring_leader(own: Vote, candidate: Vote) -> Option<Vote> {
    let is_next_term = own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term);
    (own.committed && is_next_term).then_some(own)
}

pub(super) fn required(vote: Option<peer::Vote>) -> Result<Vote, Status> {
    vote.map(to_vote)
        .ok_or_else(|| Status::invalid_argument("the vote is missing"))
}

fn membership_of(
    membership: Option<peer::EffectiveMembership>,
) -> Result<StoredMembership, Status> {
    to_stored_membership(membership.unwrap_or_default())
        .map_err(|error| Status::invalid_argument(error.to_string()))
}

fn message_of(member: &Member) -> peer::Member {
    let (node, member) = member.as_raft();
    from_member(node, &member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_leader_that_started_it() {
        let candidate = Vote::new(8, 2);
        let leader = Vote::new_committed(7, 1);
        assert_eq!(transferring_leader(leader, candidate), Some(leader));
        for other in [
            Vote::new_committed(6, 1),
            Vote::new_committed(8, 3),
            Vote::new(7, 1),
        ] {
            assert_eq!(transferring_leader(other, candidate), None, "{other}");
        }
    }
}
