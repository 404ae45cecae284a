//! The rules of security groups. Every change also writes the group, which orders concurrent calls for it.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use serde_json::{Value, json};

use super::groups::check_text;
use super::resource::{GROUP, RULE, Stored, parse_cidr, parse_cidr6, render};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, items, pick, text};

/// In each direction. EC2's default quota is 60.
const RULES_MAX: usize = 200;
const PROTOCOLS: [(&str, &str); 5] = [
    ("all", "-1"),
    ("icmp", "1"),
    ("tcp", "6"),
    ("udp", "17"),
    ("icmpv6", "58"),
];
/// Two rules of a group with these members equal are duplicates.
const IDENTITY: [&str; 7] = [
    "IsEgress",
    "IpProtocol",
    "FromPort",
    "ToPort",
    "CidrIpv4",
    "CidrIpv6",
    "ReferencedGroupInfo",
];

/// The member of a rule that names its peer, and its value.
type Peer = (&'static str, Value);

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

pub(super) fn has_ports(rule: &Value) -> bool {
    matches!(text(&rule["IpProtocol"]), "tcp" | "udp" | "icmp" | "icmpv6")
}

pub(super) fn reference(group: &Stored) -> Peer {
    (
        "ReferencedGroupInfo",
        json!({"GroupId": group.id(), "UserId": group.data["OwnerId"]}),
    )
}

/// A rule for every protocol.
pub(super) fn everything(is_egress: bool, (member, peer): Peer) -> Value {
    json!({"IsEgress": is_egress, "IpProtocol": "-1", "FromPort": -1, "ToPort": -1, member: peer})
}

/// The `number`th rule that this request creates.
pub(super) fn record(cx: &Context<'_>, group: &Stored, number: usize, data: Value) -> Stored {
    let mut rule = RULE.record(format_args!("{} {number}", cx.request), json!({}), &[]);
    set_data(&mut rule, group, data);
    rule
}

fn set_data(rule: &mut Stored, group: &Stored, mut data: Value) {
    (data[RULE.id_member], data["GroupId"], data["GroupOwnerId"]) = (
        rule.id().into(),
        group.id().into(),
        group.data["OwnerId"].clone(),
    );
    let peer = data["ReferencedGroupInfo"]["GroupId"]
        .as_str()
        .filter(|id| *id != group.id());
    rule.references = [group.id()]
        .into_iter()
        .chain(peer)
        .map(|id| quorate_core::table::RowKey::new(GROUP.kind, id))
        .collect();
    rule.data = data;
}

pub(super) fn of_group(cx: &Context<'_>, group: &Stored) -> Vec<Stored> {
    let mut rules = RULE.of_owner(cx, &group.key);
    rules.retain(|rule| rule.data["GroupId"] == group.id());
    rules
}

/// One rule from the protocol and ports of `permission`.
fn parse(
    is_egress: bool,
    permission: &Value,
    peer: Peer,
    description: &Value,
) -> Result<Value, Exception> {
    let mut rule = everything(is_egress, peer);
    rule["IpProtocol"] = protocol_name(text(&permission["IpProtocol"]))?.into();
    if has_ports(&rule) {
        let is_icmp = text(&rule["IpProtocol"]).starts_with("icmp");
        let port = |member: &str| permission[member].as_i64().or(is_icmp.then_some(-1));
        let range = if is_icmp { -1..=255 } else { 0..=65535 };
        match (port("FromPort"), port("ToPort")) {
            (Some(from), Some(to))
                if range.contains(&from)
                    && range.contains(&to)
                    && if is_icmp {
                        from >= 0 || to < 0
                    } else {
                        from <= to
                    } =>
            {
                (rule["FromPort"], rule["ToPort"]) = (from.into(), to.into());
            }
            _ => {
                return Err(Exception::invalid_parameter(format!(
                    "Invalid port range ({} to {}) for protocol {}.",
                    permission["FromPort"], permission["ToPort"], rule["IpProtocol"]
                )));
            }
        }
    }
    if !text(description).is_empty() {
        check_text("rule description", text(description))?;
        rule["Description"] = description.clone();
    }
    Ok(rule)
}

fn cidr_peer(given: &Value) -> Result<Peer, Exception> {
    let cidr = parse_cidr("cidrIp", text(given)).map_err(|_| {
        Exception::invalid_parameter(format!("CIDR block {} is malformed", text(given)))
    })?;
    Ok(("CidrIpv4", cidr.to_string().into()))
}

fn cidr6_peer(given: &Value) -> Result<Peer, Exception> {
    Ok(("CidrIpv6", parse_cidr6(text(given))?.into()))
}

fn group_peer(cx: &Context<'_>, group: &Stored, id: &Value) -> Result<Peer, Exception> {
    let peer = GROUP.get(
        cx,
        id.as_str()
            .ok_or_else(|| Exception::unsupported("A referenced group without GroupId"))?,
    )?;
    if peer.references != group.references {
        return Err(error(
            GROUP.not_found,
            "You have specified two resources that belong to different networks.",
        ));
    }
    Ok(reference(&peer))
}

/// The rules that `IpPermissions`, or the request's own protocol, ports and range, describe.
fn requested(cx: &Context<'_>, request: &Request, group: &Stored) -> Result<Vec<Value>, Exception> {
    let (is_egress, mut permissions) = (is_egress(cx), request.list("IpPermissions").to_vec());
    if let Some(cidr) = request.text("CidrIp") {
        let [protocol, from, to] =
            ["IpProtocol", "FromPort", "ToPort"].map(|member| request.get(member));
        permissions.push(json!({"IpProtocol": protocol, "FromPort": from, "ToPort": to, "IpRanges": [{"CidrIp": cidr}]}));
    }
    let mut rules = Vec::new();
    for permission in &permissions {
        if !items(&permission["PrefixListIds"]).is_empty() {
            return Err(Exception::unsupported("PrefixListIds"));
        }
        let ranges = items(&permission["IpRanges"])
            .iter()
            .map(|one| (one, cidr_peer(&one["CidrIp"])));
        let ranges6 = items(&permission["Ipv6Ranges"])
            .iter()
            .map(|one| (one, cidr6_peer(&one["CidrIpv6"])));
        let groups = items(&permission["UserIdGroupPairs"])
            .iter()
            .map(|one| (one, group_peer(cx, group, &one["GroupId"])));
        for (given, peer) in ranges.chain(ranges6).chain(groups) {
            rules.push(parse(is_egress, permission, peer?, &given["Description"])?);
            check_at_most("The rules of a request", &rules, RULES_MAX)?;
        }
    }
    Ok(rules)
}

fn is_egress(cx: &Context<'_>) -> bool {
    cx.operation.ends_with("Egress")
}

fn check_some<T>(request: &Request, rules: &[T]) -> Result<(), Exception> {
    request.refuse_unread()?;
    if rules.is_empty() {
        return Err(error(
            "MissingParameter",
            "The request must contain a rule with a CIDR block or a source group",
        ));
    }
    Ok(())
}

fn describe_rule(rule: &Value) -> String {
    let peer = [
        &rule["CidrIpv4"],
        &rule["CidrIpv6"],
        &rule["ReferencedGroupInfo"]["GroupId"],
    ]
    .map(text)
    .concat();
    format!(
        "peer: {peer}, {}, from port: {}, to port: {}, ALLOW",
        text(&rule["IpProtocol"]).to_uppercase(),
        rule["FromPort"],
        rule["ToPort"]
    )
}

/// Checks all the rules that a group would have.
fn check_all(rules: &[Stored]) -> Result<(), Exception> {
    let mut seen = std::collections::BTreeSet::new();
    if let Some(twice) = rules
        .iter()
        .find(|rule| !seen.insert(pick(&rule.data, &IDENTITY).to_string()))
    {
        return Err(error(
            "InvalidPermission.Duplicate",
            format!(
                "the specified rule \"{}\" already exists",
                describe_rule(&twice.data)
            ),
        ));
    }
    if [true, false].iter().any(|egress| {
        rules
            .iter()
            .filter(|rule| rule.data["IsEgress"] == *egress)
            .count()
            > RULES_MAX
    }) {
        return Err(error(
            "RulesPerSecurityGroupLimitExceeded",
            format!("A security group can have at most {RULES_MAX} rules in each direction."),
        ));
    }
    Ok(())
}

fn render_rule(cx: &Context<'_>, rule: &Stored) -> Value {
    let mut shown = render(rule);
    shown["SecurityGroupRuleArn"] = RULE.arn(cx, rule.id()).into();
    shown
}

pub(super) fn authorize(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let group = GROUP.named(cx, request)?;
    RULE.check_quota(cx)?;
    let mut rules = of_group(cx, &group);
    let existing = rules.len();
    for (number, data) in requested(cx, request, &group)?.into_iter().enumerate() {
        let mut rule = record(cx, &group, number, data);
        RULE.apply_tags(request, &mut rule)?;
        rules.push(rule);
    }
    check_some(request, &rules[existing..])?;
    check_all(&rules)?;
    changes.put(&group);
    rules[existing..].iter().for_each(|rule| changes.put(rule));
    Ok(
        json!({"Return": true, "SecurityGroupRules": rules[existing..].iter().map(|rule| render_rule(cx, rule)).collect::<Value>()}),
    )
}

/// The position of the rule with this id.
fn by_id(rules: &[Stored], id: &str) -> Result<usize, Exception> {
    let found = rules.iter().position(|rule| rule.id() == id);
    found.ok_or_else(|| {
        error(
            RULE.not_found,
            format!("The security group rule ID '{id}' does not exist"),
        )
    })
}

/// The position of the rule that equals `wanted` but for its description.
fn by_content(rules: &[Stored], wanted: &Value) -> Result<usize, Exception> {
    let identity = pick(wanted, &IDENTITY);
    let found = rules
        .iter()
        .position(|rule| pick(&rule.data, &IDENTITY) == identity);
    found.ok_or_else(|| {
        error(
            "InvalidPermission.NotFound",
            "The specified rule does not exist in this security group.",
        )
    })
}

/// The group's rules in the direction of the operation.
fn of_direction(cx: &Context<'_>, group: &Stored) -> Vec<Stored> {
    of_group(cx, group)
        .into_iter()
        .filter(|rule| rule.data["IsEgress"] == is_egress(cx))
        .collect()
}

pub(super) fn revoke(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let group = GROUP.named(cx, request)?;
    let (rules, wanted) = (of_direction(cx, &group), requested(cx, request, &group)?);
    let named = request
        .texts("SecurityGroupRuleIds")
        .into_iter()
        .map(|id| by_id(&rules, id));
    let places: Vec<usize> = named
        .chain(wanted.iter().map(|one| by_content(&rules, one)))
        .collect::<Result<_, _>>()?;
    check_some(request, &places)?;
    changes.put(&group);
    places
        .into_iter()
        .for_each(|place| changes.delete(&rules[place]));
    Ok(json!({"Return": true}))
}

pub(super) fn update_descriptions(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let group = GROUP.named(cx, request)?;
    let (mut rules, wanted) = (of_direction(cx, &group), requested(cx, request, &group)?);
    let named = request
        .list("SecurityGroupRuleDescriptions")
        .iter()
        .map(|one| (one, by_id(&rules, text(&one["SecurityGroupRuleId"]))));
    let updates: Vec<_> = named
        .chain(wanted.iter().map(|one| (one, by_content(&rules, one))))
        .collect();
    check_some(request, &updates)?;
    for (given, place) in updates {
        let rule = &mut rules[place?];
        check_text("rule description", text(&given["Description"]))?;
        rule.data["Description"] = given["Description"].clone();
        changes.put(rule);
    }
    Ok(json!({"Return": true}))
}

pub(super) fn modify(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (group, updates) = (
        GROUP.named(cx, request)?,
        request.list("SecurityGroupRules"),
    );
    check_at_most("SecurityGroupRules", updates, RULES_MAX)?;
    let mut rules = of_group(cx, &group);
    for update in updates {
        let (place, given) = (
            by_id(&rules, text(&update["SecurityGroupRuleId"]))?,
            &update["SecurityGroupRule"],
        );
        let peers: Vec<&str> = ["CidrIpv4", "CidrIpv6", "ReferencedGroupId", "PrefixListId"]
            .into_iter()
            .filter(|member| !given[member].is_null())
            .collect();
        let peer = match peers[..] {
            ["CidrIpv4"] => cidr_peer(&given["CidrIpv4"])?,
            ["CidrIpv6"] => cidr6_peer(&given["CidrIpv6"])?,
            ["ReferencedGroupId"] => group_peer(cx, &group, &given["ReferencedGroupId"])?,
            _ => {
                return Err(Exception::invalid_parameter(
                    "A rule needs exactly one of CidrIpv4, CidrIpv6 and ReferencedGroupId.",
                ));
            }
        };
        let data = parse(
            rules[place].data["IsEgress"] == true,
            given,
            peer,
            &given["Description"],
        )?;
        set_data(&mut rules[place], &group, data);
        changes.put(&rules[place]);
    }
    check_all(&rules)?;
    changes.put(&group);
    Ok(json!({"Return": true}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    RULE.describe(cx, request, paging, |rule| render_rule(cx, rule))
}
