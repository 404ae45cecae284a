//! Lists the running experiments, so that nobody takes an injected fault for a real failure.

use std::collections::BTreeSet;

use quorate_services_base::context::Context;

use super::{Condition, Item, SubjectKind, span};
use crate::fis::rows;

/// A notice while the safety lever is engaged. It is no item, because an engaged lever is not a failure.
pub(super) fn hints(cx: &Context<'_>) -> Vec<String> {
    let control = rows::Control::of(cx.state);
    Vec::from_iter(control.data.is_engaged.then(|| {
        "The FIS safety lever is engaged, so no experiment or chaos test can start. To see why: aws fis get-safety-lever --id default".to_owned()
    }))
}

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let mut items = Vec::new();
    for record in rows::running(cx.state) {
        for cluster in BTreeSet::from_iter(record.data.resources().map(|it| &it.cluster)) {
            let names = record
                .data
                .resources()
                .filter(|it| it.cluster == *cluster)
                .map(|it| match (&it.service, it.task) {
                    (Some(key), _) => format!("the service {}", key.name),
                    (None, Some(_)) => "standalone tasks".to_owned(),
                    (None, None) => "the cluster's instances".to_owned(),
                });
            let detail = format!(
                "It began {} ago, and injects faults into {}. To end all experiments: quorate chaos stop",
                span(cx.now.since_ms(record.data.created_at)),
                Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
            );
            items.push(
                Item::new(
                    SubjectKind::Experiment,
                    record.id(),
                    Condition::warning("Injecting faults", detail),
                )
                .in_cluster(cluster),
            );
        }
    }
    items
}
