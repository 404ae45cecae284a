//! Ingests blocks of log lines from agents. It assigns each block its log group and stream, and stores it on two nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Item;
use quorate_core::ids::InstanceId;
use quorate_logstore::{BlockBuilder, Line, check_block};
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{Block, Shipment, Source};
use quorate_services::TaskRoles;
use quorate_services::logs::{LogDestination, MissingGroup, metric_filters};
use tokio::time::Instant;
use tonic::Status;

use super::{Monitor, unavailable};
use crate::entropy;

const COPIES: usize = 2;
const DESTINATIONS_MAX: usize = 50_000;
const CONSENSUS_WAIT: Duration = Duration::from_secs(5);

/// Caches each container's log destination, by instance, task and container. An entry is valid for one revision of the state's
/// table, which holds the groups, streams and policies.
pub(super) type Destinations = BTreeMap<(InstanceId, String, String), (u64, LogDestination)>;

impl Monitor {
    pub(super) async fn ingest(
        self: &Arc<Self>,
        instance: InstanceId,
        blocks: Vec<Block>,
    ) -> Result<(), Status> {
        let (mut stored, now_ms, mut is_current) = (Vec::new(), self.now_ms(), false);
        for mut block in blocks {
            let (header, claimed) =
                check_block(&block).map_err(|error| Status::invalid_argument(error.to_string()))?;
            let LogDestination { source, notice } = self
                .destination(instance, claimed, header.first_seq == 0, &mut is_current)
                .await?;
            let header = block.header.get_or_insert_default();
            if let Some(notice) = notice {
                let mut builder = BlockBuilder::default();
                builder.push(Line {
                    seq: header.first_seq,
                    time_ms: header.min_time_ms.saturating_sub(1),
                    is_stderr: true,
                    message: notice.as_bytes(),
                });
                stored.push(builder.finish(
                    Source {
                        id: !source.id,
                        ..source.clone()
                    },
                    now_ms,
                ));
            }
            (header.source, header.ingested_ms) = (Some(source), now_ms);
            stored.push(block);
        }
        self.store_new(stored).await
    }

    /// Resolves a block's log group and stream, and creates the group if needed. The destination's notice for the user is
    /// returned only for the first block, or when the group changes. `is_current` records that this shipment has passed a read
    /// barrier.
    async fn destination(
        &self,
        id: InstanceId,
        claimed: &Source,
        is_first: bool,
        is_current: &mut bool,
    ) -> Result<LogDestination, Status> {
        let key = (id, claimed.task.clone(), claimed.container.clone());
        let previous = self.destinations.lock().get(&key).cloned();
        let finish = |found: LogDestination| {
            let needs_delivery = is_first
                || previous
                    .as_ref()
                    .is_some_and(|(_, old)| old.source.group != found.source.group);
            LogDestination {
                notice: found.notice.filter(|_| needs_delivery),
                ..found
            }
        };
        if let Some((_, known)) = previous
            .as_ref()
            .filter(|(revision, _)| *revision == self.consensus.state().table().revision())
        {
            return Ok(finish(known.clone()));
        }
        let deadline = Instant::now() + CONSENSUS_WAIT;
        while Instant::now() < deadline {
            if !std::mem::replace(is_current, true) {
                self.consensus
                    .barrier(deadline)
                    .await
                    .map_err(unavailable)?;
            }
            let (state, request) = (self.consensus.state(), entropy::mint().request());
            let roles = TaskRoles {
                state: &state,
                arn_scope: &self.settings.arn_scope,
                now: self.consensus.clock().wall(),
            };
            let instance = state
                .instance(&id)
                .ok_or_else(|| unavailable("the instance is not registered"))?;
            match LogDestination::of(roles, instance, claimed, is_first, &request.to_string()) {
                Ok(destination) => {
                    let mut known = self.destinations.lock();
                    if known.len() >= DESTINATIONS_MAX {
                        known.clear();
                    }
                    known.insert(key, (state.table().revision(), destination.clone()));
                    return Ok(finish(destination));
                }
                // The command is rejected if another node has just created the group.
                Err(MissingGroup(command)) => drop(
                    self.consensus
                        .submit(
                            vec![Item {
                                request,
                                command: *command,
                                by: None,
                            }],
                            deadline,
                        )
                        .await
                        .map_err(unavailable)?,
                ),
            }
            *is_current = false;
        }
        Err(unavailable("the log group could not be created in time"))
    }

    /// Stores blocks, and then applies the metric filters to them.
    pub(super) async fn store_new(self: &Arc<Self>, blocks: Vec<Block>) -> Result<(), Status> {
        let filtered = metric_filters::exist(&self.consensus.state()).then(|| blocks.clone());
        self.replicate(blocks).await?;
        if let Some(blocks) = filtered {
            let this = Arc::clone(self);
            // The blocks are stored, so a failure must not make the sender repeat them.
            let _ = self
                .consensus
                .spawn_blocking(move || {
                    this.add_custom(metric_filters::samples(&this.consensus.state(), &blocks));
                })
                .await;
        }
        Ok(())
    }

    /// Stores blocks on two nodes, preferring this node. If a node fails, the next is tried.
    async fn replicate(self: &Arc<Self>, blocks: Vec<Block>) -> Result<(), Status> {
        let status = self.consensus.status();
        let spread = blocks
            .first()
            .and_then(|block| block.header.as_ref()?.source.as_ref())
            .map_or(0, |source| source.id);
        let mut members = status.members;
        members.sort_by_cached_key(|member| {
            (
                self.suspects.lock().contains(member.node),
                member.node != status.node,
                (spread ^ member.node.0).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            )
        });
        let (needed, request) = (
            COPIES.min(status.voters.len()).max(1),
            Kind::Append(Shipment {
                token: String::new(),
                blocks,
            }),
        );
        let (mut copies, mut failures, mut rest) = (0, Vec::new(), &members[..]);
        while copies < needed {
            let Some((next, later)) = rest.split_at_checked(needed - copies) else {
                ::metrics::counter!("quorate_logs_refused_total").increment(1);
                return Err(unavailable(format!(
                    "fewer than {needed} nodes take logs ({})",
                    failures.join("; ")
                )));
            };
            for (member, reply) in next.iter().zip(
                futures::future::join_all(
                    next.iter().map(|member| self.ask(member, request.clone())),
                )
                .await,
            ) {
                match reply {
                    Ok(_) => copies += 1,
                    Err(status) => {
                        failures.push(format!("node {}: {}", member.node, status.message()));
                    }
                }
            }
            rest = later;
        }
        Ok(())
    }
}
