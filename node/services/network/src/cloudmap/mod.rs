//! AWS Cloud Map: private DNS and HTTP namespaces, their services, and instances. Tasks are instances without being stored as such.

mod instances;
mod namespaces;
mod needs;
mod operations;
mod rows;
mod services;
mod tags;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::rows::{find_namespace, find_service, is_dns_name};

const NAME: &str = "servicediscovery";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "Route53AutoNaming_v20170314" },
    model: embedded_model!(Kind::Modeled("InvalidInput")),
    needs: needs::of,
    operations: &[
        operation!(NAME, write, "CreatePrivateDnsNamespace", "*", namespaces::create_private),
        operation!(NAME, write, "CreateHttpNamespace", "*", namespaces::create_http),
        operation!(NAME, read, "GetNamespace", "namespace/{Id}", namespaces::get),
        operation!(NAME, list, "ListNamespaces", "*", namespaces::list),
        operation!(NAME, write, "UpdatePrivateDnsNamespace", "namespace/{Id}", namespaces::update_private),
        operation!(NAME, write, "UpdateHttpNamespace", "namespace/{Id}", namespaces::update_http),
        operation!(NAME, write, "DeleteNamespace", "namespace/{Id}", namespaces::delete),
        operation!(NAME, write, "CreateService", "namespace/{NamespaceId}", services::create).also(&["service/*"]),
        operation!(NAME, read, "GetService", "service/{Id}", services::get),
        operation!(NAME, list, "ListServices", "*", services::list),
        operation!(NAME, write, "UpdateService", "service/{Id}", services::update),
        operation!(NAME, write, "DeleteService", "service/{Id}", services::delete),
        operation!(NAME, write, "RegisterInstance", "service/{ServiceId}", instances::register),
        operation!(NAME, write, "DeregisterInstance", "service/{ServiceId}", instances::deregister),
        operation!(NAME, read, "GetInstance", "service/{ServiceId}", instances::get),
        operation!(NAME, list, "ListInstances", "service/{ServiceId}", instances::list),
        operation!(NAME, list, "GetInstancesHealthStatus", "service/{ServiceId}", instances::health),
        operation!(NAME, write, "UpdateInstanceCustomHealthStatus", "service/{ServiceId}", instances::set_health),
        operation!(NAME, read, "DiscoverInstances", "namespace/{NamespaceName}", instances::discover).also(&["service/{ServiceName}"]),
        operation!(NAME, read, "GetOperation", "namespace/{OperationId}", operations::get),
        operation!(NAME, list, "ListOperations", "*", operations::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", rows::find_tagged),
        operation!(NAME, write, "TagResource", "{ResourceARN}", tags::add),
        operation!(NAME, write, "UntagResource", "{ResourceARN}", tags::remove),
    ],
};
