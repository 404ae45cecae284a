//! Authorization: what a call needs, who its caller is, and whether the caller's policies allow it.

mod administrators;
mod author;
pub mod conditions;
mod credential;
mod ecs_conditions;
mod key_stamp;
mod needs;
pub mod reference;
mod rights;
pub mod tagging;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::policy::Keys;
use serde_json::{Map, Value};

pub use self::administrators::{check_administrator_remains, may_remove_administrator};
pub use self::author::Author;
pub use self::credential::{Credential, ENDED_SIGN_IN};
pub use self::key_stamp::KeyStamp;
pub use self::key_stamp::is_active;
pub use self::needs::Need;
pub use self::needs::{ATTRIBUTE_KEY, SET_ATTRIBUTE, on_cluster, to_mark_ingress};
pub use self::needs::{by_template, each_named, texts, values_at};
pub use self::rights::Rights;
pub use self::rights::RightsCache;
pub use self::rights::Subject;
use crate::context::Context;
use crate::operation::Operation;
use crate::ownership;

/// A longer ARN or condition value is denied, because matching takes time proportional to pattern length times text length.
const TEXT_BYTES_MAX: usize = 2048;
/// A call with a longer list is denied.
pub const LIST_MAX: usize = 1000;

/// Operations that give callers nothing beyond their own rights.
const OPEN_TO_ALL: [&str; 7] = [
    "GetCallerIdentity",
    "DescribeAccess",
    "DescribeHistory",
    "CreateConsoleLink",
    "RevokeConsoleToken",
    "SignOut",
    // The token in the link authorizes this call.
    "FollowSubscriptionLink",
];

/// The decision on one call.
#[derive(Debug)]
pub struct Verdict {
    /// The ARNs that it concerns. Empty if the call is not audited.
    pub resources: Vec<String>,
    /// Why it is denied, if it is.
    pub denial: Option<Exception>,
}

/// Authorizes a call against `cx.state`.
#[must_use]
pub fn authorize(cx: &Context<'_>, operation: &Operation, input: &Input) -> Verdict {
    let subject = Subject::of(cx);
    // A repository's policy can deny an administrator.
    if OPEN_TO_ALL.contains(&operation.name)
        || subject.is_unrestricted() && !operation.is_audited() && operation.service != "ecr"
    {
        return Verdict {
            resources: Vec::new(),
            denial: None,
        };
    }
    let needs = operation.needs(cx, input.object());
    let denial = decide(cx, &subject, &needs, input.object()).err();
    let mut resources: Vec<String> = needs.into_iter().map(|need| need.resource).collect();
    resources.dedup();
    Verdict { resources, denial }
}

/// Returns a function that authorizes many calls of one operation. It builds a call's input only if the caller's permissions are
/// restricted.
pub fn checker<'a>(
    cx: &'a Context<'a>,
    operation: &'a Operation,
) -> impl Fn(&dyn Fn() -> Value) -> bool + 'a {
    let cx = cx.for_authorization();
    let subject = Subject::of(&cx);
    move |input| {
        subject.is_unrestricted()
            || input().as_object().is_some_and(|input| {
                decide(&cx, &subject, &operation.needs(&cx, input), input).is_ok()
            })
    }
}

/// Authorizes a single action that is not an API call.
pub fn check(cx: &Context<'_>, need: Need) -> Result<(), Exception> {
    check_all(cx, &[need], &Map::new())
}

/// Checks all the permissions that a call with this input needs.
pub fn check_all(
    cx: &Context<'_>,
    needs: &[Need],
    input: &Map<String, Value>,
) -> Result<(), Exception> {
    decide(cx, &Subject::of(cx), needs, input)
}

/// The denial message in AWS's wording. It adds the kinds of host access, which are hard to spot in a task definition.
pub fn denial_text(principal: &str, need: &Need, why: &str) -> String {
    let kinds: Vec<_> = need.keys.get("quorate:HostAccess").collect();
    let host_access = match kinds.is_empty() {
        true => String::new(),
        false => format!(". The task has host access: {}", kinds.join(", ")),
    };
    let owner = need
        .owner()
        .map(|it| format!(". The resource belongs to the cluster {it}"))
        .unwrap_or_default();
    format!(
        "User: {principal} is not authorized to perform: {} on resource: {:.TEXT_BYTES_MAX$} {why}{owner}{host_access}",
        need.action, need.resource
    )
}

fn decide(
    cx: &Context<'_>,
    subject: &Subject,
    needs: &[Need],
    input: &Map<String, Value>,
) -> Result<(), Exception> {
    if subject.is_unrestricted()
        && needs
            .iter()
            .all(|need| need.trust.is_none() && need.resource_policy.is_none())
    {
        return Ok(());
    }
    // The first need has the call's own action. Only that action gets the keys that come from the input.
    let Some(action) = needs.first().map(|need| &need.action) else {
        return Ok(());
    };
    let (common, own) = (
        request_keys(cx, subject, input),
        conditions::of_input(cx, action, input),
    );
    // No decision depends on the events of PutLogEvents.
    let has_long_list = input
        .iter()
        .filter(|(name, _)| *name != "logEvents")
        .filter_map(|(_, value)| value.as_array())
        .any(|list| list.len() > LIST_MAX);
    needs.iter().try_for_each(|need| {
        let mut keys = common.clone();
        keys.extend(&need.keys);
        if need.is_absent && let Some(owner) = ownership::of_new(cx) {
            keys.add(ownership::OWNER_KEY, owner.as_str());
        }
        if need.action == *action {
            keys.extend(&own);
        }
        let is_too_large = has_long_list
            || keys.count() > LIST_MAX
            || need.resource.len().max(keys.longest()) > TEXT_BYTES_MAX;
        let decision = if is_too_large {
            Err(format!("because the request has a name or tag of more than {TEXT_BYTES_MAX} bytes, or a list of more than {LIST_MAX} items"))
        } else {
            let mut fallbacks = std::iter::successors(need.fallback.as_deref(), |it| it.fallback.as_deref());
            subject.check(cx, need, &keys).or_else(|why| {
                fallbacks.any(|other| subject.check(cx, other, &keys).is_ok()).then_some(()).ok_or(why)
            })
        };
        decision.map_err(|why| {
            Exception::new(Kind::AccessDenied, denial_text(&cx.caller.arn, need, &why))
        })
    })
}

/// The condition keys that do not depend on the resource.
fn request_keys(cx: &Context<'_>, subject: &Subject, input: &Map<String, Value>) -> Keys {
    let mut keys = subject.keys().cloned().unwrap_or_else(|| {
        let mut keys = Keys::default();
        keys.add("aws:PrincipalArn", &cx.caller.arn);
        keys
    });
    add_environment(&mut keys, cx.arn_scope, cx.now);
    keys.add("aws:userid", &cx.caller.user_id);
    keys.add("aws:SecureTransport", cx.caller.context.is_tls.to_string());
    if cx.caller.is_session() {
        // A token without an issue time is treated as older than any revocation.
        let issued_at = cx.caller.context.session.issued_at.unwrap_or_default();
        keys.add(
            "aws:TokenIssueTime",
            quorate_aws::time::timestamp(issued_at).to_string(),
        );
        keys.add("aws:MultiFactorAuthPresent", "false");
        for (name, value) in &cx.caller.context.session.provider_keys {
            keys.add(name, value);
        }
        for tag in &cx.caller.context.session.tags {
            let name = format!("aws:PrincipalTag/{}", tag.key);
            keys.remove(&name);
            keys.add(name, &tag.value);
        }
    }
    if let Some(address) = cx.caller.context.source_ip {
        keys.add("aws:SourceIp", address.to_string());
    }
    for (key, value) in tagging::requested(input).into_iter().take(LIST_MAX) {
        keys.add(format!("aws:RequestTag/{key}"), value);
        keys.add("aws:TagKeys", key);
    }
    // UntagLogGroup lists its keys in `tags`.
    for key in ["tagKeys", "TagKeys", "tags"]
        .into_iter()
        .flat_map(|member| texts(input, member))
    {
        keys.add("aws:TagKeys", key);
    }
    keys
}

/// Adds the time, the region and the account.
pub fn add_environment(
    keys: &mut Keys,
    arn_scope: &quorate_core::ArnScope,
    now: quorate_core::Millis,
) {
    keys.add(
        "aws:CurrentTime",
        quorate_aws::time::timestamp(now).to_string(),
    );
    keys.add("aws:EpochTime", (now.0 / 1000).to_string());
    keys.add("aws:RequestedRegion", &arn_scope.region);
    keys.add("aws:PrincipalAccount", &arn_scope.account);
    keys.add("aws:ResourceAccount", &arn_scope.account);
}
