//! The rules of security groups. Every change also writes the group's row, which serializes concurrent calls for that group.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use quorate_core::table::RowKey;
use quorate_resources::ec2::{Peer, ReferencedGroup, SecurityGroup, SecurityGroupRule, Traffic};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{Given as _, error, members};
use serde::Serialize;
use serde_json::json;

use super::groups::{Group, check_text};
use super::prefix_lists;
use super::resource::{Described, GROUP, PREFIX_LIST, RULE, parse_cidr, parse_cidr6};
use super::types::{CreateRouteResult as Succeeded, *};

/// The maximum number of a group's rules in each direction. EC2's default quota is 60.
const RULES_MAX: usize = 200;
const PROTOCOLS: [(&str, &str); 5] = [
    ("all", "-1"),
    ("icmp", "1"),
    ("tcp", "6"),
    ("udp", "17"),
    ("icmpv6", "58"),
];

type Rule = Record<SecurityGroupRule>;
/// What a rule allows, and its description.
type Content = (Traffic, Option<String>);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedRule {
    security_group_rule_arn: String,
    #[serde(flatten)]
    rule: Described<SecurityGroupRule>,
}

/// A request's short form of one permission.
struct ShortForm {
    cidr_ip: Option<String>,
    ip_protocol: Option<String>,
    from_port: Option<i64>,
    to_port: Option<i64>,
}

/// A protocol as EC2 shows it in rules: `-1`, a well-known name, or a number.
pub(super) fn protocol_name(given: &str) -> Result<String, Exception> {
    let canonical = given
        .parse::<u8>()
        .map_or_else(|_| given.to_lowercase(), |number| number.to_string());
    match PROTOCOLS
        .into_iter()
        .find(|(name, number)| canonical == *name || canonical == *number)
    {
        Some(("all", number)) => Ok(number.to_owned()),
        Some((name, _)) => Ok(name.to_owned()),
        None if given.parse::<u8>().is_ok() => Ok(canonical),
        None => Err(Exception::invalid_parameter(format!(
            "Invalid value '{given}' for IP protocol. Unknown protocol."
        ))),
    }
}

pub(super) fn protocol_number(name: &str) -> &str {
    PROTOCOLS
        .into_iter()
        .find(|(known, _)| *known == name)
        .map_or(name, |(_, number)| number)
}

pub(super) fn reference(group: &SecurityGroup) -> Peer {
    Peer::ReferencedGroupInfo(ReferencedGroup {
        group_id: group.group_id.clone(),
        user_id: group.owner_id.clone(),
    })
}

/// A rule for every protocol.
pub(super) fn everything(is_egress: bool, peer: Peer) -> Content {
    (
        Traffic {
            is_egress,
            ip_protocol: "-1".to_owned(),
            from_port: -1,
            to_port: -1,
            peer,
        },
        None,
    )
}

/// The `number`th rule that this request creates.
pub(super) fn record(
    cx: &Context<'_>,
    group: &Group,
    number: usize,
    (traffic, description): Content,
) -> Rule {
    let mut rule = RULE.record(
        format_args!("{} {number}", cx.request),
        &[],
        |security_group_rule_id| SecurityGroupRule {
            security_group_rule_id,
            group_id: group.data.group_id.clone(),
            group_owner_id: group.data.owner_id.clone(),
            description,
            traffic,
        },
    );
    set_references(&mut rule);
    rule
}

fn set_references(rule: &mut Rule) {
    let own = &rule.data.group_id;
    let peer = match &rule.data.traffic.peer {
        Peer::ReferencedGroupInfo(peer) if peer.group_id != *own => Some(&peer.group_id),
        _ => None,
    };
    rule.references = [own]
        .into_iter()
        .chain(peer)
        .map(|id| RowKey::new(GROUP.of.kind, id))
        .collect();
    if let Peer::PrefixListId(id) = &rule.data.traffic.peer {
        rule.references.push(RowKey::new(PREFIX_LIST.of.kind, id));
    }
}

pub(super) fn of_group(cx: &Context<'_>, group: &Group) -> Vec<Rule> {
    RULE.of_owner(cx, &group.key)
        .filter(|rule| rule.data.group_id == group.id())
        .collect()
}

fn parse(
    is_egress: bool,
    (protocol, from, to): (&str, Option<i64>, Option<i64>),
    peer: Peer,
    description: &Option<String>,
) -> Result<Content, Exception> {
    let (mut traffic, _) = everything(is_egress, peer);
    traffic.ip_protocol = protocol_name(protocol)?;
    if traffic.has_ports() {
        let is_icmp = traffic.ip_protocol.starts_with("icmp");
        let range = if is_icmp { -1..=255 } else { 0..=65535 };
        let port = |given: Option<i64>| {
            i32::try_from(given.or(is_icmp.then_some(-1))?)
                .ok()
                .filter(|port| range.contains(port))
        };
        let is_ordered = |(from, to): &(i32, i32)| {
            if is_icmp {
                *from >= 0 || *to < 0
            } else {
                from <= to
            }
        };
        (traffic.from_port, traffic.to_port) =
            port(from).zip(port(to)).filter(is_ordered).ok_or_else(|| {
                Exception::invalid_parameter(format!(
                    "Invalid port range ({} to {}) for protocol {:?}.",
                    json!(from),
                    json!(to),
                    traffic.ip_protocol
                ))
            })?;
    }
    check_text("rule description", description.or_empty())?;
    Ok((traffic, description.given().map(str::to_owned)))
}

fn cidr_peer(given: &str) -> Result<Peer, Exception> {
    let cidr = parse_cidr("cidrIp", given).map(Peer::CidrIpv4);
    cidr.map_err(|_| Exception::invalid_parameter(format!("CIDR block {given} is malformed")))
}

fn group_peer(cx: &Context<'_>, group: &Group, id: Option<&str>) -> Result<Peer, Exception> {
    let peer = GROUP.get(
        cx,
        id.ok_or_else(|| Exception::unsupported("A referenced group without GroupId"))?,
    )?;
    // The shared load balancer serves all VPCs.
    let mut balancers = cx
        .state
        .table()
        .referrers_of_kind(&peer.key, quorate_core::balancing::rows::BALANCER);
    let is_peered = || {
        let mut peerings = Record::<quorate_resources::ec2::Peering>::list(cx.state, "");
        peerings.any(|it| {
            it.data
                .other_end(&group.data.vpc_id)
                .is_some_and(|end| end.vpc_id == peer.data.vpc_id)
        })
    };
    if peer.references != group.references
        && !is_peered()
        && !balancers.any(|it| crate::elbv2::rows::is_shared(&it.key))
    {
        return Err(error(
            GROUP.of.not_found,
            "You have specified two resources that belong to different networks.",
        ));
    }
    Ok(reference(&peer.data))
}

impl ShortForm {
    fn permission(self) -> Result<Option<IpPermission>, Exception> {
        let Self {
            cidr_ip,
            ip_protocol,
            from_port,
            to_port,
        } = self;
        if cidr_ip.given().is_some() {
            let ip_ranges = vec![IpRange {
                cidr_ip,
                description: None,
            }];
            return Ok(Some(IpPermission {
                ip_protocol,
                from_port,
                to_port,
                ip_ranges,
                ..IpPermission::default()
            }));
        }
        refuse_members(&[
            ("FromPort", from_port.is_some()),
            ("IpProtocol", ip_protocol.given().is_some()),
            ("ToPort", to_port.is_some()),
        ])
        .map(|()| None)
    }
}

/// The rules that permissions describe.
fn requested(
    cx: &Context<'_>,
    group: &Group,
    permissions: impl IntoIterator<Item = IpPermission>,
) -> Result<Vec<Content>, Exception> {
    let mut rules = Vec::new();
    for permission in permissions {
        let lists = permission.prefix_list_ids.iter().map(|one| {
            (
                &one.description,
                prefix_lists::peer(cx, &one.prefix_list_id),
            )
        });
        let ranges = permission
            .ip_ranges
            .iter()
            .map(|one| (&one.description, cidr_peer(one.cidr_ip.or_empty())));
        let ranges6 = permission.ipv6_ranges.iter().map(|one| {
            (
                &one.description,
                parse_cidr6(one.cidr_ipv6.or_empty()).map(Peer::CidrIpv6),
            )
        });
        let groups = permission.user_id_group_pairs.iter().map(|one| {
            (
                &one.description,
                group_peer(cx, group, one.group_id.as_deref()),
            )
        });
        let ports = (
            permission.ip_protocol.or_empty(),
            permission.from_port,
            permission.to_port,
        );
        for (description, peer) in ranges.chain(ranges6).chain(groups).chain(lists) {
            rules.push(parse(is_egress(cx), ports, peer?, description)?);
            check_at_most("The rules of a request", &rules, RULES_MAX)?;
        }
    }
    Ok(rules)
}

fn is_egress(cx: &Context<'_>) -> bool {
    cx.operation.ends_with("Egress")
}

fn check_some<T>(rules: &[T]) -> Result<(), Exception> {
    if rules.is_empty() {
        return Err(error(
            "MissingParameter",
            "The request must contain a rule with a CIDR block or a source group",
        ));
    }
    Ok(())
}

fn describe_rule(traffic: &Traffic) -> String {
    let peer = match &traffic.peer {
        Peer::CidrIpv4(cidr) => cidr.to_string(),
        Peer::CidrIpv6(cidr) => cidr.to_string(),
        Peer::ReferencedGroupInfo(peer) => peer.group_id.clone(),
        Peer::PrefixListId(id) => id.clone(),
    };
    format!(
        "peer: {peer}, {}, from port: {}, to port: {}, ALLOW",
        traffic.ip_protocol.to_uppercase(),
        traffic.from_port,
        traffic.to_port
    )
}

/// Checks all the rules that a group would have.
fn check_all(rules: &[Rule]) -> Result<(), Exception> {
    let all = Vec::from_iter(rules.iter().map(|rule| &rule.data.traffic));
    if let Some((_, twice)) = all
        .iter()
        .enumerate()
        .find(|(place, traffic)| all[..*place].contains(traffic))
    {
        return Err(error(
            "InvalidPermission.Duplicate",
            format!(
                "the specified rule \"{}\" already exists",
                describe_rule(twice)
            ),
        ));
    }
    let egress = all.iter().filter(|traffic| traffic.is_egress).count();
    if egress.max(all.len() - egress) > RULES_MAX {
        return Err(error(
            "RulesPerSecurityGroupLimitExceeded",
            format!("A security group can have at most {RULES_MAX} rules in each direction."),
        ));
    }
    Ok(())
}

fn render(cx: &Context<'_>, rule: Rule) -> DescribedRule {
    DescribedRule {
        security_group_rule_arn: RULE.of.arn(cx, rule.id()),
        rule: rule.into(),
    }
}

pub(super) fn authorize(
    cx: &Context<'_>,
    request: AuthorizeSecurityGroupIngressRequest,
    changes: &mut Changes,
) -> Result<AuthorizeSecurityGroupIngressResult, Exception> {
    let group = super::groups::find(cx, &request.group_id, &request.group_name)?;
    RULE.check_quota(cx)?;
    let short =
        members!(request => ShortForm { cidr_ip, ip_protocol, from_port, to_port }).permission()?;
    let mut rules = of_group(cx, &group);
    let existing = rules.len();
    for (number, content) in requested(cx, &group, request.ip_permissions.into_iter().chain(short))?
        .into_iter()
        .enumerate()
    {
        let mut rule = record(cx, &group, number, content);
        RULE.apply_tags(&request.tag_specifications, &mut rule)?;
        rules.push(rule);
    }
    check_some(&rules[existing..])?;
    check_all(&rules)?;
    prefix_lists::check_weight(cx, &rules, None)?;
    changes.put(&group);
    rules[existing..].iter().for_each(|rule| changes.put(rule));
    Ok(AuthorizeSecurityGroupIngressResult {
        r#return: true,
        security_group_rules: rules
            .drain(existing..)
            .map(|rule| render(cx, rule))
            .collect(),
    })
}

/// The position of the rule with this id.
fn by_id(rules: &[Rule], id: &str) -> Result<usize, Exception> {
    let found = rules.iter().position(|rule| rule.id() == id);
    found.ok_or_else(|| {
        error(
            RULE.of.not_found,
            format!("The security group rule ID '{id}' does not exist"),
        )
    })
}

/// The position of the rule that allows this traffic.
fn by_traffic(rules: &[Rule], wanted: &Traffic) -> Result<usize, Exception> {
    let found = rules.iter().position(|rule| rule.data.traffic == *wanted);
    found.ok_or_else(|| {
        error(
            "InvalidPermission.NotFound",
            "The specified rule does not exist in this security group.",
        )
    })
}

/// The group's rules in the direction of the operation.
fn of_direction(cx: &Context<'_>, group: &Group) -> Vec<Rule> {
    let mut rules = of_group(cx, group);
    rules.retain(|rule| rule.data.traffic.is_egress == is_egress(cx));
    rules
}

pub(super) fn revoke(
    cx: &Context<'_>,
    request: RevokeSecurityGroupIngressRequest,
    changes: &mut Changes,
) -> Result<Succeeded, Exception> {
    let group = super::groups::find(cx, &request.group_id, &request.group_name)?;
    let short =
        members!(request => ShortForm { cidr_ip, ip_protocol, from_port, to_port }).permission()?;
    let (rules, wanted) = (
        of_direction(cx, &group),
        requested(cx, &group, request.ip_permissions.into_iter().chain(short))?,
    );
    let named = request
        .security_group_rule_ids
        .iter()
        .map(|id| by_id(&rules, id));
    let places: Vec<usize> = named
        .chain(
            wanted
                .iter()
                .map(|(traffic, _)| by_traffic(&rules, traffic)),
        )
        .collect::<Result<_, _>>()?;
    check_some(&places)?;
    changes.put(&group);
    places
        .into_iter()
        .for_each(|place| changes.delete(&rules[place]));
    Ok(Succeeded { r#return: true })
}

pub(super) fn update_descriptions(
    cx: &Context<'_>,
    request: UpdateSecurityGroupRuleDescriptionsIngressRequest,
    changes: &mut Changes,
) -> Result<Succeeded, Exception> {
    let group = super::groups::find(cx, &request.group_id, &request.group_name)?;
    let (mut rules, wanted) = (
        of_direction(cx, &group),
        requested(cx, &group, request.ip_permissions)?,
    );
    let named = request
        .security_group_rule_descriptions
        .into_iter()
        .map(|one| {
            (
                one.description,
                by_id(&rules, one.security_group_rule_id.or_empty()),
            )
        });
    let updates: Vec<_> = named
        .chain(
            wanted
                .into_iter()
                .map(|(traffic, description)| (description, by_traffic(&rules, &traffic))),
        )
        .collect();
    check_some(&updates)?;
    for (description, place) in updates {
        let rule = &mut rules[place?];
        check_text("rule description", description.or_empty())?;
        rule.data.description = description;
        changes.put(rule);
    }
    Ok(Succeeded { r#return: true })
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifySecurityGroupRulesRequest,
    changes: &mut Changes,
) -> Result<Succeeded, Exception> {
    let group = GROUP.named(cx, &request.group_id)?;
    check_at_most(
        "SecurityGroupRules",
        &request.security_group_rules,
        RULES_MAX,
    )?;
    let mut rules = of_group(cx, &group);
    for update in request.security_group_rules {
        let (place, given) = (
            by_id(&rules, &update.security_group_rule_id)?,
            update.security_group_rule.unwrap_or_default(),
        );
        let peer = match (
            &given.cidr_ipv4,
            &given.cidr_ipv6,
            &given.referenced_group_id,
            &given.prefix_list_id,
        ) {
            (Some(cidr), None, None, None) => cidr_peer(cidr)?,
            (None, Some(cidr), None, None) => Peer::CidrIpv6(parse_cidr6(cidr)?),
            (None, None, None, id @ Some(_)) => prefix_lists::peer(cx, id)?,
            (None, None, Some(id), None) => group_peer(cx, &group, Some(id))?,
            _ => {
                return Err(Exception::invalid_parameter(
                    "A rule needs exactly one of CidrIpv4, CidrIpv6, PrefixListId and ReferencedGroupId.",
                ));
            }
        };
        let (rule, ports) = (
            &mut rules[place],
            (given.ip_protocol.or_empty(), given.from_port, given.to_port),
        );
        (rule.data.traffic, rule.data.description) =
            parse(rule.data.traffic.is_egress, ports, peer, &given.description)?;
        set_references(rule);
        changes.put(rule);
    }
    check_all(&rules)?;
    prefix_lists::check_weight(cx, &rules, None)?;
    changes.put(&group);
    Ok(Succeeded { r#return: true })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeSecurityGroupRulesRequest,
    paging: &Paging,
) -> Result<DescribeSecurityGroupRulesResult, Exception> {
    let page = RULE.describe(
        cx,
        (request.security_group_rule_ids, request.filters),
        paging,
        |rule| render(cx, rule),
    )?;
    Ok(DescribeSecurityGroupRulesResult {
        security_group_rules: page.items,
        next_token: page.next_token,
    })
}
