//! Digests of the state, taken by all nodes at the same entries and compared: nodes that applied the same entries must have the same state. One
//! that most others contradict is wrong, by its disk, its memory or its program, and stops for good.
//!
//! A digest walks over the whole state. So it is taken rarely, and aside, of a clone that costs nothing; in between, nothing of this costs anything.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_core::agreement::{self, Verdict};
use quorate_core::ids::NodeId;
use quorate_core::snapshot::{self, Digest, Hashing};
use quorate_core::{Millis, State};
use tokio::time::{MissedTickBehavior, interval};

use crate::leadership::StopReason;
use crate::membership::Member;
use crate::node::Shared;
use crate::start::StartError;
use crate::storage::log_store::LogStore;
use crate::threads::Threads;

/// The catalogue's entry that says that the state on this disk is wrong.
const CATALOGUED: &str = "wrong-state";
/// Digests that a node remembers: a node that is behind by so many still finds out whether it is right.
const KEPT: usize = 8;
/// How often others are asked for theirs until they have answered: they may still be applying, or reckoning.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// This node's digests. Clones are the same.
#[derive(Clone)]
pub(crate) struct Digests {
    every_ms: u64,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    /// The state at the last mark, until its digest is taken.
    waiting: Option<State>,
    /// By the last entry in the state.
    taken: BTreeMap<u64, Digest>,
}

impl Digests {
    /// To be taken once in so much of the log's time.
    pub(crate) fn every(span: Duration) -> Self {
        Self {
            every_ms: u64::try_from(span.as_millis()).map_or(u64::MAX, |span| span.max(1)),
            known: Arc::default(),
        }
    }

    /// An entry of this time was applied to a state that had come to `before`, and made `state` of it.
    pub(crate) fn pass(&self, before: Millis, at: Millis, state: &State) {
        if agreement::is_mark(before, at, self.every_ms) {
            self.known.lock().waiting = Some(state.clone());
        }
    }

    /// What the state came to at `index`, if that is known.
    pub(crate) fn at(&self, index: u64) -> Option<Digest> {
        self.known.lock().taken.get(&index).copied()
    }

    /// Takes the digest that waits to be taken, and gives the newest.
    async fn newest(&self, threads: Threads) -> io::Result<Option<(u64, Digest)>> {
        let waiting = self.known.lock().waiting.take();
        if let Some(state) = waiting {
            let index = state.applied_index();
            let digest = take(state, threads).await?;
            let taken = &mut self.known.lock().taken;
            taken.insert(index, digest);
            if taken.len() > KEPT {
                taken.pop_first();
            }
        }
        let known = self.known.lock();
        Ok(known.taken.last_key_value().map(|(at, own)| (*at, *own)))
    }
}

/// [`State::digest`], aside and at a pace that holds up no write.
pub(crate) async fn take(state: State, threads: Threads) -> io::Result<Digest> {
    let taken = threads.spawn_blocking(move || {
        let mut hashing = Hashing::default();
        snapshot::write(&state, &mut threads.pace().hold(&mut hashing))?;
        Ok(hashing.finish())
    });
    taken.await?
}

/// Refuses a disk whose state was found to be wrong.
pub(crate) fn check(log: &LogStore) -> Result<(), StartError> {
    let found = log.catalogue_get(CATALOGUED);
    found.map_or(Ok(()), |why| {
        let why = String::from_utf8_lossy(&why).into_owned();
        Err(StartError::WrongState(why))
    })
}

/// What is said of the state at one entry.
struct Round {
    index: u64,
    said: BTreeMap<NodeId, Digest>,
    /// Who need not be asked again.
    answered: BTreeSet<NodeId>,
    /// What this node made of it last.
    verdict: Verdict,
    is_over: bool,
}

impl Round {
    fn begin(index: u64, me: NodeId, own: Digest) -> Self {
        Self {
            index,
            said: BTreeMap::from([(me, own)]),
            answered: BTreeSet::from([me]),
            verdict: Verdict::Equal,
            is_over: false,
        }
    }

    /// Asks on, and gives whether this node is wrong.
    async fn contradicts(&mut self, shared: &Shared) -> bool {
        let status = shared.status();
        self.ask(shared, &status.members).await;
        let mut members = status.members.iter();
        self.is_over = members.all(|member| self.answered.contains(&member.node));
        let verdict = agreement::judge(&self.said, &status.voters);
        if verdict != self.verdict {
            log_verdict(self.index, &self.said, &verdict);
            self.verdict = verdict;
        }
        matches!(&self.verdict, Verdict::Wrong(nodes) if nodes.contains(&shared.me.node))
    }

    /// Asks whoever has not answered, all at one time.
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
            // Another program may write the same state in other bytes.
            if reply.version == shared.config.version
                && let Ok(digest) = <[u8; 32]>::try_from(&reply.digest[..])
            {
                self.said.insert(node, Digest(digest));
            }
        }
    }
}

fn log_verdict(index: u64, said: &BTreeMap<NodeId, Digest>, verdict: &Verdict) {
    match verdict {
        Verdict::Equal => {}
        Verdict::Wrong(nodes) => tracing::error!(
            index,
            ?nodes,
            "the state of these nodes is not that of the majority; they stop, and have to join again with empty disks under new ids"
        ),
        Verdict::Undecided => tracing::error!(
            index,
            ?said,
            "nodes that applied the same entries have different states, and none a majority: nobody can tell yet which of them is wrong"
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
            let reason = give_up(shared, index).await;
            shared.stopped.send_replace(Some(reason));
            return;
        }
    }
}

/// Notes on disk that it is not to be used any more, and says why.
async fn give_up(shared: &Shared, index: u64) -> StopReason {
    let why = format!(
        "after entry {index} the state of node {} was not that of the majority",
        shared.me.node
    );
    tracing::error!(%why, "this node is wrong, and stops");
    let note = Some(why.clone().into());
    // The node stops either way; without the note it would have to be found out again.
    if let Err(error) = shared.log.catalogue_put(CATALOGUED, note).await {
        tracing::error!(%error, "the disk could not be marked as wrong");
    }
    StopReason::WrongState(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_digest_is_the_same_at_any_pace() {
        for threads in [Threads::Own(1), Threads::Shared] {
            let taken = take(State::default(), threads).await.unwrap();
            assert_eq!(taken, State::default().digest(), "{threads:?}");
        }
    }
}
