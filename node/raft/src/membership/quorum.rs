//! Detects a loss of quorum and which nodes are missing. A follower keeps naming the last leader until there is a new one, so this uses the time of
//! the last message from a leader, or of the last response from a majority.

use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use quorate_core::ids::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::Member;
use super::leaderless::Leaderless;
use crate::config::TICK;
use crate::shared::Shared;
use crate::status::is_quorum;
use crate::transport::is_of_another_cluster;
use crate::types::Types;

/// How long a node must be without a leader before it reports the missing nodes. A normal election ends much sooner.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A leader that has had no response from a majority for this long may have been deposed.
const UNCERTAIN_AFTER: Duration = Duration::from_secs(2);
/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks about once a second whether this node has a leader, until dropped. A new leader clears a reported loss of quorum at once.
pub(crate) async fn watch(shared: &Shared) {
    let mut leadership = shared.leadership.clone();
    loop {
        let known = leadership.borrow_and_update().clone();
        let mut watch = Watch {
            led_at: Instant::now(),
        };
        let checking = async {
            loop {
                tokio::join!(watch.check(shared), sleep(TICK));
            }
        };
        tokio::select! {
            biased;
            _ = leadership.wait_for(|now| now.leader.is_some() && *now != known) => {}
            () = checking => {}
        }
        if leadership.has_changed().is_err() {
            return;
        }
        shared
            .leaderless
            .send_if_modified(|known| known.take().is_some());
    }
}

struct Watch {
    led_at: Instant,
}

impl Watch {
    /// Checks once, and reports the missing nodes while there is no leader.
    async fn check(&mut self, shared: &Shared) {
        let led_at = led_ago(shared).await;
        let led_at = led_at.and_then(|ago| Instant::now().checked_sub(ago));
        self.led_at = led_at.map_or(self.led_at, |at| at.max(self.led_at));
        let leadership = shared.leadership.borrow().clone();
        let can_serve_agents =
            self.led_at.elapsed() < UNCERTAIN_AFTER && shared.view.state().has_base_version();
        if leadership.is_me && !can_serve_agents {
            // Missing heartbeats mean nothing while no node can serve the agents, so restart their timeouts.
            shared.heartbeats.begin(leadership.term, Instant::now());
        }
        let found = if self.led_at.elapsed() < TIMEOUT {
            None
        } else {
            Some(ask(shared).await)
        };
        shared.leaderless.send_if_modified(|known| {
            let is_news = *known != found;
            *known = found;
            is_news
        });
    }
}

/// How long ago this node last had evidence of a working leader.
async fn led_ago(shared: &Shared) -> Option<Duration> {
    let leading = {
        let metrics = shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader?;
        (metrics.state == ServerState::Leader).then(|| majority_ago(&metrics))
    };
    match leading {
        Some(ago) => ago,
        None => {
            let last_contact = shared
                .raft
                .with_raft_state(|state| state.vote_last_modified());
            // Raft does not answer while it waits for a stalled disk.
            let last_contact = timeout(ANSWER_TIMEOUT, last_contact).await.ok()?;
            last_contact.ok()?.map(|at| at.elapsed())
        }
    }
}

/// How long ago a majority last answered this leader.
pub(crate) fn majority_ago(metrics: &RaftMetrics<Types>) -> Option<Duration> {
    let mut voters = metrics.membership_config.membership().voter_ids();
    if voters.all(|voter| voter == metrics.id) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|at| at.elapsed())
}

/// Probes the other voters. Any response from a node of this cluster counts.
async fn ask(shared: &Shared) -> Leaderless {
    let status = shared.status();
    let is_other =
        |member: &&Member| member.node != status.node && status.voters.contains(&member.node);
    let asked = status.members.iter().filter(is_other).map(async |member| {
        let calls = &shared.submitter.calls;
        let answer = calls.admit(member, shared.store_id, shared.found, ANSWER_TIMEOUT);
        let is_stranger = match answer.await {
            Ok(_) => return None,
            Err(refused) => is_of_another_cluster(&refused),
        };
        Some((is_stranger, member.clone()))
    });
    let missing: Vec<(bool, Member)> = join_all(asked).await.into_iter().flatten().collect();
    let answers = |node: &NodeId| missing.iter().all(|(_, member)| member.node != *node);
    let has_majority = is_quorum(&status.quorums, answers);
    let (strangers, silent): (Vec<_>, Vec<_>) = missing.into_iter().partition(|one| one.0);
    let members =
        |found: Vec<(bool, Member)>| found.into_iter().map(|(_, member)| member).collect();
    Leaderless {
        node: status.node,
        silent: members(silent),
        strangers: members(strangers),
        voters: status.voters.len(),
        has_majority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_nodes_are_named() {
        let member = |node: u64| Member {
            node: NodeId(node),
            peer_address: format!("n{node}:1"),
            api_address: String::new(),
        };
        let message = |silent: &[u64], voters| {
            let silent: Vec<Member> = silent.iter().copied().map(member).collect();
            let has_majority = 2 * (voters - silent.len()) > voters;
            let strangers = Vec::new();
            Leaderless {
                node: NodeId(1),
                silent,
                strangers,
                voters,
                has_majority,
            }
            .to_string()
        };
        assert_eq!(
            message(&[2, 3], 3),
            "node 2 at n2:1 and node 3 at n3:1 do not answer, and 2 of 3 voting members have to be reachable"
        );
        assert_eq!(
            message(&[2], 2),
            "node 2 at n2:1 does not answer, and 2 of 2 voting members have to be reachable"
        );
        assert!(message(&[2, 3, 4], 5).starts_with("node 2 at n2:1, node 3 at n3:1 and node 4"));
        assert!(message(&[2], 3).starts_with("a majority answers"));
        assert!(message(&[], 0).starts_with("the cluster is not founded yet"));
        let mut leaderless = Leaderless {
            node: NodeId(1),
            silent: vec![member(3)],
            strangers: vec![member(2)],
            voters: 3,
            has_majority: false,
        };
        assert_eq!(
            leaderless.to_string(),
            "node 2 at n2:1 is part of another cluster now, node 3 at n3:1 does not answer, and 2 of 3 voting members have to be reachable"
        );
        leaderless.strangers.clear();
        let message = leaderless.to_string();
        assert!(
            message.starts_with("node 3 at n3:1 does not answer, and while the membership changes")
        );
    }
}
