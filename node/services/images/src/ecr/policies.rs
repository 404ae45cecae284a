//! The operations on repository policies and lifecycle policies.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_aws::policy::PolicyKind;
use quorate_services_base::access::{Need, check};
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;
use quorate_services_base::request::error;
use quorate_services_identity::iam::documents::parse_policy;

use super::lifecycle::LifecyclePolicy;
use super::types::{
    GetLifecyclePolicyPreviewRequest, GetLifecyclePolicyPreviewResponse,
    GetLifecyclePolicyResponse, GetRepositoryPolicyRequest as RepositoryRequest,
    GetRepositoryPolicyResponse, LifecyclePolicyPreviewResult, LifecyclePolicyPreviewSummary,
    LifecyclePolicyRuleAction, PutLifecyclePolicyRequest, SetRepositoryPolicyRequest,
    StartLifecyclePolicyPreviewRequest, StartLifecyclePolicyPreviewResponse,
};
use super::usage::Usage;
use super::{access, images, rows};

fn absent(cx: &Context<'_>, code: &'static str, what: &str, name: &str) -> Exception {
    error(
        code,
        format!(
            "{what} does not exist for the repository with name '{name}' in the registry with id '{}'",
            cx.arn_scope.account
        ),
    )
}

fn shown(
    cx: &Context<'_>,
    repository_name: String,
    text: Option<String>,
) -> Result<GetRepositoryPolicyResponse, Exception> {
    let policy_text = text.ok_or_else(|| {
        absent(
            cx,
            "RepositoryPolicyNotFoundException",
            "Repository policy",
            &repository_name,
        )
    })?;
    Ok(GetRepositoryPolicyResponse {
        policy_text,
        registry_id: cx.arn_scope.account.clone(),
        repository_name,
    })
}

pub(super) fn set(
    cx: &Context<'_>,
    request: SetRepositoryPolicyRequest,
    changes: &mut Changes,
) -> Result<GetRepositoryPolicyResponse, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let policy = parse_policy(&request.policy_text, PolicyKind::Resource).map_err(|why| {
        Exception::invalid_parameter(format!(
            "Invalid parameter at 'PolicyText': {}",
            why.message()
        ))
    })?;
    let again = Need {
        resource_policy: Some(policy),
        ..access::need(
            cx.state,
            cx.arn_scope,
            "ecr:SetRepositoryPolicy",
            record.id(),
        )
    };
    if request.force != Some(true) && check(cx, again).is_err() {
        return Err(Exception::invalid_parameter(
            "This policy would prevent you from setting another policy. To set it anyway, use force.",
        ));
    }
    record.data.policy = Some(request.policy_text);
    changes.put(&record);
    shown(cx, record.key.id, record.data.policy)
}

pub(super) fn get(
    cx: &Context<'_>,
    request: RepositoryRequest,
) -> Result<GetRepositoryPolicyResponse, Exception> {
    let record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    shown(cx, record.key.id, record.data.policy)
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: RepositoryRequest,
    changes: &mut Changes,
) -> Result<GetRepositoryPolicyResponse, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let text = record.data.policy.take();
    changes.put(&record);
    shown(cx, record.key.id, text)
}

fn shown_lifecycle(
    cx: &Context<'_>,
    repository_name: String,
    text: Option<String>,
) -> Result<GetLifecyclePolicyResponse, Exception> {
    let lifecycle_policy_text = text.ok_or_else(|| {
        absent(
            cx,
            "LifecyclePolicyNotFoundException",
            "Lifecycle policy",
            &repository_name,
        )
    })?;
    Ok(GetLifecyclePolicyResponse {
        lifecycle_policy_text,
        registry_id: cx.arn_scope.account.clone(),
        repository_name,
    })
}

pub(super) fn put_lifecycle(
    cx: &Context<'_>,
    request: PutLifecyclePolicyRequest,
    changes: &mut Changes,
) -> Result<GetLifecyclePolicyResponse, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    LifecyclePolicy::parse(&request.lifecycle_policy_text)?;
    record.data.lifecycle_policy = Some(request.lifecycle_policy_text);
    changes.put(&record);
    shown_lifecycle(cx, record.key.id, record.data.lifecycle_policy)
}

pub(super) fn get_lifecycle(
    cx: &Context<'_>,
    request: RepositoryRequest,
) -> Result<GetLifecyclePolicyResponse, Exception> {
    let record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    shown_lifecycle(cx, record.key.id, record.data.lifecycle_policy)
}

pub(super) fn delete_lifecycle(
    cx: &Context<'_>,
    request: RepositoryRequest,
    changes: &mut Changes,
) -> Result<GetLifecyclePolicyResponse, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let text = record.data.lifecycle_policy.take();
    changes.put(&record);
    shown_lifecycle(cx, record.key.id, text)
}

pub(super) fn start_preview(
    cx: &Context<'_>,
    request: StartLifecyclePolicyPreviewRequest,
    changes: &mut Changes,
) -> Result<StartLifecyclePolicyPreviewResponse, Exception> {
    let mut record = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    record.data.previewed_policy = request
        .lifecycle_policy_text
        .or_else(|| record.data.lifecycle_policy.clone());
    changes.put(&record);
    let GetLifecyclePolicyResponse {
        lifecycle_policy_text,
        registry_id,
        repository_name,
    } = shown_lifecycle(cx, record.key.id, record.data.previewed_policy)?;
    LifecyclePolicy::parse(&lifecycle_policy_text)?;
    Ok(StartLifecyclePolicyPreviewResponse {
        lifecycle_policy_text,
        registry_id,
        repository_name,
        status: "COMPLETE".to_owned(),
    })
}

/// Evaluates the previewed policy on the present images.
pub(super) fn get_preview(
    cx: &Context<'_>,
    request: GetLifecyclePolicyPreviewRequest,
    paging: &Paging,
) -> Result<GetLifecyclePolicyPreviewResponse, Exception> {
    let (record, name) = (
        rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?,
        &request.repository_name,
    );
    let text = record.data.previewed_policy.ok_or_else(|| {
        absent(
            cx,
            "LifecyclePolicyPreviewNotFoundException",
            "Lifecycle policy preview",
            name,
        )
    })?;
    let expired = LifecyclePolicy::parse(&text)?.expired(cx.state, name, &Usage::of(cx), cx.now);
    let selected = images::select(
        cx,
        name,
        &request.image_ids,
        request.filter.as_ref(),
        paging,
    )?;
    let results = selected.filter_map(|image| {
        Some(LifecyclePolicyPreviewResult {
            applied_rule_priority: i64::from(*expired.get(&image.data.digest)?),
            action: LifecyclePolicyRuleAction {
                r#type: "EXPIRE".to_owned(),
            },
            image_pushed_at: image.data.pushed_at.as_epoch_seconds(),
            image_tags: image.tag_names(cx.state),
            image_digest: image.key.part,
        })
    });
    let page = paging.page(Order::Ascending, results, |it| it.image_digest.clone())?;
    Ok(GetLifecyclePolicyPreviewResponse {
        lifecycle_policy_text: text,
        next_token: page.next_token,
        preview_results: page.items,
        registry_id: cx.arn_scope.account.clone(),
        repository_name: record.key.id,
        status: "COMPLETE".to_owned(),
        summary: LifecyclePolicyPreviewSummary {
            expiring_image_total_count: expired.len() as i64,
        },
    })
}
