//! Validates and stores experiment templates.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::experiment::{Amount, blocked_by_cycle};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{check_size, error, validation};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::catalog::RESOURCE_TYPES;
use super::rows::{
    Action, ExperimentTarget, Options, StopCondition, StoredTemplate, Template, Texts,
};
use super::{IdRequest, actions, find, new_id, page, render};

/// FIS's limit of actions in a template. Quorate applies it to targets and stop conditions too.
const ITEMS_MAX: usize = 20;
const TEMPLATE_BYTES_MAX: usize = 32 << 10;

/// The request of CreateExperimentTemplate or UpdateExperimentTemplate. An update keeps the members that it omits.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Request {
    id: String,
    client_token: String,
    tags: Texts,
    description: Option<String>,
    role_arn: Option<String>,
    stop_conditions: Option<Vec<StopCondition>>,
    targets: Option<BTreeMap<String, ExperimentTarget>>,
    actions: Option<BTreeMap<String, Action>>,
    experiment_options: Option<Options>,
}

impl Request {
    fn apply_to(
        self,
        cx: &Context<'_>,
        record: &mut Record<StoredTemplate>,
    ) -> Result<(), Exception> {
        record.tag(self.tags)?;
        let stored = &mut record.data;
        let old = std::mem::take(&mut stored.template);
        stored.description = self
            .description
            .unwrap_or_else(|| stored.description.clone());
        stored.template = Template {
            role_arn: self.role_arn.unwrap_or(old.role_arn),
            stop_conditions: self.stop_conditions.unwrap_or(old.stop_conditions),
            targets: self.targets.unwrap_or(old.targets),
            actions: self.actions.unwrap_or(old.actions),
            experiment_options: self.experiment_options.unwrap_or(old.experiment_options),
        };
        check_size("The template", &stored.template, TEMPLATE_BYTES_MAX)?;
        check(&stored.template).map_err(validation)?;
        super::targets::find_role(cx, &stored.template.role_arn)
            .map(drop)
            .map_err(validation)
    }
}

impl StopCondition {
    /// The name of the condition's alarm.
    pub(super) fn alarm(&self) -> Option<&str> {
        (self.source == "aws:cloudwatch:alarm").then_some(self.value.split_once(":alarm:")?.1)
    }
}

fn check(template: &Template) -> Result<(), String> {
    let Template {
        actions,
        targets,
        stop_conditions,
        ..
    } = template;
    if actions.is_empty() || actions.len().max(targets.len()).max(stop_conditions.len()) > ITEMS_MAX
    {
        return Err(format!(
            "A template needs an action, and can have at most {ITEMS_MAX} each of actions, targets and stop conditions."
        ));
    }
    if template.experiment_options.account_targeting != Options::default().account_targeting {
        return Err(
            "Quorate has one account, so accountTargeting must be single-account.".to_owned(),
        );
    }
    if !stop_conditions
        .iter()
        .all(|it| it.alarm().is_some() || it.source == "none" && it.value.is_empty())
    {
        return Err("A stop condition needs the source none, or the source aws:cloudwatch:alarm with an alarm's ARN as its value.".to_owned());
    }
    for (name, action) in actions {
        check_action(template, action).map_err(|why| format!("Action {name}: {why}"))?;
    }
    for (name, target) in targets {
        check_target(target).map_err(|why| format!("Target {name}: {why}"))?;
    }
    match &blocked_by_cycle(actions.iter().map(|(name, it)| (name, &it.start_after)))[..] {
        [] => Ok(()),
        names => Err(format!(
            "startAfter has a cycle, so these actions can never start: {}.",
            names.join(", ")
        )),
    }
}

fn check_action(template: &Template, action: &Action) -> Result<(), String> {
    actions::parse(action)?;
    if let Some(name) = action
        .start_after
        .iter()
        .find(|it| !template.actions.contains_key(*it))
    {
        return Err(format!(
            "startAfter names {name}, which is not an action of the template."
        ));
    }
    let wanted = actions::find(&action.action_id)?.target;
    let type_of = |name| {
        template
            .targets
            .get(name)
            .map_or("", |it: &ExperimentTarget| it.resource_type.as_str())
    };
    match wanted {
        _ if action
            .targets
            .iter()
            .map(|(key, name)| (key.as_str(), type_of(name)))
            .eq(wanted) =>
        {
            Ok(())
        }
        Some((key, kind)) => Err(format!(
            "Its targets need exactly the key {key}, with the name of a target of the type {kind}."
        )),
        None => Err("It takes no targets.".to_owned()),
    }
}

fn check_target(target: &ExperimentTarget) -> Result<(), String> {
    let kind = &target.resource_type;
    let known = RESOURCE_TYPES.iter().find(|it| it.0 == kind);
    let (.., parameters) = known.ok_or_else(|| {
        format!("Quorate has no resource type {kind}. Use aws:ecs:task or aws:ecs:cluster.")
    })?;
    if let Some(name) = target
        .parameters
        .keys()
        .find(|it| !parameters.contains(&it.as_str()))
    {
        return Err(format!("{kind} has no parameter {name}."));
    }
    let why = if matches!(
        Amount::parse(&target.selection_mode),
        None | Some(Amount::Count(0) | Amount::Percent(0))
    ) {
        "selectionMode must be ALL, COUNT(n) or PERCENT(n), with n from 1."
    } else if target.resource_arns.is_empty()
        && target.resource_tags.is_empty()
        && target.parameters.is_empty()
    {
        "It needs resourceArns, resourceTags or parameters."
    } else if target.parameters.contains_key("service")
        && !target.parameters.contains_key("cluster")
    {
        "The parameter service needs the parameter cluster."
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

fn summary(stored: &StoredTemplate) -> Value {
    json!({"description": stored.description, "creationTime": stored.created_at.as_epoch_seconds(), "lastUpdateTime": stored.updated_at.as_epoch_seconds()})
}

fn response(cx: &Context<'_>, record: &Record<StoredTemplate>) -> Value {
    json!({"experimentTemplate": render(cx, record, [summary(&record.data), json!(record.data.template)])})
}

pub(super) fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let empty = StoredTemplate {
        description: String::new(),
        template: Template::default(),
        created_at: cx.now,
        updated_at: cx.now,
    };
    let mut record = Record::new(&new_id(cx, "EXT", &request.client_token), empty);
    request.apply_to(cx, &mut record)?;
    match Record::<StoredTemplate>::get(cx.state, record.id()) {
        Some(earlier) if earlier.data.template == record.data.template => record = earlier,
        Some(_) => {
            return Err(error(
                "ConflictException",
                "The clientToken was used for a different template.",
            ));
        }
        None => changes.put(&record),
    }
    Ok(response(cx, &record))
}

pub(super) fn update(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let mut record = find(cx, &request.id)?;
    request.apply_to(cx, &mut record)?;
    record.data.updated_at = cx.now;
    changes.put(&record);
    Ok(response(cx, &record))
}

pub(super) fn delete(
    cx: &Context<'_>,
    IdRequest { id }: IdRequest,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let record = find(cx, &id)?;
    changes.delete(&record);
    Ok(response(cx, &record))
}

pub(super) fn get(cx: &Context<'_>, IdRequest { id }: IdRequest) -> Result<Value, Exception> {
    Ok(response(cx, &find(cx, &id)?))
}

pub(super) fn list(cx: &Context<'_>, _: IgnoredAny, paging: &Paging) -> Result<Value, Exception> {
    let all = Record::<StoredTemplate>::list(cx.state, "")
        .map(|it| (it.id().to_owned(), render(cx, &it, [summary(&it.data)])));
    page(paging, "experimentTemplates", all.collect())
}
