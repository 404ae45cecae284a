//! The task network in Quorate's own operations: ConfigureNetwork, StartNetworkCheck, DescribeNetwork and ListEndpoints.
//!
//! A check is identified by a round number in the endpoint table. When an agent sees a new round, it probes its peers and reports
//! the result in its heartbeat.

use std::collections::BTreeMap;

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_core::documents::Document;
use quorate_core::ids::InstanceId;
use quorate_core::network::{ADDRESS_ATTRIBUTE, Endpoint, PROBLEM_ATTRIBUTE};
use quorate_core::state::{Instance, Task};
use quorate_core::table::RowKey;
use quorate_core::{Command, State};
use quorate_operations::admin;
use quorate_operations::admin::ConfigureNetwork;
use quorate_operations::admin::ListEndpoints;
use quorate_resources::NetworkCheck as Check;
use quorate_resources::sites::NetworkConfiguration;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::machines::instances;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_ecs::ecs::{clusters, services};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

const ID: &str = "cluster";
/// Limits how much an agent's report can add to the Raft log.
const PROBLEMS_MAX: usize = 20;
const PROBLEM_MAX_CHARS: usize = 400;
/// How long a check's results are kept. No client waits longer than this.
const KEPT_MS: u64 = 10 * 60 * 1000;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    round: u64,
    peers_probed: u32,
    problems: Vec<String>,
}

impl Resource for Report {
    const KIND: &'static str = "quorate:network-report";
}

/// Changes the members that the request has.
pub(super) fn configure(
    cx: &Context<'_>,
    request: ConfigureNetwork,
    changes: &mut Changes,
) -> Result<admin::NetworkSettings, Exception> {
    let key = RowKey::new(NetworkConfiguration::KIND, NetworkConfiguration::ID);
    let mut record = Record::try_at(cx.state, &key)?
        .unwrap_or_else(|| Record::with_key(key, NetworkConfiguration::default()));
    if let Some(is_encrypted) = request.encrypted {
        record.data.is_encrypted = is_encrypted;
        record.data.is_encryption_declined = !is_encrypted;
    }
    if let Some(ranges) = request.outside_proxies {
        record.data.outside_proxies = ranges.iter().map(Ipv4Net::trunc).collect();
    }
    if let Some(ranges) = request.drill_destinations {
        if cx.state.mode() != quorate_core::restoration::Mode::Drill {
            return Err(Exception::invalid_parameter(
                "This cluster is not a restore drill, so its tasks may reach every address.",
            ));
        }
        record.data.drill_destinations = ranges.iter().map(Ipv4Net::trunc).collect();
    }
    if let Some(addresses) = request.public_addresses {
        record.data.public_addresses = addresses;
    }
    record.data.check().map_err(Exception::invalid_parameter)?;
    changes.put(&record);
    Ok(settings(record.data))
}

fn settings(configuration: NetworkConfiguration) -> admin::NetworkSettings {
    admin::NetworkSettings {
        encrypted: configuration.is_encrypted,
        public_addresses: configuration.public_addresses,
        outside_proxies: configuration
            .outside_proxies
            .iter()
            .map(ToString::to_string)
            .collect(),
        drill_destinations: configuration
            .drill_destinations
            .iter()
            .map(ToString::to_string)
            .collect(),
    }
}

/// The round is a log index, so it also rises after the row has expired.
pub(super) fn start_check(
    cx: &Context<'_>,
    _: IgnoredAny,
    changes: &mut Changes,
) -> Result<admin::NetworkCheck, Exception> {
    let mut check = Record::get(cx.state, ID).unwrap_or_else(|| Record::new(ID, Check::default()));
    (check.data.round, check.expires_at) =
        (cx.state.applied_index(), Some(cx.now.plus_ms(KEPT_MS)));
    changes.put(&check);
    Ok(admin::NetworkCheck {
        round: check.data.round,
    })
}

/// The command that stores an agent's report, unless the state has it already or its round is over.
#[must_use]
pub fn record_check(
    state: &State,
    instance: InstanceId,
    round: u64,
    peers_probed: u32,
    problems: &[String],
) -> Option<Command> {
    let check = Record::<Check>::get(state, ID).filter(|check| check.data.round == round)?;
    let id = instance.to_string();
    let mut report = Record::get(state, &id).unwrap_or_else(|| Record::new(&id, Report::default()));
    // The other instances have removed their probes by the time that a newcomer runs its check.
    let is_late = Some(
        state
            .instance(&instance)?
            .connection_changed_at
            .plus_ms(KEPT_MS),
    ) > check.expires_at;
    if report.data.round == round || is_late {
        return None;
    }
    let problems = problems
        .iter()
        .take(PROBLEMS_MAX)
        .map(|text| text.chars().take(PROBLEM_MAX_CHARS).collect());
    (report.data, report.expires_at) = (
        Report {
            round,
            peers_probed,
            problems: problems.collect(),
        },
        check.expires_at,
    );
    let mut changes = Changes::default();
    changes.put(&report);
    Some(Command::Transact(Box::new(
        changes.into_transaction(Document::default()),
    )))
}

/// The first problem that a check of the last ten minutes found on an instance.
pub(crate) fn problem_of(state: &State, instance: InstanceId) -> Option<String> {
    let report = Record::<Report>::get(state, &instance.to_string())?;
    current_problems(state, &report).next().cloned()
}

/// Omits the problems that name a peer which has been disconnected at any time since the check began.
/// The silence of such a peer says nothing about a firewall.
fn current_problems<'a>(
    state: &'a State,
    report: &'a Record<Report>,
) -> impl Iterator<Item = &'a String> {
    report.data.problems.iter().filter(move |problem| {
        !problem
            .split([' ', ',', ';', ':'])
            .filter_map(|word| state.instance(&word.parse().ok()?))
            .any(|peer| {
                !peer.connected
                    || Some(peer.connection_changed_at.plus_ms(KEPT_MS)) > report.expires_at
            })
    })
}

/// The number of running tasks for which each security group is not enforced.
fn unenforced_groups(state: &State) -> BTreeMap<&str, u64> {
    let mut unenforced = BTreeMap::new();
    for task in state.tasks().filter(|task| task.holds_resources()) {
        for id in state.unenforced_groups(task) {
            *unenforced.entry(id.as_str()).or_default() += 1;
        }
    }
    unenforced
}

pub(super) fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::Network, Exception> {
    let unenforced = unenforced_groups(cx.state)
        .into_iter()
        .map(|(id, task_count)| admin::UnenforcedGroup {
            group_id: id.to_owned(),
            task_count,
            reason: "they run outside the task network".to_owned(),
        });
    Ok(admin::Network {
        settings: settings(cx.state.network_configuration()),
        instances: instances(cx.state)
            .map(|one| render_instance(cx, one))
            .collect(),
        unenforced_security_groups: unenforced.collect(),
    })
}

fn render_instance(cx: &Context<'_>, instance: &Instance) -> admin::NetworkInstance {
    let (id, network) = (instance.id.to_string(), instance.enabled_network());
    let check = Record::<Report>::get(cx.state, &id).map(|report| admin::NetworkReport {
        round: report.data.round,
        peers_probed: report.data.peers_probed,
        problems: current_problems(cx.state, &report).cloned().collect(),
    });
    let peer = instance.wireguard_peer();
    admin::NetworkInstance {
        instance_id: id,
        cluster_name: instance.cluster.to_string(),
        hostname: instance.hostname.to_string(),
        address: instance.attribute(ADDRESS_ATTRIBUTE).map(str::to_owned),
        agent_connected: instance.connected,
        site: Some(instance.site().to_owned()).filter(|it| !it.is_empty()),
        has_wireguard: peer.public_key.is_some(),
        public_endpoint: peer.public_endpoint,
        is_relay: peer.is_relay,
        subnet: network.map(|one| one.subnet.to_string()),
        free_addresses: network.map(|one| one.free_count() as u64),
        problem: instance.attributes.get(PROBLEM_ATTRIBUTE).cloned(),
        check,
    }
}

pub(super) fn list_endpoints(
    cx: &Context<'_>,
    scope: ListEndpoints,
) -> Result<admin::EndpointList, Exception> {
    let cluster = clusters::existing(cx, scope.cluster.as_deref())?;
    let service = scope
        .service
        .map(|name| services::named(cx, cluster, &name))
        .transpose()?;
    let tasks: Vec<&Task> = match service {
        Some(service) => cx.state.live_tasks_of(&service.key).collect(),
        None => cx
            .state
            .instances_in(&cluster.name)
            .flat_map(|one| cx.state.live_tasks_on(&one.id))
            .collect(),
    };
    Ok(admin::EndpointList {
        endpoints: tasks
            .into_iter()
            .filter_map(|task| render_endpoint(cx, task))
            .collect(),
    })
}

fn render_endpoint(cx: &Context<'_>, task: &Task) -> Option<admin::Endpoint> {
    let endpoint = Endpoint::of_task(cx.state, task)?;
    let ports = endpoint.ports.into_iter().map(|one| admin::EndpointPort {
        container_name: one.container,
        container_port: one.container_port,
        port: one.port,
        protocol: one.protocol.as_str().to_owned(),
        name: one.name,
    });
    let zone = cx.state.instance(&task.instance).map(Instance::zone);
    Some(admin::Endpoint {
        task_id: endpoint.id.to_string(),
        cluster_name: task.cluster.to_string(),
        service_name: task.service.as_ref().map(|member| member.name.to_string()),
        family: task.definition.family.to_string(),
        revision: task.definition.revision,
        instance_id: task.instance.to_string(),
        availability_zone: zone.filter(|zone| !zone.is_empty()).map(str::to_owned),
        address: endpoint.address.to_string(),
        healthy: endpoint.is_healthy,
        ports: ports.collect(),
    })
}
