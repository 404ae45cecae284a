//! Authorization: what a call needs, who its caller is, and whether the caller's policies allow it.

mod administrators;
mod needs;
mod rights;
#[cfg(test)]
pub(crate) mod tests;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::policy::Keys;
use serde_json::{Map, Value};

pub use self::administrators::{check_administrator_remains, may_remove_administrator};
pub(crate) use self::needs::{Need, by_template, each_named, texts};
pub(crate) use self::rights::Rights;
pub use self::rights::RightsCache;
use self::rights::Subject;
use crate::context::Context;
use crate::operation::Operation;

/// Matching takes the product of the lengths of pattern and text, so a longer ARN or condition value is denied.
const TEXT_BYTES_MAX: usize = 2048;
/// A call with a longer list is denied.
pub(crate) const LIST_MAX: usize = 1000;

/// Operations that give callers nothing beyond their own rights.
const OPEN_TO_ALL: [&str; 5] = [
    "GetCallerIdentity",
    "DescribeAccess",
    "DescribeHistory",
    "CreateConsoleLink",
    "RevokeConsoleToken",
];

/// The decision on one call.
#[derive(Debug)]
pub struct Verdict {
    /// The ARNs that it concerns. Empty if the call is not audited.
    pub resources: Vec<String>,
    /// Why it is denied, if it is.
    pub denial: Option<Exception>,
}

/// Decides a call on `cx.state`.
#[must_use]
pub fn authorize(cx: &Context<'_>, operation: &Operation, input: &Input) -> Verdict {
    let subject = Subject::of(cx);
    if OPEN_TO_ALL.contains(&operation.name) || subject.is_unrestricted() && !operation.is_audited()
    {
        return Verdict {
            resources: Vec::new(),
            denial: None,
        };
    }
    let needs = operation.needs(cx, input.object());
    let denial = first_denial(cx, &subject, &needs, input.object());
    let denial = denial.map(|(need, why)| {
        Exception::new(Kind::AccessDenied, denial_text(&cx.caller.arn, need, &why))
    });
    Verdict {
        resources: needs.into_iter().map(|need| need.resource).collect(),
        denial,
    }
}

/// Decides many calls of one operation. An input is built only if the caller's rights are limited.
pub(crate) fn checker<'a>(
    cx: &'a Context<'a>,
    operation: &'a Operation,
) -> impl Fn(&dyn Fn() -> Value) -> bool + 'a {
    let cx = cx.present.map_or(Context { ..*cx }, |state| Context {
        state,
        now: cx.wall,
        ..*cx
    });
    let subject = Subject::of(&cx);
    move |input| {
        subject.is_unrestricted()
            || input().as_object().is_some_and(|input| {
                first_denial(&cx, &subject, &operation.needs(&cx, input), input).is_none()
            })
    }
}

/// Decides one action that is no API call.
pub(crate) fn check(cx: &Context<'_>, need: Need) -> Result<(), Exception> {
    first_denial(cx, &Subject::of(cx), &[need], &Map::new()).map_or(Ok(()), |(need, why)| {
        Err(Exception::new(
            Kind::AccessDenied,
            denial_text(&cx.caller.arn, need, &why),
        ))
    })
}

/// In AWS's words.
pub(crate) fn denial_text(principal: &str, need: &Need, why: &str) -> String {
    format!(
        "User: {principal} is not authorized to perform: {} on resource: {:.TEXT_BYTES_MAX$} {why}",
        need.action, need.resource
    )
}

fn first_denial<'a>(
    cx: &Context<'_>,
    subject: &Subject,
    needs: &'a [Need],
    input: &Map<String, Value>,
) -> Option<(&'a Need, String)> {
    if subject.is_unrestricted() && needs.iter().all(|need| need.trust.is_none()) {
        return None;
    }
    let common = request_keys(cx, subject, input);
    // No decision depends on the events of PutLogEvents.
    let has_long_list = input
        .iter()
        .filter(|(name, _)| *name != "logEvents")
        .filter_map(|(_, value)| value.as_array())
        .any(|list| list.len() > LIST_MAX);
    needs.iter().find_map(|need| {
        let mut keys = common.clone();
        keys.extend(&need.keys);
        if has_long_list || need.resource.len().max(keys.longest()) > TEXT_BYTES_MAX {
            return Some((need, format!("because the request has a name or tag of more than {TEXT_BYTES_MAX} bytes, or a list of more than {LIST_MAX} items")));
        }
        Some((need, subject.check(cx, need, &keys).err()?))
    })
}

/// The condition keys that do not depend on the resource.
fn request_keys(cx: &Context<'_>, subject: &Subject, input: &Map<String, Value>) -> Keys {
    let mut keys = subject.keys().cloned().unwrap_or_default();
    add_environment(&mut keys, cx.arn_scope, cx.now);
    keys.add("aws:userid", &cx.caller.user_id);
    keys.add("aws:SecureTransport", cx.caller.context.is_tls.to_string());
    if let Some(address) = cx.caller.context.source_ip {
        keys.add("aws:SourceIp", address.to_string());
    }
    for (key, value) in crate::tags::requested(input).into_iter().take(LIST_MAX) {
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
pub(crate) fn add_environment(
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
