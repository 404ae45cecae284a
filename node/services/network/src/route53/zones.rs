//! Hosted zones, their VPCs and their tags.

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_resources::route53::{
    self as stored, NAME_SERVERS, RecordSet, RecordType, Vpc, reversed, set_id,
};
use quorate_resources::{Empty, Resource as _};
use quorate_services_base::access::{self, Need};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id, error};
use quorate_services_base::tags::{TagItem, pairs};

use super::record_sets::{self, REQUIRED};
use super::rows::{Zone, bare, change, find, invalid, page, parsed, shown};
use super::types::*;

const VPCS_MAX: usize = 300;
const PAGE_MAX: usize = 100;

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateHostedZoneRequest,
    changes: &mut Changes,
) -> Result<CreateHostedZoneResponse, Exception> {
    let (name, config) = (
        parsed(&request.name, "InvalidDomainName")?,
        request.hosted_zone_config.unwrap_or_default(),
    );
    let mailbox = parsed(&format!("hostmaster.{name}"), "InvalidDomainName")?;
    config.others.refuse()?;
    if name.contains('*') {
        return Err(error(
            "InvalidDomainName",
            "The name of a hosted zone cannot have an asterisk.",
        ));
    }
    if config.private_zone == Some(true) && request.vpc.is_none() {
        return Err(invalid("A private hosted zone needs a VPC."));
    }
    if let Some(vpc) = &request.vpc {
        check_vpc(vpc)?;
        authorize_every_vpc(cx, vpc)?;
    }
    let others = Vec::from_iter(Zone::list(cx.state, "").map(|one| one.data));
    if others
        .iter()
        .any(|other| other.caller_reference == request.caller_reference)
    {
        return Err(error(
            "HostedZoneAlreadyExists",
            "A hosted zone has already been created with the specified caller reference.",
        ));
    }
    if let Some(other) = others
        .iter()
        .find(|other| other.name == name && other.is_private() == request.vpc.is_some())
    {
        return Err(error(
            "ConflictingDomainExists",
            format!(
                "The hosted zone {} has the name {name}. A name can have one public and one private zone, because the same servers answer for all.",
                other.id
            ),
        ));
    }
    let id = derived_id("Z", cx.request).replace('-', "").to_uppercase();
    let zone = Zone::new(
        &id,
        stored::HostedZone {
            id: id.clone(),
            name,
            caller_reference: request.caller_reference,
            comment: config.comment,
            vpcs: Vec::from_iter(request.vpc.clone()),
        },
    );
    put_required_sets(cx, &zone, &mailbox, changes);
    changes.put(&zone);
    changes.serialize_on(cx.state, RowKey::new("route53:names", "all"));
    Ok(CreateHostedZoneResponse {
        hosted_zone: HostedZone {
            resource_record_set_count: REQUIRED.len() as i64,
            ..render(cx, &zone)
        },
        change_info: change(cx.now, None).change_info,
        delegation_set: delegation_set(&zone),
        location: format!("/2013-04-01/hostedzone/{id}"),
        vpc: request.vpc,
    })
}

/// Authorizes a private zone for what it really covers: each VPC that exists, and any VPC that is created later.
fn authorize_every_vpc(cx: &Context<'_>, named: &Vpc) -> Result<(), Exception> {
    let rows = cx
        .state
        .table()
        .resources(quorate_resources::ec2::Vpc::KIND, "");
    let region = named.region.or_empty();
    let mut ids = rows.map(|row| row.key.id.as_str()).chain(["vpc-*"]);
    let checked = ids.try_for_each(|id| {
        let need = Need::new("route53:CreateHostedZone", "*");
        access::check(
            cx,
            need.with_key("route53:VPCs", format!("VPCId={id},VPCRegion={region}")),
        )
    });
    checked.map_err(|why| {
        Exception::new(why.kind(), format!(
            "{}. A private zone answers the tasks of every VPC, so creating one needs the permission for every VPC.",
            why.message().trim_end_matches('.')
        ))
    })
}

/// Writes the NS and SOA record sets that every zone has.
fn put_required_sets(cx: &Context<'_>, zone: &Zone, mailbox: &str, changes: &mut Changes) {
    let name = &zone.data.name;
    let servers = NAME_SERVERS.map(|label| format!("{label}.{name}."));
    let soa = format!("{} {mailbox}. 1 7200 900 1209600 86400", servers[0]);
    for (r#type, ttl, values) in [
        (RecordType::Ns, 172_800, servers.into()),
        (RecordType::Soa, 900, vec![soa]),
    ] {
        record_sets::put(
            cx,
            zone,
            RecordSet {
                name: name.clone(),
                r#type,
                ttl: Some(ttl),
                values,
                alias_target: None,
            },
            changes,
        );
    }
}

/// Validates a VPC reference. The VPC need not exist here, because a stack may keep an id from AWS.
fn check_vpc(vpc: &Vpc) -> Result<(), Exception> {
    if vpc.region.is_none()
        || !vpc.id.or_empty().starts_with("vpc-")
        || vpc.id.or_empty().len() > 64
    {
        return Err(error(
            "InvalidVPCId",
            "A VPC needs a VPCRegion, and a VPCId that starts with vpc- and has at most 64 characters.",
        ));
    }
    Ok(())
}

fn set_count(cx: &Context<'_>, zone: &Zone) -> usize {
    cx.state
        .table()
        .resources(RecordSet::KIND, zone.id())
        .count()
}

fn render(cx: &Context<'_>, zone: &Zone) -> HostedZone {
    HostedZone {
        id: format!("/hostedzone/{}", zone.id()),
        name: shown(&zone.data.name),
        caller_reference: zone.data.caller_reference.clone(),
        config: HostedZoneConfig {
            comment: zone.data.comment.clone(),
            private_zone: Some(zone.data.is_private()),
            ..HostedZoneConfig::default()
        },
        resource_record_set_count: set_count(cx, zone) as i64,
    }
}

fn delegation_set(zone: &Zone) -> Option<DelegationSet> {
    (!zone.data.is_private()).then(|| DelegationSet {
        name_servers: NAME_SERVERS
            .map(|label| format!("{label}.{}", zone.data.name))
            .into(),
    })
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetHostedZoneRequest,
) -> Result<GetHostedZoneResponse, Exception> {
    let zone = find(cx, &request.id)?;
    Ok(GetHostedZoneResponse {
        hosted_zone: render(cx, &zone),
        delegation_set: delegation_set(&zone),
        vpcs: zone.data.is_private().then_some(zone.data.vpcs),
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteHostedZoneRequest,
    changes: &mut Changes,
) -> Result<GetChangeResponse, Exception> {
    let zone = find(cx, &request.id)?;
    if set_count(cx, &zone) > REQUIRED.len() {
        return Err(error(
            "HostedZoneNotEmpty",
            "The specified hosted zone contains non-required resource record sets and so cannot be deleted.",
        ));
    }
    for required in REQUIRED {
        changes.delete_key(RowKey::new(
            RecordSet::KIND,
            &set_id(zone.id(), &zone.data.name, required.as_str()),
        ));
    }
    changes.delete(&zone);
    Ok(change(cx.now, None))
}

pub(super) fn update_comment(
    cx: &Context<'_>,
    request: UpdateHostedZoneCommentRequest,
    changes: &mut Changes,
) -> Result<UpdateHostedZoneCommentResponse, Exception> {
    let mut zone = find(cx, &request.id)?;
    zone.data.comment = request.comment;
    changes.put(&zone);
    Ok(UpdateHostedZoneCommentResponse {
        hosted_zone: render(cx, &zone),
    })
}

pub(super) fn associate(
    cx: &Context<'_>,
    request: AssociateVPCWithHostedZoneRequest,
    changes: &mut Changes,
) -> Result<GetChangeResponse, Exception> {
    let mut zone = find(cx, &request.hosted_zone_id)?;
    check_vpc(&request.vpc)?;
    quorate_services_base::request::check_size("Comment", &request.comment, 1024)?;
    match zone.data.vpcs.len() {
        0 => {
            return Err(error(
                "PublicZoneVPCAssociation",
                "A public hosted zone cannot be associated with a VPC.",
            ));
        }
        VPCS_MAX.. => {
            return Err(error(
                "LimitsExceeded",
                format!("A hosted zone can have at most {VPCS_MAX} VPCs."),
            ));
        }
        _ if zone.data.vpcs.contains(&request.vpc) => {
            return Err(error(
                "ConflictingDomainExists",
                "The VPC has already been associated with the hosted zone.",
            ));
        }
        _ => zone.data.vpcs.push(request.vpc),
    }
    changes.put(&zone);
    Ok(change(cx.now, request.comment))
}

pub(super) fn disassociate(
    cx: &Context<'_>,
    request: AssociateVPCWithHostedZoneRequest,
    changes: &mut Changes,
) -> Result<GetChangeResponse, Exception> {
    let mut zone = find(cx, &request.hosted_zone_id)?;
    quorate_services_base::request::check_size("Comment", &request.comment, 1024)?;
    if zone
        .data
        .vpcs
        .extract_if(.., |vpc| *vpc == request.vpc)
        .count()
        == 0
    {
        return Err(error(
            "VPCAssociationNotFound",
            "The VPC is not associated with the hosted zone.",
        ));
    }
    if !zone.data.is_private() {
        return Err(error(
            "LastVPCAssociation",
            "The last VPC of a private hosted zone cannot be removed.",
        ));
    }
    changes.put(&zone);
    Ok(change(cx.now, request.comment))
}

pub(super) fn count(cx: &Context<'_>, _: Empty) -> Result<GetHostedZoneCountResponse, Exception> {
    Ok(GetHostedZoneCountResponse {
        hosted_zone_count: cx.state.table().count(stored::HostedZone::KIND) as i64,
    })
}

/// Reports a zone's DNSSEC status, which Terraform requests before it deletes a zone.
pub(super) fn dnssec(
    cx: &Context<'_>,
    request: GetDNSSECRequest,
) -> Result<GetDNSSECResponse, Exception> {
    find(cx, &request.hosted_zone_id)?;
    Ok(GetDNSSECResponse {
        status: DNSSECStatus {
            serve_signature: "NOT_SIGNING".to_owned(),
        },
        key_signing_keys: Vec::new(),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListHostedZonesRequest,
) -> Result<ListHostedZonesResponse, Exception> {
    let marker = request.marker.unwrap_or_default();
    let all = Zone::list(cx.state, "").filter(|zone| {
        zone.key.id >= marker && (request.hosted_zone_type.is_none() || zone.data.is_private())
    });
    let page = page(all, request.max_items.given(), PAGE_MAX)?;
    Ok(ListHostedZonesResponse {
        hosted_zones: page.items.iter().map(|zone| render(cx, zone)).collect(),
        is_truncated: page.next.is_some(),
        next_marker: page.next.map(|zone| zone.key.id),
        max_items: page.max_items,
        marker,
    })
}

pub(super) fn list_by_name(
    cx: &Context<'_>,
    request: ListHostedZonesByNameRequest,
) -> Result<ListHostedZonesByNameResponse, Exception> {
    let name = request
        .dns_name
        .given()
        .map(|name| parsed(name, "InvalidDomainName"))
        .transpose()?;
    if name.is_none() && request.hosted_zone_id.given().is_some() {
        return Err(invalid("HostedZoneId needs DNSName."));
    }
    let first = name.map(|name| {
        (
            reversed(&name),
            bare(request.hosted_zone_id.or_empty()).to_owned(),
        )
    });
    let key = |zone: &Zone| Some((reversed(&zone.data.name), zone.key.id.clone()));
    let mut all = Vec::from_iter(Record::list(cx.state, "").filter(|zone| key(zone) >= first));
    all.sort_by_cached_key(key);
    let page = page(all.iter(), request.max_items.given(), PAGE_MAX)?;
    Ok(ListHostedZonesByNameResponse {
        hosted_zones: page.items.iter().map(|zone| render(cx, zone)).collect(),
        is_truncated: page.next.is_some(),
        next_dns_name: page.next.map(|zone| shown(&zone.data.name)),
        next_hosted_zone_id: page.next.map(|zone| zone.key.id.clone()),
        max_items: page.max_items,
        dns_name: request.dns_name,
        hosted_zone_id: request.hosted_zone_id,
    })
}

fn find_tagged(cx: &Context<'_>, resource_type: &str, id: &str) -> Result<Zone, Exception> {
    if resource_type != "hostedzone" {
        return Err(Exception::unsupported(&format!(
            "ResourceType {resource_type}"
        )));
    }
    find(cx, id)
}

pub(super) fn change_tags(
    cx: &Context<'_>,
    request: ChangeTagsForResourceRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut zone = find_tagged(cx, &request.resource_type, &request.resource_id)?;
    zone.untag(&request.remove_tag_keys);
    zone.tag(pairs(&request.add_tags))
        .map_err(|why| invalid(why.message()))?;
    changes.put(&zone);
    Ok(Empty {})
}

pub(super) fn list_tags(
    cx: &Context<'_>,
    request: ListTagsForResourceRequest,
) -> Result<ListTagsForResourceResponse, Exception> {
    let zone = find_tagged(cx, &request.resource_type, &request.resource_id)?;
    Ok(ListTagsForResourceResponse {
        resource_tag_set: ResourceTagSet {
            tags: TagItem::all(&zone.tags),
            resource_id: Some(zone.key.id),
            resource_type: Some(request.resource_type),
        },
    })
}
