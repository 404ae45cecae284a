//! Implements `ListNodes`. Each node reports its own status, and a node that does not respond is listed as unreachable. The
//! operation needs no leader, because operators use it when there is none.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_core::ids::NodeId;
use quorate_core::node_health::{NodeHealth, health_issues};
use quorate_operations::admin;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::{StatusReply, StatusRequest};
use quorate_raft::{Consensus, Member};
use quorate_services::health::attention::NodeReport;
use quorate_services::json_body;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};

use super::Executor;

/// A node that takes longer to report its status counts as unreachable. The timeout is short, because a person is waiting.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A digest that takes longer is left out, so that a node with a large state still answers in time.
const DIGEST_WAIT: Duration = Duration::from_secs(1);

/// ListNodes: all members by id.
pub(crate) async fn list(executor: &Executor, without_digest: bool, deadline: Instant) -> Bytes {
    let (consensus, nodes) = (
        &executor.consensus,
        ask_all(executor, StatusRequest { without_digest }, deadline).await,
    );
    let (issues, voters) = (issues(executor, &nodes), consensus.status().voters);
    let nodes = nodes
        .into_iter()
        .zip(issues)
        .map(|((member, reported), issues)| {
            let votes = voters.contains(&member.node);
            node(member, votes, reported, issues)
        });
    let mut nodes: Vec<admin::Node> = nodes.collect();
    let leaders = nodes.iter().filter(|node| node.has_role("LEADER"));
    let end = leaders
        .max_by_key(|node| node.term)
        .and_then(|leader| leader.applied_index);
    for node in &mut nodes {
        node.lag = end
            .zip(node.applied_index)
            .map(|(end, own)| end.saturating_sub(own));
    }
    json_body(&admin::NodeList { nodes })
}

/// All members, for the list of what needs attention.
pub(super) async fn reports(executor: &Executor, deadline: Instant) -> Vec<NodeReport> {
    let nodes = ask_all(
        executor,
        StatusRequest {
            without_digest: true,
        },
        deadline,
    )
    .await;
    let issues = issues(executor, &nodes);
    let voters = executor.consensus.status().voters;
    let report = |((member, status), issues): ((Member, _), _)| NodeReport {
        votes: voters.contains(&member.node),
        id: member.node.0,
        peer_address: member.peer_address,
        status,
        issues,
    };
    nodes.into_iter().zip(issues).map(report).collect()
}

/// The problems that make each node unfit to lead. All statuses must have been requested at the same time.
fn issues(executor: &Executor, nodes: &[(Member, Option<StatusReply>)]) -> Vec<Vec<String>> {
    let all: Vec<NodeHealth> = nodes
        .iter()
        .filter_map(|(_, reported)| health(reported))
        .collect();
    let voters = executor.consensus.status().voters.len();
    let of = |(_, reported): &(Member, _)| {
        let issues = health(reported).map(|own| health_issues(&own, &all, voters));
        issues.iter().flatten().map(ToString::to_string).collect()
    };
    nodes.iter().map(of).collect()
}

/// Asks every member for its status. The result is sorted by node id.
pub(crate) async fn ask_all(
    executor: &Executor,
    request: StatusRequest,
    deadline: Instant,
) -> Vec<(Member, Option<StatusReply>)> {
    let deadline = deadline.min(Instant::now() + TIMEOUT);
    let consensus = &executor.consensus;
    let status = consensus.status();
    let asked = status.members.into_iter().map(async |member| {
        let reported = if member.node == status.node {
            Some(own_status(executor, request).await)
        } else {
            ask(consensus, &member, request, deadline).await
        };
        (member, reported)
    });
    let mut nodes = join_all(asked).await;
    nodes.sort_by_key(|(member, _)| member.node);
    nodes
}

/// This node's own status.
pub(crate) async fn own_status(executor: &Executor, request: StatusRequest) -> StatusReply {
    let (consensus, security) = (&executor.consensus, executor.security());
    let (status, state) = (consensus.status(), consensus.state());
    let applied_index = state.applied_index();
    let digest = if request.without_digest {
        None
    } else {
        let compute = |turn| {
            consensus.spawn_blocking(move || {
                let _turn = turn;
                state.digest().to_string()
            })
        };
        digest_in_time(&executor.digest_turn, compute).await
    };
    let disk = consensus.clone();
    let directory = security.map(|security| security.data_dir().to_owned());
    let (disk_bytes, (disk_free_bytes, disk_total_bytes)) = consensus
        .spawn_blocking(move || {
            (
                disk.disk_bytes(),
                directory.and_then(disk_space).unwrap_or_default(),
            )
        })
        .await
        .expect("it does not panic, and is never aborted");
    // A leader that has lost its majority may still report itself as the leader.
    let is_led = consensus.leaderless().borrow().is_none();
    let role = match status.role {
        "leader" if !is_led => "candidate",
        role => role,
    };
    let (has_slow_disk, wall) = consensus.fitness();
    let (version, knows) = consensus.program();
    StatusReply {
        security_revision: security.map_or(0, |security| security.saved_revision()),
        requires_node_tls: security
            .is_some_and(|security| security.current().stored.requires_node_tls()),
        plain_callers: security
            .map(|security| security.plain_callers())
            .unwrap_or_default(),
        backup: executor.backup_status.borrow().clone(),
        logs_evicted_at_ms: executor.monitor().map_or(0, |it| it.logs_evicted_at_ms()),
        has_slow_disk,
        wall_ms: wall.0,
        cluster_id: consensus.cluster_id().to_owned(),
        node: status.node.0,
        role: role.to_uppercase(),
        term: status.leadership.term,
        applied_index,
        digest: digest.unwrap_or_default(),
        version: version.to_owned(),
        state_version: knows.0,
        last_index: status.last_index,
        disk_bytes,
        disk_free_bytes,
        disk_total_bytes,
        certificate: security.and_then(|security| security.api.validity()),
        started_at_ms: consensus.started_at().0,
    }
}

/// The free and the total bytes of a directory's file system.
fn disk_space(directory: std::path::PathBuf) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    Some((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}

/// Computes a digest, or gives up after [`DIGEST_WAIT`]. `compute` holds the lock until its thread ends, so callers that give up
/// do not each start a computation.
async fn digest_in_time<F: Future<Output = io::Result<String>>>(
    turn: &Arc<Mutex<()>>,
    compute: impl FnOnce(OwnedMutexGuard<()>) -> F,
) -> Option<String> {
    let computed = async { compute(Arc::clone(turn).lock_owned().await).await };
    timeout(DIGEST_WAIT, computed).await.ok()?.ok()
}

async fn ask(
    consensus: &Consensus,
    member: &Member,
    request: StatusRequest,
    deadline: Instant,
) -> Option<StatusReply> {
    let mut client = RelayClient::new(consensus.channel(member));
    let reply = timeout_at(deadline, client.status(request)).await;
    let reply = reply.ok()?.ok()?.into_inner();
    // Another node may have the address now. After a recovery, it may even have the same id and lead another cluster.
    let is_ours = reply.cluster_id.is_empty() || reply.cluster_id == consensus.cluster_id();
    (is_ours && reply.node == member.node.0).then_some(reply)
}

/// A node's health, from its status. Returns `None` if the node has not answered.
fn health(reported: &Option<StatusReply>) -> Option<NodeHealth> {
    let reported = reported.as_ref()?;
    Some(NodeHealth {
        node: NodeId(reported.node),
        has_slow_disk: reported.has_slow_disk,
        clock_ms: reported.wall_ms.cast_signed(),
        log_end: reported.last_index,
    })
}

fn node(
    member: Member,
    votes: bool,
    status: Option<StatusReply>,
    issues: Vec<String>,
) -> admin::Node {
    let known = admin::Node {
        node_id: member.node.0,
        peer_address: member.peer_address,
        api_address: member.api_address,
        votes,
        reachable: status.is_some(),
        ..admin::Node::default()
    };
    let Some(reply) = status else { return known };
    let callers = reply
        .plain_callers
        .into_iter()
        .map(|one| admin::PlainHttpCaller {
            principal: one.principal,
            source: one.source,
            last_call_at: one.at_ms as f64 / 1000.0,
        });
    admin::Node {
        role: Some(reply.role),
        term: Some(reply.term),
        last_index: Some(reply.last_index),
        applied_index: Some(reply.applied_index),
        disk_bytes: Some(reply.disk_bytes),
        started_at: Some(reply.started_at_ms as f64 / 1000.0),
        digest: Some(reply.digest),
        version: Some(reply.version),
        ailments: Some(issues),
        security_revision: Some(reply.security_revision),
        requires_node_tls: Some(reply.requires_node_tls),
        backup: reply.backup.map(|one| admin::NodeBackup {
            directory: one.directory,
            checked_at: (one.checked_at_ms > 0).then_some(one.checked_at_ms as f64 / 1000.0),
            error: one.error,
        }),
        plain_http_callers: Some(callers.collect()),
        ..known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_digest_is_left_out_and_no_second_one_starts_beside_it() {
        let (turn, began) = (Arc::default(), Instant::now());
        let taking = |seconds| {
            move |turn| async move {
                let thread = tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    drop(turn);
                    "ab".to_owned()
                });
                Ok(thread.await?)
            }
        };
        assert_eq!(digest_in_time(&turn, taking(10)).await, None);
        assert!(began.elapsed() < TIMEOUT);
        assert_eq!(digest_in_time(&turn, taking(0)).await, None);
        drop(turn.lock().await);
        assert_eq!(digest_in_time(&turn, taking(0)).await.unwrap(), "ab");
    }
}
