//! Derives the status of a container instance, and the attention items for instances.

use std::collections::BTreeSet;

use quorate_core::MassSilence;
use quorate_core::balancing::INGRESS_ATTRIBUTE;
use quorate_core::network::PROBLEM_ATTRIBUTE;
use quorate_core::state::{Instance, InstanceStatus, VolumeBlock};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_ecs::fleet::roll::{Roll, RollPhase, RollStatus};
use quorate_services_identity::security::INGRESS_REFUSED;

use super::{Condition, Item, Severity, SubjectKind, span};

const NOT_REPORTED: &str = "Its agent has not reported since the control plane was restored.";

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let silence = MassSilence::all(cx.state, cx.policy, cx.now).into_iter().map(|MassSilence { cluster, silent, total }| {
        let silent = silent.len();
        let detail = format!(
            "{silent} of {total} instances fell silent together, so their tasks are not replaced. Check that agents can reach the nodes' peer \
             port, and that the nodes' addresses have not changed. If the machines are really gone: quorate instance give-up --disconnected --cluster {cluster}"
        );
        Item::new(SubjectKind::Fleet, "instances", Condition::problem("Silent", detail).at_least(Severity::Critical)).in_cluster(&cluster)
    });
    let each = cx.state.instances().filter_map(|instance| {
        let mut condition = Some(condition(cx, instance)).filter(|it| it.needs_attention)?;
        if !instance.hostname.is_empty() {
            condition.detail = format!("{}: {}", instance.hostname, condition.detail);
        }
        Some(
            Item::new(SubjectKind::Instance, instance.id.to_string(), condition)
                .in_cluster(&instance.cluster),
        )
    });
    let newer = cx
        .state
        .instances()
        .flat_map(|holder| newer_copies(cx, holder));
    silence
        .chain(each)
        .chain(newer)
        .chain(cx.state.instances().filter_map(|one| duplicates(cx, one)))
        .chain(failed_rolls(cx))
        .chain(groups(cx))
        .chain(unreadable_clusters(cx))
        .collect()
}

/// The Auto Scaling groups that lack machines, and that Quorate cannot fill.
fn groups(cx: &Context<'_>) -> Vec<Item> {
    let item = |scaled: quorate_services_ecs::fleet::scaling::Scaled<'_>| {
        let (group, scaling) = (&scaled.group.as_ref()?.data, scaled.scaling(cx.state).data);
        let count = group.instances(cx.state).count();
        let detail = if scaling.is_configured {
            Some(scaling.problem).filter(|it| !it.is_empty())?
        } else if count < group.desired().max(1).min(group.max()) {
            let attribute = shlex::try_quote(&format!(
                "{}={}",
                quorate_core::placement::GROUP,
                scaled.name
            ))
            .ok()?
            .into_owned();
            format!(
                "The Auto Scaling group has {count} machines, and its desired capacity is {}. Quorate creates no machines for the group, because the setting scaling-groups has no entry for it. \
A machine of a group runs no Fargate tasks. To add a machine, run `quorate token create --cluster {}`, and then on the machine: quorate join TOKEN --attribute {attribute}",
                group.desired(),
                scaled.cluster_of_group(cx.state)?
            )
        } else {
            return None;
        };
        Some(Item::new(
            SubjectKind::Group,
            scaled.name,
            Condition::warning("Too few machines", detail),
        ))
    };
    quorate_services_ecs::fleet::scaling::Scaled::all(cx.state)
        .into_iter()
        .filter_map(item)
        .collect()
}

/// The Auto Scaling groups that fall back to the default cluster, because `ECS_CLUSTER` in their user data is not a name.
fn unreadable_clusters(cx: &Context<'_>) -> Vec<Item> {
    let item = |scaled: quorate_services_ecs::fleet::scaling::Scaled<'_>| {
        let group = &scaled.group.as_ref()?.data;
        let is_decided =
            scaled.attached(cx.state).is_some() || group.instances(cx.state).next().is_some();
        if is_decided || !group.has_unreadable_cluster(cx.state) {
            return None;
        }
        let detail = format!(
            "ECS_CLUSTER in the group's user data is not a literal name, and user data is never run. The group's machines therefore join the cluster {}. \
             Write the cluster's name into the user data, or attach the group's capacity provider to the cluster.",
            scaled.cluster_of_group(cx.state)?
        );
        Some(Item::new(
            SubjectKind::Group,
            scaled.name,
            Condition::warning("Unknown cluster", detail),
        ))
    };
    quorate_services_ecs::fleet::scaling::Scaled::all(cx.state)
        .into_iter()
        .filter_map(item)
        .collect()
}

/// Says which Auto Scaling groups have security groups, because those have no effect on machines.
pub(super) fn hints(cx: &Context<'_>) -> Vec<String> {
    let groups = Record::<quorate_services_ecs::auto_scaling::Group>::list(cx.state, "");
    let hint = |name: &str| {
        format!(
            "The security groups of the Auto Scaling group {name} do not protect its machines, or their bridge and host tasks. Use the machines' firewall."
        )
    };
    groups
        .filter(|it| it.data.has_security_groups(cx.state))
        .map(|it| hint(it.id()))
        .collect()
}

fn duplicates(cx: &Context<'_>, instance: &Instance) -> Option<Item> {
    let owner = instance.ownership.as_ref()?;
    let addresses = Vec::from_iter(BTreeSet::from_iter(
        owner
            .duplicates(cx.now)
            .map(|it| it.location.address.as_str()),
    ));
    if addresses.is_empty() {
        return None;
    }
    let detail = format!(
        "A second agent at {} has this instance's identity, as a cloned machine does. The second agent runs nothing, and the machine at {} keeps the instance. \
         Switch the clone off, or join it as a new machine: run `quorate token create`, and run the printed line on the clone.",
        addresses.join(", "),
        owner.location.address
    );
    Some(
        Item::new(
            SubjectKind::Instance,
            instance.id.to_string(),
            Condition::problem("Duplicate identity", detail),
        )
        .in_cluster(&instance.cluster),
    )
}

/// Whether, for some task of the instance, every health checker abstains.
fn is_unreachable(cx: &Context<'_>, instance: &Instance) -> bool {
    let mut targets = cx
        .state
        .live_tasks_on(&instance.id)
        .flat_map(|task| task.target_healths());
    targets.any(|(_, health)| health.is_unreachable())
}

/// Items for volumes that have a newer copy elsewhere. They are listed even while a task runs with the older copy.
fn newer_copies<'a>(cx: &'a Context<'_>, holder: &'a Instance) -> impl Iterator<Item = Item> + 'a {
    holder.sticky_volumes.keys().filter_map(|name| {
        let block = cx
            .state
            .volume_block(&holder.cluster, name, false)
            .filter(|it| matches!(it, VolumeBlock::NewerCopy(..) | VolumeBlock::Superseded(..)))?;
        let condition = Condition::problem("Outdated volume", block.to_string());
        Some(
            Item::new(SubjectKind::Instance, holder.id.to_string(), condition)
                .in_cluster(&holder.cluster),
        )
    })
}

pub(crate) fn condition(cx: &Context<'_>, instance: &Instance) -> Condition {
    let warning = instance.health.as_ref().and_then(|it| it.warning.as_ref());
    if instance.status == InstanceStatus::Inactive {
        Condition::fine("Deregistered")
    } else if instance.version.is_too_old() {
        too_old(instance)
    } else if !instance.connected {
        let since = span(cx.now.since_ms(instance.connection_changed_at));
        let detail = format!(
            "Its agent has been disconnected for {since}.{}{}",
            String::from_iter(
                instance
                    .sticky_volumes
                    .keys()
                    .map(|name| cx.state.rejoin_advice(&instance.cluster, name))
            ),
            lost(cx, instance)
        );
        Condition::problem("Disconnected", detail)
    } else if let Some(outage) = &instance.runtime_outage {
        Condition::problem("Runtime down", &*outage.error)
    } else if let Some(impairment) = instance.impairment(cx.now) {
        Condition::problem("Impaired", impairment.cause)
    } else if instance.enabled_network().is_none()
        && cx.state.encrypts_network()
        && !instance.is_on_loopback()
    {
        let why = instance
            .attribute(PROBLEM_ATTRIBUTE)
            .unwrap_or("its agent does not support it");
        Condition::problem(
            "Isolated",
            format!(
                "It is not on the encrypted task network, so its tasks get no traffic from load balancers or DNS names: {why}"
            ),
        )
    } else if is_unreachable(cx, instance) {
        Condition::problem(
            "Unreachable",
            "No load balancer reaches this machine, so its tasks get no requests. The tasks keep running. To find the cause, run: quorate network check",
        )
    } else if let Some(warning) = warning {
        Condition::warning("Degraded", warning)
    } else if let Some(problem) = crate::admin::network_problem(cx.state, instance.id) {
        Condition::warning(
            "Degraded",
            format!(
                "The last `quorate network check` found a problem. Fix it, and run the check again: {problem}"
            ),
        )
    } else if instance.attributes.contains_key(INGRESS_REFUSED)
        && instance.attribute(INGRESS_ATTRIBUTE).is_none()
    {
        let detail = format!(
            "Its agent asks for {INGRESS_ATTRIBUTE}, but its join token was created without --ingress. To allow it: \
             aws ecs put-attributes --cluster {} --attributes name={INGRESS_ATTRIBUTE},value=true,targetId={}",
            instance.cluster, instance.id
        );
        Condition::warning("Ingress refused", detail)
    } else if instance.awaits_volume_report {
        // A restored state shows the instance as connected if it was connected in the backup.
        Condition::warning("Degraded", NOT_REPORTED)
    } else if instance.status == InstanceStatus::Draining {
        Condition::fine("Draining")
    } else {
        Condition::fine("Active")
    }
}

fn too_old(instance: &Instance) -> Condition {
    let detail = format!(
        "Its agent has release {}, which the nodes refuse. Its tasks are not replaced, and it gets no new ones. Install the nodes' release on the machine. If the machine is gone: quorate instance give-up {}",
        instance.version.agent_version,
        arguments(instance)
    );
    Condition::problem("Agent too old", detail)
}

/// The CLI arguments that identify the instance.
fn arguments(instance: &Instance) -> String {
    match instance.cluster.as_str() {
        "default" => instance.id.to_string(),
        cluster => format!("{} --cluster {cluster}", instance.id),
    }
}

/// Says how to get the sticky volumes of a lost instance back. Returns `None` if the instance holds no volume.
pub(super) fn recovery_advice(cx: &Context<'_>, instance: &Instance) -> Option<String> {
    let mut commands = BTreeSet::new();
    let mut names = Vec::new();
    for name in instance.sticky_volumes.keys() {
        match cx
            .state
            .replica_of_volume(&instance.cluster, name)
            .filter(|(it, _)| it.replica_count() > 1)
        {
            Some((service, index)) => {
                _ = commands.insert(super::replicas::replace_command(service, index));
            }
            None => names.push(name.as_str()),
        }
    }
    let replacements = commands
        .iter()
        .map(|it| format!(" To start its replica on another machine, run `{it}`."));
    replacements
        .chain(restore_advice(instance, &names))
        .reduce(|all, next| all + &next)
        .map(|steps| format!(" If the machine is gone for good, switch it off.{steps}"))
}

fn restore_advice(instance: &Instance, names: &[&str]) -> Option<String> {
    let first = names.first()?;
    let cluster = match instance.cluster.as_str() {
        "default" => String::new(),
        cluster => format!(" --cluster {cluster}"),
    };

    Some(format!(
        " Then restore each of its volumes from a backup, starting with: \
         quorate volume recover {first}{cluster}. Its volumes: {}.",
        names.join(", ")
    ))
}

fn lost(cx: &Context<'_>, instance: &Instance) -> String {
    let tasks = cx.state.live_tasks_on(&instance.id);
    let lost: Vec<_> = tasks.filter(|task| task.lost_at.is_some()).collect();
    let recovery = recovery_advice(cx, instance);
    if lost.is_empty() {
        return recovery.unwrap_or_else(|| {
            format!(
                " If the machine is gone for good: quorate instance remove {}",
                arguments(instance)
            )
        });
    }
    // `quorate instance give-up` does not release tasks that have a sticky volume.
    let step = if lost
        .iter()
        .any(|task| cx.state.sticky_volumes_of(task).is_empty())
    {
        let purpose = if recovery.is_some() {
            "To give up its tasks that have no volume"
        } else {
            "If the machine is gone"
        };
        format!(
            "{purpose}: quorate instance give-up {}",
            arguments(instance)
        )
    } else {
        "For other copies of the volumes: quorate volume ls".to_owned()
    };
    format!(
        " Tasks that may still run there: {}.{} {step}",
        cx.state.live_tasks_on(&instance.id).count(),
        recovery.unwrap_or_default()
    )
}

/// Items for instances whose roll failed. They are listed until the roll is resumed or the instance is activated.
fn failed_rolls(cx: &Context<'_>) -> Vec<Item> {
    let mut items = Vec::new();
    for roll in Record::<Roll>::list(cx.state, "")
        .map(|it| it.data)
        .filter(|it| it.status == RollStatus::Failed)
    {
        let drained = roll
            .members
            .iter()
            .filter(|it| it.phase == RollPhase::Failed)
            .filter_map(|it| cx.state.instance(&it.instance))
            .filter(|it| it.status == InstanceStatus::Draining);
        items.extend(drained.map(|it| {
            let condition = Condition::problem(
                "Roll failed",
                "The instance stays drained. To see the cause, run: quorate instance roll --status",
            );
            Item::new(SubjectKind::Instance, it.id.to_string(), condition).in_cluster(&it.cluster)
        }));
    }
    items
}
