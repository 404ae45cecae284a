//! AWS KMS. A key decides who may read the secrets and parameters that name it. There is no key material, and no cryptographic
//! operation.

mod aliases;
pub(crate) mod decryption;
mod grants;
mod keys;
pub mod rows;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::aliases::put_defaults;

const NAME: &str = "kms";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "TrentService" },
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateKey", "*", keys::create),
        operation!(NAME, read, "DescribeKey", "key/{KeyId}", keys::describe),
        operation!(NAME, list, "ListKeys", "*", keys::list),
        operation!(NAME, write, "EnableKey", "key/{KeyId}", keys::switch),
        operation!(NAME, write, "DisableKey", "key/{KeyId}", keys::switch),
        operation!(NAME, write, "UpdateKeyDescription", "key/{KeyId}", keys::set_description),
        operation!(NAME, read, "GetKeyPolicy", "key/{KeyId}", keys::policy),
        operation!(NAME, write, "PutKeyPolicy", "key/{KeyId}", keys::set_policy),
        operation!(NAME, write, "EnableKeyRotation", "key/{KeyId}", keys::set_rotation),
        operation!(NAME, write, "DisableKeyRotation", "key/{KeyId}", keys::set_rotation),
        operation!(NAME, read, "GetKeyRotationStatus", "key/{KeyId}", keys::rotation),
        operation!(NAME, write, "ScheduleKeyDeletion", "key/{KeyId}", keys::schedule_deletion),
        operation!(NAME, write, "CancelKeyDeletion", "key/{KeyId}", keys::cancel_deletion),
        operation!(NAME, tag, "TagResource", "key/{KeyId}", rows::find_tagged),
        operation!(NAME, untag, "UntagResource", "key/{KeyId}", rows::find_tagged),
        operation!(NAME, list_tags, "ListResourceTags", "key/{KeyId}", rows::find_tagged),
        operation!(NAME, write, "CreateAlias", "{AliasName}", aliases::put).also(&["key/{TargetKeyId}"]),
        operation!(NAME, write, "UpdateAlias", "{AliasName}", aliases::put).also(&["key/{TargetKeyId}", "key/{AliasName}"]),
        operation!(NAME, write, "DeleteAlias", "{AliasName}", aliases::delete).also(&["key/{AliasName}"]),
        operation!(NAME, list, "ListAliases", "*", aliases::list),
        operation!(NAME, write, "CreateGrant", "key/{KeyId}", grants::create),
        operation!(NAME, list, "ListGrants", "key/{KeyId}", grants::list),
        operation!(NAME, write, "RevokeGrant", "key/{KeyId}", grants::revoke),
    ],
};
