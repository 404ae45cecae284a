//! SSM's DescribeInstanceInformation. It lists container instances as managed instances, as AWS does for external instances.
//! Traefik calls it to get their addresses.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::state::Instance;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::machines::{ADDRESS, instances};

use super::types::{
    DescribeInstanceInformationRequest, DescribeInstanceInformationResult, InstanceInformation,
    InstanceInformationStringFilter as Filter,
};

/// SSM's default page size.
const PAGE: usize = 10;

/// DescribeInstanceInformation, with filters of both forms: `InstanceIds`, `PingStatus`, `PlatformTypes`, `ResourceType`, `AgentVersion`.
pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeInstanceInformationRequest,
    paging: &Paging,
) -> Result<DescribeInstanceInformationResult, Exception> {
    let old = request.instance_information_filter_list.into_iter();
    let old = old.map(|filter| Filter {
        key: filter.key,
        values: filter.value_set,
    });
    let filters: Vec<Filter> = request.filters.into_iter().chain(old).collect();
    let mut wanted = Vec::new();
    for instance in instances(cx.state) {
        if passes(instance, &filters)? {
            wanted.push(instance);
        }
    }
    let page = paging.page_of(PAGE, Order::Ascending, wanted.into_iter(), |one| one.id)?;
    Ok(DescribeInstanceInformationResult {
        instance_information_list: page.items.into_iter().map(information).collect(),
        next_token: page.next_token,
    })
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

fn information(instance: &Instance) -> InstanceInformation {
    InstanceInformation {
        instance_id: Some(instance.id.to_string()),
        ping_status: Some(ping(instance).into()),
        last_ping_date_time: Some(instance.connection_changed_at.as_epoch_seconds()),
        agent_version: Some(instance.version.agent_version.clone()),
        platform_type: Some("Linux".into()),
        resource_type: Some("ManagedInstance".into()),
        ip_address: instance.attribute(ADDRESS).map(Into::into),
        computer_name: Some(instance.hostname.to_string()),
        registration_date: Some(instance.registered_at.as_epoch_seconds()),
    }
}
