//! Access keys, join tokens, security settings, the audit log and quotas.

use crate::WithJson;

responses! {
    /// The response of DescribeTaskAccess and ConfigureTaskAccess.
    pub struct TaskAccess {
        /// Whether tasks with a role get the endpoints of the cluster's services.
        pub endpoints: bool,
        /// This member and the next two are set while the cluster is an OpenID Connect issuer.
        pub issuer_url: Option<String>,
        pub discovery: Option<serde_json::Value>,
        pub key_set: Option<serde_json::Value>,
    }

    /// The response of DescribeAccess.
    pub struct AccessVerdict {
        pub allowed: bool,
        pub reason: Option<String>,
        /// The cluster that owns the call's resource.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub owner: Option<String>,
        /// The caller's home cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub home_cluster: Option<String>,
    }

    /// The response of CreateAccessKey, UpdateAccessKey, ExpireAccessKey and DeleteAccessKey.
    pub struct OneAccessKey {
        pub access_key: AccessKey,
    }

    /// The response of CreateLimitedUser.
    pub struct CreatedUser {
        pub user_name: String,
    }

    /// The response of ListAccessKeys.
    pub struct AccessKeyList {
        pub access_keys: Vec<AccessKey>,
    }

    pub struct AccessKey {
        pub access_key_id: String,
        pub user_name: String,
        pub status: String,
        pub create_date: f64,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub created_by: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub changed_date: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub changed_by: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub secret_access_key: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub expiry_date: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_used_date: Option<f64>,
    }

    /// The response of CreateConsoleLink.
    pub struct ConsoleLink {
        pub path: String,
        pub expires_at: f64,
    }

    /// The response of ListJoinTokens.
    pub struct JoinTokenList {
        pub tokens: Vec<JoinToken>,
    }

    /// The response of UseJoinToken. It is empty for an agent.
    pub struct UsedJoinToken {
        /// The node that the new node replaces.
        pub replaces: Option<u64>,
        /// The request id for InviteNode, so that a repeated join gets the same invitation.
        pub invitation_id: Option<String>,
    }

    /// The response of CreateJoinToken and RevokeJoinToken. Only CreateJoinToken sets `token`.
    pub struct JoinToken {
        pub token_id: String,
        pub role: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cluster: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub replaces: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub site: Option<String>,
        pub ingress: bool,
        pub status: String,
        pub uses: u32,
        pub used: u32,
        pub expires_at: f64,
        pub created_by: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub token: String,
    }

    /// The response of DescribeSecurity.
    pub struct Security {
        pub revision: u64,
        pub is_closed: bool,
        pub key_file: KeyFile,
        pub requires_roles: bool,
        pub certificate_authority: CertificateAuthority,
        pub instances_without_token: Vec<InstanceWithoutToken>,
    }

    pub struct KeyFile {
        pub fingerprint: String,
        pub rotations: usize,
    }

    pub struct CertificateAuthority {
        pub fingerprint: String,
        pub bundle: String,
        pub is_rotating: bool,
    }

    pub struct InstanceWithoutToken {
        pub container_instance_arn: String,
        pub hostname: String,
        pub agent_connected: bool,
    }

    /// The response of DistributeKeyFile.
    pub struct DistributedKey {
        pub fingerprint: String,
    }

    /// The response of SecureCluster, RotateCertificateAuthority and UseKey.
    pub struct SecurityRevision {
        pub revision: u64,
    }

    /// The response of ReadAuditLog.
    pub struct AuditPage {
        pub lines: Vec<WithJson<AuditLine>>,
        pub has_older: bool,
        pub missing_nodes: Vec<u64>,
    }

    pub struct AuditLine {
        pub time: String,
        pub node: u64,
        pub decision: String,
        pub principal: String,
        pub source: String,
        pub action: String,
        pub resources: Vec<String>,
    }

    /// The response of DescribeQuotas and SetQuota.
    pub struct QuotaList {
        pub quotas: Vec<Quota>,
    }

    pub struct Quota {
        pub name: String,
        pub value: usize,
        pub default: usize,
        pub used: Option<u64>,
        pub counts: String,
    }
}

responses! {
    /// The response of DescribeIdentityProviders and ConfigureIdentityProvider.
    pub struct IdentityProviderList {
        pub providers: Vec<IdentityProvider>,
    }

    pub struct IdentityProvider {
        pub url: String,
        pub audiences: Vec<String>,
        /// The number of manually configured keys. 0 if the keys are fetched from the provider.
        pub stored_key_count: usize,
        pub sign_in_claim: Option<String>,
        /// The mappings from claim values to roles, each as `VALUE=ROLE`.
        pub sign_in_roles: Vec<String>,
    }

    /// What `quorate login` gets.
    pub struct Login {
        pub arn: String,
        pub region: String,
        pub access_key_id: String,
        pub secret_access_key: String,
        pub session_token: String,
        pub expires_at: f64,
    }
}

/// The name of the role that runs a cluster's schedules. It has a hash, because role names are short and ignore case.
#[must_use]
pub fn scheduler_role(cluster: &str) -> String {
    let digest = <sha2::Sha256 as sha2::Digest>::digest(cluster);
    let hash = digest
        .iter()
        .take(5)
        .fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte));
    format!("quorate-scheduler-{cluster:.32}-{hash:010x}")
}
