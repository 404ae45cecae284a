//! Creates a VPC, a subnet or a security group under an id that the caller chooses, such as the id that it has on AWS.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_core::network::rows::DELETED_GROUP;
use quorate_core::table::RowKey;
use quorate_operations::admin::CreateNetworkResource;
use quorate_operations::admin::NetworkResource;
use quorate_resources::ec2::{SecurityGroup, Subnet, Vpc};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};

use super::resource::{Ec2Type, GROUP, SUBNET, VPC, parse_cidr};
use super::{groups, vpcs, zones};

/// EC2's longest ids have 17 characters after the prefix.
const SUFFIX_MAX_CHARS: usize = 32;
const DEFAULT_VPC_RANGE: &str = "10.0.0.0/16";

/// Handles CreateNetworkResource. A new security group admits nothing, as in EC2.
pub fn create(
    cx: &Context<'_>,
    request: CreateNetworkResource,
    changes: &mut Changes,
) -> Result<NetworkResource, Exception> {
    let CreateNetworkResource {
        id,
        vpc_id,
        cidr_block,
    } = request;
    let cidr = cidr_block
        .map(|text| parse_cidr("cidrBlock", &text))
        .transpose()?;
    if let Some(wrong) = cidr.filter(|it| !vpcs::PREFIXES.contains(&it.prefix_len())) {
        return Err(Exception::invalid_parameter(format!(
            "The range {wrong} must have a prefix length between 16 and 28."
        )));
    }
    if let Some(existing) = existing(cx, &id) {
        return if_matching(existing, vpc_id.as_deref(), cidr);
    }
    let (vpc_id, cidr_block) = match (prefix(&id), &vpc_id, cidr) {
        (Some("vpc"), None, _) => {
            VPC.check_quota(cx)?;
            let cidr = cidr.map_or_else(|| parse_cidr("cidrBlock", DEFAULT_VPC_RANGE), Ok)?;
            vpcs::put_with_defaults(cx, &new_vpc(cx, &id, cidr), changes);
            (id.clone(), Some(cidr))
        }
        (Some("subnet"), ..) => {
            SUBNET.check_quota(cx)?;
            let vpc = parent(cx, vpc_id.as_deref(), changes)?;
            let cidr = subnet_range(cx, &vpc, cidr)?;
            changes.put(&new_subnet(cx, &id, &vpc, cidr));
            (vpc.key.id, Some(cidr))
        }
        (Some("sg"), _, None) => {
            GROUP.check_quota(cx)?;
            let vpc = parent(cx, vpc_id.as_deref(), changes)?;
            groups::put_new(cx, &new_group(&id, &vpc), changes);
            changes.delete_key(RowKey::new(DELETED_GROUP, &id));
            (vpc.key.id, None)
        }
        (Some("vpc"), Some(_), _) => {
            return Err(Exception::invalid_parameter(
                "A VPC cannot be part of another VPC.",
            ));
        }
        (Some("sg"), _, Some(_)) => {
            return Err(Exception::invalid_parameter(
                "A security group has no address range.",
            ));
        }
        _ => {
            return Err(Exception::invalid_parameter(format!(
                "The id {id:.64} is invalid. It must be vpc-, subnet- or sg-, followed by up to {SUFFIX_MAX_CHARS} lower-case letters and digits."
            )));
        }
    };
    Ok(NetworkResource {
        id,
        vpc_id,
        cidr_block,
        existed: false,
    })
}

/// The part of a well-formed id that says what it names.
fn prefix(id: &str) -> Option<&str> {
    let (prefix, suffix) = id.split_once('-')?;
    let is_valid = (1..=SUFFIX_MAX_CHARS).contains(&suffix.len())
        && suffix
            .bytes()
            .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'z'));
    is_valid.then_some(prefix)
}

fn existing(cx: &Context<'_>, id: &str) -> Option<NetworkResource> {
    let table = cx.state.table();
    let (vpc_id, cidr_block) = match id.split_once('-')?.0 {
        "vpc" => table
            .read::<Vpc>(id)
            .map(|it| (it.vpc_id, Some(it.cidr_block))),
        "subnet" => table
            .read::<Subnet>(id)
            .map(|it| (it.vpc_id, Some(it.cidr_block))),
        _ => table.read::<SecurityGroup>(id).map(|it| (it.vpc_id, None)),
    }?;
    Some(NetworkResource {
        id: id.to_owned(),
        vpc_id,
        cidr_block,
        existed: true,
    })
}

/// A repeated request succeeds, so that a command which failed at its third id can be run again.
fn if_matching(
    existing: NetworkResource,
    vpc_id: Option<&str>,
    cidr: Option<Ipv4Net>,
) -> Result<NetworkResource, Exception> {
    if vpc_id.is_some_and(|id| id != existing.vpc_id)
        || cidr.is_some() && cidr != existing.cidr_block
    {
        return Err(Exception::invalid_parameter(format!(
            "{} exists already, in another VPC or with another range.",
            existing.id
        )));
    }
    Ok(existing)
}

/// The named VPC, or else the default VPC. Writing it serializes concurrent calls, so that two subnets cannot overlap.
fn parent(
    cx: &Context<'_>,
    named: Option<&str>,
    changes: &mut Changes,
) -> Result<Record<Vpc>, Exception> {
    let vpc = match named {
        Some(id) => VPC.get(cx, id)?,
        None => VPC.all(cx).find(|vpc| vpc.data.is_default).ok_or_else(|| {
            Exception::invalid_parameter("There is no default VPC. Name a VPC with --vpc; `aws ec2 describe-vpcs` lists them.")
        })?,
    };
    changes.put(&vpc);
    Ok(vpc)
}

fn subnet_range(
    cx: &Context<'_>,
    vpc: &Record<Vpc>,
    given: Option<Ipv4Net>,
) -> Result<Ipv4Net, Exception> {
    let whole = vpc.data.cidr_block;
    let taken = Vec::from_iter(SUBNET.of_owner(cx, &vpc.key).map(|it| it.data.cidr_block));
    let found = match given {
        Some(cidr) => Some(cidr).filter(|it| whole.contains(it) && is_free(*it, &taken)),
        None => free_range(whole, &taken),
    };
    found.ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "The subnet needs a range inside {whole} that no other subnet of {} overlaps.",
            vpc.id()
        ))
    })
}

fn is_free(cidr: Ipv4Net, taken: &[Ipv4Net]) -> bool {
    !taken
        .iter()
        .any(|other| other.contains(&cidr) || cidr.contains(other))
}

/// The last free range of the smallest size. The first ranges stay free for subnets whose ranges people choose.
pub(super) fn free_range(whole: Ipv4Net, taken: &[Ipv4Net]) -> Option<Ipv4Net> {
    let all = Vec::from_iter(whole.subnets(*vpcs::PREFIXES.end()).ok()?);
    all.into_iter().rfind(|cidr| is_free(*cidr, taken))
}

pub(super) fn new_vpc(cx: &Context<'_>, id: &str, cidr: Ipv4Net) -> Record<Vpc> {
    Ec2Type::record_with_id(id.to_owned(), &[], |id| {
        vpcs::new_vpc(cx, id, cidr, "default")
    })
}

pub(super) fn new_subnet(
    cx: &Context<'_>,
    id: &str,
    vpc: &Record<Vpc>,
    cidr: Ipv4Net,
) -> Record<Subnet> {
    let zone = zones::names(cx).pop_first().unwrap_or_default();
    Ec2Type::record_with_id(id.to_owned(), &[&vpc.key], |id| {
        vpcs::new_subnet(id, &vpc.data, cidr, &zone)
    })
}

pub(super) fn new_group(id: &str, vpc: &Record<Vpc>) -> Record<SecurityGroup> {
    let name = format!("copied {id:.200}");
    Ec2Type::record_with_id(id.to_owned(), &[&vpc.key], |id| {
        groups::new_group(id, &vpc.data, &name, "Created under a given id")
    })
}
