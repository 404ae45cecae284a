//! AWS Cloud Map: private DNS and HTTP namespaces, their services, and instances. Tasks are instances without being stored as such.

mod instances;
mod namespaces;
mod needs;
mod operations;
mod rows;
mod services;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;

pub(crate) use self::rows::{find_namespace, find_service, is_dns_name};
use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;
use crate::untyped::json_operation;

const NAME: &str = "servicediscovery";

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "Route53AutoNaming_v20170314" },
    model: embedded_model!(Kind::Modeled("InvalidInput")),
    needs: needs::of,
    operations: &[
        json_operation!(NAME, write, "CreatePrivateDnsNamespace", "*", namespaces::create_private),
        json_operation!(NAME, write, "CreateHttpNamespace", "*", namespaces::create_http),
        json_operation!(NAME, read, "GetNamespace", "namespace/{Id}", namespaces::get),
        json_operation!(NAME, list, "ListNamespaces", "*", namespaces::list),
        json_operation!(NAME, write, "UpdatePrivateDnsNamespace", "namespace/{Id}", namespaces::update),
        json_operation!(NAME, write, "UpdateHttpNamespace", "namespace/{Id}", namespaces::update),
        json_operation!(NAME, write, "DeleteNamespace", "namespace/{Id}", namespaces::delete),
        json_operation!(NAME, write, "CreateService", "namespace/{NamespaceId}", services::create).also(&["service/*"]),
        json_operation!(NAME, read, "GetService", "service/{Id}", services::get),
        json_operation!(NAME, list, "ListServices", "*", services::list),
        json_operation!(NAME, write, "UpdateService", "service/{Id}", services::update),
        json_operation!(NAME, write, "DeleteService", "service/{Id}", services::delete),
        json_operation!(NAME, write, "RegisterInstance", "service/{ServiceId}", instances::register),
        json_operation!(NAME, write, "DeregisterInstance", "service/{ServiceId}", instances::deregister),
        json_operation!(NAME, read, "GetInstance", "service/{ServiceId}", instances::get),
        json_operation!(NAME, list, "ListInstances", "service/{ServiceId}", instances::list),
        json_operation!(NAME, list, "GetInstancesHealthStatus", "service/{ServiceId}", instances::health),
        json_operation!(NAME, write, "UpdateInstanceCustomHealthStatus", "service/{ServiceId}", instances::set_health),
        json_operation!(NAME, read, "DiscoverInstances", "namespace/{NamespaceName}", instances::discover).also(&["service/{ServiceName}"]),
        json_operation!(NAME, read, "GetOperation", "namespace/{OperationId}", operations::get),
        json_operation!(NAME, list, "ListOperations", "*", operations::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", rows::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", rows::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", rows::find_tagged),
    ],
};
