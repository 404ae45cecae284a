//! How a node finds its place: it is admitted with the disk it has, founds the cluster where there is none, and makes itself known. And how it
//! finds out that it has none any more.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::Member;
use super::admission::{self, Asking, Found};
use super::watermarks::Kept;
use crate::config::TICK;
use crate::election;
use crate::leadership::StopReason;
use crate::shared::Shared;

/// Pause before those are asked again whom this node could not wait for.
const ASK_LATE: Duration = Duration::from_secs(1);
/// A node to which no leader has spoken for so long asks whether it is a member still: who was removed hears nothing more.
const FORSAKEN_AFTER: Duration = Duration::from_secs(3);

/// Takes part as soon as that is safe, then hears the rest out. `has_begun`: this node took part before, or was let in. `others` are asked.
pub(crate) async fn join(
    shared: &Shared,
    has_begun: bool,
    others: Vec<Member>,
) -> Result<(), StopReason> {
    let mut asking = Asking::of(shared, shared.found, others.clone());
    if has_begun {
        asking.check_remembered()?;
        asking.once().await?;
        asking.check_followed(&shared.found).await?;
    } else {
        if others.is_empty() && !shared.config.is_new_cluster {
            wait_for_earlier_members(shared).await?;
        }
        let found = asking.until_enough().await?;
        asking.check_realm(&shared.config.realm)?;
        if found == Found::New {
            found_cluster(shared).await?;
        }
    }
    shared.admitted_by.lock().extend(asking.answered());
    shared.gate.open();
    let timers = election::run(&shared.raft, shared.me.node.0, shared.config.timing());
    tokio::try_join!(
        timers.map(Ok),
        record(shared),
        hear_the_rest(shared, asking, has_begun),
        notice_removal(shared, &others)
    )
    .map(drop)
}

/// A sole founder with an empty disk has nobody to ask. If it founded a cluster before, the nodes that joined it call soon, and
/// `transport::store_check` stops it.
async fn wait_for_earlier_members(shared: &Shared) -> Result<(), StopReason> {
    sleep(shared.config.timing().members_call_within()).await;
    shared.stopped.borrow().clone().map_or(Ok(()), Err)
}

/// Keeps this node's record true. One check at the start is not enough: the state here may lack a record that the previous process proposed, with
/// another version or address.
async fn record(shared: &Shared) -> Result<(), StopReason> {
    let Shared {
        config,
        me,
        store_id,
        submitter,
        ..
    } = shared;
    let program = (&*config.version, config.knows);
    let record = || admission::record(&shared.view, submitter, me, *store_id, program);
    record().await?;
    if !shared.log.identity().initialized {
        let marked = shared.log.mark_initialized().await;
        marked.map_err(|error| StopReason::Failed(error.to_string()))?;
    }
    loop {
        sleep(TICK).await;
        record().await?;
    }
}

/// Whoever was down when this node started may know what it has lost, and has to hear where it is.
async fn hear_the_rest(
    shared: &Shared,
    mut asking: Asking<'_>,
    has_begun: bool,
) -> Result<(), StopReason> {
    while !asking.is_done() {
        sleep(ASK_LATE).await;
        let answered = asking.once().await?;
        if has_begun && !answered.is_empty() {
            let snapshot = shared.raft.metrics().borrow_watched().snapshot;
            let now = Kept::on(&shared.log).with_snapshot(snapshot);
            asking.check_followed(&now).await?;
        }
        shared.admitted_by.lock().extend(answered);
    }
    Ok(())
}

/// Ends when this node is no member any more, and only then. `known` are asked where the log has named no members yet.
async fn notice_removal(shared: &Shared, known: &[Member]) -> Result<(), StopReason> {
    loop {
        sleep(ASK_LATE).await;
        let hears_nothing = shared.heard_leader.lock().elapsed() > FORSAKEN_AFTER;
        let is_forsaken = hears_nothing && !shared.leadership.borrow().is_me;
        // Who led when it was removed, and did not hear of it, goes on taking itself for the leader.
        if !is_forsaken && shared.leaderless.borrow().is_none() {
            continue;
        }
        let mut others = shared.status().members;
        if others.is_empty() {
            others = known.to_vec();
        }
        others.retain(|member| member.node != shared.me.node);
        let mut asking = Asking::of(shared, Kept::on(&shared.log), others);
        if let Err(removed @ StopReason::Removed(_)) = asking.once().await {
            return Err(removed);
        }
    }
}

/// Founds the cluster. Every first node does so with the same members; together that is one cluster.
async fn found_cluster(shared: &Shared) -> Result<(), StopReason> {
    let members: BTreeMap<_, _> = shared.config.members.iter().map(Member::as_raft).collect();
    match shared.raft.initialize(members).await {
        Ok(()) => Ok(()),
        Err(error) => match error.into_api_error() {
            // Another node was faster: its log or its vote came in between.
            Some(refused) => {
                tracing::debug!(%refused, "the cluster has begun");
                Ok(())
            }
            None => Err(StopReason::Failed(
                "raft ended while the cluster was founded".to_owned(),
            )),
        },
    }
}
