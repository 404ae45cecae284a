//! Creating, describing, changing and deleting repositories.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::table::RowKey;
use quorate_services_base::access::texts;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::error;
use serde_json::{Map, Value};

use super::access::{need, repository_arn};
use super::names::{amazon_host, is_repository_name};
use super::rows::{self, Encryption, Image, Layer, Repository, Tag};
use super::types::{
    self, CreateRepositoryRequest, CreateRepositoryResponse, DeleteRepositoryRequest,
    DescribeRepositoriesRequest, DescribeRepositoriesResponse, ImageScanningConfiguration,
    PutImageScanningConfigurationRequest, PutImageTagMutabilityRequest,
};

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateRepositoryRequest,
    changes: &mut Changes,
) -> Result<CreateRepositoryResponse, Exception> {
    let name = &request.repository_name;
    rows::check_registry(cx, request.registry_id.as_ref())?;
    if !is_repository_name(name) {
        return Err(Exception::invalid_parameter(
            "Invalid parameter at 'repositoryName': it must have 2 to 256 lower-case letters and digits, optionally separated by . _ - or /.",
        ));
    }
    if Record::<Repository>::get(cx.state, name).is_some() {
        return Err(error(
            "RepositoryAlreadyExistsException",
            format!(
                "The repository with name '{name}' already exists in the registry with id '{}'",
                cx.arn_scope.account
            ),
        ));
    }
    let repository = Repository {
        created_at: cx.now,
        mutability: request
            .image_tag_mutability
            .unwrap_or_else(|| "MUTABLE".to_owned()),
        exclusions: request.image_tag_mutability_exclusion_filters,
        scan_on_push: request
            .image_scanning_configuration
            .and_then(|it| it.scan_on_push)
            .unwrap_or_default(),
        encryption: request
            .encryption_configuration
            .unwrap_or_else(|| Encryption {
                encryption_type: "AES256".to_owned(),
                kms_key: None,
            }),
        policy: None,
        lifecycle_policy: None,
        previewed_policy: None,
    };
    let mut record = Record::new(name, repository);
    record.tag(quorate_services_base::tags::pairs(&request.tags))?;
    Ok(CreateRepositoryResponse {
        repository: Some(save(cx, record, changes)?),
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeRepositoriesRequest,
    paging: &Paging,
) -> Result<DescribeRepositoriesResponse, Exception> {
    rows::check_registry(cx, request.registry_id.as_ref())?;
    if !request.repository_names.is_empty() {
        let named = request
            .repository_names
            .iter()
            .map(|name| rows::repository(cx, None, name).map(|it| shown(cx, it)));
        return Ok(DescribeRepositoriesResponse {
            repositories: named.collect::<Result<_, _>>()?,
            next_token: None,
        });
    }
    let shows = quorate_services_base::ownership::list_filter(cx);
    let to_describe = |name: &str| need(cx.state, cx.arn_scope, "ecr:DescribeRepositories", name);
    let page = paging.clamped().page(
        Order::Ascending,
        Record::<Repository>::list(cx.state, "").filter(|it| shows(&|| to_describe(it.id()))),
        |it| it.id().to_owned(),
    )?;
    Ok(DescribeRepositoriesResponse {
        repositories: page.items.into_iter().map(|it| shown(cx, it)).collect(),
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteRepositoryRequest,
    changes: &mut Changes,
) -> Result<CreateRepositoryResponse, Exception> {
    let (record, name) = (
        rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?,
        &request.repository_name,
    );
    if request.force == Some(true) {
        changes.delete_key(rows::key::<Tag>(name, ""));
        changes.delete_key(rows::key::<Image>(name, ""));
    } else if rows::image_count(cx.state, name) > 0 {
        let text = format!(
            "The repository with name '{name}' in registry with id '{}' cannot be deleted because it still contains images",
            cx.arn_scope.account
        );
        return Err(error("RepositoryNotEmptyException", text));
    }
    changes.delete_key(rows::key::<Layer>(name, ""));
    changes.delete(&record);
    Ok(CreateRepositoryResponse {
        repository: Some(shown(cx, record)),
    })
}

/// Handles PutImageTagMutability. It returns the whole repository, which the model trims to the response's members.
pub(super) fn put_mutability(
    cx: &Context<'_>,
    request: PutImageTagMutabilityRequest,
    changes: &mut Changes,
) -> Result<types::Repository, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    record.data.mutability = request.image_tag_mutability;
    record.data.exclusions = request.image_tag_mutability_exclusion_filters;
    save(cx, record, changes)
}

pub(super) fn put_scanning(
    cx: &Context<'_>,
    request: PutImageScanningConfigurationRequest,
    changes: &mut Changes,
) -> Result<types::Repository, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    record.data.scan_on_push = request
        .image_scanning_configuration
        .scan_on_push
        .unwrap_or_default();
    save(cx, record, changes)
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let prefix = repository_arn(cx.arn_scope, "");
    let name = texts(input, "resourceArn")
        .next()
        .and_then(|arn| arn.strip_prefix(&prefix));
    let name = name.ok_or_else(|| {
        Exception::invalid_parameter(format!("resourceArn must be {prefix}NAME."))
    })?;
    Ok(rows::repository(cx, None, name)?.key)
}

fn save(
    cx: &Context<'_>,
    record: Record<Repository>,
    changes: &mut Changes,
) -> Result<types::Repository, Exception> {
    if record.data.mutability.ends_with("_WITH_EXCLUSION") == record.data.exclusions.is_empty() {
        return Err(Exception::invalid_parameter(
            "imageTagMutabilityExclusionFilters must be set if, and only if, imageTagMutability ends in _WITH_EXCLUSION.",
        ));
    }
    changes.put(&record);
    Ok(shown(cx, record))
}

/// Renders a repository. The API listener later puts a host that the caller can reach into its URI.
fn shown(cx: &Context<'_>, Record { key, data, .. }: Record<Repository>) -> types::Repository {
    types::Repository {
        created_at: data.created_at.as_epoch_seconds(),
        encryption_configuration: data.encryption,
        image_scanning_configuration: ImageScanningConfiguration {
            scan_on_push: Some(data.scan_on_push),
        },
        image_tag_mutability: data.mutability,
        image_tag_mutability_exclusion_filters: Some(data.exclusions).filter(|all| !all.is_empty()),
        registry_id: cx.arn_scope.account.clone(),
        repository_arn: repository_arn(cx.arn_scope, &key.id),
        repository_uri: format!("{}/{}", amazon_host(cx.arn_scope), key.id),
        repository_name: key.id,
    }
}
