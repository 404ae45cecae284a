//! AWS Secrets Manager: secrets, their versions and staging labels, tags, and random passwords.

mod listing;
mod password;
pub mod rows;
mod secret;
mod types;
mod versions;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub(crate) use self::rows::need;
pub(crate) use self::versions::{exists, resolve, split_reference};

const NAME: &str = "secretsmanager";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json {
        target_prefix: NAME,
    },
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateSecret", "secret:{Name}", secret::create),
        operation!(NAME, write, "DeleteSecret", "secret:{SecretId}", secret::delete),
        operation!(NAME, read, "DescribeSecret", "secret:{SecretId}", secret::describe),
        operation!(NAME, read, "GetRandomPassword", "*", password::generate),
        operation!(NAME, read, "GetResourcePolicy", "secret:{SecretId}", secret::resource_policy),
        operation!(NAME, read, "GetSecretValue", "secret:{SecretId}", versions::get).audited(true),
        operation!(NAME, list, "ListSecretVersionIds", "secret:{SecretId}", listing::versions),
        operation!(NAME, list, "ListSecrets", "*", listing::secrets).point_in_time(),
        operation!(NAME, write, "PutSecretValue", "secret:{SecretId}", versions::put),
        operation!(NAME, write, "RestoreSecret", "secret:{SecretId}", secret::restore),
        operation!(NAME, tag, "TagResource", "secret:{SecretId}", secret::find_tagged),
        operation!(NAME, untag, "UntagResource", "secret:{SecretId}", secret::find_tagged),
        operation!(NAME, write, "UpdateSecret", "secret:{SecretId}", secret::update),
        operation!(NAME, write, "UpdateSecretVersionStage", "secret:{SecretId}", versions::move_stage),
    ],
};
