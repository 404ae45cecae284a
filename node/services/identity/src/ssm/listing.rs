//! DescribeParameters, GetParametersByPath and GetParameterHistory, and their filters.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Record, refuse_members};

use super::parameters::VERSIONS_MAX;
use super::rows::ParameterRecord as _;
use super::rows::{StoredParameter, error, id_of, invalid};
use super::types::*;

/// Parameter Store's default page size.
const PAGE: usize = 10;

type Stored = Record<StoredParameter>;

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeParametersRequest,
    paging: &Paging,
) -> Result<DescribeParametersResult, Exception> {
    refuse_members(&[("Shared", request.shared == Some(true))])?;
    let old = request
        .filters
        .into_iter()
        .map(|filter| ParameterStringFilter {
            option: (filter.key == "Name").then(|| "BeginsWith".to_owned()),
            key: filter.key,
            values: filter.values,
        });
    let filters: Vec<ParameterStringFilter> =
        request.parameter_filters.into_iter().chain(old).collect();
    check(&filters)?;
    let all =
        Stored::list(cx.state, "").filter(|one| filters.iter().all(|filter| passes(one, filter)));
    let page = paging.page_of(PAGE, Order::Ascending, all, |one| one.id().to_owned())?;
    let parameters = page.items.into_iter().map(|one| {
        let arn = Some(one.arn(cx.arn_scope));
        let StoredParameter {
            name,
            version,
            details,
            ..
        } = one.data;
        ParameterMetadata {
            arn,
            allowed_pattern: details.allowed_pattern,
            data_type: Some(details.data_type),
            description: details.description,
            key_id: details.key_id,
            last_modified_date: Some(details.modified_at.as_epoch_seconds()),
            last_modified_user: Some(details.modified_by),
            name: Some(name),
            policies: Vec::new(),
            tier: Some(details.tier),
            r#type: Some(details.kind),
            version: Some(version),
        }
    });
    Ok(DescribeParametersResult {
        parameters: parameters.collect(),
        next_token: page.next_token,
    })
}

pub(super) fn by_path(
    cx: &Context<'_>,
    request: GetParametersByPathRequest,
    paging: &Paging,
) -> Result<GetParametersByPathResult, Exception> {
    if !request.path.starts_with('/') {
        return Err(invalid(
            "The parameter path must begin with a forward slash (/).",
        ));
    }
    let filters = &request.parameter_filters;
    check(filters)?;
    if let Some(other) = filters
        .iter()
        .find(|one| !matches!(one.key.as_str(), "Type" | "KeyId" | "Label"))
    {
        return Err(error(
            "InvalidFilterKey",
            format!(
                "The key {} is not valid here. Use Type, KeyId or Label.",
                other.key
            ),
        ));
    }
    let prefix = prefix_of(&request.path);
    let all = Stored::list(cx.state, &prefix)
        .filter(|one| is_below(one, &request.path, request.recursive == Some(true)))
        .filter(|one| filters.iter().all(|filter| passes(one, filter)));
    let page = paging.page_of(PAGE, Order::Ascending, all, |one| one.id().to_owned())?;
    let labels: Vec<&String> = filters
        .iter()
        .filter(|filter| filter.key == "Label")
        .flat_map(|filter| &filter.values)
        .collect();
    let shown = page.items.iter().map(|one| {
        let labelled = labels.iter().find_map(|label| one.data.labels.get(*label));
        one.shown(
            cx,
            *labelled.unwrap_or(&one.data.version),
            request.with_decryption,
        )
    });
    Ok(GetParametersByPathResult {
        parameters: shown.collect::<Result<_, _>>()?,
        next_token: page.next_token,
    })
}

pub(super) fn history(
    cx: &Context<'_>,
    request: GetParameterHistoryRequest,
    paging: &Paging,
) -> Result<GetParameterHistoryResult, Exception> {
    let parameter = Stored::find(cx.state, cx.arn_scope, &request.name)?;
    let newest = parameter.data.version;
    let page = paging.page_of(
        PAGE,
        Order::Ascending,
        (newest - VERSIONS_MAX + 1).max(1)..=newest,
        |number| *number,
    )?;
    let shown = page.items.into_iter().map(|number| {
        let (details, value) = super::rows::read(cx, &parameter, number, request.with_decryption)?;
        Ok(ParameterHistory {
            allowed_pattern: details.allowed_pattern,
            data_type: Some(details.data_type),
            description: details.description,
            key_id: details.key_id,
            labels: parameter.labels_of(number),
            last_modified_date: Some(details.modified_at.as_epoch_seconds()),
            last_modified_user: Some(details.modified_by),
            name: Some(parameter.data.name.clone()),
            policies: Vec::new(),
            tier: Some(details.tier),
            r#type: Some(details.kind),
            value: Some(value),
            version: Some(number),
        })
    });
    Ok(GetParameterHistoryResult {
        parameters: shown.collect::<Result<_, Exception>>()?,
        next_token: page.next_token,
    })
}

/// The common id prefix of the parameters below `path`.
fn prefix_of(path: &str) -> String {
    match id_of(path).trim_end_matches('/') {
        "" => String::new(),
        id => format!("{id}/"),
    }
}

fn is_below(parameter: &Stored, path: &str, is_recursive: bool) -> bool {
    let rest = parameter.id().strip_prefix(&prefix_of(path));
    rest.is_some_and(|rest| is_recursive || !rest.contains('/'))
}

fn check(filters: &[ParameterStringFilter]) -> Result<(), Exception> {
    for ParameterStringFilter { key, option, .. } in filters {
        let allowed: &[&str] = if key == "Path" {
            &["Recursive", "OneLevel"]
        } else {
            &["Equals", "BeginsWith", "Contains"]
        };
        if let Some(option) = option.as_deref().filter(|option| !allowed.contains(option)) {
            return Err(error(
                "InvalidFilterOption",
                format!(
                    "The option {option} is not valid for the key {key}. Use one of {}.",
                    allowed.join(", ")
                ),
            ));
        }
    }
    Ok(())
}

/// A filter without values asks only that the key is present.
fn passes(parameter: &Stored, filter: &ParameterStringFilter) -> bool {
    let (details, option) = (&parameter.data.details, filter.option.as_deref());
    let path = format!("/{}", parameter.id());
    let texts: Vec<&str> = match filter.key.as_str() {
        "Path" => {
            return filter
                .values
                .iter()
                .any(|path| is_below(parameter, path, option == Some("Recursive")));
        }
        "Name" => vec![&path, parameter.id()],
        "Type" => vec![&details.kind],
        "Tier" => vec![&details.tier],
        "DataType" => vec![&details.data_type],
        "KeyId" => details.key_id.as_deref().into_iter().collect(),
        "Label" => parameter.data.labels.keys().map(String::as_str).collect(),
        key => {
            let tags = parameter
                .tags
                .iter()
                .filter(|tag| key.strip_prefix("tag:") == Some(&tag.key));
            tags.map(|tag| tag.value.as_str()).collect()
        }
    };
    let matches = |text: &str, value: &str| match option {
        Some("BeginsWith") => text.starts_with(value),
        Some("Contains") => text.contains(value),
        _ => text == value,
    };
    texts.iter().any(|text| {
        filter.values.is_empty() || filter.values.iter().any(|value| matches(text, value))
    })
}
