//! Starts, stops and describes experiments.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::Millis;
use quorate_operations::admin;
use quorate_operations::admin::DescribeExperiments;
use quorate_resources::without_nulls;
use quorate_services_base::context::Context;
use quorate_services_base::json::name;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{error, validation};
use quorate_services_ecs::ecs::clusters;
use serde::Deserialize;
use serde::Serialize;
use serde_json::{Value, json};

use super::actions::{self, Effect};
use super::progress::stop_condition;
use super::rows::{Control, Experiment, ExperimentStatus, Progress, StoredTemplate, Texts};
use super::targets::{Role, check_fault, check_health};
use super::{IdRequest, find, new_id, page, render};

/// FIS's quota of experiments that run at once.
const RUNNING_MAX: usize = 5;
/// The number of ended experiments that are kept.
const ENDED_KEPT: usize = 200;
/// The most resources of all actions together. One log entry must hold their rows.
const RESOURCES_MAX: usize = 200;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StartRequest {
    client_token: String,
    experiment_template_id: String,
    experiment_options: Texts,
    tags: Texts,
}

pub(super) fn start(
    cx: &Context<'_>,
    request: StartRequest,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let id = new_id(cx, "EXP", &request.client_token);
    let is_preview = request
        .experiment_options
        .get("actionsMode")
        .is_some_and(|it| it == "skip-all");
    if let Some(earlier) = Record::<Experiment>::get(cx.state, &id) {
        let is_same = earlier.data.template_id == request.experiment_template_id
            && earlier.data.is_preview == is_preview;
        return is_same.then(|| response(cx, &earlier)).ok_or_else(|| {
            error(
                "ConflictException",
                "The clientToken was used for a different experiment.",
            )
        });
    }
    let stored = find::<StoredTemplate>(cx, &request.experiment_template_id)?.data;
    let mut experiment = Experiment {
        template_id: request.experiment_template_id,
        description: stored.description,
        actions: stored
            .template
            .actions
            .keys()
            .map(|it| (it.clone(), Progress::default()))
            .collect(),
        template: stored.template,
        is_preview,
        created_at: cx.now,
        progress: Progress::default(),
        selected: BTreeMap::new(),
        drained: BTreeMap::new(),
        tasks_before_drain: BTreeMap::new(),
        left_to_operator: BTreeSet::new(),
    };
    let mut control = Control::of(cx.state);
    experiment
        .progress
        .enter(ExperimentStatus::Running, "Experiment is running.", cx.now);
    if control.data.is_engaged {
        let reason = format!("The safety lever is engaged: {}", control.data.reason);
        experiment.end_all(
            ExperimentStatus::Cancelled,
            ExperimentStatus::Cancelled,
            &reason,
            cx.now,
        );
    } else {
        prepare(cx, &id, &mut experiment).map_err(validation)?;
        if is_preview {
            experiment.end_all(
                ExperimentStatus::Completed,
                ExperimentStatus::Skipped,
                "The preview has run no action.",
                cx.now,
            );
        } else if control.data.running.len() >= RUNNING_MAX {
            return Err(error(
                "ServiceQuotaExceededException",
                format!("At most {RUNNING_MAX} experiments can run at once."),
            ));
        } else {
            control.data.running.insert(id.clone());
        }
    }
    delete_oldest(cx, changes);
    let mut record = Record::new(&id, experiment);
    record.tag(request.tags)?;
    changes.put(&record);
    changes.put(&control);
    Ok(response(cx, &record))
}

/// Deletes the ended experiments beyond [`ENDED_KEPT`].
fn delete_oldest(cx: &Context<'_>, changes: &mut Changes) {
    let mut ended = Vec::from_iter(
        Record::<Experiment>::list(cx.state, "").filter(|it| it.data.progress.ended_at().is_some()),
    );
    ended.sort_by_key(|it| std::cmp::Reverse(it.data.progress.since));
    ended
        .iter()
        .skip(ENDED_KEPT)
        .for_each(|it| changes.delete(it));
}

impl Experiment {
    /// Ends the experiment, and each action that has not ended.
    pub(super) fn end_all(
        &mut self,
        status: ExperimentStatus,
        of_actions: ExperimentStatus,
        reason: &str,
        now: Millis,
    ) {
        self.progress.enter(status, reason, now);
        let open = self
            .actions
            .values_mut()
            .filter(|it| it.ended_at().is_none());
        open.for_each(|it| it.enter(of_actions, reason, now));
    }
}

/// Resolves the targets, and refuses the experiment if any of its actions could not run now.
fn prepare(cx: &Context<'_>, id: &str, experiment: &mut Experiment) -> Result<(), String> {
    let template = &experiment.template;
    let role = Role::assume(cx, &template.role_arn, id)?;
    for name in BTreeSet::from_iter(template.actions.values().flat_map(|it| it.targets.values())) {
        let Some(target) = template.targets.get(name) else {
            continue;
        };
        let found = role.resolve(name, target);
        if template.experiment_options.empty_target_resolution_mode != "skip" {
            role.check_arns(name, target)?;
            if found.is_empty() {
                return Err(format!(
                    "The target {name} matches nothing. {}",
                    role.why_empty(name, target)
                ));
            }
        }
        experiment.selected.insert(name.clone(), found);
    }
    let count: usize = template
        .actions
        .values()
        .map(|it| experiment.resources_of(it).len())
        .sum();
    if count > RESOURCES_MAX {
        return Err(format!(
            "The actions select {count} resources in all; the limit is {RESOURCES_MAX}. Use COUNT(n) or PERCENT(n)."
        ));
    }
    let mut services =
        BTreeSet::from_iter(experiment.resources().filter_map(|it| it.service.clone()));
    for action in template.actions.values() {
        let (effect, _) = actions::parse(action)?;
        let resources = experiment.resources_of(action);
        if let Some(denial) = role
            .authorize(&effect, resources)
            .into_iter()
            .find_map(|it| it.1)
        {
            return Err(denial);
        }
        match effect {
            Effect::Inject(fault) => {
                let mut tasks = resources.iter().filter_map(|it| cx.state.task(&it.task?));
                tasks.try_for_each(|it| check_fault(cx.state, &fault, it))?;
            }
            Effect::Drain { percent } => {
                let tasks = role
                    .instances_to_drain(resources, percent)
                    .into_iter()
                    .flat_map(|it| cx.state.live_tasks_on(&it.id));
                services.extend(tasks.filter_map(|it| it.service_key()));
            }
            Effect::Wait | Effect::StopTask => {}
        }
    }
    if experiment.is_preview {
        return Ok(());
    }
    services
        .iter()
        .try_for_each(|it| check_health(cx.state, it))?;
    stop_condition(cx, template).map_or(Ok(()), |why| {
        Err(format!(
            "The experiment cannot start because of a stop condition: {why}."
        ))
    })
}

pub(super) fn stop(
    cx: &Context<'_>,
    IdRequest { id }: IdRequest,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let mut record = find::<Experiment>(cx, &id)?;
    if record.data.progress.status == ExperimentStatus::Running {
        record.data.progress.enter(
            ExperimentStatus::Stopping,
            "Experiment stopped by user.",
            cx.now,
        );
        changes.put(&record);
    }
    Ok(response(cx, &record))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShownState<'a> {
    status: ExperimentStatus,
    reason: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShownProgress<'a> {
    state: ShownState<'a>,
    start_time: Option<f64>,
    end_time: Option<f64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    experiment_template_id: &'a str,
    creation_time: f64,
    state: ShownState<'a>,
    experiment_options: ShownOptions,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShownOptions {
    #[serde(flatten)]
    of_template: Value,
    actions_mode: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Details<'a> {
    #[serde(flatten)]
    progress: ShownProgress<'a>,
    actions: BTreeMap<&'a String, ShownProgress<'a>>,
}

fn state(progress: &Progress) -> ShownState<'_> {
    ShownState {
        status: progress.status,
        reason: Some(progress.reason.as_str()).filter(|reason| !reason.is_empty()),
    }
}

fn with_times(progress: &Progress) -> ShownProgress<'_> {
    ShownProgress {
        state: state(progress),
        start_time: progress.started_at.map(Millis::as_epoch_seconds),
        end_time: progress.ended_at().map(Millis::as_epoch_seconds),
    }
}

fn summary(experiment: &Experiment) -> Value {
    let experiment_options = ShownOptions {
        of_template: without_nulls(&experiment.template.experiment_options),
        actions_mode: if experiment.is_preview {
            "skip-all"
        } else {
            "run-all"
        },
    };
    without_nulls(&Summary {
        experiment_template_id: &experiment.template_id,
        creation_time: experiment.created_at.as_epoch_seconds(),
        state: state(&experiment.progress),
        experiment_options,
    })
}

fn response(cx: &Context<'_>, record: &Record<Experiment>) -> Value {
    let experiment = &record.data;
    let actions = experiment
        .actions
        .iter()
        .map(|(name, progress)| (name, with_times(progress)));
    let details = Details {
        progress: with_times(&experiment.progress),
        actions: actions.collect(),
    };
    let parts = [
        without_nulls(&experiment.template),
        summary(experiment),
        without_nulls(&details),
    ];
    json!({"experiment": render(cx, record, parts)})
}

pub(super) fn get(cx: &Context<'_>, IdRequest { id }: IdRequest) -> Result<Value, Exception> {
    Ok(response(cx, &find(cx, &id)?))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListRequest {
    experiment_template_id: Option<String>,
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListRequest,
    paging: &Paging,
) -> Result<Value, Exception> {
    let all = Record::<Experiment>::list(cx.state, "").filter(|it| {
        request
            .experiment_template_id
            .as_ref()
            .is_none_or(|id| *id == it.data.template_id)
    });
    // The newest come first, because many clients read only one page.
    let key =
        |it: &Record<Experiment>| format!("{:020} {}", u64::MAX - it.data.created_at.0, it.id());
    page(
        paging,
        "experiments",
        all.map(|it| (key(&it), render(cx, &it, [summary(&it.data)])))
            .collect(),
    )
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TargetsRequest {
    experiment_id: String,
    target_name: Option<String>,
}

pub(super) fn list_targets(
    cx: &Context<'_>,
    request: TargetsRequest,
    paging: &Paging,
) -> Result<Value, Exception> {
    let experiment = find::<Experiment>(cx, &request.experiment_id)?.data;
    let named = experiment
        .selected
        .iter()
        .filter(|(name, _)| request.target_name.as_ref().is_none_or(|it| it == *name));
    let all = named.flat_map(|(name, all)| all.iter().map(move |it| (name, it))).map(|(name, it)| {
        let kind = if it.task.is_some() { actions::TASK } else { actions::CLUSTER };
        (format!("{name} {}", it.arn), json!({"targetName": name, "resourceType": kind, "targetInformation": {"arn": it.arn}}))
    });
    page(paging, "resolvedTargets", all.collect())
}

/// DescribeExperiments, a Quorate extension. It shows a team the experiments on its cluster, without any permission for FIS.
pub(crate) fn describe(
    cx: &Context<'_>,
    request: DescribeExperiments,
) -> Result<admin::ExperimentList, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let mut all = Vec::from_iter(Record::<Experiment>::list(
        cx.state,
        request.id.as_deref().unwrap_or_default(),
    ));
    all.retain(|it| !it.data.is_preview && it.data.resources().any(|it| it.cluster == *cluster));
    all.sort_by_key(|it| std::cmp::Reverse(it.data.created_at));
    let experiments = all.iter().map(|record| {
        let experiment = &record.data;
        let services = experiment
            .resources()
            .filter_map(|it| it.service.as_ref())
            .filter(|it| it.cluster == *cluster);
        let actions = experiment
            .actions
            .iter()
            .zip(experiment.template.actions.values())
            .map(|((key, it), action)| admin::ExperimentAction {
                name: key.clone(),
                action_id: action.action_id.clone(),
                status: name(it.status),
                reason: it.reason.clone(),
                started_at: it.started_at.map(Millis::as_epoch_seconds),
                ended_at: it.ended_at().map(Millis::as_epoch_seconds),
            });
        admin::Experiment {
            id: record.id().to_owned(),
            description: experiment.description.clone(),
            status: name(experiment.progress.status),
            reason: experiment.progress.reason.clone(),
            started_at: experiment.created_at.as_epoch_seconds(),
            ended_at: experiment.progress.ended_at().map(Millis::as_epoch_seconds),
            services: BTreeSet::from_iter(services.map(|it| it.name.to_string()))
                .into_iter()
                .collect(),
            actions: actions.collect(),
        }
    });
    Ok(admin::ExperimentList {
        experiments: experiments.collect(),
    })
}
