//! Rules. A row has the rule as DescribeRule shows it, its targets, and its timer.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::events::{self, Enablement, Target};
use quorate_services_base::access::{Need, by_template};
use quorate_services_base::context::Context;
use quorate_services_base::event::Envelope;
use quorate_services_base::json::{items, text};
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, derived_id, error, validation};
use quorate_services_base::tags::pairs;
use quorate_services_identity::iam::task_roles::pass_role_to;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::pattern::Pattern;
use super::types::*;
use super::{NAME, input};
use crate::automation::runs;
use crate::automation::target::Invocation;
use crate::automation::timer::{Timer, Timing};

const PRINCIPAL: &str = "events.amazonaws.com";
const BUS: &str = "default";

/// A stored rule. The row's id is its name.
#[derive(Serialize, Deserialize)]
pub struct Rule {
    #[serde(rename = "shown")]
    pub settings: events::Rule,
    pub targets: Vec<Target>,
    pub timer: Option<Timer>,
    /// The rule's pattern applies only to events from log entries after this index.
    pub since_index: u64,
}

impl Resource for Rule {
    const KIND: &'static str = "events:rule";
}

/// The last event that was matched against the rules.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Cursor {
    pub index: u64,
    pub place: u32,
    /// The runs of the next event that are already queued.
    pub queued: usize,
}

impl Resource for Cursor {
    const KIND: &'static str = "events:cursor";
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    rule: events::Rule,
    created_by: String,
}

impl Rule {
    pub fn is_enabled(&self) -> bool {
        self.settings.state == Enablement::Enabled
    }

    /// The rule's event pattern, or `None` while the rule is disabled.
    pub fn active_pattern(&self) -> Option<&str> {
        self.settings
            .event_pattern
            .as_deref()
            .filter(|_| self.is_enabled())
    }

    /// The `startedBy` value of the tasks that the rule starts.
    pub fn started_by(&self) -> String {
        format!("events-rule/{}", self.settings.name)
    }

    pub fn invocation(&self, target: &Target, event: &Value) -> Invocation {
        Invocation {
            input: input::of(target, event, &self.settings.arn, &self.settings.name),
            target: Target {
                input: None,
                input_path: None,
                input_transformer: None,
                others: Map::new(),
                ..target.clone()
            },
            principal: PRINCIPAL.to_owned(),
            source_arn: self.settings.arn.clone(),
            started_by: self.started_by(),
        }
    }

    /// One invocation for each of the rule's targets.
    pub fn invocations(&self, event: &Value) -> Vec<Invocation> {
        self.targets
            .iter()
            .map(|target| self.invocation(target, event))
            .collect()
    }

    /// The event that the targets receive for the occurrence at `at`.
    pub fn scheduled_event(&self, cx: &Context<'_>, at: Millis) -> Value {
        let arn = self.settings.arn.as_str();
        let event = Envelope {
            id: &derived_id("run", format!("{} {at}", Value::from(arn))),
            detail_type: "Scheduled Event",
            source: "aws.events",
            at,
            resource: arn,
            detail: Empty {},
        };
        event.render(cx.arn_scope)
    }
}

pub fn source(name: &str) -> String {
    format!("rule/{name}")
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

pub(super) fn describe_bus(
    cx: &Context<'_>,
    request: DescribeEventBusRequest,
) -> Result<DescribeEventBusResponse, Exception> {
    check_bus(cx, request.name.given())?;
    Ok(DescribeEventBusResponse {
        name: BUS.to_owned(),
        arn: bus_arn(cx),
    })
}

fn named(cx: &Context<'_>, name: &str) -> Result<Record<Rule>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Rule {name} does not exist on EventBus {BUS}."),
        )
    })
}

pub(super) fn find(
    cx: &Context<'_>,
    bus: Option<&str>,
    name: &str,
) -> Result<Record<Rule>, Exception> {
    check_bus(cx, bus)?;
    named(cx, name)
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

pub(super) fn put(
    cx: &Context<'_>,
    request: PutRuleRequest,
    changes: &mut Changes,
) -> Result<PutRuleResponse, Exception> {
    check_bus(cx, request.event_bus_name.given())?;
    let (name, given) = (&request.name, |member: Option<String>| {
        member.filter(|text| !text.is_empty())
    });
    let state = request
        .state
        .given()
        .map_or(Some(Enablement::Enabled), Enablement::parse);
    let settings = events::Rule {
        name: name.clone(),
        arn: arn::regional(cx.arn_scope, NAME, &source(name)),
        event_bus_name: BUS.to_owned(),
        description: given(request.description),
        state: state.ok_or_else(|| Exception::unsupported("A rule for CloudTrail's events"))?,
        schedule_expression: given(request.schedule_expression),
        event_pattern: given(request.event_pattern),
        role_arn: given(request.role_arn),
    };
    let limit = quorate_services_base::quotas::limit(cx.state, Rule::KIND);
    // As in EventBridge, an update keeps the tags.
    let mut rule = match named(cx, name) {
        Ok(rule) => rule,
        Err(_) if cx.state.table().count(Rule::KIND) >= limit => {
            return Err(error(
                "LimitExceededException",
                format!("An account can have at most {limit} rules."),
            ));
        }
        Err(_) => {
            let settings = events::Rule {
                state: Enablement::Disabled,
                ..settings.clone()
            };
            let mut rule = Record::new(
                name,
                Rule {
                    settings,
                    targets: Vec::new(),
                    timer: None,
                    since_index: 0,
                },
            );
            rule.tag(pairs(&request.tags))?;
            rule
        }
    };
    configure(cx, &mut rule, settings)?;
    changes.put(&rule);
    Ok(PutRuleResponse {
        rule_arn: rule.data.settings.arn,
    })
}

fn configure(
    cx: &Context<'_>,
    rule: &mut Record<Rule>,
    settings: events::Rule,
) -> Result<(), Exception> {
    let (expression, pattern) = (
        settings.schedule_expression.as_deref(),
        settings.event_pattern.as_deref(),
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
    // A stored pattern stays valid.
    let stored = named(cx, rule.id())
        .ok()
        .and_then(|it| it.data.settings.event_pattern);
    pattern
        .filter(|text| Some(*text) != stored.as_deref())
        .map(Pattern::parse_new)
        .transpose()?;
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
            settings.state == Enablement::Enabled,
            Some(&old),
            cx.wall,
        )
    });
    rule.data.timer = timer.transpose()?;
    rule.due_at = rule.data.timer.as_ref().and_then(|timer| timer.next);
    if rule.data.active_pattern() != pattern {
        rule.data.since_index = cx.state.applied_index();
    }
    rule.data.settings = settings;
    Ok(())
}

/// EnableRule and DisableRule.
pub(super) fn switch(
    cx: &Context<'_>,
    request: DescribeRuleRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut rule = find(cx, request.event_bus_name.given(), &request.name)?;
    let state = if cx.operation == "EnableRule" {
        Enablement::Enabled
    } else {
        Enablement::Disabled
    };
    let settings = events::Rule {
        state,
        ..rule.data.settings.clone()
    };
    configure(cx, &mut rule, settings)?;
    changes.put(&rule);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteRuleRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let _concerns_only_rules_that_aws_manages = request.force;
    check_bus(cx, request.event_bus_name.given())?;
    if let Ok(rule) = named(cx, &request.name) {
        if !rule.data.targets.is_empty() {
            return Err(validation("Rule can't be deleted since it has targets."));
        }
        runs::delete_all(cx.state, &source(rule.id()), true, changes);
        changes.delete(&rule);
    }
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeRuleRequest,
) -> Result<Described, Exception> {
    Ok(Described {
        rule: find(cx, request.event_bus_name.given(), &request.name)?
            .data
            .settings,
        created_by: cx.arn_scope.account.clone(),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListRulesRequest,
    paging: &Paging,
) -> Result<ListRulesResponse, Exception> {
    check_bus(cx, request.event_bus_name.given())?;
    let rules = Record::<Rule>::list(cx.state, request.name_prefix.or_empty())
        .map(|rule| rule.data.settings);
    let page = paging.page(Order::Ascending, rules, |rule| rule.name.clone())?;
    Ok(ListRulesResponse {
        rules: page.items,
        next_token: page.next_token,
    })
}
