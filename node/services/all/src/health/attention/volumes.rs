//! Sticky volumes whose newest copy is in doubt, or whose backups are missing, failing or overdue.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::ClusterName;
use quorate_core::restoration::Restoration;
use quorate_core::state::VolumeBlock;
use quorate_services_base::context::Context;
use quorate_services_base::records::Resource as _;
use quorate_services_volumes::volumes::condition::condition;
use quorate_services_volumes::volumes::rows::Volume;
use quorate_services_volumes::volumes::users::Users;

use super::{Condition, Item, SubjectKind};

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let mut items = Vec::new();
    for (cluster, names) in names_by_cluster(cx) {
        let users = Users::of(cx.state, &cluster);
        for name in names {
            let has_run = cx
                .state
                .volume_holder(&cluster, name)
                .is_none_or(|it| it.sticky_volumes[name].has_data);
            let row = Volume::record(cx.state, &cluster, name)
                .ok()
                .filter(|_| has_run);
            let of_backups = row
                .map(|row| condition(cx, (&cluster, &users), name, &row))
                .filter(|it| it.needs_attention);
            let found = of_copies(cx, &cluster, name).or(of_backups);
            items.extend(found.map(|condition| {
                Item::new(SubjectKind::Volume, name, condition).in_cluster(&cluster)
            }));
        }
    }
    items
}

/// The volumes that are tied to an instance, lie on a disk, or have a row.
fn names_by_cluster<'a>(cx: &Context<'a>) -> BTreeMap<ClusterName, BTreeSet<&'a str>> {
    let on_instances = cx.state.instances().flat_map(|one| {
        let names = one
            .sticky_volumes
            .keys()
            .chain(one.volume_copies.iter().map(|it| &it.name));
        names.map(|name| (one.cluster.clone(), name.as_str()))
    });
    let in_rows = cx
        .state
        .table()
        .resources(Volume::KIND, "")
        .filter_map(|row| {
            let (cluster, name) = row.key.id.split_once('/')?;
            Some((cluster.parse().ok()?, name))
        });
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (cluster, name) in on_instances.chain(in_rows) {
        all.entry(cluster).or_default().insert(name);
    }
    all
}

/// Reports doubts about a volume's copies that remain after a restore. An outdated current copy is reported with its instance instead.
fn of_copies(cx: &Context<'_>, cluster: &ClusterName, name: &str) -> Option<Condition> {
    let restoration = Restoration::of(cx.state)?;
    if let Some(holder) = cx.state.volume_holder(cluster, name) {
        let doubt = cx
            .state
            .volume_doubt(cluster, name)
            .filter(|it| holder.is_reporting() && matches!(it, VolumeBlock::Unreported(..)))?;
        return Some(Condition::warning(
            "Copy not confirmed",
            format!("No new task starts with this volume. {doubt}"),
        ));
    }
    let unclaimed = cx.state.unclaimed_copies(cluster, name);
    let (instance, _) = unclaimed.iter().find(|(_, copy)| {
        copy.marked_epoch() > 0 && copy.last_used_at > Some(restoration.state_at)
    })?;
    Some(Condition::problem(
        "Unknown volume",
        format!(
            "Container instance {} has this volume, which is newer than the restored state. A task that has the volume keeps running, and is not managed or backed up. \
         Deploy its service again, and the service starts with this copy.",
            instance.id
        ),
    ))
}
