//! SimulatePrincipalPolicy and SimulateCustomPolicy, with the evaluator that decides real calls.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::Paging;
use quorate_aws::policy::{self, Decision, Keys, PolicyKind};
use quorate_services_base::access::{Rights, add_environment};
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::identity::rows::{EntityKind, last_name};
use quorate_services_base::records::refuse_members;
use serde::Deserialize;
use serde_json::{Value, json};

use super::documents::parse_policy;
use super::needs::kind_in;
use super::request::page;

const POLICIES_MAX: usize = 10;
const VALUES_MAX: usize = 100;
const VALUE_BYTES_MAX: usize = 2048;
/// What a stored policy counts for, which is the limit for a managed policy.
const STORED_POLICY_BYTES: usize = 6144;
/// The limit on [`comparisons`].
const COMPARISONS_MAX: usize = 2_000_000_000;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Request {
    policy_source_arn: Option<String>,
    policy_input_list: Vec<String>,
    action_names: Vec<String>,
    resource_arns: Vec<String>,
    context_entries: Vec<ContextEntry>,
    permissions_boundary_policy_input_list: Vec<String>,
    resource_policy: Option<String>,
    resource_owner: Option<String>,
    resource_handling_option: Option<String>,
    caller_arn: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ContextEntry {
    context_key_name: String,
    context_key_values: Vec<String>,
}

/// One result for each pair of action and resource.
pub(super) fn simulate(
    cx: &Context<'_>,
    mut request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    check(&request)?;
    let rights = request
        .policy_source_arn
        .as_deref()
        .map(|arn| rights(cx, arn))
        .transpose()?;
    if comparisons(&request, rights.as_ref()) > COMPARISONS_MAX {
        let text = "The simulation is too large. Simulate fewer actions or resources in one call.";
        return Err(Exception::new(Kind::Modeled("InvalidInputException"), text));
    }
    let given = request
        .policy_input_list
        .iter()
        .zip(1..)
        .map(|(text, number)| {
            Ok((
                format!("PolicyInputList.{number}"),
                parse_policy(text, PolicyKind::Identity)?,
            ))
        });
    let given: Vec<_> = given.collect::<Result<_, Exception>>()?;
    let keys = keys(cx, &request.context_entries, rights.as_ref());
    if request.resource_arns.is_empty() {
        request.resource_arns.push("*".to_owned());
    }
    let pairs = request.action_names.iter().flat_map(|action| {
        request
            .resource_arns
            .iter()
            .map(move |resource| (action, resource))
    });
    page(
        paging,
        "EvaluationResults",
        pairs.enumerate(),
        |(index, _)| format!("{index:05}"),
        |(_, (action, resource))| {
            let policies = rights
                .iter()
                .flat_map(Rights::policies)
                .chain(given.iter().map(|(name, policy)| (name.as_str(), policy)));
            let (decision, deciding) = match policy::evaluate(
                policies,
                &policy::Request {
                    action,
                    resource,
                    keys: &keys,
                    principals: &[],
                },
            ) {
                Decision::Allowed(name, _) => ("allowed", Some(name)),
                Decision::ExplicitDeny(name, _) => ("explicitDeny", Some(name)),
                Decision::ImplicitDeny => ("implicitDeny", None),
            };
            let matched: Vec<Value> = deciding
                .iter()
                .map(|name| json!({"SourcePolicyId": last_name(name).split(' ').next()}))
                .collect();
            json!({"EvalActionName": action, "EvalResourceName": resource, "EvalDecision": decision, "MatchedStatements": matched})
        },
    )
}

fn check(request: &Request) -> Result<(), Exception> {
    refuse_members(&[
        (
            "PermissionsBoundaryPolicyInputList",
            !request.permissions_boundary_policy_input_list.is_empty(),
        ),
        ("ResourcePolicy", request.resource_policy.is_some()),
        ("ResourceOwner", request.resource_owner.is_some()),
        (
            "ResourceHandlingOption",
            request.resource_handling_option.is_some(),
        ),
        ("CallerArn", request.caller_arn.is_some()),
    ])?;
    let values = || {
        request
            .context_entries
            .iter()
            .flat_map(|entry| &entry.context_key_values)
    };
    let longest_list = request
        .action_names
        .len()
        .max(request.resource_arns.len())
        .max(values().count());
    if request.policy_input_list.len() > POLICIES_MAX
        || longest_list > VALUES_MAX
        || values().any(|value| value.len() > VALUE_BYTES_MAX)
    {
        let text = format!(
            "A simulation takes at most {POLICIES_MAX} policies, {VALUES_MAX} actions, {VALUES_MAX} resources, and {VALUES_MAX} context values of {VALUE_BYTES_MAX} bytes."
        );
        return Err(Exception::new(Kind::Modeled("InvalidInputException"), text));
    }
    Ok(())
}

/// The most bytes that the simulation compares. A wildcard can make it compare each byte of a pattern with each byte of a text.
fn comparisons(request: &Request, rights: Option<&Rights>) -> usize {
    let entries = request.context_entries.iter();
    let values = entries
        .flat_map(|it| &it.context_key_values)
        .map(String::len);
    let (longest_value, value_bytes) = (values.clone().max().unwrap_or(0), values.sum::<usize>());
    let policies = request.policy_input_list.iter();
    let pattern_bytes: usize = policies
        .map(|it| it.len() + it.matches("${").count() * longest_value)
        .sum();
    let stored_bytes = rights.map_or(0, |it| it.policies().count() * STORED_POLICY_BYTES);
    let longest = |all: &[String]| all.iter().map(String::len).max().unwrap_or(0);
    let text_bytes = longest(&request.action_names) + longest(&request.resource_arns) + value_bytes;
    let pairs = request.action_names.len() * request.resource_arns.len().max(1);
    pairs
        .saturating_mul(pattern_bytes + stored_bytes)
        .saturating_mul(text_bytes)
}

fn rights(cx: &Context<'_>, arn: &str) -> Result<Rights, Exception> {
    let kind = EntityKind::ALL
        .into_iter()
        .find(|kind| kind.word() == kind_in(arn));
    let kind = kind
        .ok_or_else(|| no_such_entity(format!("{arn} is not the ARN of a user, group or role.")))?;
    Ok(Rights::of(
        cx.state,
        cx.arn_scope,
        &kind.find(cx.state, last_name(arn))?,
    ))
}

/// The condition keys of a simulation: the principal's and the cluster's keys, overridden by the request's entries.
fn keys(cx: &Context<'_>, entries: &[ContextEntry], rights: Option<&Rights>) -> Keys {
    let mut keys = rights.map(|rights| rights.keys.clone()).unwrap_or_default();
    add_environment(&mut keys, cx.arn_scope, cx.now);
    for entry in entries {
        keys.remove(&entry.context_key_name);
        entry
            .context_key_values
            .iter()
            .for_each(|value| keys.add(&entry.context_key_name, value));
    }
    keys
}
