//! The resource policies of CloudWatch Logs. They let AWS's services write logs, so they are only stored.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, check_json, check_size, error};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::types::{DeleteResourcePolicyRequest, DescribeResourcePoliciesRequest};

const BYTES_MAX: usize = 8 << 10;

/// A policy, which is also the request that stores it. The row's id is its name.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourcePolicy {
    policy_name: Option<String>,
    policy_document: Option<String>,
}

impl Resource for ResourcePolicy {
    const KIND: &'static str = "logs:resource-policy";
}

pub(super) fn put(
    cx: &Context<'_>,
    policy: ResourcePolicy,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    check_size("A resource policy", &policy, BYTES_MAX)?;
    let document = policy.policy_document.required("policyDocument")?;
    check_json("InvalidParameterException", "policyDocument", document)?;
    let statements =
        serde_json::from_str::<Value>(document).unwrap_or_default()["Statement"].take();
    if statements
        .as_array()
        .map_or(std::slice::from_ref(&statements), Vec::as_slice)
        .iter()
        .any(|it| it["Effect"] == "Deny")
    {
        return Err(Exception::invalid_parameter(
            "Quorate does not enforce resource policies of logs, so a Deny would have no effect. Put the Deny into an IAM policy.",
        ));
    }
    let name = policy.policy_name.required("policyName")?.to_owned();
    let record = Record::upsert(cx.state, &name, policy);
    changes.put(&record);
    Ok(json!({"resourcePolicy": record.data}))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeResourcePoliciesRequest,
    paging: &Paging,
) -> Result<Value, Exception> {
    let found = Record::<ResourcePolicy>::resumed(cx.state, "", paging)
        .filter(|_| request.policy_scope.given() != Some("RESOURCE"));
    let page = paging.page(Order::Ascending, found, |it| it.key.id.clone())?;
    Ok(
        json!({"resourcePolicies": Vec::from_iter(page.items.into_iter().map(|it| it.data)), "nextToken": page.next_token}),
    )
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteResourcePolicyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = request.policy_name.required("policyName")?;
    let missing = || {
        error(
            "ResourceNotFoundException",
            format!("Policy with name [{name}] does not exist"),
        )
    };
    changes.delete(&Record::<ResourcePolicy>::get(cx.state, name).ok_or_else(missing)?);
    Ok(Empty {})
}
