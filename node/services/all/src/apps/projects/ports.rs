//! Publishes a project's ports. The project gets one network load balancer, with a listener and a target group for each port.

use quorate_core::State;
use quorate_operations as api;
use quorate_operations::project::{ADDRESS_IN_USE, Endpoint, Port, Service, Specification};
use quorate_resources::elbv2::{
    ADDRESS_TAG, CLIENT_ADDRESS_ATTRIBUTE, IDLE_TIMEOUT_ATTRIBUTE, Listener, LoadBalancer,
    SHARED_BALANCER, TargetGroup, forwarded,
};
use quorate_services_base::records::Record;
use quorate_services_base::request::error;

use super::network::Network;
use super::pass::{Flow, Pass};
use super::row::Project;
use super::{domains, groups, invalid};
use crate::apps::ingress::{self, unique_name};

pub(super) fn balancer_name(project: &Project) -> String {
    unique_name(&format!("compose-{}", project.name), &project.name)
}

pub(super) fn balancer(state: &State, project: &Project) -> Option<Record<LoadBalancer>> {
    let name = balancer_name(project);
    Record::<LoadBalancer>::mentioning(state, &name).find(|it| it.data.load_balancer_name == name)
}

/// The addresses of the published ports, if the project's load balancer exists.
pub(super) fn endpoints(
    state: &State,
    project: &Project,
    specification: &Specification,
) -> Vec<Endpoint> {
    let Some(balancer) = balancer(state, project) else {
        return Vec::new();
    };
    let endpoint = |(service, port): (&Service, &Port)| {
        let host = port
            .address
            .map_or_else(|| balancer.data.dns_name.clone(), |it| it.to_string());
        Endpoint {
            service: service.name.clone(),
            address: format!("{host}:{}", port.published),
        }
    };
    published(&specification.services)
        .into_iter()
        .map(endpoint)
        .collect()
}

fn published<'a>(services: impl IntoIterator<Item = &'a Service>) -> Vec<(&'a Service, &'a Port)> {
    services
        .into_iter()
        .flat_map(|service| service.ports.iter().map(move |port| (service, port)))
        .collect()
}

/// The port for health checks. A UDP port is checked through a TCP port of the same service, if the service has one.
fn checked_port(service: &Service, port: &Port) -> String {
    let other = service.ports.iter().find(|it| it.protocol != "udp");
    match other.filter(|_| port.protocol == "udp") {
        Some(other) => other.target.to_string(),
        None => "traffic-port".to_owned(),
    }
}

/// The target group's name. It does not depend on the container's port, so old and new tasks share the group while that port changes.
fn group_name(service: &Service, port: &Port) -> String {
    let identity = format!(
        "{} {} {} {}",
        service.family,
        port.published,
        checked_port(service, port),
        port.protocol
    );
    unique_name(&service.family, &identity)
}

/// Whether the listener uses the same port number and transport protocol as `port`.
fn overlaps(listener: &Listener, port: &Port) -> bool {
    listener.port == port.published
        && port
            .protocols()
            .any(|it| listener.protocol.transports().contains(&(it == "udp")))
}

impl Pass<'_> {
    /// The listeners of the project's load balancer.
    fn own_listeners(&self) -> Vec<Listener> {
        let Some(own) = balancer(&self.steps.state, &self.project) else {
            return Vec::new();
        };
        let arn = own.data.load_balancer_arn;
        Record::<Listener>::mentioning(&self.steps.state, &arn)
            .map(|it| it.data)
            .filter(|it| it.load_balancer_arn == arn)
            .collect()
    }

    /// The listeners of the project's load balancer, and the listeners of all other load balancers.
    fn listeners(&self) -> (Vec<Listener>, Vec<Listener>) {
        let own = balancer(&self.steps.state, &self.project).map(|it| it.data.load_balancer_arn);
        Record::<Listener>::list(&self.steps.state, "")
            .map(|it| it.data)
            .partition(|it| Some(&it.load_balancer_arn) == own.as_ref())
    }

    /// The target groups of the project's published ports, past and present.
    pub(super) fn port_groups(&self) -> Vec<TargetGroup> {
        let vpc = self.vpc().map(|it| it.data.vpc_id);
        let prefix = format!("{:.22}", self.project.name);
        let all = Record::<TargetGroup>::mentioning(&self.steps.state, &prefix).map(|it| it.data);
        all.filter(|it| {
            vpc.is_some()
                && it.vpc_id == vpc
                && !it.protocol.is_http()
                && it.target_group_name.starts_with(&prefix)
        })
        .collect()
    }

    /// Finds or creates the project's load balancer, and returns its ARN.
    fn ensure_balancer(&mut self, network: &Network) -> Flow<String> {
        let found = balancer(&self.steps.state, &self.project).map(|it| it.data);
        let arn = if let Some(found) = &found {
            found.load_balancer_arn.clone()
        } else {
            let name = balancer_name(&self.project);
            self.list("create", "load balancer", &name);
            let request = api::elbv2::CreateLoadBalancer {
                name: name.clone(),
                r#type: "network".into(),
                subnets: vec![network.subnet.clone()],
                ..Default::default()
            };
            self.steps
                .call(&request)?
                .load_balancers
                .pop()
                .unwrap_or_default()
                .value
                .load_balancer_arn
        };
        let attached = found.map(|it| it.security_groups).unwrap_or_default();
        if let Some(group) = network
            .groups
            .get(groups::BALANCER)
            .filter(|it| !attached.contains(it))
        {
            if !attached.is_empty() {
                return Err(invalid("Publishing a port on one address would open the project's load balancer to everyone, but you have attached your own security groups to it. Publish the port without the address.").into());
            }
            self.steps.write(&api::elbv2::SetSecurityGroups {
                load_balancer_arn: arn.clone(),
                security_groups: vec![group.clone()],
            })?;
        }
        Ok(arn)
    }

    pub(super) fn ensure_ports(&mut self, network: &Network) -> Flow {
        let of_domains = domains::ports(self.selected());
        // HTTPS also uses port 80, for redirects and ACME.
        self.remove_listeners(|port| {
            of_domains.contains(&port) || port == 80 && of_domains.contains(&443)
        })?;
        let published = published(self.selected());
        if published.is_empty() {
            return Ok(());
        }
        let balancer = self.ensure_balancer(network)?;
        let (mut own, others) = self.listeners();
        let groups = self.port_groups();
        for (service, port) in published {
            self.commit_if_full()?;
            let name = group_name(service, port);
            let found = groups.iter().find(|it| it.target_group_name == name);
            let group = if let Some(found) = found {
                found.target_group_arn.clone()
            } else {
                let request = api::elbv2::CreateTargetGroup {
                    name: name.clone(),
                    protocol: port.protocol.to_uppercase(),
                    port: Some(port.published.into()),
                    target_type: "ip".into(),
                    vpc_id: network.vpc.clone(),
                    health_check_port: checked_port(service, port),
                    health_check_interval_seconds: Some(10),
                    healthy_threshold_count: Some(2),
                    unhealthy_threshold_count: Some(3),
                    ..Default::default()
                };
                ingress::create_group(&mut self.steps, &request)?
            };
            let is_reconfigured = self.configure_port_group(service, &group, found.is_none())?;
            let is_served = |it: &Listener| {
                it.bind_address == port.address
                    && forwarded(&it.default_actions)
                        .iter()
                        .any(|it| it.target_group_arn == group)
            };
            if !own.iter().any(is_served) {
                check_free(&others, port)?;
                let replaced = Vec::from_iter(own.extract_if(.., |it| overlaps(it, port)));
                let label = format!(
                    "{}/{} to {}:{}",
                    port.published, port.protocol, service.name, port.target
                );
                self.list(
                    if replaced.is_empty() {
                        "create"
                    } else {
                        "update"
                    },
                    "port",
                    &label,
                );
                self.create_listener(&balancer, port, &group, &replaced)?;
            } else if is_reconfigured {
                let detail = "from now on, the application sees each client's address, and quiet connections stay open";
                self.list("update", "port", &port.published.to_string())
                    .push(detail.to_owned());
            }
            self.project
                .attachments
                .entry(service.family.clone())
                .or_default()
                .targets
                .push((group, port.target));
        }
        Ok(())
    }

    /// Makes a port behave as one that Docker has published. Returns whether that changed the target group.
    fn configure_port_group(&mut self, service: &Service, arn: &str, is_new: bool) -> Flow<bool> {
        let state = self.steps.cx.state;
        let Some(group) = ingress::by_arn::<TargetGroup>(&self.steps.state, arn)
            .filter(|_| state.is_migrated() && service.profile().is_some())
        else {
            return Ok(false);
        };
        // An older agent would hide a client's address. A port that is published already stays as it is.
        if let Some(old) = state.instances().find(|it| it.hides_client_addresses())
            && !group.data.attributes.is_on(CLIENT_ADDRESS_ATTRIBUTE)
        {
            if is_new {
                return Err(invalid(format!(
                    "{} cannot publish a port, because the agent of {} is too old to pass on clients' addresses. Upgrade that agent, or run: quorate instance deregister {}",
                    service.name, old.hostname, old.id
                ))
                .into());
            }
            let note = format!(
                "{} does not see its clients' addresses yet. Upgrade the agent of {}, and run `quorate up` again.",
                service.family, old.hostname
            );
            self.drift
                .extend((!self.drift.contains(&note)).then_some(note));
            return Ok(false);
        }
        let attributes = [
            (CLIENT_ADDRESS_ATTRIBUTE, "true".to_owned()),
            (IDLE_TIMEOUT_ATTRIBUTE, "0".to_owned()),
            // The implicit check must not end the connections of an application that is merely slow to accept.
            (
                "target_health_state.unhealthy.connection_termination.enabled",
                "false".to_owned(),
            ),
        ];
        Ok(ingress::set_attributes(
            &mut self.steps,
            &group.data,
            &attributes,
        )?)
    }

    /// Creates a listener in the place of `replaced`, because the address of a listener cannot be changed.
    fn create_listener(
        &mut self,
        balancer: &str,
        port: &Port,
        group: &str,
        replaced: &[Listener],
    ) -> Flow {
        if replaced.is_empty() {
            ingress::check_new_port(&self.steps, port.published)?;
        }
        for old in replaced {
            self.delete_listener(old)?;
        }
        let body = api::elbv2::CreateListener {
            load_balancer_arn: balancer.to_owned(),
            port: Some(port.published.into()),
            protocol: port.protocol.to_uppercase(),
            default_actions: vec![api::elbv2::Action {
                r#type: "forward".into(),
                target_group_arn: group.to_owned(),
                ..Default::default()
            }],
            tags: port
                .address
                .map(|address| {
                    vec![api::elbv2::Tag {
                        key: ADDRESS_TAG.to_owned(),
                        value: address.to_string(),
                    }]
                })
                .unwrap_or_default(),
            ..Default::default()
        };
        Ok(self.steps.write(&body)?)
    }

    /// Deletes the listeners that the specification no longer publishes, if `is_due` holds for their port. A listener that a user has
    /// added for another target group stays until `down`.
    fn remove_listeners(&mut self, is_due: impl Fn(u16) -> bool) -> Flow {
        let published = published(&self.specification.services);
        let groups = self.port_groups();
        for listener in self.own_listeners() {
            let is_own = forwarded(&listener.default_actions).iter().any(|to| {
                groups
                    .iter()
                    .any(|it| it.target_group_arn == to.target_group_arn)
            });
            if (is_own || self.is_removal())
                && is_due(listener.port)
                && published.iter().all(|(_, port)| !overlaps(&listener, port))
            {
                self.commit_if_full()?;
                self.list("remove", "port", &listener.port.to_string());
                self.delete_listener(&listener)?;
            }
        }
        Ok(())
    }

    fn delete_listener(&mut self, listener: &Listener) -> Flow {
        self.check_port_user(listener)?;
        let body = api::elbv2::DeleteListener {
            listener_arn: listener.listener_arn.clone(),
        };
        Ok(self.steps.write(&body)?)
    }

    pub(super) fn prune_ports(&mut self) -> Flow {
        self.remove_listeners(|_| true)?;
        if let Some(balancer) =
            balancer(&self.steps.state, &self.project).filter(|_| self.own_listeners().is_empty())
        {
            self.list("remove", "load balancer", &balancer.data.load_balancer_name);
            self.steps.write(&api::elbv2::DeleteLoadBalancer {
                load_balancer_arn: balancer.data.load_balancer_arn.clone(),
            })?;
        }
        let wanted = Vec::from_iter(
            published(&self.specification.services)
                .into_iter()
                .map(|(service, port)| group_name(service, port)),
        );
        for group in self
            .port_groups()
            .iter()
            .filter(|it| !wanted.contains(&it.target_group_name))
        {
            self.steps.remove(&api::elbv2::DeleteTargetGroup {
                target_group_arn: group.target_group_arn.clone(),
            });
        }
        Ok(())
    }
}

fn check_free(others: &[Listener], port: &Port) -> Flow {
    let Some(other) = others.iter().find(|it| overlaps(it, port)) else {
        return Ok(());
    };
    let name = other
        .load_balancer_arn
        .rsplit('/')
        .nth(1)
        .unwrap_or_default();
    let advice = if name == SHARED_BALANCER {
        "To share the port, give the service a host name under x-quorate instead."
    } else {
        "Publish another port."
    };
    Err(error(
        ADDRESS_IN_USE,
        format!(
            "The port {} is taken by the load balancer {name}. {advice}",
            port.published
        ),
    )
    .into())
}
