//! What EC2's resources share: ids, lookup, creation with tags, deletion, and Describe calls.
//!
//! A row holds the resource as a response shows it. Members that start in lower case are stored and never shown.

use ipnet::Ipv4Net;
use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::documents::Tags;
use quorate_core::network::rows;
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use super::filter::{Filters, Paths};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, derived_id, error, items, text};

pub(super) type Stored = Record<Value>;

/// A type of resource.
pub(super) struct ResourceType {
    /// `ec2:` and its name in ARNs and tag specifications.
    pub(super) kind: &'static str,
    pub(super) prefix: &'static str,
    pub(super) id_member: &'static str,
    /// The member of a Describe request that lists ids.
    pub(super) ids_member: &'static str,
    /// The member of a Describe response.
    pub(super) list_member: &'static str,
    pub(super) not_found: &'static str,
    /// Beside those on tags.
    pub(super) filters: Paths,
}

#[rustfmt::skip]
pub(super) const VPC: ResourceType = ResourceType {
    kind: rows::VPC, prefix: "vpc", id_member: "VpcId", ids_member: "VpcIds", list_member: "Vpcs", not_found: "InvalidVpcID.NotFound",
    filters: &[
        ("vpc-id", "VpcId"), ("cidr", "CidrBlock"), ("cidr-block", "CidrBlock"), ("cidr-block-association.cidr-block", "CidrBlock"),
        ("is-default", "IsDefault"), ("isDefault", "IsDefault"), ("state", "State"), ("owner-id", "OwnerId"), ("dhcp-options-id", "DhcpOptionsId"),
    ],
};
#[rustfmt::skip]
pub(super) const SUBNET: ResourceType = ResourceType {
    kind: rows::SUBNET, prefix: "subnet", id_member: "SubnetId", ids_member: "SubnetIds", list_member: "Subnets", not_found: "InvalidSubnetID.NotFound",
    filters: &[
        ("subnet-id", "SubnetId"), ("subnet-arn", "SubnetArn"), ("vpc-id", "VpcId"), ("state", "State"), ("owner-id", "OwnerId"),
        ("cidr", "CidrBlock"), ("cidr-block", "CidrBlock"), ("cidrBlock", "CidrBlock"), ("map-public-ip-on-launch", "MapPublicIpOnLaunch"),
        ("availability-zone", "AvailabilityZone"), ("availabilityZone", "AvailabilityZone"), ("default-for-az", "DefaultForAz"),
        ("availability-zone-id", "AvailabilityZoneId"), ("availabilityZoneId", "AvailabilityZoneId"), ("defaultForAz", "DefaultForAz"),
    ],
};
#[rustfmt::skip]
pub(super) const GROUP: ResourceType = ResourceType {
    kind: rows::GROUP, prefix: "sg", id_member: "GroupId", ids_member: "GroupIds", list_member: "SecurityGroups", not_found: "InvalidGroup.NotFound",
    filters: &[
        ("group-id", "GroupId"), ("group-name", "GroupName"), ("vpc-id", "VpcId"), ("description", "Description"), ("owner-id", "OwnerId"),
        ("ip-permission.group-id", "IpPermissions.UserIdGroupPairs.GroupId"), ("ip-permission.cidr", "IpPermissions.IpRanges.CidrIp"),
        ("ip-permission.protocol", "IpPermissions.IpProtocol"), ("ip-permission.from-port", "IpPermissions.FromPort"),
        ("ip-permission.to-port", "IpPermissions.ToPort"), ("egress.ip-permission.group-id", "IpPermissionsEgress.UserIdGroupPairs.GroupId"),
        ("egress.ip-permission.cidr", "IpPermissionsEgress.IpRanges.CidrIp"),
    ],
};
#[rustfmt::skip]
pub(super) const RULE: ResourceType = ResourceType {
    kind: rows::RULE, prefix: "sgr", id_member: "SecurityGroupRuleId", ids_member: "SecurityGroupRuleIds", list_member: "SecurityGroupRules",
    not_found: "InvalidSecurityGroupRuleId.NotFound",
    filters: &[("group-id", "GroupId"), ("security-group-rule-id", "SecurityGroupRuleId")],
};
#[rustfmt::skip]
pub(super) const ROUTE_TABLE: ResourceType = ResourceType {
    kind: "ec2:route-table", prefix: "rtb", id_member: "RouteTableId", ids_member: "RouteTableIds", list_member: "RouteTables",
    not_found: "InvalidRouteTableID.NotFound",
    filters: &[
        ("route-table-id", "RouteTableId"), ("vpc-id", "VpcId"), ("owner-id", "OwnerId"), ("association.main", "Associations.Main"),
        ("association.route-table-association-id", "Associations.RouteTableAssociationId"), ("association.subnet-id", "Associations.SubnetId"),
        ("association.route-table-id", "Associations.RouteTableId"), ("route.destination-cidr-block", "Routes.DestinationCidrBlock"),
        ("route.gateway-id", "Routes.GatewayId"), ("route.nat-gateway-id", "Routes.NatGatewayId"),
    ],
};
#[rustfmt::skip]
pub(super) const ACL: ResourceType = ResourceType {
    kind: "ec2:network-acl", prefix: "acl", id_member: "NetworkAclId", ids_member: "NetworkAclIds", list_member: "NetworkAcls",
    not_found: "InvalidNetworkAclID.NotFound",
    filters: &[("network-acl-id", "NetworkAclId"), ("vpc-id", "VpcId"), ("default", "IsDefault"), ("association.subnet-id", "Associations.SubnetId")],
};
#[rustfmt::skip]
pub(super) const INTERNET_GATEWAY: ResourceType = ResourceType {
    kind: "ec2:internet-gateway", prefix: "igw", id_member: "InternetGatewayId", ids_member: "InternetGatewayIds", list_member: "InternetGateways",
    not_found: "InvalidInternetGatewayID.NotFound",
    filters: &[("internet-gateway-id", "InternetGatewayId"), ("attachment.vpc-id", "Attachments.VpcId"), ("attachment.state", "Attachments.State")],
};
#[rustfmt::skip]
pub(super) const NAT_GATEWAY: ResourceType = ResourceType {
    kind: "ec2:natgateway", prefix: "nat", id_member: "NatGatewayId", ids_member: "NatGatewayIds", list_member: "NatGateways",
    not_found: "NatGatewayNotFound",
    filters: &[("nat-gateway-id", "NatGatewayId"), ("vpc-id", "VpcId"), ("subnet-id", "SubnetId"), ("state", "State")],
};
#[rustfmt::skip]
pub(super) const ADDRESS: ResourceType = ResourceType {
    kind: "ec2:elastic-ip", prefix: "eipalloc", id_member: "AllocationId", ids_member: "AllocationIds", list_member: "Addresses",
    not_found: "InvalidAllocationID.NotFound",
    filters: &[("allocation-id", "AllocationId"), ("association-id", "AssociationId"), ("public-ip", "PublicIp"), ("domain", "Domain")],
};
/// The types that have rows.
pub(super) const STORED: [&ResourceType; 9] = [
    &VPC,
    &SUBNET,
    &GROUP,
    &RULE,
    &ROUTE_TABLE,
    &ACL,
    &INTERNET_GATEWAY,
    &NAT_GATEWAY,
    &ADDRESS,
];

impl ResourceType {
    /// The type of an id.
    pub(super) fn of(id: &str) -> Option<&'static Self> {
        STORED
            .into_iter()
            .find(|one| id.split('-').next() == Some(one.prefix))
    }

    pub(super) fn name(&self) -> &'static str {
        self.kind.trim_start_matches("ec2:")
    }

    pub(super) fn arn(&self, cx: &Context<'_>, id: &str) -> String {
        arn::regional(cx.arn_scope, super::NAME, &format!("{}/{id}", self.name()))
    }

    pub(super) fn get(&self, cx: &Context<'_>, id: &str) -> Result<Stored, Exception> {
        Record::at(cx.state, &RowKey::new(self.kind, id)).ok_or_else(|| self.missing(id))
    }

    /// The one that the request names.
    pub(super) fn named(&self, cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
        self.get(cx, request.required(self.id_member)?)
    }

    pub(super) fn all(&self, cx: &Context<'_>) -> Vec<Stored> {
        cx.state
            .table()
            .resources(self.kind, "")
            .map(Record::of)
            .collect()
    }

    /// Those that refer to `owner`.
    pub(super) fn of_owner(&self, cx: &Context<'_>, owner: &RowKey) -> Vec<Stored> {
        cx.state
            .table()
            .referrers_of_kind(owner, self.kind)
            .map(Record::of)
            .collect()
    }

    /// A new record with an id that follows from `seed`, and without tags.
    pub(super) fn record(
        &self,
        seed: impl std::fmt::Display,
        mut data: Value,
        owners: &[&Stored],
    ) -> Stored {
        let id = derived_id(self.prefix, seed);
        data[self.id_member] = id.as_str().into();
        let mut record = Record::with_key(RowKey::new(self.kind, &id), data);
        record
            .references
            .extend(owners.iter().map(|owner| owner.key.clone()));
        record
    }

    /// A new record with the request's tags.
    pub(super) fn create(
        &self,
        cx: &Context<'_>,
        request: &Request,
        data: Value,
        owners: &[&Stored],
    ) -> Result<Stored, Exception> {
        self.check_quota(cx)?;
        let mut record = self.record(cx.request, data, owners);
        self.apply_tags(request, &mut record)?;
        Ok(record)
    }

    /// The same for a call with a `ClientToken`: a repeated one gets the record of the first.
    pub(super) fn create_once(
        &self,
        cx: &Context<'_>,
        request: &Request,
        data: Value,
        owners: &[&Stored],
    ) -> Result<Stored, Exception> {
        let Some(token) = request.text("ClientToken") else {
            return self.create(cx, request, data, owners);
        };
        let mut record = self.record(token, data, owners);
        self.apply_tags(request, &mut record)?;
        match self.get(cx, record.id()) {
            Ok(first) if first.references == record.references => Ok(first),
            Ok(_) => Err(error(
                "IdempotentParameterMismatch",
                "The client token was used with other parameters",
            )),
            Err(_) => self.check_quota(cx).map(|()| record),
        }
    }

    pub(super) fn check_quota(&self, cx: &Context<'_>) -> Result<(), Exception> {
        if cx.state.table().count(self.kind) >= crate::quotas::limit(cx.state, self.kind) {
            return Err(error(
                "ResourceLimitExceeded",
                format!(
                    "There can be at most {} resources of the type {}",
                    crate::quotas::limit(cx.state, self.kind),
                    self.name()
                ),
            ));
        }
        Ok(())
    }

    pub(super) fn apply_tags(
        &self,
        request: &Request,
        record: &mut Stored,
    ) -> Result<(), Exception> {
        for specification in request.list("TagSpecifications") {
            if specification["ResourceType"] != self.name() {
                let given = text(&specification["ResourceType"]);
                return Err(Exception::invalid_parameter(format!(
                    "'{given}' is not a valid taggable resource type for this operation."
                )));
            }
            record.tag(tag_pairs(items(&specification["Tags"])))?;
        }
        Ok(())
    }

    /// Deletes a record that nothing refers to.
    pub(super) fn delete(
        &self,
        cx: &Context<'_>,
        record: &Stored,
        changes: &mut Changes,
    ) -> Response {
        if let Some(other) = cx.state.table().referrer(&record.key) {
            return Err(self.in_use(record, &other.id));
        }
        changes.delete(record);
        Ok(json!({}))
    }

    pub(super) fn in_use(&self, record: &Stored, user: &str) -> Exception {
        error(
            "DependencyViolation",
            format!(
                "The {} '{}' has a dependent object ({user}) and cannot be deleted.",
                self.name(),
                record.id()
            ),
        )
    }

    fn missing(&self, id: &str) -> Exception {
        error(
            self.not_found,
            format!("The {} ID '{id}' does not exist", self.name()),
        )
    }

    /// Answers a Describe call. `render` adds what is not stored.
    pub(super) fn describe(
        &self,
        cx: &Context<'_>,
        request: &Request,
        paging: &Paging,
        render: impl Fn(&Stored) -> Value,
    ) -> Response {
        let mut ids = request.texts(self.ids_member);
        ids.sort_unstable();
        ids.dedup();
        let records = match ids.is_empty() {
            true => self.all(cx),
            false => ids
                .iter()
                .map(|id| self.get(cx, id))
                .collect::<Result<_, _>>()?,
        };
        self.page(request, paging, records.iter().map(render))
    }

    /// The page of `rendered` that passes the request's filters. They come in id order. Without `MaxResults` there is one page.
    pub(super) fn page(
        &self,
        request: &Request,
        paging: &Paging,
        rendered: impl Iterator<Item = Value>,
    ) -> Response {
        let filters = Filters::of(request, self.filters)?;
        let (found, token) = paged(
            request,
            paging,
            rendered.filter(|one| filters.pass(one)),
            |one| text(&one[self.id_member]).to_owned(),
        )?;
        Ok(json!({self.list_member: found, "NextToken": token}))
    }
}

pub(super) fn paged(
    request: &Request,
    paging: &Paging,
    all: impl Iterator<Item = Value>,
    key: impl Fn(&Value) -> String,
) -> Result<(Vec<Value>, Option<String>), Exception> {
    let size = request.get("MaxResults").as_i64();
    if let Some(size) = size.filter(|size| !(5..=1000).contains(size)) {
        return Err(Exception::invalid_parameter(format!(
            "Value ( {size} ) for parameter maxResults is invalid. Expecting a value between 5 and 1000."
        )));
    }
    if size.is_none() && request.text("NextToken").is_none() {
        return Ok((all.collect(), None));
    }
    paging
        .clamped()
        .page(Order::Ascending, all, key)
        .map(|page| (page.items, page.next_token))
}

/// A record as a response shows it.
pub(super) fn render(record: &Stored) -> Value {
    let mut shown = record.data.clone();
    if let Some(members) = shown.as_object_mut() {
        members.retain(|name, _| name.starts_with(char::is_uppercase));
    }
    shown["Tags"] = render_tags(&record.tags);
    shown
}

pub(super) fn render_tags(tags: &Tags) -> Value {
    tags.iter()
        .map(|tag| json!({"Key": tag.key, "Value": tag.value}))
        .collect()
}

pub(super) fn tag_pairs(tags: &[Value]) -> impl Iterator<Item = (String, String)> {
    tags.iter()
        .map(|tag| (text(&tag["Key"]).to_owned(), text(&tag["Value"]).to_owned()))
}

/// Host bits are cleared, as EC2 does.
pub(super) fn parse_cidr(parameter: &str, given: &str) -> Result<Ipv4Net, Exception> {
    let parsed = given.parse::<Ipv4Net>().map(|cidr| cidr.trunc());
    parsed.map_err(|_| {
        Exception::invalid_parameter(format!(
            "Value ({given}) for parameter {parameter} is invalid. This is not a valid CIDR block."
        ))
    })
}

/// The canonical text of an IPv6 range.
pub(super) fn parse_cidr6(given: &str) -> Result<String, Exception> {
    let parsed = given
        .parse::<ipnet::Ipv6Net>()
        .map(|cidr| cidr.trunc().to_string());
    parsed.map_err(|_| Exception::invalid_parameter(format!("CIDR block {given} is malformed")))
}
