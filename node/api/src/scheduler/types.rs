//! Requests and responses, generated from `model.json` by `reduce.py`. Do not edit.

use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct CreateScheduleGroupInput {
    pub(super) client_token: Option<String>,
    pub(super) name: String,
    pub(super) tags: Vec<Tag>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateScheduleGroupOutput {
    pub(super) schedule_group_arn: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DeleteScheduleGroupInput {
    pub(super) name: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeleteScheduleGroupOutput {}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetScheduleGroupInput {
    pub(super) name: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetScheduleGroupOutput {
    pub(super) arn: Option<String>,
    pub(super) creation_date: Option<f64>,
    pub(super) last_modification_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) state: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListScheduleGroupsInput {
    pub(super) max_results: Option<i64>,
    pub(super) name_prefix: Option<String>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListScheduleGroupsOutput {
    pub(super) next_token: Option<String>,
    pub(super) schedule_groups: Vec<ScheduleGroupSummary>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ScheduleGroupSummary {
    pub(super) arn: Option<String>,
    pub(super) creation_date: Option<f64>,
    pub(super) last_modification_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) state: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}
