//! The migration from the rules of release 0.3; see [`quorate_core::migrate`]. The leader calls [`next_command`] until the state no
//! longer awaits the migration.

use std::collections::BTreeSet;

use quorate_core::balancing::{INGRESS_ATTRIBUTE, INGRESS_DENIED_ATTRIBUTE, INGRESS_KEPT};
use quorate_core::command::InstanceAttribute;
use quorate_core::network::NetworkRequest;
use quorate_core::state::{Instance, ServiceStatus};
use quorate_core::{Command, State, migrate};
use quorate_services_automation::events::rules::Rule;
use quorate_services_automation::scheduler::schedules::Schedule;
use quorate_services_base::context::Context;
use quorate_services_base::records::Resource as _;
use quorate_services_network::ec2;
use serde_json::Value;

/// The next step. The last step deletes the row that marks the migration as pending.
#[must_use]
pub fn next_command(cx: &Context<'_>) -> Command {
    let attributes = kept_ingress(cx.state);
    if !attributes.is_empty() {
        return Command::PutAttributes { attributes };
    }
    let mut changes = ec2::migration::next_changes(cx, &networks_in_use(cx.state));
    if changes.is_empty() {
        changes.delete_key(migrate::pending_key());
    }
    changes.into_command()
}

/// Marks the instances that serve load balancers although their tokens do not allow it, if no other instance serves them.
fn kept_ingress(state: &State) -> Vec<InstanceAttribute> {
    let is_denied = |instance: &Instance| {
        instance.attributes.contains_key(INGRESS_DENIED_ATTRIBUTE)
            && !instance.custom_attributes.contains_key(INGRESS_ATTRIBUTE)
    };
    if !state.ingress_instances().all(is_denied) {
        return Vec::new();
    }
    let mark = |instance: &Instance| InstanceAttribute {
        instance: instance.id,
        name: INGRESS_ATTRIBUTE.to_owned(),
        value: INGRESS_KEPT.to_owned(),
    };
    state.ingress_instances().map(mark).collect()
}

/// The networks of the tasks that run or wait, and of the tasks that services, schedules and rules may start.
fn networks_in_use(state: &State) -> BTreeSet<NetworkRequest> {
    let running = state
        .tasks()
        .filter(|task| task.holds_resources())
        .filter_map(|task| task.network.as_ref());
    let mut used = BTreeSet::from_iter(running.map(|network| NetworkRequest {
        subnets: vec![network.subnet.clone()],
        security_groups: [&network.groups[..], &network.unenforced_groups].concat(),
    }));
    used.extend(
        state
            .waiting_tasks()
            .filter(|task| task.stopped.is_none())
            .map(|task| task.new.wish.network.clone()),
    );
    let services = state
        .services()
        .filter(|service| service.status == ServiceStatus::Active);
    let revisions = services
        .flat_map(|service| &service.deployments)
        .filter_map(|deployment| state.revision(deployment.id));
    used.extend(revisions.map(|revision| NetworkRequest::of_revision(&revision.document)));
    for row in state
        .table()
        .rows()
        .filter(|row| [Schedule::KIND, Rule::KIND].contains(&row.key.kind.as_str()))
    {
        collect_targets(&row.read().unwrap_or_default(), &mut used);
    }
    used.retain(|request| request.subnets.iter().any(|id| !id.is_empty()));
    used
}

/// Finds the networks in a stored schedule or rule. A universal target has its request in a string.
fn collect_targets(value: &Value, used: &mut BTreeSet<NetworkRequest>) {
    let list = |name: &str| serde_json::from_value(value[name].clone()).unwrap_or_default();
    match value {
        Value::Object(members) if members.contains_key("Subnets") => {
            used.insert(NetworkRequest {
                subnets: list("Subnets"),
                security_groups: list("SecurityGroups"),
            });
        }
        Value::Object(members) => members
            .values()
            .for_each(|member| collect_targets(member, used)),
        Value::Array(items) => items.iter().for_each(|item| collect_targets(item, used)),
        Value::String(text) if text.contains("Subnets") => {
            collect_targets(&serde_json::from_str(text).unwrap_or_default(), used);
        }
        _ => {}
    }
}
