//! Detects replica divergence. Nodes that applied the same entries must have the same digest. A node that a majority contradicts has a faulty disk,
//! memory or binary, and stops permanently.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::agreement::{self, DigestVerdict};
use quorate_core::ids::NodeId;
use quorate_core::snapshot::Digest;
use tokio::time::{MissedTickBehavior, interval};

use crate::leadership::StopReason;
use crate::membership::Member;
use crate::shared::Shared;
use crate::start_error::StartError;
use crate::storage::log_store::LogStore;

/// The catalogue key that marks this disk's state as diverged.
const CATALOGUE_KEY: &str = "wrong-state";

/// How often peers are asked for their digests until they answer: they may still be applying or computing.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Refuses a disk whose state was found to be wrong.
pub(crate) fn check(log: &LogStore) -> Result<(), StartError> {
    let found = log.catalogue_get(CATALOGUE_KEY);
    found.map_or(Ok(()), |why| {
        let why = String::from_utf8_lossy(&why).into_owned();
        Err(StartError::WrongState(why))
    })
}

/// The digests reported for one log index.
struct Round {
    index: u64,
    reported: BTreeMap<NodeId, Digest>,
    /// The nodes that need not be asked again.
    answered: BTreeSet<NodeId>,
    /// The result of the latest comparison.
    verdict: DigestVerdict,
    is_over: bool,
}

impl Round {
    fn begin(index: u64, me: NodeId, own: Digest) -> Self {
        Self {
            index,
            reported: BTreeMap::from([(me, own)]),
            answered: BTreeSet::from([me]),
            verdict: DigestVerdict::Equal,
            is_over: false,
        }
    }

    /// Queries the remaining nodes. Returns whether a majority contradicts this node's digest.
    async fn contradicts(&mut self, shared: &Shared) -> bool {
        let status = shared.status();
        self.ask(shared, &status.members).await;
        let mut members = status.members.iter();
        self.is_over = members.all(|member| self.answered.contains(&member.node));
        let verdict = agreement::compare_digests(&self.reported, &status.voters);
        if verdict != self.verdict {
            log_verdict(self.index, &self.reported, &verdict);
            self.verdict = verdict;
        }
        matches!(&self.verdict, DigestVerdict::Wrong(nodes) if nodes.contains(&shared.me.node))
    }

    /// Queries all nodes that have not answered, concurrently.
    async fn ask(&mut self, shared: &Shared, members: &[Member]) {
        let (index, calls) = (self.index, &shared.submitter.calls);
        let silent = members
            .iter()
            .filter(|member| !self.answered.contains(&member.node));
        let asked = silent.map(async |member| {
            let reply = calls.digest(member, index, ASK_EVERY).await;
            (member.node, reply)
        });
        for (node, reply) in join_all(asked).await {
            let Some(reply) = reply.ok().filter(|reply| !reply.digest.is_empty()) else {
                continue;
            };
            self.answered.insert(node);
            // Another release may serialize the same state differently, so its digest is not comparable.
            if reply.version == shared.config.version
                && let Ok(digest) = <[u8; 32]>::try_from(&reply.digest[..])
            {
                self.reported.insert(node, Digest(digest));
            }
        }
    }
}

fn log_verdict(index: u64, reported: &BTreeMap<NodeId, Digest>, verdict: &DigestVerdict) {
    match verdict {
        DigestVerdict::Equal => {}
        DigestVerdict::Wrong(nodes) => tracing::error!(
            index,
            ?nodes,
            "the state of these nodes differs from the majority's; they will stop, and must join again with empty disks and new ids"
        ),
        DigestVerdict::Undecided => tracing::error!(
            index,
            said = ?reported,
            "nodes that applied the same entries have different states, and no state has a majority, so it is not known yet which is wrong"
        ),
    }
}

/// Compares this node's digests with those of the others, until this node is found to be wrong; then it stops.
pub(crate) async fn compare(shared: &Shared) {
    let digests = shared.view.digests();
    let mut ticks = interval(ASK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut round: Option<Round> = None;
    loop {
        ticks.tick().await;
        let newest = digests.newest(shared.config.threads).await;
        let Ok(Some((index, own))) = newest else {
            continue;
        };
        let round = match &mut round {
            Some(round) if round.index == index => round,
            other => other.insert(Round::begin(index, shared.me.node, own)),
        };
        if !round.is_over && round.contradicts(shared).await {
            let reason = mark_diverged(shared, index).await;
            shared.stopped.send_replace(Some(reason));
            return;
        }
    }
}

/// Marks the data directory as diverged, so that it is never used again. Returns the reason for stopping.
async fn mark_diverged(shared: &Shared, index: u64) -> StopReason {
    let why = format!(
        "after entry {index}, the state of node {} differed from that of the majority",
        shared.me.node
    );
    tracing::error!(%why, "this node's state has diverged; stopping");
    let note = Some(why.clone().into());
    // The node stops even if this write fails. The divergence then has to be detected again after a restart.
    if let Err(error) = shared.log.catalogue_put(CATALOGUE_KEY, note).await {
        tracing::error!(%error, "the disk could not be marked as diverged");
    }
    StopReason::WrongState(why)
}
