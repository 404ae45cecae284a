//! AWS Secrets Manager: secrets, their versions and staging labels, tags, and random passwords.

mod listing;
mod password;
mod rows;
mod secret;
#[cfg(test)]
mod tests;
mod types;
mod versions;

use std::sync::LazyLock;

use super::exception::Kind;
use super::model::Model;
use super::registry::{Protocol, ServiceDefinition};
use super::typed::operation;

pub(super) use self::versions::{exists, resolve};

const NAME: &str = "secretsmanager";

static MODEL: LazyLock<Model> =
    LazyLock::new(|| Model::embedded(include_str!("model.json"), Kind::VALIDATION));

pub(super) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json {
        target_prefix: NAME,
    },
    model: || Some(&MODEL),
    operations: &[
        operation!(NAME, write, "CreateSecret", secret::create),
        operation!(NAME, write, "DeleteSecret", secret::delete),
        operation!(NAME, read, "DescribeSecret", secret::describe),
        operation!(NAME, read, "GetRandomPassword", password::generate),
        operation!(NAME, read, "GetResourcePolicy", secret::resource_policy),
        operation!(NAME, read, "GetSecretValue", versions::get),
        operation!(NAME, list, "ListSecretVersionIds", listing::versions),
        operation!(NAME, list, "ListSecrets", listing::secrets),
        operation!(NAME, write, "PutSecretValue", versions::put),
        operation!(NAME, write, "RestoreSecret", secret::restore),
        operation!(NAME, write, "TagResource", secret::tag),
        operation!(NAME, write, "UntagResource", secret::untag),
        operation!(NAME, write, "UpdateSecret", secret::update),
        operation!(
            NAME,
            write,
            "UpdateSecretVersionStage",
            versions::move_stage
        ),
    ],
};
