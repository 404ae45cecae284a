//! Rules. A row has the rule as DescribeRule shows it, its targets, and its timer.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_aws::time::timestamp;
use quorate_core::Millis;
use quorate_core::table::RowKey;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::pattern::Pattern;
use super::{NAME, input};
use crate::access::{Need, by_template};
use crate::automation::runs::{self, RunHistory};
use crate::automation::target::Invocation;
use crate::automation::timer::{Timer, Timing};
use crate::automation::{Step, occur};
use crate::context::Context;
use crate::iam::task_roles::pass_role_to;
use crate::operation::Operation;
use crate::records::{Changes, Record, Resource};
use crate::untyped::{Request, Response, derived_id, error, items, text, validation};

const PRINCIPAL: &str = "events.amazonaws.com";
const BUS: &str = "default";

/// Its id is its name.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rule {
    pub(crate) shown: Value,
    pub(crate) targets: Vec<Value>,
    pub(crate) timer: Option<Timer>,
    /// Its pattern applies to the events of later log entries.
    pub(super) since_index: u64,
}

impl Resource for Rule {
    const KIND: &'static str = "events:rule";
}

impl Rule {
    /// `None` while it is disabled.
    pub(super) fn active_pattern(&self) -> Option<&str> {
        self.shown["EventPattern"]
            .as_str()
            .filter(|_| self.shown["State"] != "DISABLED")
    }

    /// Of the tasks that it starts.
    pub(super) fn started_by(&self) -> String {
        format!("events-rule/{}", text(&self.shown["Name"]))
    }

    pub(super) fn invocation(&self, target: &Value, event: &Value) -> Invocation {
        Invocation {
            input: input::of(target, event, &self.shown),
            target: crate::untyped::pick(
                target,
                &[
                    "Id",
                    "Arn",
                    "RoleArn",
                    "EcsParameters",
                    "HttpParameters",
                    "RetryPolicy",
                ],
            ),
            principal: PRINCIPAL.to_owned(),
            source_arn: text(&self.shown["Arn"]).to_owned(),
            started_by: self.started_by(),
        }
    }

    /// One for each target.
    pub(crate) fn invocations(&self, event: &Value) -> Vec<Invocation> {
        self.targets
            .iter()
            .map(|target| self.invocation(target, event))
            .collect()
    }

    /// What its targets get for the occurrence at `at`.
    pub(crate) fn scheduled_event(&self, cx: &Context<'_>, at: Millis) -> Value {
        json!({
            "version": "0", "id": derived_id("run", format!("{} {at}", self.shown["Arn"])), "detail-type": "Scheduled Event", "source": "aws.events",
            "account": cx.arn_scope.account, "time": format!("{:.0}", timestamp(at)), "region": cx.arn_scope.region, "resources": [self.shown["Arn"]], "detail": {},
        })
    }
}

pub(crate) fn source(name: &str) -> String {
    format!("rule/{name}")
}

/// The timer is due. Each target's run starts in a step of its own.
pub(crate) fn fire(cx: &Context<'_>, mut rule: Record<Rule>, step: &mut Step<'_>) {
    if let Some(due) = rule
        .data
        .timer
        .as_mut()
        .and_then(|timer| timer.take("", cx.now))
    {
        let mut history = RunHistory::of(cx.state, &source(rule.id()));
        for invocation in rule
            .data
            .invocations(&rule.data.scheduled_event(cx, due.last))
        {
            occur(
                cx,
                &mut history,
                due,
                invocation,
                step,
                rule.data.targets.len() == 1,
            );
        }
    }
    rule.due_at = rule.data.timer.as_ref().and_then(|timer| timer.next);
    step.changes.put(&rule);
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let targets = input.get("Targets").map_or(&[][..], items);
    let roles = targets
        .iter()
        .filter_map(|target| target["RoleArn"].as_str());
    let mut needs = by_template(cx, operation, input);
    if !operation.other_resources.is_empty() {
        needs.extend(super::destinations::connection_need(cx, operation, input));
    }
    needs.extend(roles.map(|role| pass_role_to(cx.state, cx.arn_scope, role, PRINCIPAL)));
    needs
}

fn bus_arn(cx: &Context<'_>) -> String {
    arn::regional(cx.arn_scope, NAME, &format!("event-bus/{BUS}"))
}

/// Only the default bus exists.
pub(super) fn check_bus(cx: &Context<'_>, name: Option<&str>) -> Result<(), Exception> {
    match name.filter(|name| *name != BUS && *name != bus_arn(cx)) {
        Some(name) => Err(Exception::new(
            Kind::ResourceNotFound,
            format!("Event bus {name} does not exist."),
        )),
        None => Ok(()),
    }
}

pub(super) fn describe_bus(cx: &Context<'_>, request: &Request) -> Response {
    check_bus(cx, request.text("Name"))?;
    Ok(json!({"Name": BUS, "Arn": bus_arn(cx)}))
}

fn named(cx: &Context<'_>, name: &str) -> Result<Record<Rule>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Rule {name} does not exist on EventBus {BUS}."),
        )
    })
}

/// The rule that `member` names.
pub(super) fn find(
    cx: &Context<'_>,
    request: &Request,
    member: &'static str,
) -> Result<Record<Rule>, Exception> {
    check_bus(cx, request.text("EventBusName"))?;
    named(cx, text(request.get(member)))
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let (given, start) = (
        text(&input["ResourceARN"]),
        arn::regional(cx.arn_scope, NAME, &source("")),
    );
    named(cx, given.strip_prefix(&start).unwrap_or("*"))
        .map(|rule| rule.key)
        .map_err(|_| {
            Exception::new(
                Kind::ResourceNotFound,
                format!("Rule {given} does not exist."),
            )
        })
}

pub(super) fn put(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    check_bus(cx, request.text("EventBusName"))?;
    let (name, tags) = (text(request.get("Name")), request.tags());
    let mut shown = json!({"Name": name, "Arn": arn::regional(cx.arn_scope, NAME, &source(name)), "EventBusName": BUS, "State": request.text("State").unwrap_or("ENABLED")});
    for member in [
        "ScheduleExpression",
        "EventPattern",
        "Description",
        "RoleArn",
    ] {
        shown[member] = request.text(member).into();
    }
    if shown["State"] == "ENABLED_WITH_ALL_CLOUDTRAIL_MANAGEMENT_EVENTS" {
        return Err(Exception::unsupported("A rule for CloudTrail's events"));
    }
    // As in EventBridge, an update keeps the tags.
    let mut rule = match named(cx, name) {
        Ok(rule) => rule,
        Err(_)
            if cx.state.table().count(Rule::KIND) >= crate::quotas::limit(cx.state, Rule::KIND) =>
        {
            return Err(error(
                "LimitExceededException",
                format!(
                    "An account can have at most {} rules.",
                    crate::quotas::limit(cx.state, Rule::KIND)
                ),
            ));
        }
        Err(_) => {
            let mut rule = Record::new(name, Rule::default());
            rule.tag(tags)?;
            rule
        }
    };
    configure(cx, &mut rule, shown)?;
    changes.put(&rule);
    Ok(json!({"RuleArn": rule.data.shown["Arn"]}))
}

fn configure(cx: &Context<'_>, rule: &mut Record<Rule>, shown: Value) -> Result<(), Exception> {
    let (expression, pattern) = (
        shown["ScheduleExpression"].as_str(),
        shown["EventPattern"].as_str(),
    );
    if expression.is_none() && pattern.is_none() {
        return Err(validation(
            "Parameter(s) EventPattern or ScheduleExpression must be specified.",
        ));
    }
    if expression.is_some_and(|expression| expression.trim().starts_with("at(")) {
        return Err(validation(
            "Parameter ScheduleExpression is not valid. A rule takes cron(...) or rate(...).",
        ));
    }
    pattern.map(Pattern::parse).transpose()?;
    let timer = expression.map(|expression| {
        // A rate first fires after one period, by when the rule has its targets.
        let old = rule
            .data
            .timer
            .clone()
            .unwrap_or_default()
            .not_until(cx.wall, expression);
        Timer::new(
            Timing {
                expression: expression.to_owned(),
                ..Timing::default()
            },
            shown["State"] != "DISABLED",
            Some(&old),
            cx.wall,
        )
    });
    rule.data.timer = timer.transpose()?;
    rule.due_at = rule.data.timer.as_ref().and_then(|timer| timer.next);
    if rule.data.active_pattern() != pattern {
        rule.data.since_index = cx.state.applied_index();
    }
    rule.data.shown = shown;
    Ok(())
}

/// EnableRule and DisableRule.
pub(super) fn switch(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut rule = find(cx, request, "Name")?;
    let mut shown = rule.data.shown.clone();
    shown["State"] = if cx.operation == "EnableRule" {
        "ENABLED"
    } else {
        "DISABLED"
    }
    .into();
    configure(cx, &mut rule, shown)?;
    changes.put(&rule);
    Ok(json!({}))
}

/// `Force` concerns only rules that AWS manages.
pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    check_bus(cx, request.text("EventBusName"))?;
    request.get("Force");
    if let Ok(rule) = find(cx, request, "Name") {
        if !rule.data.targets.is_empty() {
            return Err(validation("Rule can't be deleted since it has targets."));
        }
        runs::delete_all(cx.state, &source(rule.id()), true, changes);
        changes.delete(&rule);
    }
    Ok(json!({}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    let mut shown = find(cx, request, "Name")?.data.shown;
    shown["CreatedBy"] = cx.arn_scope.account.as_str().into();
    Ok(shown)
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    check_bus(cx, request.text("EventBusName"))?;
    let page = paging.page(
        Order::Ascending,
        Record::<Rule>::list(cx.state, text(request.get("NamePrefix"))),
        |rule| rule.id().to_owned(),
    )?;
    Ok(
        json!({"Rules": page.items.into_iter().map(|rule| rule.data.shown).collect::<Vec<_>>(), "NextToken": page.next_token}),
    )
}
