//! Publishes a project's ports. The project gets one network load balancer, with a listener and a target group for each port.

use std::collections::BTreeMap;

use serde_json::json;

use super::network::Network;
use super::{Applier, Endpoint, Result};
use crate::commands::lb::{self, provision};
use crate::failure::{Exit, Failure};
use crate::response::Typed;
use quorate_compose::{Port, Service};
use quorate_resources::elbv2::ADDRESS_TAG;
use quorate_responses::{WithJson, elbv2};

/// The ARNs of target groups, by published port and protocol.
pub(super) type Groups = BTreeMap<(u16, String), String>;

/// The port for health checks. A UDP port is checked through a TCP port of the same service, if the service has one.
fn checked_port(service: &Service, port: &Port) -> String {
    let other = service.ports.iter().find(|one| one.protocol != "udp");
    match other.filter(|_| port.protocol == "udp") {
        Some(other) => other.target.to_string(),
        None => "traffic-port".to_owned(),
    }
}

/// The target group's name. It does not depend on the container's port, so old and new tasks share the group while that port changes.
fn group_name(service: &Service, port: &Port) -> String {
    provision::unique_name(
        &service.family,
        &format!(
            "{} {} {} {}",
            service.family,
            port.published,
            checked_port(service, port),
            port.protocol
        ),
    )
}

/// Whether the listener uses the same port number and transport protocol as `port`.
fn overlaps(listener: &elbv2::Listener, port: &Port) -> bool {
    listener.port == i64::from(port.published)
        && port.protocols().any(|it| {
            if it == "udp" {
                listener.protocol.ends_with("UDP")
            } else {
                listener.protocol != "UDP"
            }
        })
}

impl<'a> Applier<'a> {
    fn published(&self) -> Vec<(&'a Service, &'a Port)> {
        self.project
            .services
            .iter()
            .flat_map(|service| service.ports.iter().map(move |port| (service, port)))
            .collect()
    }

    fn balancer_name(&self) -> String {
        provision::unique_name(
            &format!("compose-{}", self.project.name),
            &self.project.name,
        )
    }

    /// Returns the project's load balancer and its listeners. Fails if another load balancer already uses a published port.
    async fn balancer(
        &self,
    ) -> Result<(Option<elbv2::LoadBalancer>, Vec<WithJson<elbv2::Listener>>)> {
        let (mut own, published) = ((None, Vec::new()), self.published());
        for balancer in lb::balancers(self.client).await? {
            let listeners = lb::listeners(self.client, &balancer).await?;
            if balancer.load_balancer_name == self.balancer_name() {
                own = (Some(balancer.value), listeners);
            } else if let Some(port) = published
                .iter()
                .find(|(_, port)| listeners.iter().any(|one| overlaps(one, port)))
                .map(|(_, port)| port.published)
            {
                let what = format!(
                    "port {port} is taken by the load balancer {}",
                    balancer.load_balancer_name
                );
                return Err(Failure::new(Exit::PortTaken, what).next("publish another port"));
            }
        }
        Ok(own)
    }

    async fn groups(&self, network: &Network) -> Result<Vec<WithJson<elbv2::TargetGroup>>> {
        let mut groups = lb::target_groups(self.client, json!({})).await?;
        groups.retain(|one| !network.vpc.is_empty() && one.vpc_id == network.vpc);
        Ok(groups)
    }

    /// Whether a listener already forwards to `group`, on the address that `port` requests.
    async fn is_served(
        &self,
        listeners: &[WithJson<elbv2::Listener>],
        group: &str,
        port: &Port,
    ) -> Result<bool> {
        let Some(found) = listeners.iter().find(|it| {
            it.default_actions
                .iter()
                .any(|action| action.target_group_arn == group)
        }) else {
            return Ok(false);
        };
        let tags: elbv2::DescribeTagsOutput = self
            .call(
                "elasticloadbalancing:DescribeTags",
                json!({"ResourceArns": [found.listener_arn]}),
            )
            .await?
            .typed()?;
        Ok(tags
            .tag_descriptions
            .iter()
            .flat_map(|it| &it.tags)
            .find(|it| it.key == ADDRESS_TAG)
            .and_then(|it| it.value.parse().ok())
            == port.address)
    }

    pub(super) async fn ensure_balancer(&mut self, network: &Network) -> Result<Groups> {
        let ((mut balancer, mut listeners), existing, mut groups) = (
            self.balancer().await?,
            self.groups(network).await?,
            Groups::new(),
        );
        if balancer.is_none() && !self.published().is_empty() {
            let (name, target) = (
                self.balancer_name(),
                "elasticloadbalancing:CreateLoadBalancer",
            );
            balancer = self
                .change(
                    ("create", "load balancer", &name),
                    target,
                    json!({"Name": name, "Type": "network", "Subnets": [network.subnet]}),
                )
                .await?
                .typed::<elbv2::DescribeLoadBalancersOutput>()?
                .load_balancers
                .pop()
                .map(|created| created.value);
        }
        let balancer = balancer.unwrap_or_default();
        if let Some(group) = network.groups.get(super::groups::BALANCER)
            && !balancer.security_groups.contains(group)
        {
            if !balancer.security_groups.is_empty() {
                return Err(Failure::new(Exit::Usage, "publishing a port on one address would open the project's load balancer to everyone, but you have attached your own security groups to it").next("publish it without the address"));
            }
            self.write(
                "elasticloadbalancing:SetSecurityGroups",
                json!({"LoadBalancerArn": balancer.load_balancer_arn, "SecurityGroups": [group]}),
            )
            .await?;
        }
        for (service, port) in self.published() {
            let (name, protocol) = (group_name(service, port), port.protocol.to_uppercase());
            let group = match existing.iter().find(|one| one.target_group_name == name) {
                Some(found) => found.target_group_arn.clone(),
                None => {
                    let body = json!({
                        "HealthCheckPort": checked_port(service, port), "Name": name, "Protocol": protocol, "Port": port.published, "TargetType": "ip", "VpcId": network.vpc,
                        "HealthCheckIntervalSeconds": 10, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 3,
                    });
                    provision::only_group(
                        self.write("elasticloadbalancing:CreateTargetGroup", body)
                            .await?,
                    )?
                }
            };
            self.ensure_listener(&balancer, &mut listeners, service, port, &group)
                .await?;
            groups.insert((port.published, port.protocol.clone()), group);
            let host = port
                .address
                .map_or_else(|| balancer.dns_name.clone(), |it| it.to_string());
            let address =
                (!balancer.dns_name.is_empty()).then(|| format!("{host}:{}", port.published));
            self.endpoints.extend(address.map(|address| Endpoint {
                service: service.name.clone(),
                address,
            }));
        }
        Ok(groups)
    }

    /// Forwards the port to the target group. Listeners that are in the way are deleted, and removed from `listeners`.
    async fn ensure_listener(
        &mut self,
        balancer: &elbv2::LoadBalancer,
        listeners: &mut Vec<WithJson<elbv2::Listener>>,
        service: &Service,
        port: &Port,
        group: &str,
    ) -> Result<()> {
        if self.is_served(listeners, group, port).await? {
            return Ok(());
        }
        let label = format!(
            "{}/{} to {}:{}",
            port.published, port.protocol, service.name, port.target
        );
        let mut body = json!({"Port": port.published, "Protocol": port.protocol.to_uppercase(), "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]});
        // A listener's address cannot be changed.
        let replaced = Vec::from_iter(listeners.extract_if(.., |it| overlaps(it, port)));
        for old in &replaced {
            self.write(
                "elasticloadbalancing:DeleteListener",
                json!({"ListenerArn": old.listener_arn}),
            )
            .await?;
        }
        body["LoadBalancerArn"] = json!(balancer.load_balancer_arn);
        if let Some(address) = port.address {
            body["Tags"] = json!([{"Key": ADDRESS_TAG, "Value": address}]);
        }
        self.change(
            (
                if replaced.is_empty() {
                    "create"
                } else {
                    "update"
                },
                "port",
                &label,
            ),
            "elasticloadbalancing:CreateListener",
            body,
        )
        .await?;
        Ok(())
    }

    /// Fails if no ingress instance can listen on some port.
    pub(super) async fn check_listening(&self) -> Result<()> {
        let reason = self.balancer().await?.0.unwrap_or_default().state.reason;
        if !reason.contains("cannot listen") {
            return Ok(());
        }
        if provision::settings(self.client)
            .await
            .ingress_instances
            .iter()
            .any(|it| it.agent_connected && !reason.contains(&it.instance_id))
        {
            return self.say(&reason);
        }
        Err(
            Failure::new(Exit::PortTaken, format!("the services run, but {reason}"))
                .next("stop the program that uses the port, or publish another port"),
        )
    }

    pub(super) async fn prune_balancer(
        &mut self,
        network: &Network,
        keeps_groups: bool,
    ) -> Result<()> {
        let ((balancer, listeners), published) = (self.balancer().await?, self.published());
        for listener in listeners
            .iter()
            .filter(|one| published.iter().all(|(_, port)| !overlaps(one, port)))
        {
            self.change(
                ("remove", "port", &listener.port.to_string()),
                "elasticloadbalancing:DeleteListener",
                json!({"ListenerArn": listener.listener_arn}),
            )
            .await?;
        }
        if let Some(balancer) = balancer.filter(|_| published.is_empty()) {
            let body = json!({"LoadBalancerArn": balancer.load_balancer_arn});
            self.change(
                ("remove", "load balancer", &self.balancer_name()),
                "elasticloadbalancing:DeleteLoadBalancer",
                body,
            )
            .await?;
        }
        if keeps_groups {
            return Ok(());
        }
        for group in self.groups(network).await?.iter().filter(|one| {
            published
                .iter()
                .all(|(service, port)| one.target_group_name != group_name(service, port))
        }) {
            self.write(
                "elasticloadbalancing:DeleteTargetGroup",
                json!({"TargetGroupArn": group.target_group_arn}),
            )
            .await?;
        }
        Ok(())
    }
}
