//! The stored templates and experiments. A template's members have FIS's names.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{ClusterName, InstanceId, ServiceKey, TaskId};
use quorate_core::{Millis, State};
use quorate_services_base::records::{Record, Resource};
use serde::{Deserialize, Serialize};

pub type Texts = BTreeMap<String, String>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Template {
    pub role_arn: String,
    pub stop_conditions: Vec<StopCondition>,
    pub targets: BTreeMap<String, ExperimentTarget>,
    pub actions: BTreeMap<String, Action>,
    pub experiment_options: Options,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct StopCondition {
    pub source: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExperimentTarget {
    pub resource_type: String,
    pub selection_mode: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_arns: Vec<String>,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub resource_tags: Texts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<Filter>,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub parameters: Texts,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    pub path: String,
    pub values: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Action {
    pub action_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    pub parameters: Texts,
    pub targets: Texts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub start_after: Vec<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Options {
    pub account_targeting: String,
    pub empty_target_resolution_mode: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            account_targeting: "single-account".to_owned(),
            empty_target_resolution_mode: "fail".to_owned(),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct StoredTemplate {
    pub description: String,
    pub template: Template,
    pub created_at: Millis,
    pub updated_at: Millis,
}

impl Resource for StoredTemplate {
    const KIND: &'static str = "fis:experiment-template";
}

/// The status of an experiment or an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExperimentStatus {
    #[default]
    Pending,
    Initiating,
    Running,
    Stopping,
    Completed,
    Skipped,
    Cancelled,
    Stopped,
    Failed,
}

/// How far an experiment or an action has got.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    pub status: ExperimentStatus,
    pub reason: String,
    /// When `status` last changed.
    pub since: Millis,
    pub started_at: Option<Millis>,
}

impl Progress {
    pub(super) fn enter(&mut self, status: ExperimentStatus, reason: &str, now: Millis) {
        /// The limit of FIS's model.
        const REASON_CHARS_MAX: usize = 512;
        self.status = status;
        self.reason = reason.chars().take(REASON_CHARS_MAX).collect();
        self.since = now;
        if matches!(
            status,
            ExperimentStatus::Initiating | ExperimentStatus::Running
        ) {
            self.started_at = Some(now);
        }
    }

    #[must_use]
    pub fn ended_at(&self) -> Option<Millis> {
        let is_open = matches!(
            self.status,
            ExperimentStatus::Pending
                | ExperimentStatus::Initiating
                | ExperimentStatus::Running
                | ExperimentStatus::Stopping
        );
        (!is_open).then_some(self.since)
    }
}

/// A task or a cluster that a target has selected.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Selected {
    pub arn: String,
    pub cluster: ClusterName,
    pub task: Option<TaskId>,
    pub service: Option<ServiceKey>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Experiment {
    pub template_id: String,
    pub description: String,
    /// The template as it was at the start.
    pub template: Template,
    pub is_preview: bool,
    pub created_at: Millis,
    pub progress: Progress,
    /// The resources of each target.
    pub selected: BTreeMap<String, Vec<Selected>>,
    pub actions: BTreeMap<String, Progress>,
    /// The instances that each action has drained, and has to activate again.
    pub drained: BTreeMap<String, Vec<InstanceId>>,
    /// The number of service tasks on each action's drained instances when the drain began. Stopped tasks are purged, so the tasks
    /// that have left cannot be counted directly.
    #[serde(default)]
    pub tasks_before_drain: BTreeMap<String, usize>,
    /// The drained instances whose status an operator has set since. They keep that status.
    pub left_to_operator: BTreeSet<InstanceId>,
}

impl Resource for Experiment {
    const KIND: &'static str = "fis:experiment";
}

impl Experiment {
    pub(super) fn resources_of(&self, action: &Action) -> &[Selected] {
        let found = action.targets.values().find_map(|it| self.selected.get(it));
        found.map_or(&[], Vec::as_slice)
    }

    pub fn resources(&self) -> impl Iterator<Item = &Selected> {
        self.selected.values().flatten()
    }
}

/// The safety lever and the experiments that have not ended. They share a row, so that no start can race with the lever.
#[derive(Default, Serialize, Deserialize)]
pub struct Control {
    pub is_engaged: bool,
    pub reason: String,
    pub running: BTreeSet<String>,
}

impl Resource for Control {
    const KIND: &'static str = "fis:safety-lever";
}

impl Control {
    pub(super) const ID: &str = "default";

    #[must_use]
    pub fn of(state: &State) -> Record<Self> {
        Record::get(state, Self::ID).unwrap_or_else(|| Record::new(Self::ID, Self::default()))
    }
}

/// The experiments that have not ended.
#[must_use]
pub fn running(state: &State) -> Vec<Record<Experiment>> {
    Control::of(state)
        .data
        .running
        .iter()
        .filter_map(|id| Record::get(state, id))
        .collect()
}
