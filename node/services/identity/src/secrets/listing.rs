//! ListSecrets and ListSecretVersionIds.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_services_base::access::Need;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Record, refuse_members};

use super::rows::SecretRecord as _;
use super::rows::{Secret, Version};
use super::types::*;

pub(super) fn secrets(
    cx: &Context<'_>,
    request: ListSecretsRequest,
    paging: &Paging,
) -> Result<ListSecretsResponse, Exception> {
    let sort_by = request.sort_by.as_deref();
    refuse_members(&[(
        "SortBy last-accessed-date",
        sort_by == Some("last-accessed-date"),
    )])?;
    let key = |secret: &Record<Secret>| {
        let time = match sort_by {
            Some("name") => 0,
            Some("last-changed-date") => secret.data.changed_at.0,
            _ => secret.data.created_at.0,
        };
        format!("{time:020} {}", secret.id())
    };
    let is_descending = request.sort_order.as_deref() == Some("desc");
    let all: Box<dyn DoubleEndedIterator<Item = Record<Secret>>> =
        if matches!(sort_by, Some("name" | "last-changed-date")) {
            let mut all = Vec::from_iter(Record::list(cx.state, ""));
            all.sort_by_cached_key(key);
            Box::new(all.into_iter())
        } else {
            let (from, until) = match paging
                .last_key()
                .split_once(' ')
                .and_then(|(time, _)| time.parse::<u64>().ok())
            {
                Some(last) if is_descending => (0, last + 1),
                last => (last.unwrap_or(0), u64::MAX),
            };
            Box::new(
                cx.state
                    .table()
                    .secrets_created(Millis(from), Millis(until))
                    .filter_map(Record::of),
            )
        };
    let shows = quorate_services_base::ownership::list_filter(cx);
    let all = all
        .filter(|secret| shows(&|| to_describe(cx, secret.id())))
        .filter(|secret| {
            secret.data.deleted_at.is_none() || request.include_planned_deletion == Some(true)
        })
        .filter(|secret| request.filters.iter().all(|filter| passes(secret, filter)));
    let page = if is_descending {
        paging.page(Order::Descending, all.rev(), key)?
    } else {
        paging.page(Order::Ascending, all, key)?
    };
    let entries = page.items.into_iter().map(|secret| SecretListEntry {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        tags: secret.shown_tags(),
        secret_versions_to_stages: secret.data.stages_by_version(),
        created_date: Some(secret.data.created_at.as_epoch_seconds()),
        last_changed_date: Some(secret.data.changed_at.as_epoch_seconds()),
        deleted_date: secret.data.deleted_at.map(|at| at.as_epoch_seconds()),
        description: secret.data.description,
        kms_key_id: secret.data.kms_key_id,
        ..Default::default()
    });
    Ok(ListSecretsResponse {
        secret_list: entries.collect(),
        next_token: page.next_token,
    })
}

fn to_describe(cx: &Context<'_>, name: &str) -> Need {
    let action = "secretsmanager:DescribeSecret".to_owned();
    super::need(cx.state, cx.arn_scope, action, name)
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|character: char| !character.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// Values match as prefixes, and `!` negates one. `description` and `all` ignore case, and match word by word.
fn passes(secret: &Record<Secret>, filter: &Filter) -> bool {
    let key = filter.key.as_deref().unwrap_or("all");
    let tags = secret.tags.iter().flat_map(|tag| {
        [
            ("tag-key", tag.key.as_str()),
            ("tag-value", tag.value.as_str()),
        ]
    });
    let description = secret
        .data
        .description
        .as_deref()
        .map(|text| ("description", text));
    let fields: Vec<(&str, &str)> = tags
        .chain(description)
        .chain([("name", secret.id())])
        .collect();
    let matches = |prefix: &str| {
        let mut texts = fields
            .iter()
            .filter(|(field, _)| key == "all" || key == *field);
        texts.any(|(_, text)| match key {
            "all" | "description" => {
                words(prefix).all(|wanted| words(text).any(|word| word.starts_with(&wanted)))
            }

            _ => text.starts_with(prefix),
        })
    };
    let (excluded, included): (Vec<&String>, Vec<&String>) = filter
        .values
        .iter()
        .partition(|value| value.starts_with('!'));
    !excluded.iter().any(|value| matches(&value[1..]))
        && (included.is_empty() || included.iter().any(|value| matches(value)))
}

pub(super) fn versions(
    cx: &Context<'_>,
    request: ListSecretVersionIdsRequest,
    paging: &Paging,
) -> Result<ListSecretVersionIdsResponse, Exception> {
    let secret = Record::find(cx.state, cx.arn_scope, &request.secret_id)?;
    let is_listed = |one: &&Version| {
        request.include_deprecated == Some(true) || !secret.data.stages_of(&one.id).is_empty()
    };
    let key = |one: &&Version| format!("{:020} {}", one.created_at.0, one.id);
    let mut all: Vec<&Version> = secret.data.versions.iter().filter(is_listed).collect();
    all.sort_by_cached_key(key);
    let page = paging.page(Order::Ascending, all.into_iter(), key)?;
    let entries = page.items.into_iter().map(|one| SecretVersionsListEntry {
        created_date: Some(one.created_at.as_epoch_seconds()),
        version_id: Some(one.id.clone()),
        version_stages: secret.data.stages_of(&one.id),
        ..Default::default()
    });
    Ok(ListSecretVersionIdsResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        versions: entries.collect(),
        next_token: page.next_token,
    })
}
