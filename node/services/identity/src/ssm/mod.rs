//! AWS Systems Manager: Parameter Store, and container instances as managed instances.

mod instances;
mod listing;
mod parameters;
pub mod public;
pub mod rows;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub(crate) use self::parameters::resolve;
pub(crate) use self::rows::{exists, need};

const NAME: &str = "ssm";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json {
        target_prefix: "AmazonSSM",
    },
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        operation!(NAME, tag, "AddTagsToResource", "parameter/{ResourceId}", parameters::find_tagged),
        operation!(NAME, write, "DeleteParameter", "parameter/{Name}", parameters::delete),
        operation!(NAME, write, "DeleteParameters", "parameter/{Names}", parameters::delete_many),
        operation!(NAME, list, "DescribeInstanceInformation", "*", instances::describe),
        operation!(NAME, list, "DescribeParameters", "*", listing::describe).point_in_time(),
        operation!(NAME, read, "GetParameter", "parameter/{Name}", parameters::get).audited(true),
        operation!(NAME, list, "GetParameterHistory", "parameter/{Name}", listing::history).audited(true),
        operation!(NAME, read, "GetParameters", "parameter/{Names}", parameters::get_many).audited(true),
        operation!(NAME, list, "GetParametersByPath", "parameter/{Path}", listing::by_path).audited(true),
        operation!(NAME, write, "LabelParameterVersion", "parameter/{Name}", parameters::label),
        operation!(NAME, list_tags, "ListTagsForResource", "parameter/{ResourceId}", parameters::find_tagged),
        operation!(NAME, write, "PutParameter", "parameter/{Name}", parameters::put),
        operation!(NAME, untag, "RemoveTagsFromResource", "parameter/{ResourceId}", parameters::find_tagged),
        operation!(NAME, write, "UnlabelParameterVersion", "parameter/{Name}", parameters::unlabel),
    ],
};
