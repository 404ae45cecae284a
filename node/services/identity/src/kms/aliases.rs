//! The KMS operations on aliases. An alias whose key has expired is treated as absent.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{derived_uuid, error};

use super::rows::{Alias, arn_of, find, find_own};
use super::types::*;

fn save(cx: &Context<'_>, name: &str, target_key_id: String, changes: &mut Changes) {
    let now = cx.now.as_epoch_seconds();
    let creation_date = cx
        .state
        .table()
        .read::<Alias>(name)
        .map_or(now, |old| old.creation_date);
    changes.put(&Record::upsert(
        cx.state,
        name,
        Alias {
            alias_arn: arn_of(cx, name),
            alias_name: name.to_owned(),
            creation_date,
            last_updated_date: now,
            target_key_id,
        },
    ));
}

/// Creates the AWS managed keys that infrastructure stacks look up.
pub fn put_defaults(cx: &Context<'_>, changes: &mut Changes) {
    for service in [
        "ebs",
        "ecr",
        "elasticfilesystem",
        "secretsmanager",
        "sns",
        "ssm",
    ] {
        let mut key = super::keys::new_key(
            cx,
            &derived_uuid(format_args!("{} {service}", cx.request)),
            &CreateKeyRequest::default(),
        );
        "AWS".clone_into(&mut key.data.key_manager);
        changes.put(&key);
        save(cx, &format!("alias/aws/{service}"), key.key.id, changes);
    }
}

fn check_name(name: &str) -> Result<(), Exception> {
    if name
        .strip_prefix("alias/")
        .is_none_or(|rest| rest.is_empty() || rest.starts_with("aws/") || rest.contains(':'))
    {
        return Err(error(
            "InvalidAliasNameException",
            "An alias must begin with alias/, must not begin with alias/aws/, and cannot contain a colon.",
        ));
    }
    Ok(())
}

/// CreateAlias and UpdateAlias.
pub(super) fn put(
    cx: &Context<'_>,
    request: CreateAliasRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = &request.alias_name;
    check_name(name)?;
    match (cx.operation, find(cx, name)) {
        ("CreateAlias", Ok(_)) => {
            return Err(error(
                "AlreadyExistsException",
                format!("An alias with the name {name} already exists"),
            ));
        }
        ("UpdateAlias", Err(missing)) => return Err(missing),
        _ => save(
            cx,
            name,
            find_own(cx, &request.target_key_id)?.key.id,
            changes,
        ),
    }
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteAliasRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    check_name(&request.alias_name)?;
    let alias = Record::<Alias>::get(cx.state, &request.alias_name);
    changes.delete(&alias.ok_or_else(|| {
        error(
            "NotFoundException",
            format!("Alias {} is not found.", request.alias_name),
        )
    })?);
    Ok(Empty {})
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListAliasesRequest,
    paging: &Paging,
) -> Result<ListAliasesResponse, Exception> {
    let key = request.key_id.map(|id| find(cx, &id)).transpose()?;
    let all = Record::<Alias>::list(cx.state, "").map(|alias| alias.data);
    let found = all.filter(|alias| {
        key.as_ref().map_or_else(
            || find(cx, &alias.target_key_id).is_ok(),
            |key| key.id() == alias.target_key_id,
        )
    });
    let page = paging
        .clamped()
        .page(Order::Ascending, found, |alias| alias.alias_name.clone())?;
    Ok(ListAliasesResponse {
        aliases: page.items,
        truncated: Some(page.next_token.is_some()),
        next_marker: page.next_token,
    })
}
