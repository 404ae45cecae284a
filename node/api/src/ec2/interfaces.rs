//! DescribeNetworkInterfaces: one interface for each task that holds an address.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::Paging;
use quorate_core::network::{TaskNetwork, rows};
use quorate_core::state::Task;
use serde_json::{Value, json};

use super::resource::{GROUP, ResourceType};
use crate::context::Context;
use crate::task_interface::TaskInterface;
use crate::untyped::{Request, Response, text};

#[rustfmt::skip]
const INTERFACE: ResourceType = ResourceType {
    kind: "ec2:network-interface", prefix: "eni", id_member: "NetworkInterfaceId", ids_member: "NetworkInterfaceIds", list_member: "NetworkInterfaces",
    not_found: Kind::NetworkInterfaceNotFound.name(),
    filters: &[
        ("network-interface-id", "NetworkInterfaceId"), ("subnet-id", "SubnetId"), ("vpc-id", "VpcId"), ("group-id", "Groups.GroupId"),
        ("group-name", "Groups.GroupName"), ("description", "Description"), ("status", "Status"), ("mac-address", "MacAddress"),
        ("private-ip-address", "PrivateIpAddress"), ("addresses.private-ip-address", "PrivateIpAddress"), ("interface-type", "InterfaceType"),
        ("availability-zone", "AvailabilityZone"), ("owner-id", "OwnerId"), ("attachment.instance-id", "Attachment.InstanceId"),
        ("attachment.instance-owner-id", "Attachment.InstanceOwnerId"), ("attachment.status", "Attachment.Status"),
    ],
};

/// A live task whose network passes the test, as a message names it.
pub(super) fn user(cx: &Context<'_>, uses: impl Fn(&TaskNetwork) -> bool) -> Option<String> {
    let mut live = cx.state.tasks().filter(|task| task.holds_resources());
    live.find(|task| task.network.as_deref().is_some_and(&uses))
        .map(|task| format!("task {}", task.id))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    // None is hidden.
    request.get("IncludeManagedResources");
    let ids = request.texts(INTERFACE.ids_member);
    let live = cx
        .state
        .tasks()
        .filter(|task| task.holds_resources())
        .filter_map(|task| Some((task, TaskInterface::of(task)?)));
    let mut all: Vec<Value> = live
        .filter(|(_, one)| ids.is_empty() || ids.contains(&&*one.id()))
        .map(|(task, one)| render(cx, task, &one))
        .collect();
    if let Some(id) = ids
        .iter()
        .find(|id| all.iter().all(|one| one[INTERFACE.id_member] != **id))
    {
        return Err(Exception::new(
            Kind::NetworkInterfaceNotFound,
            format!("The networkInterface ID '{id}' does not exist"),
        ));
    }
    all.sort_by(|a, b| text(&a[INTERFACE.id_member]).cmp(text(&b[INTERFACE.id_member])));
    INTERFACE.page(request, paging, all.into_iter())
}

fn render(cx: &Context<'_>, task: &Task, interface: &TaskInterface<'_>) -> Value {
    let (network, account) = (interface.network, &cx.arn_scope.account);
    let subnet = rows::subnet(cx.state, &network.subnet);
    let groups = network.groups.iter().map(|id| json!({"GroupId": id, "GroupName": GROUP.get(cx, id).ok().map(|group| group.data["GroupName"].clone())}));
    json!({
        "NetworkInterfaceId": interface.id(), "MacAddress": interface.mac(), "PrivateIpAddress": interface.address, "Status": "in-use",
        "PrivateIpAddresses": [{"Primary": true, "PrivateIpAddress": interface.address}], "InterfaceType": "interface", "SourceDestCheck": true,
        "SubnetId": network.subnet, "VpcId": subnet.as_ref().map(|one| &one.vpc_id), "AvailabilityZone": subnet.as_ref().map(|one| &one.availability_zone),
        "Groups": groups.collect::<Value>(), "OwnerId": account, "RequesterManaged": true, "TagSet": [], "Ipv6Addresses": [],
        "Description": quorate_aws::arn::regional(cx.arn_scope, "ecs", &format!("attachment/{}", interface.attachment_id())),
        "Attachment": {"InstanceId": task.instance.to_string(), "InstanceOwnerId": account, "Status": "attached", "DeviceIndex": 1, "DeleteOnTermination": true},
    })
}
