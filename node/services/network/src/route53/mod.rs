//! Amazon Route 53: hosted zones and records with simple routing. The data plane answers the DNS queries.

mod record_sets;
pub(crate) mod rows;
mod types;
mod zones;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "route53";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestXml,
    model: embedded_model!(Kind::Modeled("InvalidInput")),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateHostedZone", "*", zones::create).serialized(),
        operation!(NAME, write, "DeleteHostedZone", "hostedzone/{Id}", zones::delete).serialized(),
        operation!(NAME, write, "UpdateHostedZoneComment", "hostedzone/{Id}", zones::update_comment).serialized(),
        operation!(NAME, write, "AssociateVPCWithHostedZone", "hostedzone/{HostedZoneId}", zones::associate).serialized(),
        operation!(NAME, write, "DisassociateVPCFromHostedZone", "hostedzone/{HostedZoneId}", zones::disassociate).serialized(),
        operation!(NAME, write, "ChangeTagsForResource", "hostedzone/{ResourceId}", zones::change_tags).serialized().also(&["healthcheck/{ResourceId}"]),
        operation!(NAME, write, "ChangeResourceRecordSets", "hostedzone/{HostedZoneId}", record_sets::change).serialized(),
        operation!(NAME, read, "GetHostedZone", "hostedzone/{Id}", zones::get),
        operation!(NAME, read, "GetHostedZoneCount", "*", zones::count),
        operation!(NAME, read, "GetDNSSEC", "hostedzone/{HostedZoneId}", zones::dnssec),
        operation!(NAME, read, "ListHostedZones", "*", zones::list),
        operation!(NAME, read, "ListHostedZonesByName", "*", zones::list_by_name),
        operation!(NAME, read, "ListTagsForResource", "hostedzone/{ResourceId}", zones::list_tags),
        operation!(NAME, read, "ListResourceRecordSets", "hostedzone/{HostedZoneId}", record_sets::list),
        operation!(NAME, read, "GetChange", "change/{Id}", rows::get_change),
    ],
};
