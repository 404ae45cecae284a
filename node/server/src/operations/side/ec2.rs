//! EC2 DescribeInstances and DescribeNetworkInterfaces: container instances as the machines that they are. Clients that discover tasks (Traefik,
//! Prometheus) ask them for addresses.

use bytes::Bytes;
use quorate_core::state::Instance;
use serde::Serialize;
use serde_json::{Map, Value};

use super::super::exception::{Exception, Kind};
use super::super::input::Input;
use super::super::page::{Order, Paging};
use super::super::{Scene, render};
use super::form::{Filter, filters, list};
use super::{ADDRESS, TYPE, ZONE, instances};

/// Of a page, as far as we go along with EC2's thousand.
const PAGE_MAX: i64 = 100;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Described<'a> {
    reservation_set: Vec<Reservation<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Reservation<'a> {
    reservation_id: String,
    owner_id: &'a str,
    instances_set: [Machine<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Machine<'a> {
    instance_id: String,
    instance_state: State,
    instance_type: &'a str,
    private_dns_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    private_ip_address: Option<&'a str>,
    placement: Placement<'a>,
    architecture: &'a str,
    launch_time: String,
    tag_set: Vec<Tag<'a>>,
    network_interface_set: [(); 0],
}

#[derive(Serialize)]
struct State {
    code: u8,
    name: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Placement<'a> {
    availability_zone: &'a str,
    tenancy: &'static str,
}

#[derive(Serialize)]
struct Tag<'a> {
    key: &'a str,
    value: &'a str,
}

/// What EC2 would call the machine's state; all that is known of one that is silent is that nothing can be run on it.
fn state(instance: &Instance) -> State {
    if instance.connected {
        State {
            code: 16,
            name: "running",
        }
    } else {
        State {
            code: 80,
            name: "stopped",
        }
    }
}

/// DescribeInstances, by ids, by filters (`instance-id`, `instance-state-name`, `private-ip-address`, `private-dns-name`, `availability-zone`,
/// `instance-type`, `tag:KEY`, `tag-key`), in pages where MaxResults asks for them.
pub(in super::super) fn describe_instances(
    scene: &Scene<'_>,
    mut input: Input,
) -> Result<Bytes, Exception> {
    let limit = number(&mut input, "MaxResults")?;
    if let Some(limit) = limit {
        input.put("maxResults", limit.clamp(1, PAGE_MAX));
    }
    let paging = Paging::of(scene, &input)?;
    let form = input.object();
    let ids = list(form, "InstanceId");
    check_ids(scene, &ids)?;
    let filters = filters(form);
    let mut wanted = Vec::new();
    for instance in instances(scene.state) {
        let is_named = ids.is_empty() || ids.contains(&instance.id.to_string());
        if is_named && passes(instance, &filters)? {
            wanted.push(instance);
        }
    }
    let (shown, next_token) = if limit.is_some() {
        let page = paging.page(Order::Ascending, wanted.into_iter(), |one| one.id)?;
        (page.items, page.next_token)
    } else {
        (wanted, None)
    };
    Ok(render::body(&Described {
        reservation_set: shown
            .into_iter()
            .map(|one| reservation(scene, one))
            .collect(),
        next_token,
    }))
}

/// There are none: tasks use the networks of their machines.
pub(in super::super) fn describe_network_interfaces(
    _: &Scene<'_>,
    input: Input,
) -> Result<Bytes, Exception> {
    match list(input.object(), "NetworkInterfaceId").first() {
        Some(id) => Err(Exception::new(
            Kind::NetworkInterfaceNotFound,
            format!("The networkInterface ID '{id}' does not exist"),
        )),
        None => Ok(render::body(&Map::from_iter([(
            "networkInterfaceSet".to_owned(),
            Value::Array(Vec::new()),
        )]))),
    }
}

fn number(input: &mut Input, member: &str) -> Result<Option<i64>, Exception> {
    let given = input.take(member);
    let Some(text) = given.as_ref().and_then(Value::as_str) else {
        return Ok(None);
    };
    let number = text
        .parse()
        .ok()
        .filter(|number| (5..=1000).contains(number));
    number.map(Some).ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "Value ( {text} ) for parameter maxResults is invalid. Expecting a value between 5 and 1000."
        ))
    })
}

fn check_ids(scene: &Scene<'_>, ids: &[String]) -> Result<(), Exception> {
    let exists = |id: &str| {
        let id = id.parse().ok()?;
        instances(scene.state).find(|instance| instance.id == id)
    };
    match ids.iter().find(|id| exists(id).is_none()) {
        Some(id) => Err(Exception::new(
            Kind::InstanceIdNotFound,
            format!("The instance ID '{id}' does not exist"),
        )),
        None => Ok(()),
    }
}

fn passes(instance: &Instance, filters: &[Filter]) -> Result<bool, Exception> {
    for Filter { name, values } in filters {
        let id = instance.id.to_string();
        let tag = |key: &str| {
            let mut tags = instance.tags.iter();
            tags.find(|tag| tag.key == key)
                .map(|tag| tag.value.as_str())
        };
        let is =
            |value: Option<&str>| value.is_some_and(|value| values.iter().any(|one| one == value));
        let holds = match name.as_str() {
            "instance-id" => is(Some(&id)),
            "instance-state-name" => is(Some(state(instance).name)),
            "private-ip-address" => is(instance.attribute(ADDRESS)),
            "private-dns-name" => is(Some(&instance.hostname)),
            "availability-zone" => is(instance.attribute(ZONE)),
            "instance-type" => is(Some(machine_type(instance))),
            "tag-key" => instance.tags.iter().any(|tag| values.contains(&tag.key)),
            _ => match name.strip_prefix("tag:") {
                Some(key) => is(tag(key)),
                None => {
                    return Err(Exception::invalid_parameter(format!(
                        "The filter '{name}' is invalid"
                    )));
                }
            },
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `ecs.instance-type` where somebody gave it.
fn machine_type(instance: &Instance) -> &str {
    instance.attribute(TYPE).unwrap_or("external")
}

fn reservation<'a>(scene: &Scene<'a>, instance: &'a Instance) -> Reservation<'a> {
    let architecture = instance
        .attribute("ecs.cpu-architecture")
        .unwrap_or("x86_64");
    let tags = instance.tags.iter();
    Reservation {
        reservation_id: instance.id.to_string().replacen("mi-", "r-", 1),
        owner_id: &scene.realm.account,
        instances_set: [Machine {
            instance_id: instance.id.to_string(),
            instance_state: state(instance),
            instance_type: machine_type(instance),
            private_dns_name: &instance.hostname,
            private_ip_address: instance.attribute(ADDRESS),
            placement: Placement {
                availability_zone: instance.attribute(ZONE).unwrap_or(&scene.realm.region),
                tenancy: "host",
            },
            architecture,
            launch_time: crate::clock::timestamp(instance.registered_at).to_string(),
            tag_set: tags
                .map(|tag| Tag {
                    key: &tag.key,
                    value: &tag.value,
                })
                .collect(),
            network_interface_set: [],
        }],
    }
}
