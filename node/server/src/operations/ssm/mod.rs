//! AWS Systems Manager: Parameter Store, and container instances as managed instances.

mod instances;
mod listing;
mod parameters;
mod rows;
#[cfg(test)]
mod tests;
mod types;

use std::sync::LazyLock;

use super::exception::Kind;
use super::model::Model;
use super::registry::{Protocol, ServiceDefinition};
use super::typed::operation;
use super::{Meaning, row};

pub(super) use self::parameters::resolve;

const NAME: &str = "ssm";

static MODEL: LazyLock<Model> =
    LazyLock::new(|| Model::embedded(include_str!("model.json"), Kind::VALIDATION));

pub(super) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json {
        target_prefix: "AmazonSSM",
    },
    model: || Some(&MODEL),
    operations: &[
        operation!(NAME, write, "AddTagsToResource", parameters::tag),
        operation!(NAME, write, "DeleteParameter", parameters::delete),
        operation!(NAME, write, "DeleteParameters", parameters::delete_many),
        row(
            NAME,
            "DescribeInstanceInformation",
            Meaning::Read(instances::describe),
        ),
        operation!(NAME, list, "DescribeParameters", listing::describe),
        operation!(NAME, read, "GetParameter", parameters::get),
        operation!(NAME, list, "GetParameterHistory", listing::history),
        operation!(NAME, read, "GetParameters", parameters::get_many),
        operation!(NAME, list, "GetParametersByPath", listing::by_path),
        operation!(NAME, write, "LabelParameterVersion", parameters::label),
        operation!(NAME, read, "ListTagsForResource", parameters::tags),
        operation!(NAME, write, "PutParameter", parameters::put),
        operation!(NAME, write, "RemoveTagsFromResource", parameters::untag),
        operation!(NAME, write, "UnlabelParameterVersion", parameters::unlabel),
    ],
};
