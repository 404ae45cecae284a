//! What EC2's resources share: ids, lookup, creation with tags, deletion, and Describe calls.

use std::fmt::Display;
use std::marker::PhantomData;

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::ec2::{
    Address, EgressOnlyGateway, FlowLog, InternetGateway, NatGateway, NetworkAcl, Peering,
    PrefixList, RouteTable, SecurityGroup, SecurityGroupRule, Subnet, Vpc, VpcEndpoint,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource, Unparsed};
use quorate_services_base::request::{Given, derived_id, error};
use quorate_services_base::tags::{TagItem, pairs};
use serde::Serialize;

use super::filter::{Filters, Paths};
use super::types::{Filter, TagSpecification};

/// The properties of a resource type that do not depend on its Rust type.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    /// The row kind: `ec2:`, followed by the type's name in ARNs and tag specifications.
    pub(super) kind: &'static str,
    pub(super) prefix: &'static str,
    pub(super) not_found: &'static str,
}

/// A type of resource.
pub(super) struct Ec2Type<T> {
    pub(super) of: Kind,
    /// The request member that holds the resource's id.
    id_member: &'static str,
    /// The supported filters, in addition to the filters on tags.
    pub(super) filters: Paths,
    row: PhantomData<T>,
}

#[rustfmt::skip]
pub(super) const VPC: Ec2Type<Vpc> = Ec2Type::new(("vpc", "VpcId"), "InvalidVpcID.NotFound", &[
        ("vpc-id", "VpcId"), ("cidr", "CidrBlock"), ("cidr-block", "CidrBlock"), ("cidr-block-association.cidr-block", "CidrBlock"),
        ("is-default", "IsDefault"), ("isDefault", "IsDefault"), ("state", "State"), ("owner-id", "OwnerId"), ("dhcp-options-id", "DhcpOptionsId"),
        ("ipv6-cidr-block-association.association-id", "Ipv6CidrBlockAssociationSet.AssociationId"),
        ("ipv6-cidr-block-association.ipv6-cidr-block", "Ipv6CidrBlockAssociationSet.Ipv6CidrBlock"),
    ]);
#[rustfmt::skip]
pub(super) const SUBNET: Ec2Type<Subnet> = Ec2Type::new(("subnet", "SubnetId"), "InvalidSubnetID.NotFound", &[
        ("subnet-id", "SubnetId"), ("subnet-arn", "SubnetArn"), ("vpc-id", "VpcId"), ("state", "State"), ("owner-id", "OwnerId"),
        ("cidr", "CidrBlock"), ("cidr-block", "CidrBlock"), ("cidrBlock", "CidrBlock"), ("map-public-ip-on-launch", "MapPublicIpOnLaunch"),
        ("availability-zone", "AvailabilityZone"), ("availabilityZone", "AvailabilityZone"), ("default-for-az", "DefaultForAz"),
        ("availability-zone-id", "AvailabilityZoneId"), ("availabilityZoneId", "AvailabilityZoneId"), ("defaultForAz", "DefaultForAz"),
        ("ipv6-cidr-block-association.association-id", "Ipv6CidrBlockAssociationSet.AssociationId"),
        ("ipv6-cidr-block-association.ipv6-cidr-block", "Ipv6CidrBlockAssociationSet.Ipv6CidrBlock"),
    ]);
#[rustfmt::skip]
pub(super) const GROUP: Ec2Type<SecurityGroup> = Ec2Type::new(("sg", "GroupId"), "InvalidGroup.NotFound", &[
        ("group-id", "GroupId"), ("group-name", "GroupName"), ("vpc-id", "VpcId"), ("description", "Description"), ("owner-id", "OwnerId"),
        ("ip-permission.group-id", "IpPermissions.UserIdGroupPairs.GroupId"), ("ip-permission.cidr", "IpPermissions.IpRanges.CidrIp"),
        ("ip-permission.protocol", "IpPermissions.IpProtocol"), ("ip-permission.from-port", "IpPermissions.FromPort"),
        ("ip-permission.to-port", "IpPermissions.ToPort"), ("egress.ip-permission.group-id", "IpPermissionsEgress.UserIdGroupPairs.GroupId"),
        ("egress.ip-permission.cidr", "IpPermissionsEgress.IpRanges.CidrIp"),
    ]);
#[rustfmt::skip]
pub(super) const RULE: Ec2Type<SecurityGroupRule> = Ec2Type::new(("sgr", "SecurityGroupRuleId"), "InvalidSecurityGroupRuleId.NotFound", &[("group-id", "GroupId"), ("security-group-rule-id", "SecurityGroupRuleId")]);
#[rustfmt::skip]
pub(super) const ROUTE_TABLE: Ec2Type<RouteTable> = Ec2Type::new(("rtb", "RouteTableId"), "InvalidRouteTableID.NotFound", &[
        ("route-table-id", "RouteTableId"), ("vpc-id", "VpcId"), ("owner-id", "OwnerId"), ("association.main", "Associations.Main"),
        ("association.route-table-association-id", "Associations.RouteTableAssociationId"), ("association.subnet-id", "Associations.SubnetId"),
        ("association.route-table-id", "Associations.RouteTableId"), ("route.destination-cidr-block", "Routes.DestinationCidrBlock"),
        ("route.gateway-id", "Routes.GatewayId"), ("route.nat-gateway-id", "Routes.NatGatewayId"),
    ]);
#[rustfmt::skip]
pub(super) const ACL: Ec2Type<NetworkAcl> = Ec2Type::new(("acl", "NetworkAclId"), "InvalidNetworkAclID.NotFound", &[("network-acl-id", "NetworkAclId"), ("vpc-id", "VpcId"), ("default", "IsDefault"),
        ("association.association-id", "Associations.NetworkAclAssociationId"), ("entry.egress", "Entries.Egress"), ("entry.rule-number", "Entries.RuleNumber"),
        ("association.subnet-id", "Associations.SubnetId")]);
#[rustfmt::skip]
pub(super) const INTERNET_GATEWAY: Ec2Type<InternetGateway> = Ec2Type::new(("igw", "InternetGatewayId"), "InvalidInternetGatewayID.NotFound", &[("internet-gateway-id", "InternetGatewayId"), ("attachment.vpc-id", "Attachments.VpcId"), ("attachment.state", "Attachments.State")]);
#[rustfmt::skip]
pub(super) const NAT_GATEWAY: Ec2Type<NatGateway> = Ec2Type::new(("nat", "NatGatewayId"), "NatGatewayNotFound", &[("nat-gateway-id", "NatGatewayId"), ("vpc-id", "VpcId"), ("subnet-id", "SubnetId"), ("state", "State")]);
#[rustfmt::skip]
pub(super) const ADDRESS: Ec2Type<Address> = Ec2Type::new(("eipalloc", "AllocationId"), "InvalidAllocationID.NotFound", &[("allocation-id", "AllocationId"), ("association-id", "AssociationId"), ("public-ip", "PublicIp"), ("domain", "Domain")]);

#[rustfmt::skip]
pub(super) const EGRESS_GATEWAY: Ec2Type<EgressOnlyGateway> = Ec2Type::new(("eigw", "EgressOnlyInternetGatewayId"), "InvalidGatewayID.NotFound", &[]);
#[rustfmt::skip]
pub(super) const ENDPOINT: Ec2Type<VpcEndpoint> = Ec2Type::new(("vpce", "VpcEndpointId"), "InvalidVpcEndpointId.NotFound", &[
        ("vpc-endpoint-id", "VpcEndpointId"), ("vpc-id", "VpcId"), ("service-name", "ServiceName"), ("service-region", "ServiceRegion"),
        ("vpc-endpoint-state", "State"), ("vpc-endpoint-type", "VpcEndpointType"),
]);
#[rustfmt::skip]
pub(super) const FLOW_LOG: Ec2Type<FlowLog> = Ec2Type::new(("fl", "FlowLogId"), "InvalidFlowLogId.NotFound",
        &[("flow-log-id", "FlowLogId"), ("resource-id", "ResourceId"), ("log-group-name", "LogGroupName"), ("traffic-type", "TrafficType")]);
#[rustfmt::skip]
pub(super) const PREFIX_LIST: Ec2Type<PrefixList> = Ec2Type::new(("pl", "PrefixListId"), "InvalidPrefixListID.NotFound",
        &[("prefix-list-id", "PrefixListId"), ("prefix-list-name", "PrefixListName"), ("owner-id", "OwnerId")]);

#[rustfmt::skip]
pub(super) const LAUNCH_TEMPLATE: Ec2Type<super::launch_templates::LaunchTemplate> = Ec2Type::new(("lt", "LaunchTemplateId"), "InvalidLaunchTemplateId.NotFound",
    &[("launch-template-name", "LaunchTemplateName")]);

#[rustfmt::skip]
pub(super) const KEY_PAIR: Ec2Type<super::key_pairs::KeyPair> = Ec2Type::new(("key", "KeyPairId"), "InvalidKeyPair.NotFound",
    &[("key-pair-id", "KeyPairId"), ("key-name", "KeyName"), ("fingerprint", "KeyFingerprint")]);

#[rustfmt::skip]
pub(super) const DHCP_OPTIONS: Ec2Type<super::dhcp::DhcpOptions> = Ec2Type::new(("dopt", "DhcpOptionsId"), "InvalidDhcpOptionID.NotFound",
    &[("dhcp-options-id", "DhcpOptionsId"), ("key", "DhcpConfigurations.Key"), ("value", "DhcpConfigurations.Values.Value"), ("owner-id", "OwnerId")]);

#[rustfmt::skip]
pub(super) const PEERING: Ec2Type<Peering> = Ec2Type::new(("pcx", "VpcPeeringConnectionId"), "InvalidVpcPeeringConnectionID.NotFound", &[
    ("vpc-peering-connection-id", "VpcPeeringConnectionId"), ("status-code", "Status.Code"),
    ("requester-vpc-info.vpc-id", "RequesterVpcInfo.VpcId"), ("accepter-vpc-info.vpc-id", "AccepterVpcInfo.VpcId"),
]);

/// The types that have rows.
pub(super) const STORED: [Kind; 17] = [
    LAUNCH_TEMPLATE.of,
    KEY_PAIR.of,
    DHCP_OPTIONS.of,
    PEERING.of,
    VPC.of,
    SUBNET.of,
    GROUP.of,
    RULE.of,
    ROUTE_TABLE.of,
    ACL.of,
    INTERNET_GATEWAY.of,
    NAT_GATEWAY.of,
    ADDRESS.of,
    EGRESS_GATEWAY.of,
    ENDPOINT.of,
    FLOW_LOG.of,
    PREFIX_LIST.of,
];

/// A row as a response shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described<T> {
    #[serde(flatten)]
    pub(super) row: T,
    tags: Vec<TagItem>,
}

impl<T> From<Record<T>> for Described<T> {
    fn from(record: Record<T>) -> Self {
        Self {
            tags: TagItem::all(&record.tags),
            row: record.data,
        }
    }
}

impl Kind {
    /// Determines a resource's type from the prefix of its id.
    pub(super) fn of_id(id: &str) -> Option<Self> {
        STORED
            .into_iter()
            .find(|one| id.split('-').next() == Some(one.prefix))
    }

    pub(super) fn name(self) -> &'static str {
        self.kind.trim_start_matches("ec2:")
    }

    pub(super) fn arn(self, cx: &Context<'_>, id: &str) -> String {
        arn::regional(cx.arn_scope, super::NAME, &format!("{}/{id}", self.name()))
    }

    pub(super) fn get(self, cx: &Context<'_>, id: &str) -> Result<Record<Unparsed>, Exception> {
        Record::try_at(cx.state, &RowKey::new(self.kind, id))?.ok_or_else(|| self.missing(id))
    }

    fn missing(self, id: &str) -> Exception {
        error(
            self.not_found,
            format!("The {} ID '{id}' does not exist", self.name()),
        )
    }
}

impl<T: Resource> Ec2Type<T> {
    const fn new(
        (prefix, id_member): (&'static str, &'static str),
        not_found: &'static str,
        filters: Paths,
    ) -> Self {
        Self {
            of: Kind {
                kind: T::KIND,
                prefix,
                not_found,
            },
            id_member,
            filters,
            row: PhantomData,
        }
    }

    pub(super) fn get(&self, cx: &Context<'_>, id: &str) -> Result<Record<T>, Exception> {
        Record::try_at(cx.state, &RowKey::new(T::KIND, id))?.ok_or_else(|| self.of.missing(id))
    }

    /// Finds the resource whose id a request member holds.
    pub(super) fn named(&self, cx: &Context<'_>, id: &impl Given) -> Result<Record<T>, Exception> {
        self.get(cx, id.required(self.id_member)?)
    }

    pub(super) fn all<'a>(&self, cx: &Context<'a>) -> impl Iterator<Item = Record<T>> + use<'a, T> {
        Record::list(cx.state, "")
    }

    /// The resources of this type that refer to `owner`.
    pub(super) fn of_owner<'a>(
        &self,
        cx: &Context<'a>,
        owner: &RowKey,
    ) -> impl Iterator<Item = Record<T>> + use<'a, T> {
        Record::referring(cx.state, owner)
    }

    /// A new record without tags. `data` gets an id that follows from `seed`.
    pub(super) fn record(
        &self,
        seed: impl Display,
        owners: &[&RowKey],
        data: impl FnOnce(String) -> T,
    ) -> Record<T> {
        Self::record_with_id(derived_id(self.of.prefix, seed), owners, data)
    }

    /// A new record without tags.
    pub(super) fn record_with_id(
        id: String,
        owners: &[&RowKey],
        data: impl FnOnce(String) -> T,
    ) -> Record<T> {
        let mut record = Record::new(&id.clone(), data(id));
        record.references.extend(owners.iter().copied().cloned());
        record
    }

    /// A new record with the request's tags.
    pub(super) fn create(
        &self,
        cx: &Context<'_>,
        tags: &[TagSpecification],
        owners: &[&RowKey],
        data: impl FnOnce(String) -> T,
    ) -> Result<Record<T>, Exception> {
        self.create_once(cx, (None, tags), owners, data)
    }

    /// Like [`Self::create`], for a call with a `ClientToken`. A repeated call returns the first call's record.
    pub(super) fn create_once(
        &self,
        cx: &Context<'_>,
        (token, tags): (Option<&str>, &[TagSpecification]),
        owners: &[&RowKey],
        data: impl FnOnce(String) -> T,
    ) -> Result<Record<T>, Exception> {
        let mut record = self.record(
            token.map_or_else(|| cx.request.to_string(), str::to_owned),
            owners,
            data,
        );
        self.apply_tags(tags, &mut record)?;
        match token.and_then(|_| Record::<T>::get(cx.state, record.id())) {
            Some(first) if first.references == record.references => Ok(first),
            Some(_) => Err(error(
                "IdempotentParameterMismatch",
                "The client token was used with other parameters",
            )),
            None => self.check_quota(cx).map(|()| record),
        }
    }

    pub(super) fn check_quota(&self, cx: &Context<'_>) -> Result<(), Exception> {
        let limit = quorate_services_base::quotas::limit(cx.state, T::KIND);
        if cx.state.table().count(T::KIND) >= limit {
            return Err(error(
                "ResourceLimitExceeded",
                format!(
                    "There can be at most {limit} resources of the type {}",
                    self.of.name()
                ),
            ));
        }
        Ok(())
    }

    pub(super) fn apply_tags(
        &self,
        specifications: &[TagSpecification],
        record: &mut Record<T>,
    ) -> Result<(), Exception> {
        for specification in specifications {
            let given = specification.resource_type.or_empty();
            if given != self.of.name() {
                return Err(Exception::invalid_parameter(format!(
                    "'{given}' is not a valid taggable resource type for this operation."
                )));
            }
            record.tag(pairs(&specification.tags))?;
        }
        Ok(())
    }

    /// Deletes a record that nothing refers to.
    pub(super) fn delete(
        &self,
        cx: &Context<'_>,
        record: &Record<T>,
        changes: &mut Changes,
    ) -> Result<Empty, Exception> {
        if let Some(other) = cx.state.table().referrer(&record.key) {
            return Err(self.in_use(record, &other.id));
        }
        changes.delete(record);
        Ok(Empty {})
    }

    pub(super) fn in_use(&self, record: &Record<T>, user: &str) -> Exception {
        error(
            "DependencyViolation",
            format!(
                "The {} '{}' has a dependent object ({user}) and cannot be deleted.",
                self.of.name(),
                record.id()
            ),
        )
    }

    /// Answers a Describe call. `render` adds what is not stored.
    pub(super) fn describe<D: Serialize>(
        &self,
        cx: &Context<'_>,
        (mut ids, filters): (Vec<String>, Vec<Filter>),
        paging: &Paging,
        render: impl Fn(Record<T>) -> D,
    ) -> Result<Page<D>, Exception> {
        ids.sort_unstable();
        ids.dedup();
        let named = ids
            .iter()
            .map(|id| self.get(cx, id))
            .collect::<Result<Vec<_>, _>>()?;
        let all = ids
            .is_empty()
            .then(|| Record::resumed(cx.state, "", paging));
        let rendered = all
            .into_iter()
            .flatten()
            .chain(named)
            .map(|record| (record.key.id.clone(), render(record)));
        page(&Filters::of(&filters, self.filters)?, paging, rendered)
    }
}

/// One page of the items that pass the filters. The items must be sorted by key. Without `MaxResults`, the page has all items.
pub(super) fn page<D: Serialize>(
    filters: &Filters,
    paging: &Paging,
    all: impl Iterator<Item = (String, D)>,
) -> Result<Page<D>, Exception> {
    let (size, found) = (
        paging.max_results(),
        all.filter(|(_, item)| filters.pass(item)),
    );
    if let Some(size) = size.filter(|size| !(5..=1000).contains(size)) {
        return Err(Exception::invalid_parameter(format!(
            "Value ( {size} ) for parameter maxResults is invalid. Expecting a value between 5 and 1000."
        )));
    }
    let Page { items, next_token } = match size.is_some() || paging.is_continued() {
        true => paging
            .clamped()
            .page(Order::Ascending, found, |(key, _)| key.clone())?,
        false => Page {
            items: found.collect(),
            next_token: None,
        },
    };
    Ok(Page {
        items: items.into_iter().map(|(_, item)| item).collect(),
        next_token,
    })
}

/// Parses a CIDR block and clears its host bits, as EC2 does.
pub(super) fn parse_cidr(parameter: &str, given: &str) -> Result<Ipv4Net, Exception> {
    let parsed = given.parse::<Ipv4Net>().map(|cidr| cidr.trunc());
    parsed.map_err(|_| {
        Exception::invalid_parameter(format!(
            "Value ({given}) for parameter {parameter} is invalid. This is not a valid CIDR block."
        ))
    })
}

pub(super) fn parse_cidr6(given: &str) -> Result<Ipv6Net, Exception> {
    let parsed = given.parse::<Ipv6Net>().map(|cidr| cidr.trunc());
    parsed.map_err(|_| Exception::invalid_parameter(format!("CIDR block {given} is malformed")))
}

/// The id of a VPC's or subnet's only association of a kind. It has the same suffix as the owner's id.
pub(super) fn association_id(prefix: &str, owner: &str) -> String {
    format!("{prefix}-{}", owner.rsplit('-').next().unwrap_or_default())
}

/// The VPC or subnet of an association with an IPv6 block or an ACL.
pub(super) fn associated(cx: &Context<'_>, id: &str) -> Option<String> {
    match id.split_once("-cidr-assoc-") {
        Some((prefix, digits)) => Some(format!("{prefix}-{digits}")),
        None => cx
            .state
            .table()
            .resources(Subnet::KIND, "")
            .map(|row| &row.key.id)
            .find(|subnet| derived_id("aclassoc", subnet) == id)
            .cloned(),
    }
}
