//! Amazon EC2: container instances as machines.

mod instances;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;

use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;

const NAME: &str = "ec2";

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Ec2Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: crate::access::by_template,
    operations: &[
        operation!(NAME, list, "DescribeInstances", "*", instances::describe),
        operation!(NAME, read, "DescribeNetworkInterfaces", "*", instances::describe_network_interfaces),
    ],
};
