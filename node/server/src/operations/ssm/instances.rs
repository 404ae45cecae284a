//! SSM DescribeInstanceInformation: container instances as managed instances, which external ones are. Traefik asks it for their addresses.

use bytes::Bytes;
use quorate_core::state::Instance;
use serde::{Deserialize, Serialize};

use super::super::exception::Exception;
use super::super::input::Input;
use super::super::page::{Order, Paging};
use super::super::side::{ADDRESS, instances};
use super::super::{Scene, render};

/// SSM: instances on a page, unless the caller says otherwise.
const PAGE: usize = 10;
const PAGE_MAX: usize = 50;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Asked {
    filters: Vec<Filter>,
    instance_information_filter_list: Vec<OldFilter>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Filter {
    key: String,
    values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OldFilter {
    key: String,
    value_set: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Described<'a> {
    instance_information_list: Vec<Information<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Information<'a> {
    instance_id: String,
    ping_status: &'static str,
    last_ping_date_time: f64,
    agent_version: &'a str,
    platform_type: &'static str,
    resource_type: &'static str,
    #[serde(rename = "IPAddress", skip_serializing_if = "Option::is_none")]
    ip_address: Option<&'a str>,
    computer_name: &'a str,
    registration_date: f64,
}

/// DescribeInstanceInformation, with filters of both forms: `InstanceIds`, `PingStatus`, `PlatformTypes`, `ResourceType`, `AgentVersion`.
pub(super) fn describe(scene: &Scene<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = Paging::of(scene, &input)?;
    paging.check_at_most(PAGE_MAX)?;
    let asked: Asked = input.read()?;
    let old = asked.instance_information_filter_list.into_iter();
    let old = old.map(|filter| Filter {
        key: filter.key,
        values: filter.value_set,
    });
    let filters: Vec<Filter> = asked.filters.into_iter().chain(old).collect();
    let mut wanted = Vec::new();
    for instance in instances(scene.state) {
        if passes(instance, &filters)? {
            wanted.push(instance);
        }
    }
    let page = paging.page_of(PAGE, Order::Ascending, wanted.into_iter(), |one| one.id)?;
    Ok(render::body(&Described {
        instance_information_list: page.items.into_iter().map(information).collect(),
        next_token: page.next_token,
    }))
}

fn passes(instance: &Instance, filters: &[Filter]) -> Result<bool, Exception> {
    for Filter { key, values } in filters {
        let id = instance.id.to_string();
        let value = match key.as_str() {
            "InstanceIds" => id.as_str(),
            "PingStatus" => ping(instance),
            "PlatformTypes" => "Linux",
            "ResourceType" => "ManagedInstance",
            "AgentVersion" => &instance.version.agent_version,
            _ => {
                return Err(Exception::invalid_parameter(format!(
                    "The filter key '{key}' is not valid."
                )));
            }
        };
        if !values.iter().any(|one| one == value) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn ping(instance: &Instance) -> &'static str {
    if instance.connected {
        "Online"
    } else {
        "ConnectionLost"
    }
}

fn information(instance: &Instance) -> Information<'_> {
    Information {
        instance_id: instance.id.to_string(),
        ping_status: ping(instance),
        last_ping_date_time: instance.connection_changed_at.0 as f64 / 1000.0,
        agent_version: &instance.version.agent_version,
        platform_type: "Linux",
        resource_type: "ManagedInstance",
        ip_address: instance.attribute(ADDRESS),
        computer_name: &instance.hostname,
        registration_date: instance.registered_at.0 as f64 / 1000.0,
    }
}
