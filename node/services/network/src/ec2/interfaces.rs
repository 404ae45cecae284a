//! DescribeNetworkInterfaces: one interface for each task that holds an address.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::Paging;
use quorate_core::network::{TaskNetwork, rows};
use quorate_core::state::Task;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::task_interface::TaskInterface;

use super::filter::{Filters, Paths};
use super::resource::{GROUP, page};
use super::types::*;

#[rustfmt::skip]
const FILTERS: Paths = &[
    ("network-interface-id", "NetworkInterfaceId"), ("subnet-id", "SubnetId"), ("vpc-id", "VpcId"), ("group-id", "Groups.GroupId"),
    ("group-name", "Groups.GroupName"), ("description", "Description"), ("status", "Status"), ("mac-address", "MacAddress"),
    ("private-ip-address", "PrivateIpAddress"), ("addresses.private-ip-address", "PrivateIpAddress"), ("interface-type", "InterfaceType"),
    ("availability-zone", "AvailabilityZone"), ("owner-id", "OwnerId"), ("attachment.instance-id", "Attachment.InstanceId"),
    ("attachment.instance-owner-id", "Attachment.InstanceOwnerId"), ("attachment.status", "Attachment.Status"),
];

/// Finds a live task whose network satisfies `uses`, and returns its name for an error message.
pub(super) fn user(cx: &Context<'_>, uses: impl Fn(&TaskNetwork) -> bool) -> Option<String> {
    let mut live = cx.state.tasks().filter(|task| task.holds_resources());
    live.find(|task| task.network.as_deref().is_some_and(&uses))
        .map(|task| format!("task {}", task.id))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeNetworkInterfacesRequest,
    paging: &Paging,
) -> Result<DescribeNetworkInterfacesResult, Exception> {
    // No interfaces are hidden, so this option changes nothing.
    let _ = request.include_managed_resources;
    let ids = request.network_interface_ids;
    let live = cx
        .state
        .tasks()
        .filter(|task| task.holds_resources())
        .filter_map(|task| Some((task, TaskInterface::of(task)?)));
    let named = live.filter(|(_, one)| ids.is_empty() || ids.contains(&one.id()));
    let all = std::collections::BTreeMap::from_iter(
        named.map(|(task, one)| (one.id(), render(cx, task, &one))),
    );
    if let Some(id) = ids.iter().find(|id| !all.contains_key(*id)) {
        return Err(Exception::new(
            Kind::NetworkInterfaceNotFound,
            format!("The networkInterface ID '{id}' does not exist"),
        ));
    }
    let page = page(
        &Filters::of(&request.filters, FILTERS)?,
        paging,
        all.into_iter(),
    )?;
    Ok(DescribeNetworkInterfacesResult {
        network_interfaces: page.items,
        next_token: page.next_token,
    })
}

fn render(cx: &Context<'_>, task: &Task, interface: &TaskInterface<'_>) -> NetworkInterface {
    let (network, account) = (interface.network, &cx.arn_scope.account);
    let (vpc_id, availability_zone) = rows::subnet(cx.state, &network.subnet)
        .map(|one| (one.vpc_id, one.availability_zone))
        .unzip();
    let group = |id: &String| GroupIdentifier {
        group_id: id.clone(),
        group_name: GROUP.get(cx, id).ok().map(|group| group.data.group_name),
    };
    NetworkInterface {
        network_interface_id: interface.id(),
        mac_address: interface.mac(),
        private_ip_address: interface.address.to_string(),
        private_ip_addresses: vec![NetworkInterfacePrivateIpAddress {
            primary: true,
            private_ip_address: interface.address.to_string(),
        }],
        status: "in-use".to_owned(),
        interface_type: "interface".to_owned(),
        source_dest_check: true,
        subnet_id: network.subnet.clone(),
        vpc_id,
        availability_zone,
        groups: network.groups.iter().map(group).collect(),
        owner_id: account.clone(),
        requester_managed: true,
        tag_set: Vec::new(),
        ipv6_addresses: Vec::new(),
        description: quorate_aws::arn::regional(
            cx.arn_scope,
            "ecs",
            &format!("attachment/{}", interface.attachment_id()),
        ),
        attachment: NetworkInterfaceAttachment {
            instance_id: task.instance.to_string(),
            instance_owner_id: account.clone(),
            status: "attached".to_owned(),
            device_index: 1,
            delete_on_termination: true,
        },
    }
}
