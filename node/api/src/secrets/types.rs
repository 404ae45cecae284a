//! Requests and responses, generated from `model.json` by `reduce.py`. Do not edit.

use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct CreateSecretRequest {
    pub(super) add_replica_regions: Vec<ReplicaRegionType>,
    pub(super) client_request_token: Option<String>,
    #[serde(rename = "CrossAccountPrimaryARN")]
    pub(super) cross_account_primary_arn: Option<String>,
    pub(super) description: Option<String>,
    pub(super) force_overwrite_replica_secret: Option<bool>,
    pub(super) kms_key_id: Option<String>,
    pub(super) name: String,
    pub(super) secret_binary: Option<String>,
    pub(super) secret_string: Option<String>,
    pub(super) tags: Vec<Tag>,
    pub(super) r#type: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateSecretResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
    pub(super) replication_status: Vec<ReplicationStatusType>,
    pub(super) version_id: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CrossAccountPrimaryType {
    #[serde(rename = "PrimarySecretARN")]
    pub(super) primary_secret_arn: Option<String>,
    pub(super) replication_status: Option<String>,
    pub(super) status_message: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CrossAccountReplicaEntry {
    #[serde(rename = "ReplicaSecretARN")]
    pub(super) replica_secret_arn: Option<String>,
    #[serde(rename = "ReplicationRoleARN")]
    pub(super) replication_role_arn: Option<String>,
    pub(super) replication_status: Option<String>,
    pub(super) status_message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DeleteSecretRequest {
    pub(super) force_delete_without_recovery: Option<bool>,
    pub(super) recovery_window_in_days: Option<i64>,
    pub(super) secret_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeleteSecretResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) deletion_date: Option<f64>,
    pub(super) name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DescribeSecretRequest {
    pub(super) secret_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribeSecretResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) created_date: Option<f64>,
    pub(super) cross_account_primary: Option<CrossAccountPrimaryType>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) cross_account_replicas: Vec<CrossAccountReplicaEntry>,
    pub(super) deleted_date: Option<f64>,
    pub(super) description: Option<String>,
    pub(super) external_secret_rotation_metadata: Vec<ExternalSecretRotationMetadataItem>,
    pub(super) external_secret_rotation_role_arn: Option<String>,
    pub(super) kms_key_id: Option<String>,
    pub(super) last_accessed_date: Option<f64>,
    pub(super) last_changed_date: Option<f64>,
    pub(super) last_rotated_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) next_rotation_date: Option<f64>,
    pub(super) owning_service: Option<String>,
    pub(super) primary_region: Option<String>,
    pub(super) replication_status: Vec<ReplicationStatusType>,
    pub(super) rotation_enabled: Option<bool>,
    #[serde(rename = "RotationLambdaARN")]
    pub(super) rotation_lambda_arn: Option<String>,
    pub(super) rotation_rules: Option<RotationRulesType>,
    pub(super) tags: Vec<Tag>,
    pub(super) r#type: Option<String>,
    pub(super) version_ids_to_stages: std::collections::BTreeMap<String, Vec<String>>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExternalSecretRotationMetadataItem {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Filter {
    pub(super) key: Option<String>,
    pub(super) values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetRandomPasswordRequest {
    pub(super) exclude_characters: Option<String>,
    pub(super) exclude_lowercase: Option<bool>,
    pub(super) exclude_numbers: Option<bool>,
    pub(super) exclude_punctuation: Option<bool>,
    pub(super) exclude_uppercase: Option<bool>,
    pub(super) include_space: Option<bool>,
    pub(super) password_length: Option<i64>,
    pub(super) require_each_included_type: Option<bool>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetRandomPasswordResponse {
    pub(super) random_password: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetResourcePolicyRequest {
    pub(super) policy_name: Option<String>,
    pub(super) secret_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetResourcePolicyResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
    pub(super) policy_name: Option<String>,
    pub(super) resource_policy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GetSecretValueRequest {
    pub(super) secret_id: String,
    pub(super) version_id: Option<String>,
    pub(super) version_stage: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetSecretValueResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) created_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) secret_binary: Option<String>,
    pub(super) secret_string: Option<String>,
    pub(super) version_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) version_stages: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListSecretVersionIdsRequest {
    pub(super) include_deprecated: Option<bool>,
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
    pub(super) secret_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListSecretVersionIdsResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
    pub(super) next_token: Option<String>,
    pub(super) versions: Vec<SecretVersionsListEntry>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListSecretsRequest {
    pub(super) filters: Vec<Filter>,
    pub(super) include_planned_deletion: Option<bool>,
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
    pub(super) sort_by: Option<String>,
    pub(super) sort_order: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListSecretsResponse {
    pub(super) next_token: Option<String>,
    pub(super) secret_list: Vec<SecretListEntry>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct PutSecretValueRequest {
    pub(super) client_request_token: Option<String>,
    pub(super) rotation_token: Option<String>,
    pub(super) secret_binary: Option<String>,
    pub(super) secret_id: String,
    pub(super) secret_string: Option<String>,
    pub(super) version_stages: Vec<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PutSecretValueResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
    pub(super) version_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) version_stages: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ReplicaRegionType {
    pub(super) kms_key_id: Option<String>,
    pub(super) region: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ReplicationStatusType {
    pub(super) kms_key_id: Option<String>,
    pub(super) last_accessed_date: Option<f64>,
    pub(super) region: Option<String>,
    pub(super) status: Option<String>,
    pub(super) status_message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct RestoreSecretRequest {
    pub(super) secret_id: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RestoreSecretResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RotationRulesType {
    pub(super) automatically_after_days: Option<i64>,
    pub(super) duration: Option<String>,
    pub(super) schedule_expression: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SecretListEntry {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) created_date: Option<f64>,
    pub(super) deleted_date: Option<f64>,
    pub(super) description: Option<String>,
    pub(super) external_secret_rotation_metadata: Vec<ExternalSecretRotationMetadataItem>,
    pub(super) external_secret_rotation_role_arn: Option<String>,
    pub(super) kms_key_id: Option<String>,
    pub(super) last_accessed_date: Option<f64>,
    pub(super) last_changed_date: Option<f64>,
    pub(super) last_rotated_date: Option<f64>,
    pub(super) name: Option<String>,
    pub(super) next_rotation_date: Option<f64>,
    pub(super) owning_service: Option<String>,
    pub(super) primary_region: Option<String>,
    pub(super) rotation_enabled: Option<bool>,
    #[serde(rename = "RotationLambdaARN")]
    pub(super) rotation_lambda_arn: Option<String>,
    pub(super) rotation_rules: Option<RotationRulesType>,
    pub(super) secret_versions_to_stages: std::collections::BTreeMap<String, Vec<String>>,
    pub(super) tags: Vec<Tag>,
    pub(super) r#type: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SecretVersionsListEntry {
    pub(super) created_date: Option<f64>,
    pub(super) kms_key_ids: Vec<String>,
    pub(super) last_accessed_date: Option<f64>,
    pub(super) version_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) version_stages: Vec<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Tag {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct UpdateSecretRequest {
    pub(super) client_request_token: Option<String>,
    pub(super) description: Option<String>,
    pub(super) kms_key_id: Option<String>,
    pub(super) secret_binary: Option<String>,
    pub(super) secret_id: String,
    pub(super) secret_string: Option<String>,
    pub(super) r#type: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct UpdateSecretResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
    pub(super) version_id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct UpdateSecretVersionStageRequest {
    pub(super) move_to_version_id: Option<String>,
    pub(super) remove_from_version_id: Option<String>,
    pub(super) secret_id: String,
    pub(super) version_stage: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct UpdateSecretVersionStageResponse {
    #[serde(rename = "ARN")]
    pub(super) arn: Option<String>,
    pub(super) name: Option<String>,
}
