//! Requests and responses, generated from `model.json` by `reduce.py`. Do not edit.

use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AssumeRoleRequest {
    pub(super) duration_seconds: Option<i64>,
    pub(super) external_id: Option<String>,
    pub(super) policy: Option<String>,
    pub(super) policy_arns: Vec<PolicyDescriptorType>,
    pub(super) role_arn: String,
    pub(super) role_session_name: String,
    pub(super) tags: Vec<Tag>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AssumeRoleResponse {
    pub(super) assumed_role_user: Option<AssumedRoleUser>,
    pub(super) credentials: Option<Credentials>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AssumedRoleUser {
    pub(super) arn: String,
    pub(super) assumed_role_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Credentials {
    pub(super) access_key_id: String,
    pub(super) expiration: f64,
    pub(super) secret_access_key: String,
    pub(super) session_token: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetCallerIdentityRequest {}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetCallerIdentityResponse {
    pub(super) account: Option<String>,
    pub(super) arn: Option<String>,
    pub(super) user_id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct PolicyDescriptorType {
    #[serde(rename = "arn")]
    pub(super) arn: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}
