//! Sticky volumes whose backups are missing, failing or overdue.

use std::collections::BTreeMap;

use super::{Item, Kind};
use crate::context::Context;
use crate::volumes::describe::condition;
use crate::volumes::rows::Volume;
use crate::volumes::users::Users;

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let mut users = BTreeMap::new();
    let all = cx.state.instances().flat_map(|holder| {
        holder
            .sticky_volumes
            .iter()
            .filter(|(_, it)| it.has_data)
            .map(|(name, _)| (&holder.cluster, name))
    });
    let items = all.filter_map(|(cluster, name)| {
        let users = users
            .entry(cluster)
            .or_insert_with(|| Users::of(cx.state, cluster));
        let condition = condition(
            cx,
            users,
            name,
            &Volume::record(cx.state, cluster, name).ok()?,
        );
        condition
            .needs_attention
            .then(|| Item::new(Kind::Volume, name, condition).in_cluster(cluster))
    });
    items.collect()
}
