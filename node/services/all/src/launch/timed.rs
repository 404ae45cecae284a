//! Authorizes the launches that a write causes later, through a schedule or a rule.
//!
//! Each run is authorized for the target's role. But the role chooses neither the target's security groups nor the next revision
//! of the target's family. This module checks the caller who makes those choices.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_core::arn::DefinitionReference;
use quorate_core::ids::{DefinitionId, Family, ProviderName};
use quorate_core::network::NetworkRequest;
use quorate_core::state::{DefinitionStatus, RegisteredDefinition};
use quorate_resources::events::Target;
use quorate_services_automation::automation::universal::launched_by;
use quorate_services_automation::events::rules::Rule;
use quorate_services_automation::scheduler::schedules::Schedule;
use quorate_services_base::access::{self, Subject, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_base::operation::Operation;
use quorate_services_base::records::Resource as _;
use quorate_services_base::request::Given as _;

use super::{RequestedLaunch, explained, sharing};

pub(super) fn check(
    cx: &Context<'_>,
    operation: &Operation,
    input: impl FnOnce() -> Result<Input, Exception>,
    command: &Command,
) -> Result<(), Exception> {
    let sets_targets = matches!(
        operation.name,
        "CreateSchedule" | "UpdateSchedule" | "PutTargets"
    );
    let registers = matches!(command, Command::RegisterDefinition { .. });
    if !(sets_targets || registers) || Subject::of(cx).is_unrestricted() {
        return Ok(());
    }
    let input = input()?;
    if let Some(definition) = registered(cx, command) {
        return targets_of(cx, &definition.id.family).try_for_each(|target| {
            check_revision(cx, operation, &input, &definition, &target).map_err(|denial| {
                let why = format!("A schedule or a rule runs the newest revision of {}, so registering one launches it.", definition.id.family);
                explained(&why, &denial)
            })
        });
    }
    let members = input.object();
    let targets = members
        .get("Targets")
        .map_or(&[][..], items)
        .iter()
        .chain(members.get("Target"));
    for target in targets {
        let target: Target = serde_json::from_value(target.clone())
            .map_err(|why| quorate_aws::input::unreadable("target", &why))?;
        let target = &quorate_resources::object(&launched_by(target));
        let Ok(cluster) = cx
            .arn_scope
            .parse_cluster(target.get("Arn").map_or("", text))
        else {
            continue;
        };
        let list = |member: &str| {
            values_at(
                target,
                &format!("EcsParameters.NetworkConfiguration.awsvpcConfiguration.{member}"),
            )
        };
        let network = NetworkRequest {
            subnets: list("Subnets"),
            security_groups: list("SecurityGroups"),
        };
        for group in sharing::groups_of(&network) {
            sharing::check(cx, &cluster, group)?;
        }
    }
    Ok(())
}

/// The revision that the command would make.
fn registered(cx: &Context<'_>, command: &Command) -> Option<RegisteredDefinition> {
    let Command::RegisterDefinition {
        family,
        document,
        spec,
        tags,
        registered_by,
        ..
    } = command
    else {
        return None;
    };
    let last = cx
        .state
        .definitions_of(family)
        .map(|one| one.id.revision)
        .max();
    Some(RegisteredDefinition {
        id: DefinitionId {
            family: family.clone(),
            revision: last.unwrap_or(0) + 1,
        },
        status: DefinitionStatus::Active,
        document: document.clone(),
        spec: spec.clone(),
        tags: tags.clone(),
        registered_at: cx.now,
        registered_by: registered_by.clone(),
        deregistered_at: None,
        delete_requested_at: None,
        purge_at: None,
        feature_cache: Default::default(),
    })
}

/// The targets that name the family without a revision, enabled or not.
fn targets_of<'a>(cx: &'a Context<'_>, family: &'a Family) -> impl Iterator<Item = Target> + 'a {
    // A text search comes first, so that few rows have to be parsed.
    let ending = format!("{family}\"");
    let rows = [Schedule::KIND, Rule::KIND]
        .into_iter()
        .flat_map(|kind| cx.state.table().resources(kind, ""));
    let targets = rows
        .filter(move |row| {
            [
                &ending,
                quorate_services_automation::automation::universal::PREFIX,
            ]
            .iter()
            .any(|it| row.value.body.text().contains(it))
        })
        .flat_map(|row| {
            if row.key.kind == Rule::KIND {
                row.read::<Rule>()
                    .map(|rule| rule.targets)
                    .unwrap_or_default()
            } else {
                Vec::from_iter(
                    row.read::<Schedule>()
                        .map(|schedule| launched_by(schedule.settings.target)),
                )
            }
        });
    targets.filter(move |target| {
        let named = target
            .ecs_parameters
            .as_ref()
            .map(|ecs| cx.arn_scope.parse_definition(&ecs.task_definition_arn));
        matches!(named, Some(Ok(DefinitionReference::Newest(named))) if named == *family)
    })
}

/// Checks a new revision that a target will launch. In AWS, a pipeline needs no permission to run what it registers. So the check
/// applies only to a caller that may run tasks in some cluster.
fn check_revision(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Input,
    definition: &RegisteredDefinition,
    target: &Target,
) -> Result<(), Exception> {
    let Ok(cluster) = cx.arn_scope.parse_cluster(&target.arn) else {
        return Ok(());
    };
    // A template is JSON too, if its placeholders are in strings.
    let template = target
        .input_transformer
        .as_ref()
        .map(|one| &one.input_template);
    let overrides = target
        .input
        .iter()
        .chain(template)
        .find_map(|given| serde_json::from_str(given).ok());
    let mut launch = RequestedLaunch::new(definition, overrides.unwrap_or_default(), &cluster);
    // Without a launch type, the cluster's strategy may choose Fargate.
    let launch_type = target
        .ecs_parameters
        .as_ref()
        .map_or("", |ecs| ecs.launch_type.or_empty());
    launch.is_fargate = ["", ProviderName::FARGATE].contains(&launch_type);
    launch.check_call(cx, operation, input)?;
    launch.check_files(cx)?;
    let may_run_in = |cluster| access::check(cx, launch.run_task(cx, cluster));
    if cx.state.clusters().any(|any| may_run_in(&any.name).is_ok()) {
        may_run_in(&cluster)?;
        launch.check_host(cx)?;
    }
    Ok(())
}
