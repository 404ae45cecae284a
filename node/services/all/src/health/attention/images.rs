//! Attention items for images that cannot be pulled, and for a blob store that is nearly full or under-replicated.

use std::collections::BTreeSet;

use quorate_core::state::ServiceStatus;
use quorate_operations::project::UPLOADS_PREFIX;
use quorate_services_base::context::Context;
use quorate_services_base::quotas;
use quorate_services_base::shared_rows::blobs;
use quorate_services_images::ecr::names::ImageName;
use quorate_services_images::ecr::{rows, settings, summaries};

use super::{Condition, Item, SubjectKind};

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let (store, mut items) = (settings::store(cx, Default::default()), Vec::new());
    let mut add = |name: &str, status, detail: &str| {
        items.push(Item::new(
            SubjectKind::Image,
            name,
            Condition::problem(status, detail),
        ));
    };
    if store.bytes > store.quota_bytes / 10 * 9 {
        let (used, quota) = (store.bytes >> 20, store.quota_bytes >> 20);
        add(
            "blob store",
            "Nearly full",
            &format!(
                "The blob store holds {used} of {quota} MiB. Delete images, or raise the quota {}.",
                quotas::BLOB_MIB
            ),
        );
    }
    if store.blobs_short_of_copies > 0 {
        add(
            "blob store",
            "Too few copies",
            &format!(
                "{} blobs are on fewer than half of the nodes. If that lasts, check the nodes' disks and logs.",
                store.blobs_short_of_copies
            ),
        );
    }
    if store.blobs_missing > 0 {
        let has = |digest: &str| {
            cx.state
                .table()
                .read(digest)
                .is_some_and(|blob| blobs::is_available(cx.state, &blob))
        };
        for name in summaries::incomplete_images(cx.state, has) {
            let detail = if name.starts_with(UPLOADS_PREFIX) {
                "No node has all of these uploaded files. Run `quorate up` in the project's directory to upload them again."
            } else {
                "No node has all of the image's content. Push the image again, or delete it."
            };
            add(&name, "Missing", detail);
        }
    }
    for name in absent_images(cx) {
        add(
            name,
            "Not found",
            "A service uses this image, and cannot start tasks without it. Push the image, or deploy another image.",
        );
    }
    items
}

/// The images that a service would pull from this registry for its next task, and that the registry lacks.
fn absent_images<'a>(cx: &Context<'a>) -> BTreeSet<&'a str> {
    let (state, mut absent) = (cx.state, BTreeSet::new());
    let services = state
        .services()
        .filter(|it| it.status == ServiceStatus::Active);
    for revision in services.filter_map(|it| state.revision(it.primary()?.id)) {
        let digests = state.image_digests_of_revision(revision);
        for container in state
            .definition(&revision.spec.definition)
            .into_iter()
            .flat_map(|it| &it.spec.containers)
        {
            let pinned = digests.get(&container.name);
            if let Some(name) = ImageName::in_registry(state, cx.arn_scope, &container.image)
                && rows::image(
                    state,
                    name.repository,
                    pinned.map_or(name.reference, String::as_str),
                )
                .is_none()
            {
                absent.insert(container.image.as_str());
            }
        }
    }
    absent
}
