//! Exposure on the network: clear text on public addresses, restrictions that an instance does not enforce, and what an upgrade
//! has kept open.

use std::net::SocketAddrV4;

use quorate_core::State;
use quorate_core::balancing::{INGRESS_ATTRIBUTE, INGRESS_DENIED_ATTRIBUTE, INGRESS_KEPT, rows};
use quorate_core::network::ADDRESS_ATTRIBUTE;
use quorate_core::state::Instance;
use quorate_resources::Resource as _;
use quorate_resources::ec2::{NetworkAcl, Peering, RouteTable, SecurityGroup, UPGRADE_TAG};
use quorate_resources::sites::{
    BOUNDARIES_CAPABILITY, ENDPOINT_ATTRIBUTE, NO_ENDPOINT, UNFILTERED_ATTRIBUTE, is_public,
};
use quorate_services_base::ecs_state::machines::instances;

use super::{Condition, Item, SubjectKind};

const IDS_SHOWN: usize = 5;

pub(super) fn items(state: &State) -> Vec<Item> {
    let of_cluster = [clear_text(state), without_ingress(state)]
        .into_iter()
        .flatten();
    let mut items = Vec::from_iter(
        of_cluster.map(|condition| Item::new(SubjectKind::Fleet, "network", condition)),
    );
    for instance in instances(state).filter(|_| state.is_migrated()) {
        let conditions = [unenforced(state, instance), kept_ingress(instance)]
            .into_iter()
            .flatten();
        items.extend(conditions.map(|it| {
            Item::new(SubjectKind::Instance, instance.id.to_string(), it)
                .in_cluster(&instance.cluster)
        }));
    }
    items
}

fn clear_text(state: &State) -> Option<Condition> {
    let configuration = state.network_configuration();
    if configuration.is_encrypted || configuration.is_encryption_declined {
        return None;
    }
    let of_nodes = state
        .present_nodes()
        .filter_map(|node| Some(*node.peer_address.parse::<SocketAddrV4>().ok()?.ip()));
    let of_instances =
        instances(state).filter_map(|it| it.attribute(ADDRESS_ATTRIBUTE)?.parse().ok());
    let detected = of_nodes
        .chain(of_instances)
        .find(|address| is_public(*address))
        .map(|it| it.to_string());
    let endpoint = || {
        instances(state)
            .find_map(|it| {
                it.attribute(ENDPOINT_ATTRIBUTE)
                    .filter(|it| *it != NO_ENDPOINT)
            })
            .map(str::to_owned)
    };
    let address = configuration
        .public_addresses
        .into_iter()
        .next()
        .or(detected)
        .or_else(endpoint)?;
    Some(Condition::problem(
        "Not encrypted",
        format!(
            "The cluster has the public address {address}, and the traffic between its tasks is in clear text. \
             To encrypt it, run: quorate network configure --encrypt. To decline, run: quorate network configure --no-encrypt"
        ),
    ))
}

fn without_ingress(state: &State) -> Option<Condition> {
    let is_needed =
        state.table().count(rows::LISTENER) > 0 && state.ingress_instances().next().is_none();
    if !is_needed || instances(state).any(|it| state.may_serve_balancers(it)) {
        return None;
    }
    let instance = instances(state).next()?;
    Some(Condition::problem(
        "No ingress",
        format!(
            "No instance serves the load balancers, because no instance joined with a token that allows it. Join a machine with a token \
             from `quorate token create --ingress`. Or give an instance the certificates' keys: \
             aws ecs put-attributes --cluster {} --attributes name={INGRESS_ATTRIBUTE},value=true,targetId={}",
            instance.cluster, instance.id
        ),
    ))
}

fn unenforced(state: &State, instance: &Instance) -> Option<Condition> {
    let has = |name| instance.attributes.contains_key(name);
    let mut tasks = state.live_tasks_on(&instance.id);
    if instance.enabled_network().is_some() {
        let is_outdated = !has(BOUNDARIES_CAPABILITY)
            && tasks.any(|task| task.network.is_some() || !task.targets.is_empty());
        return is_outdated.then(|| {
            Condition::problem(
                "Outdated agent",
                "Its agent does not enforce network ACLs, separate VPCs, or close the host ports of load balancers' targets. Upgrade the agent.",
            )
        });
    }
    let is_open =
        !has(UNFILTERED_ATTRIBUTE) && tasks.any(|task| !state.unenforced_groups(task).is_empty());
    is_open.then(|| {
        Condition::problem(
            "Unfiltered tasks",
            "It runs awsvpc tasks outside the task network, without their security groups, and gets no new ones. \
             To see why it is not on the task network, run: quorate network check",
        )
    })
}

fn kept_ingress(instance: &Instance) -> Option<Condition> {
    let is_kept = instance.attribute(INGRESS_ATTRIBUTE) == Some(INGRESS_KEPT)
        && instance.attributes.contains_key(INGRESS_DENIED_ATTRIBUTE);
    is_kept.then(|| {
        Condition::warning(
            "Has private keys",
            format!(
                "Its token does not allow load balancers, but the upgrade kept them there, because no other instance served them. \
                 If you trust the machine, set its attribute {INGRESS_ATTRIBUTE} to true. Otherwise add an ingress instance, \
                 delete that attribute, and replace the certificates."
            ),
        )
    })
}

/// Lists the resources with which an upgrade has kept connections open.
pub(super) fn hints(state: &State) -> Vec<String> {
    let kept = [
        SecurityGroup::KIND,
        NetworkAcl::KIND,
        Peering::KIND,
        RouteTable::KIND,
    ]
    .into_iter()
    .flat_map(|kind| state.table().resources(kind, ""));
    let ids = Vec::from_iter(
        kept.filter(|row| row.value.tags.iter().any(|tag| tag.key == UPGRADE_TAG))
            .map(|row| row.key.id.as_str()),
    );
    if ids.is_empty() {
        return Vec::new();
    }
    let more = if ids.len() > IDS_SHOWN {
        format!(" and {} more", ids.len() - IDS_SHOWN)
    } else {
        String::new()
    };
    vec![format!(
        "The upgrade kept existing connections open with {}{more}. Narrow or delete each of them, and remove its tag {UPGRADE_TAG}. \
         To list them, run: aws ec2 describe-tags --filters Name=key,Values={UPGRADE_TAG}",
        ids[..ids.len().min(IDS_SHOWN)].join(", ")
    )]
}
