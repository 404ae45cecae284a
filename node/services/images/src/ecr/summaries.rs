//! Repositories and images as the CLI and the console list them.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::State;
use quorate_operations::admin;
use quorate_operations::admin::ListImageSummaries;
use quorate_services_base::access::{Need, check};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use serde::de::IgnoredAny;

use super::access::need;
use super::names::amazon_host;
use super::rows::{self, Image, Repository};
use super::usage::Usage;

/// ListRepositorySummaries: lists the repositories that the caller may describe.
pub fn repositories(
    cx: &Context<'_>,
    _: IgnoredAny,
    paging: &Paging,
) -> Result<admin::RepositoryList, Exception> {
    let visible = Record::<Repository>::list(cx.state, "").filter(|it| {
        check(
            cx,
            need(cx.state, cx.arn_scope, "ecr:DescribeRepositories", it.id()),
        )
        .is_ok()
    });
    let page = paging.page(Order::Ascending, visible, |it| it.id().to_owned())?;
    let summary = |Record { key, data, .. }: Record<Repository>| {
        let not_applied = [
            (data.scan_on_push, "scanOnPush"),
            (
                data.encryption.encryption_type != "AES256",
                "encryptionConfiguration",
            ),
        ];
        admin::RepositorySummary {
            uri: format!("{}/{}", amazon_host(cx.arn_scope), key.id),
            image_count: rows::image_count(cx.state, &key.id),
            name: key.id,
            tag_mutability: data.mutability,
            has_lifecycle_policy: data.lifecycle_policy.is_some(),
            not_applied: not_applied
                .iter()
                .filter(|it| it.0)
                .map(|it| it.1.to_owned())
                .collect(),
        }
    };
    Ok(admin::RepositoryList {
        repositories: page.items.into_iter().map(summary).collect(),
        next_token: page.next_token,
    })
}

/// ListImageSummaries: lists images, newest first. Only a caller who may describe every service sees what uses each image.
pub fn images(
    cx: &Context<'_>,
    request: ListImageSummaries,
    paging: &Paging,
) -> Result<admin::ImageList, Exception> {
    let repository = rows::repository(cx, None, &request.repository_name)?;
    let mut images: Vec<Record<Image>> = rows::all(cx.state, repository.id()).collect();
    let position = |it: &Record<Image>| format!("{:020}{}", it.data.pushed_at.0, it.data.digest);
    images.sort_by_cached_key(position);
    let page = paging.page(Order::Descending, images.into_iter().rev(), position)?;
    let (usage, may_see) = (
        Usage::of(cx),
        check(cx, Need::new("ecs:DescribeServices", "*")).is_ok(),
    );
    let summary = |image: Record<Image>| {
        let users = usage.users(&image).map(|user| {
            if may_see {
                user
            } else {
                user.rsplit_once(' ').map_or("", |it| it.0)
            }
            .to_owned()
        });
        admin::ImageSummary {
            used_by: users
                .chain(
                    image
                        .parent(cx.state)
                        .map(|index| format!("index {index:.19}")),
                )
                .collect(),
            tags: image.tag_names(cx.state),
            status: if image.is_complete(cx.state) {
                "AVAILABLE"
            } else {
                "MISSING"
            }
            .to_owned(),
            bytes: image.data.bytes,
            pushed_at: image.data.pushed_at.as_epoch_seconds(),
            repository: image.key.id,
            digest: image.key.part,
        }
    };
    Ok(admin::ImageList {
        images: page.items.into_iter().map(summary).collect(),
        next_token: page.next_token,
    })
}

/// The images that need a blob for which `has` is false, as `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
pub fn incomplete_images(state: &State, has: impl Fn(&str) -> bool) -> Vec<String> {
    let images =
        Record::<Repository>::list(state, "").flat_map(|it| rows::all::<Image>(state, it.id()));
    let name = |image: Record<Image>| match image.tag_names(state).first() {
        Some(tag) => format!("{}:{tag}", image.id()),
        None => format!("{}@{}", image.id(), image.data.digest),
    };
    images
        .filter(|it| !it.has_all(state, &has))
        .map(name)
        .collect()
}
