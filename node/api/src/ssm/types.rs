//! Requests and responses, generated from `model.json` by `reduce.py`. Do not edit.

use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DeleteParameterRequest {
    pub(super) name: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeleteParameterResult {}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DeleteParametersRequest {
    pub(super) names: Vec<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeleteParametersResult {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) deleted_parameters: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) invalid_parameters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DescribeInstanceInformationRequest {
    pub(super) filters: Vec<InstanceInformationStringFilter>,
    pub(super) instance_information_filter_list: Vec<InstanceInformationFilter>,
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribeInstanceInformationResult {
    pub(super) instance_information_list: Vec<InstanceInformation>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DescribeParametersRequest {
    pub(super) filters: Vec<ParametersFilter>,
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
    pub(super) parameter_filters: Vec<ParameterStringFilter>,
    pub(super) shared: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribeParametersResult {
    pub(super) next_token: Option<String>,
    pub(super) parameters: Vec<ParameterMetadata>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetParameterHistoryRequest {
    pub(super) max_results: Option<i64>,
    pub(super) name: String,
    pub(super) next_token: Option<String>,
    pub(super) with_decryption: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetParameterHistoryResult {
    pub(super) next_token: Option<String>,
    pub(super) parameters: Vec<ParameterHistory>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetParameterRequest {
    pub(super) name: String,
    pub(super) with_decryption: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetParameterResult {
    pub(super) parameter: Option<Parameter>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetParametersByPathRequest {
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
    pub(super) parameter_filters: Vec<ParameterStringFilter>,
    pub(super) path: String,
    pub(super) recursive: Option<bool>,
    pub(super) with_decryption: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetParametersByPathResult {
    pub(super) next_token: Option<String>,
    pub(super) parameters: Vec<Parameter>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetParametersRequest {
    pub(super) names: Vec<String>,
    pub(super) with_decryption: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetParametersResult {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) invalid_parameters: Vec<String>,
    pub(super) parameters: Vec<Parameter>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceInformation {
    pub(super) agent_version: Option<String>,
    pub(super) computer_name: Option<String>,
    #[serde(rename = "IPAddress")]
    pub(super) ip_address: Option<String>,
    pub(super) instance_id: Option<String>,
    pub(super) last_ping_date_time: Option<f64>,
    pub(super) ping_status: Option<String>,
    pub(super) platform_type: Option<String>,
    pub(super) registration_date: Option<f64>,
    pub(super) resource_type: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct InstanceInformationFilter {
    #[serde(rename = "key")]
    pub(super) key: String,
    #[serde(rename = "valueSet")]
    pub(super) value_set: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct InstanceInformationStringFilter {
    pub(super) key: String,
    pub(super) values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct LabelParameterVersionRequest {
    pub(super) labels: Vec<String>,
    pub(super) name: String,
    pub(super) parameter_version: Option<i64>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LabelParameterVersionResult {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) invalid_labels: Vec<String>,
    pub(super) parameter_version: Option<i64>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Parameter {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) data_type: Option<String>,
    pub(super) last_modified_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) selector: Option<String>,
    pub(super) source_result: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) value: Option<String>,
    pub(super) version: Option<i64>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ParameterHistory {
    pub(super) allowed_pattern: Option<String>,
    pub(super) data_type: Option<String>,
    pub(super) description: Option<String>,
    pub(super) key_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) labels: Vec<String>,
    pub(super) last_modified_date: Option<f64>,
    pub(super) last_modified_user: Option<String>,
    pub(super) name: Option<String>,
    pub(super) policies: Vec<ParameterInlinePolicy>,
    pub(super) tier: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) value: Option<String>,
    pub(super) version: Option<i64>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ParameterInlinePolicy {
    pub(super) policy_status: Option<String>,
    pub(super) policy_text: Option<String>,
    pub(super) policy_type: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ParameterMetadata {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) allowed_pattern: Option<String>,
    pub(super) data_type: Option<String>,
    pub(super) description: Option<String>,
    pub(super) key_id: Option<String>,
    pub(super) last_modified_date: Option<f64>,
    pub(super) last_modified_user: Option<String>,
    pub(super) name: Option<String>,
    pub(super) policies: Vec<ParameterInlinePolicy>,
    pub(super) tier: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) version: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ParameterStringFilter {
    pub(super) key: String,
    pub(super) option: Option<String>,
    pub(super) values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ParametersFilter {
    pub(super) key: String,
    pub(super) values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct PutParameterRequest {
    pub(super) allowed_pattern: Option<String>,
    pub(super) data_type: Option<String>,
    pub(super) description: Option<String>,
    pub(super) key_id: Option<String>,
    pub(super) name: String,
    pub(super) overwrite: Option<bool>,
    pub(super) policies: Option<String>,
    pub(super) tags: Vec<Tag>,
    pub(super) tier: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) value: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PutParameterResult {
    pub(super) tier: Option<String>,
    pub(super) version: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct UnlabelParameterVersionRequest {
    pub(super) labels: Vec<String>,
    pub(super) name: String,
    pub(super) parameter_version: i64,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct UnlabelParameterVersionResult {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) invalid_labels: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) removed_labels: Vec<String>,
}
