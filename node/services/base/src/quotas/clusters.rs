//! The share of each cluster, so that no team can exhaust the nodes' memory or a quota that other teams need.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_core::table::{Transaction, stored_bytes};
use quorate_core::{Command, State};

use super::{CLUSTER_MIB, entry, error_kind, limit, used};
use crate::context::Intent;
use crate::ownership;

/// A row may always grow by this much, because deleting a resource can begin with a note in its row.
const FREE_GROWTH_BYTES: usize = 512;

/// Rejects a write that would exceed a cluster's share. What the write creates must already have its owner.
pub fn check_shares(state: &State, intent: &Intent) -> Result<(), Exception> {
    match intent {
        Intent::Change(Command::RegisterDefinition {
            family,
            document,
            tags,
            owner,
            ..
        }) => {
            let owner = owner
                .clone()
                .or_else(|| ownership::of_family(state, family));
            owner.map_or(Ok(()), |it| {
                check_count_share(state, &it, "ecs:task-definition", || {
                    let owners = state
                        .definitions()
                        .map(|one| ownership::of_family(state, &one.id.family));
                    owners.filter(|owner| owner.as_ref() == Some(&it)).count()
                })?;
                check_bytes(
                    state,
                    &it,
                    stored_bytes(document, tags),
                    "ecs:task-definition",
                )
            })
        }
        Intent::Change(Command::Transact(transaction)) => check_rows(state, transaction),
        Intent::Change(Command::CreateService(new)) => {
            let cluster = &new.key.cluster;
            check_count_share(state, cluster, "ecs:service", || {
                state.services_in(cluster).count()
            })
        }
        Intent::Change(Command::RegisterInstance(new)) if !new.returning => {
            check_count_share(state, &new.cluster, "ecs:container-instance", || {
                state.instances_in(&new.cluster).count()
            })
        }
        _ => Ok(()),
    }
}

fn check_rows(state: &State, transaction: &Transaction) -> Result<(), Exception> {
    let table = state.table();
    let mut added = BTreeMap::<(&ClusterName, &str), (usize, usize)>::new();
    let puts = transaction.puts.iter();
    let new_owners =
        BTreeMap::from_iter(puts.filter_map(|(key, it)| Some((key, it.owner.as_ref()?))));
    for (key, value) in &transaction.puts {
        let resource = key.charged_resource();
        let Some(owner) = table
            .owner(&resource)
            .or(new_owners.get(&resource).copied())
        else {
            continue;
        };
        let old = table.get(key);
        let old_bytes = old.map_or(0, |it| {
            stored_bytes(&it.value.body, &it.value.tags) + FREE_GROWTH_BYTES
        });
        let (count, bytes) = added.entry((owner, &key.kind)).or_default();
        *count += usize::from(old.is_none() && key.part.is_empty());
        *bytes += stored_bytes(&value.body, &value.tags).saturating_sub(old_bytes);
    }
    added
        .into_iter()
        .try_for_each(|((owner, kind), (count, bytes))| {
            if count > 0 {
                check_count_share(state, owner, kind, || table.count_of(owner, kind))?;
            }
            check_bytes(state, owner, bytes, kind)
        })
}

/// Rejects further tasks outside a service. Services start tasks whatever the quota is, so another cluster's tasks count only up to
/// that cluster's share.
pub(super) fn check_tasks(
    state: &State,
    cluster: &ClusterName,
    count: usize,
) -> Result<(), Exception> {
    const KIND: &str = "ecs:task";
    let half = limit(state, KIND) / 2;
    if used(state, KIND) + count <= half {
        return Ok(());
    }
    let held = state.tasks_in(cluster).count();
    let others = state.clusters().filter(|it| it.name != *cluster);
    let used = held
        + others
            .map(|it| state.tasks_in(&it.name).take(half).count())
            .sum::<usize>();
    super::check_count(state, KIND, used + count)?;
    check_share_of(state, cluster, KIND, used, || held)
}

/// Where there are several clusters, one gets another resource of a kind only while it has fewer than are free.
pub(crate) fn check_count_share(
    state: &State,
    owner: &ClusterName,
    kind: &str,
    held: impl FnOnce() -> usize,
) -> Result<(), Exception> {
    check_share_of(state, owner, kind, used(state, kind), held)
}

fn check_share_of(
    state: &State,
    owner: &ClusterName,
    kind: &str,
    used: usize,
    held: impl FnOnce() -> usize,
) -> Result<(), Exception> {
    let quota = limit(state, kind);
    let free = quota.saturating_sub(used);
    if used < free || state.clusters().nth(1).is_none() {
        return Ok(());
    }
    let held = held();
    if held < free {
        return Ok(());
    }
    Err(Exception::new(
        error_kind(kind),
        format!(
            "The cluster {owner} has {held} of the quota of {quota} for {kind}, and the remaining {free} are kept for other clusters. An administrator can raise it: quorate quota set {} NUMBER",
            entry(kind).0
        ),
    ))
}

fn check_bytes(
    state: &State,
    owner: &ClusterName,
    added: usize,
    kind: &str,
) -> Result<(), Exception> {
    let mib = limit(state, CLUSTER_MIB);
    if added == 0 || state.table().bytes_of(owner) + added <= mib.saturating_mul(1 << 20) {
        return Ok(());
    }
    Err(Exception::new(
        error_kind(kind),
        format!(
            "The resources of the cluster {owner} would exceed their quota of {mib} MiB. Delete old revisions of task definitions, or secrets. An administrator can raise it: quorate quota set {CLUSTER_MIB} NUMBER"
        ),
    ))
}

/// The usage of the cluster that has stored the most.
pub(super) fn largest_mib(state: &State) -> usize {
    let each = state.clusters().map(|it| state.table().bytes_of(&it.name));
    each.max().unwrap_or(0).div_ceil(1 << 20)
}
