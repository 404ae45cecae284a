//! Creates a VPC, a subnet or a security group under an id that the caller chooses, such as the id that it has on AWS.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_core::network::rows::DELETED_GROUP;
use quorate_core::table::RowKey;
use quorate_resources::ec2::{SecurityGroup, Subnet, Vpc};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use serde::{Deserialize, Serialize};

use super::resource::{Ec2Type, GROUP, SUBNET, VPC, parse_cidr};
use super::{groups, vpcs, zones};

/// EC2's longest ids have 17 characters after the prefix.
const SUFFIX_MAX_CHARS: usize = 32;
const DEFAULT_VPC_RANGE: &str = "10.0.0.0/16";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Request {
    id: String,
    vpc_id: Option<String>,
    cidr_block: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Created {
    id: String,
    vpc_id: String,
    cidr_block: Option<Ipv4Net>,
}

/// Handles CreateNetworkResource. A new security group admits nothing, as in EC2.
pub fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Created, Exception> {
    let Request {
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
    let is_valid = |suffix: &str| {
        (1..=SUFFIX_MAX_CHARS).contains(&suffix.len())
            && suffix
                .bytes()
                .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'z'))
    };
    let prefix = id
        .split_once('-')
        .filter(|(_, suffix)| is_valid(suffix))
        .map(|(prefix, _)| prefix);
    let (vpc_id, cidr_block) = match (prefix, &vpc_id, cidr) {
        (Some("vpc"), None, _) => {
            check_new(cx, &VPC, &id)?;
            let cidr = cidr.map_or_else(|| parse_cidr("cidrBlock", DEFAULT_VPC_RANGE), Ok)?;
            vpcs::put_with_defaults(cx, &new_vpc(cx, &id, cidr), changes);
            (id.clone(), Some(cidr))
        }
        (Some("subnet"), ..) => {
            check_new(cx, &SUBNET, &id)?;
            let vpc = parent(cx, vpc_id.as_deref(), changes)?;
            let cidr = subnet_range(cx, &vpc, cidr)?;
            changes.put(&new_subnet(cx, &id, &vpc, cidr));
            (vpc.key.id, Some(cidr))
        }
        (Some("sg"), _, None) => {
            check_new(cx, &GROUP, &id)?;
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
    Ok(Created {
        id,
        vpc_id,
        cidr_block,
    })
}

fn check_new<T: quorate_resources::Resource>(
    cx: &Context<'_>,
    kind: &Ec2Type<T>,
    id: &str,
) -> Result<(), Exception> {
    if cx.state.table().get(&RowKey::new(T::KIND, id)).is_some() {
        return Err(Exception::invalid_parameter(format!(
            "{id} exists already."
        )));
    }
    kind.check_quota(cx)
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
