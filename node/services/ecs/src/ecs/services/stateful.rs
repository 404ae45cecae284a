//! Validates a stateful service, and the changes between a stateful service and an ordinary service.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::balancing::Balancing;
use quorate_core::documents::{Controller, Overrides, Scheduling, ServiceSpec};
use quorate_core::ids::ServiceKey;
use quorate_core::state::{RegisteredDefinition, ServiceStatus};
use quorate_resources::stateful::{LABEL, REPLICAS_MAX, ROUTE_CHECK_LABEL};

use crate::ecs::unsupported::check_sticky_service;

/// DNS's limit for one label of a name.
const DNS_LABEL_MAX: usize = 63;

/// Checks that a service can run `definition` with its sticky volumes, and with the count and the strategy of `spec`.
pub(super) fn check(
    state: &State,
    key: &ServiceKey,
    definition: &RegisteredDefinition,
    spec: &ServiceSpec,
) -> Result<(), Exception> {
    check_conversion(state, key, definition, spec).map_err(Exception::invalid_parameter)?;
    if definition.spec.stateful.is_none() {
        return check_sticky_service(definition, spec);
    }
    let why = if spec.scheduling != Scheduling::Replica || spec.controller != Controller::Ecs {
        "cannot use the DAEMON strategy or task sets".to_owned()
    } else if spec.desired_count > REPLICAS_MAX.into() {
        format!("can have at most {REPLICAS_MAX} replicas")
    } else if key.name.as_str().len().max(key.cluster.as_str().len()) > DNS_LABEL_MAX {
        format!(
            "needs a name and a cluster name of at most {DNS_LABEL_MAX} characters each, for the DNS names of its replicas"
        )
    } else if let Some(name) =
        outvoted_volume(state, key, definition).filter(|_| spec.desired_count > 1)
    {
        format!(
            "must first run with one replica, because only replica 0 has the data of the volume {name}. Scale out once that replica runs"
        )
    } else if let Some(index) = dropped_primary(state, key, spec.desired_count) {
        format!(
            "cannot scale to {count} now, because that would stop replica {index}, which gets the traffic and may have the newest data. \
             First make a replica with an index below {count} the primary",
            count = spec.desired_count
        )
    } else {
        return Ok(());
    };
    Err(Exception::invalid_parameter(format!(
        "A service with the label {LABEL} {why}."
    )))
}

/// The first replica that gets traffic, if a service with `count` replicas would keep none that does. A count of 0 stops them all alike.
fn dropped_primary(state: &State, key: &ServiceKey, count: u64) -> Option<u32> {
    let service = state
        .service(key)
        .filter(|it| it.status == ServiceStatus::Active)?;
    let first_routed =
        (0..service.replica_count()).find(|index| state.is_routed(service, *index))?;
    (1..=u64::from(first_routed))
        .contains(&count)
        .then_some(first_routed)
}

/// A volume whose only data belongs to a replica 0 that does not run yet. Empty replicas could start a cluster without that data.
fn outvoted_volume<'a>(
    state: &State,
    key: &ServiceKey,
    definition: &'a RegisteredDefinition,
) -> Option<&'a String> {
    // The tasks of a deleted service are about to stop.
    let active = state
        .service(key)
        .filter(|it| it.status == ServiceStatus::Active);
    let runs = || state.live_tasks_of(key).any(|it| it.started_at.is_some());
    if active.is_some_and(|it| it.spec.desired_count > 1 || runs()) {
        return None;
    }
    definition.spec.sticky_volumes.iter().find(|name| {
        state
            .volume_holder(&key.cluster, name)
            .is_some_and(|it| it.sticky_volumes[*name].has_data)
            && state.replica_volumes(&key.cluster, name).is_empty()
    })
}

/// The label can change only with one task, which is replica 0 and keeps its volumes. Empty replicas cannot then outvote that
/// replica, and a rollback leaves no replica behind.
fn check_conversion(
    state: &State,
    key: &ServiceKey,
    definition: &RegisteredDefinition,
    spec: &ServiceSpec,
) -> Result<(), String> {
    let is_stateful = definition.spec.stateful.is_some();
    let service = state
        .service(key)
        .filter(|it| it.status == ServiceStatus::Active);
    if let Some(service) = service {
        let rollback = service
            .completed
            .and_then(|id| state.revision(id))
            .map(|it| &it.spec.definition);
        let earlier = service
            .deployments
            .iter()
            .map(|it| &it.definition)
            .chain(rollback);
        let is_converting = earlier
            .filter_map(|id| state.definition(id))
            .any(|it| it.spec.stateful.is_some() != is_stateful);
        let has_several = spec.desired_count > 1 || state.live_tasks_of(key).count() > 1;
        if is_converting && has_several && spec.desired_count > 0 {
            return Err(format!(
                "The label {LABEL} can be added or removed only while the service {} has one task. \
                 Deploy that change with one replica, and scale out after the deployment has completed.",
                key.name
            ));
        }
    }
    if is_stateful
        || service
            .and_then(|it| it.primary())
            .is_some_and(|it| it.definition == definition.id)
    {
        return Ok(());
    }
    let written = definition
        .spec
        .sticky_volumes
        .iter()
        .filter(|it| definition.writes_to(it, &Overrides::default()));
    let others = Vec::from_iter(written.flat_map(|it| state.replica_volumes(&key.cluster, it)));
    others.first().map_or(Ok(()), |first| {
        Err(format!(
            "Without the label {LABEL}, the service would use only the data of replica 0. Other replicas may have newer data in: {}. \
             If replica 0 has all data, give up each of those volumes first: quorate volume release {first}",
            others.join(", ")
        ))
    })
}

/// Refuses a proxy that would bypass the route check or expose a private port.
pub(super) fn check_balancing(
    definition: &RegisteredDefinition,
    balancing: &Balancing,
) -> Result<(), Exception> {
    let Some(stateful) = &definition.spec.stateful else {
        return Ok(());
    };
    if stateful.route_check.is_some() && !balancing.targets.is_empty() {
        return Err(Exception::invalid_parameter(format!(
            "A service with the label {ROUTE_CHECK_LABEL} cannot have load balancers, published ports or Service Connect aliases, \
             because they would lead to every replica. Publish a separate service that forwards to this service's DNS name."
        )));
    }
    let mut ports = balancing.targets.iter().map(|it| it.container_port);
    ports
        .find(|it| stateful.private_ports.contains(it))
        .map_or(Ok(()), |port| {
            Err(Exception::invalid_parameter(format!(
                "The port {port} is private to the service's replicas, so it cannot be published."
            )))
        })
}
