//! Joins the cluster at startup. The node passes the admission check, founds the cluster if none exists, and records itself in
//! the state. It then watches for its own removal.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::Member;
use super::admission::{self, AdmissionCheck, ClusterPresence};
use super::watermarks::Watermarks;
use crate::config::TICK;
use crate::election;
use crate::leadership::StopReason;
use crate::shared::Shared;

/// The pause before peers that this node could not wait for are queried again.
const ASK_LATE: Duration = Duration::from_secs(1);
/// After this long without a message from a leader, a node asks whether it is still a member. Leaders send nothing to a removed node.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);

/// Joins Raft as soon as that is safe, then collects the remaining responses from `others`. `is_initialized` is true if this node
/// was already a member or has been admitted.
pub(crate) async fn join(
    shared: &Shared,
    is_initialized: bool,
    others: Vec<Member>,
) -> Result<(), StopReason> {
    let mut admission_check = AdmissionCheck::of(shared, shared.found, others.clone());
    if is_initialized {
        admission_check.check_remembered()?;
        if others.is_empty() {
            admission::check_not_a_clone(shared).await?;
        }
        admission_check.once().await?;
        admission_check.check_followed(&shared.found).await?;
    } else {
        if others.is_empty() && !shared.config.is_new_cluster {
            wait_for_earlier_members(shared).await?;
        }
        let found = admission_check.until_enough().await?;
        admission_check.check_arn_scope(&shared.config.realm)?;
        if found == ClusterPresence::New {
            found_cluster(shared).await?;
        }
    }
    shared.admitted_by.lock().extend(admission_check.answered());
    shared.gate.open();
    let timers = election::run(&shared.raft, shared.me.node.0, shared.config.timing());
    tokio::try_join!(
        timers.map(Ok),
        record(shared),
        collect_late_answers(shared, admission_check, is_initialized),
        notice_removal(shared, &others)
    )
    .map(drop)
}

/// A sole founder with an empty disk has no peer to query. If it founded a cluster before, the nodes that joined it call soon, and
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

/// Keeps querying the peers that were down at startup. They may know that this node has lost data, and they need its address.
async fn collect_late_answers(
    shared: &Shared,
    mut admission_check: AdmissionCheck<'_>,
    is_initialized: bool,
) -> Result<(), StopReason> {
    while !admission_check.is_done() {
        sleep(ASK_LATE).await;
        let answered = admission_check.once().await?;
        if is_initialized && !answered.is_empty() {
            let snapshot = shared.raft.metrics().borrow_watched().snapshot;
            let now = Watermarks::on(&shared.log).with_snapshot(snapshot);
            admission_check.check_followed(&now).await?;
        }
        shared.admitted_by.lock().extend(answered);
    }
    Ok(())
}

/// Returns only when this node has been removed. If the log lists no members yet, the nodes in `known` are queried.
async fn notice_removal(shared: &Shared, known: &[Member]) -> Result<(), StopReason> {
    loop {
        sleep(ASK_LATE).await;
        let hears_nothing = shared.last_leader_contact.lock().elapsed() > ABANDONED_AFTER;
        let is_abandoned = hears_nothing && !shared.leadership.borrow().is_me;
        // A leader that was removed, and has not learnt of it, still considers itself the leader.
        if !is_abandoned && shared.leaderless.borrow().is_none() {
            continue;
        }
        let mut others = shared.status().members;
        if others.is_empty() {
            others = known.to_vec();
        }
        others.retain(|member| member.node != shared.me.node);
        let mut admission_check = AdmissionCheck::of(shared, Watermarks::on(&shared.log), others);
        if let Err(removed @ StopReason::Removed(_)) = admission_check.once().await {
            return Err(removed);
        }
    }
}

/// Initializes Raft. Every founder does so with the same members, which results in a single cluster.
async fn found_cluster(shared: &Shared) -> Result<(), StopReason> {
    let members: BTreeMap<_, _> = shared.config.members.iter().map(Member::as_raft).collect();
    match shared.raft.initialize(members).await {
        Ok(()) => Ok(()),
        Err(error) => match error.into_api_error() {
            // Another founder was faster, and this node has already received its entries or its vote request.
            Some(refused) => {
                tracing::debug!(%refused, "the cluster was founded");
                Ok(())
            }
            None => Err(StopReason::Failed(
                "Raft stopped while the cluster was being founded".to_owned(),
            )),
        },
    }
}
