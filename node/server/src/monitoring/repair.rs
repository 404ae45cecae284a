//! After the members have changed, copies each block of logs that only this node has to another node.

use std::sync::Arc;
use std::time::Duration;

use quorate_logstore::{SegmentBlocks, Store};
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{BlockSpans, Shipment};
use quorate_raft::Member;
use quorate_services::logs::Retention;
use tokio::time::sleep;
use tonic::Status;

use super::{Monitor, unavailable};

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The pause after a failed repair. Repairs fail while a member is down or runs an older release.
const RETRY: Duration = Duration::from_secs(30);
/// The most blocks in one request to another node.
const SPANS_PER_CALL: usize = 4096;
/// The size of one batch of copied blocks. A pause follows each batch, because new logs and Raft have priority on the disk.
const SHIPMENT_BYTES: usize = 2 << 20;
const PAUSE: Duration = Duration::from_millis(50);

impl Monitor {
    pub(super) async fn repair_copies(self: &Arc<Self>) {
        let mut repaired_among = None;
        loop {
            sleep(CHECK_EVERY).await;
            let others = self.others();
            let ids: Vec<String> = others.iter().map(|one| one.node.to_string()).collect();
            let members = format!("{} {}", self.consensus.cluster_id(), ids.join(","));
            if others.is_empty()
                || self.store.get().is_none()
                || repaired_among.as_ref() == Some(&members)
            {
                continue;
            }
            match Box::pin(self.repair(&others, members.clone())).await {
                Ok(()) => repaired_among = Some(members),
                Err(status) => {
                    tracing::debug!(
                        why = status.message(),
                        "not all logs are known to have two copies"
                    );
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn repair(self: &Arc<Self>, others: &[Member], members: String) -> Result<(), Status> {
        let known = self.with_store(&self.scans, 0, |store, _| Ok(store.replicated_among()));
        if known.await?.as_ref() == Some(&members) {
            return Ok(());
        }
        // A state that is behind would lack groups, and their blocks would count as deleted.
        let deadline = tokio::time::Instant::now() + RETRY;
        self.consensus
            .barrier(deadline)
            .await
            .map_err(unavailable)?;
        let (mut position, mut copied) = (None, 0);
        loop {
            let next = self.with_store(&self.scans, 0, move |store: &Store, retention| {
                Ok(store.segment_after(position.as_deref(), &|source| retention.oldest_ms(source)))
            });
            let Some(segment) = next.await?.map(Arc::new) else {
                break;
            };
            position = Some(segment.path());
            let single = self.single_copies(&segment, others).await?;
            copied += single.len();
            self.copy(&segment, single, others).await?;
        }
        if copied > 0 {
            tracing::info!(
                blocks = copied,
                "logs that had lost a copy were copied again"
            );
        }
        let note = move |store: &Store, _: &Retention<'_>| store.note_replicated_among(&members);
        self.with_store(&self.scans, 0, note).await
    }

    /// The indexes, within `segment`, of the blocks that no other member has.
    async fn single_copies(
        self: &Arc<Self>,
        segment: &SegmentBlocks,
        others: &[Member],
    ) -> Result<Vec<usize>, Status> {
        let mut places: Vec<usize> = (0..segment.spans.len()).collect();
        for member in others {
            let mut held = Vec::new();
            for some in places.chunks(SPANS_PER_CALL) {
                let spans = some.iter().map(|place| segment.spans[*place]).collect();
                held.extend(
                    self.ask(member, Kind::Holds(BlockSpans { spans }))
                        .await?
                        .held,
                );
            }
            let mut held = held.into_iter();
            places.retain(|_| held.next() != Some(true));
        }
        Ok(places)
    }

    /// Copies to the newest member, which has the most room. Damaged blocks are left out.
    async fn copy(
        self: &Arc<Self>,
        segment: &Arc<SegmentBlocks>,
        mut places: Vec<usize>,
        others: &[Member],
    ) -> Result<(), Status> {
        let target = others.iter().max_by_key(|member| member.node);
        let target = target.ok_or_else(|| unavailable("there is no other node"))?;
        places.reverse();
        while !places.is_empty() {
            let segment = Arc::clone(segment);
            let read = self.with_store(&self.scans, 0, move |_, _| {
                let (mut blocks, mut bytes) = (Vec::new(), 0);
                while let Some(place) =
                    places.pop_if(|_| bytes < SHIPMENT_BYTES && blocks.len() < SPANS_PER_CALL)
                {
                    blocks.extend(
                        segment
                            .read(place)
                            .inspect(|block| bytes += block.payload.len()),
                    );
                }
                Ok((blocks, places))
            });
            let (blocks, rest) = read.await?;
            let token = String::new();
            self.ask(target, Kind::Append(Shipment { token, blocks }))
                .await?;
            places = rest;
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
