//! Several nodes in one process, connected over loopback: the guarantees of [`super::Consensus`], with both log engines.

mod cluster;
mod digests;
mod election;
mod failover;
mod files;
mod fitness;
mod forwarding;
mod large;
mod membership;
mod recovery;
mod serving;
mod shared;
mod snapshots;
mod versions;
