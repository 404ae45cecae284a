//! Piggybacks a new commit index on the next entries, if they follow soon.
//!
//! A commit notice is an append without entries. It costs both nodes a dozen wake-ups just when the write's response is being
//! sent. With one caller writing in a loop, notices would be a third of all messages. A notice is never delayed if a read on the
//! follower is waiting for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, Fuse};
use futures::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::types::{NodeId, Types};

/// How long a notice waits for entries. A caller in the same network writes again within this time, and the delay does not matter
/// to agents.
const LINGER: Duration = Duration::from_millis(2);

type Append = AppendEntriesRequest<Types>;

/// The highest read index that this leader has given each follower. Reads on the follower wait until it learns that this index is
/// committed. Clones share the table.
#[derive(Clone, Default)]
pub(crate) struct AwaitedCommits(Arc<Mutex<BTreeMap<NodeId, watch::Sender<u64>>>>);

impl AwaitedCommits {
    /// Records that reads on `node` are waiting for `index`.
    pub(super) fn raise(&self, node: NodeId, index: u64) {
        if let Some(awaited) = self.0.lock().get(&node) {
            awaited.send_if_modified(|known| {
                let is_higher = index > *known;
                *known = index.max(*known);
                is_higher
            });
        }
    }

    /// Watches the index that reads on `node` are waiting for.
    pub(super) fn at(&self, node: NodeId) -> watch::Receiver<u64> {
        self.0.lock().entry(node).or_default().subscribe()
    }
}

/// Drops each commit notice that is followed by another append within [`LINGER`]. The later append carries the commit index, and
/// one response covers both.
pub(super) fn coalesce_notices<S>(
    appends: S,
    awaited: watch::Receiver<u64>,
) -> BoxStream<'static, Append>
where
    S: Stream<Item = Append> + Send + Unpin + 'static,
{
    let outbox = Outbox {
        appends: appends.fuse(),
        awaited,
        sent_commit: None,
    };
    let appends = stream::unfold(outbox, |mut outbox| async move {
        Some((outbox.next().await?, outbox))
    });
    appends.boxed()
}

struct Outbox<S> {
    appends: Fuse<S>,
    awaited: watch::Receiver<u64>,
    /// The commit index that was sent last. None before the first append of a stream, which never waits: it may be a heartbeat, or a probe.
    sent_commit: Option<u64>,
}

impl<S: Stream<Item = Append> + Unpin> Outbox<S> {
    async fn next(&mut self) -> Option<Append> {
        let mut append = self.appends.next().await?;
        if append.entries.is_empty()
            && let Some(sent_commit) = self.sent_commit
        {
            tokio::select! {
                biased;
                next = self.appends.next() => append = next.unwrap_or(append),
                _ = self.awaited.wait_for(|awaited| *awaited > sent_commit) => {}
                () = sleep(LINGER) => {}
            }
        }
        self.sent_commit = append.leader_commit.map(|id| id.index);
        Some(append)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use openraft::entry::RaftEntry;
    use tokio::sync::mpsc;
    use tokio::time::Instant;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;
    use crate::types::{Command, Entry, LogId, Payload, Vote};

    const AT_ONCE: Duration = Duration::ZERO;
    const SOON: Duration = Duration::from_millis(1);

    /// An append with the commit index `committed` and the given number of entries.
    fn append(committed: u64, entries: u64) -> Append {
        let id = |index| LogId::new_term_index(1, index);
        let entry = |index| Entry::new(id(index), Payload::Normal(Command(Bytes::new())));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(committed)),
            entries: (committed + 1..=committed + entries).map(entry).collect(),
            leader_commit: Some(id(committed)),
        }
    }

    /// Returns the next append's commit index, its number of entries, and its delay on tokio's paused clock.
    async fn next(appends: &mut BoxStream<'static, Append>) -> (u64, usize, Duration) {
        let begun = Instant::now();
        let append = appends.next().await.unwrap();
        let committed = append.leader_commit.unwrap().index();
        (committed, append.entries.len(), begun.elapsed())
    }

    /// A stream to node 2, which knows that entry 1 is committed.
    async fn begun(awaited: &AwaitedCommits) -> (mpsc::Sender<Append>, BoxStream<'static, Append>) {
        let (sender, receiver) = mpsc::channel(8);
        let mut appends = coalesce_notices(ReceiverStream::new(receiver), awaited.at(2));
        sender.send(append(1, 0)).await.unwrap();
        assert_eq!(next(&mut appends).await, (1, 0, AT_ONCE), "a heartbeat");
        (sender, appends)
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_goes_with_entries_that_come_soon_and_else_by_itself() {
        let awaited = AwaitedCommits::default();
        let (sender, mut appends) = begun(&awaited).await;
        sender.send(append(2, 0)).await.unwrap();
        let (sent, ()) = tokio::join!(next(&mut appends), async {
            sleep(SOON).await;
            sender.send(append(2, 3)).await.unwrap();
        });
        assert_eq!(sent, (2, 3, SOON), "both in one");

        sender.send(append(5, 0)).await.unwrap();
        assert_eq!(next(&mut appends).await, (5, 0, LINGER));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_and_the_last_notice_are_neither_delayed_nor_lost() {
        let awaited = AwaitedCommits::default();
        let (sender, mut appends) = begun(&awaited).await;
        let all = [(1, 1), (2, 1), (3, 0)];
        for (committed, entries) in all {
            sender.send(append(committed, entries)).await.unwrap();
        }
        drop(sender);
        for (committed, entries) in all {
            let wanted = (committed, entries as usize, AT_ONCE);
            assert_eq!(next(&mut appends).await, wanted);
        }
        assert!(appends.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_that_a_read_waits_for_is_not_held_back() {
        let awaited = AwaitedCommits::default();
        let (sender, mut appends) = begun(&awaited).await;
        awaited.raise(2, 2);
        sender.send(append(2, 0)).await.unwrap();
        assert_eq!(next(&mut appends).await, (2, 0, AT_ONCE));

        sender.send(append(3, 0)).await.unwrap();
        let (sent, ()) = tokio::join!(next(&mut appends), async {
            sleep(SOON).await;
            awaited.raise(2, 3);
        });
        assert_eq!(sent, (3, 0, SOON), "the read came second");

        let _other = awaited.at(3);
        awaited.raise(3, 4);
        sender.send(append(4, 0)).await.unwrap();
        assert_eq!(next(&mut appends).await, (4, 0, LINGER), "another's read");
    }
}
