//! Access keys, join tokens, security settings, the audit log and quotas.

use serde_json::Map;
use serde_json::Value;

use crate::Empty;
use crate::admin::{
    AccessKeyList, AccessVerdict, AuditPage, ConsoleLink, CreatedUser, DistributedKey,
    IdentityProviderList, JoinToken, JoinTokenList, OneAccessKey, QuotaList, Security,
    SecurityRevision, TaskAccess, UsedJoinToken,
};

requests! {
    struct AccessKeyRequest {} optional {
        access_key_id: String,
        user_name: Option<String>,
        status: String,
        /// If set, the user must exist, so that the call cannot create an administrator.
        requires_user: bool,
        /// If set, the user must be an administrator, or become one with this key.
        requires_administrator: bool,
    }

    #[serde(deny_unknown_fields)]
    struct ExpireAccessKey => OneAccessKey {
        access_key_id: String,
    } optional {
        /// `None` removes the expiry.
        ttl_seconds: Option<u64>,
    }

    struct CreateLimitedUser => CreatedUser {
        user_name: String,
        access: Access,
    } optional {
        cluster: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct AssignOwner => Empty {
        cluster: String,
        kind: String,
        name: String,
    }

    struct CreateJoinToken => JoinToken {
        role: String,
    } optional {
        cluster: Option<String>,
        replaces: Option<u64>,
        ttl_seconds: Option<u64>,
        uses: Option<u32>,
        ingress: Option<bool>,
        site: Option<String>,
    }

    /// Only nodes call this, for a machine that presents a token.
    struct UseJoinToken => UsedJoinToken {
        token: String,
        /// What the machine wants to become: `node` or `agent`.
        role: String,
        /// The fingerprint of its key.
        key: String,
    } optional {
        /// An agent that has run without a token proves its identity with this field and the next.
        instance_id: String,
        registration_token: String,
    }

    /// Only nodes call this.
    #[serde(deny_unknown_fields)]
    struct RecordAccessKeyUse => Empty {
        access_key_ids: std::collections::BTreeSet<String>,
    }

    struct RevokeJoinToken => JoinToken {
        token_id: String,
    }

    struct SecureCluster => SecurityRevision {
        confirm: bool,
    } optional {
        force: bool,
    }

    struct RotateCertificateAuthority => SecurityRevision {
        step: RotationStep,
    }

    #[serde(deny_unknown_fields)]
    struct DistributeKeyFile => DistributedKey {
        adds_key: bool,
    }

    #[serde(deny_unknown_fields)]
    struct UseKey => SecurityRevision {
        fingerprint: String,
    }

    #[serde(deny_unknown_fields)]
    struct ReadAuditLog => AuditPage {} optional {
        start_time: u64,
        end_time: Option<u64>,
        principal: String,
        action: String,
        resource: String,
        decision: String,
        limit: Option<u32>,
    }

    #[serde(deny_unknown_fields)]
    struct SetQuota => QuotaList {
        name: String,
    } optional {
        /// `None` sets the default.
        value: Option<u64>,
    }

    #[serde(deny_unknown_fields)]
    struct ConfigureIdentityProvider => IdentityProviderList {} optional {
        provider: String,
        keys: Option<Value>,
        remove_keys: bool,
        sign_in: Option<SignInRequest>,
        remove_sign_in: bool,
    }

    #[serde(deny_unknown_fields)]
    struct SignInRequest {
        client_id: String,
        scopes: String,
        claim: String,
        roles: Vec<(String, String)>,
    } optional {
        client_secret: Option<String>,
    }

    /// The input of ConfigureTaskAccess. An absent member keeps its setting.
    #[serde(deny_unknown_fields)]
    struct ConfigureTaskAccess => TaskAccess {} optional {
        endpoints: Option<bool>,
        issuer_url: Option<String>,
        rotate_key: bool,
        remove_issuer: bool,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeAccess => AccessVerdict {
        service: String,
        operation: String,
    } optional {
        input: Map<String, Value>,
    }
}

operations! {
    CreateAccessKey(AccessKeyRequest) => OneAccessKey;
    ListAccessKeys(AccessKeyRequest) => AccessKeyList;
    UpdateAccessKey(AccessKeyRequest) => OneAccessKey;
    DeleteAccessKey(AccessKeyRequest) => OneAccessKey;
    ListJoinTokens => JoinTokenList;
    DescribeSecurity => Security;
    DescribeQuotas => QuotaList;
    DescribeIdentityProviders => IdentityProviderList;
    DescribeTaskAccess => TaskAccess;
    CreateConsoleLink => ConsoleLink;
    SignOut => Empty;
}

#[derive(Clone, Copy, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationStep {
    #[default]
    /// Adds a generation, which signs from now on. Idempotent until the rotation is finished.
    Begin,
    /// Stops trusting older generations.
    Finish,
}

/// The access levels. Each level includes the previous level.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    #[default]
    ReadOnly,
    Deployer,
    /// Everything in one cluster.
    Cluster,
}
