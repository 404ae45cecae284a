//! Published ports: a network load balancer for the project, with a listener and a target group for each.

use std::collections::BTreeMap;

use serde_json::json;

use super::network::Network;
use super::{Applier, Endpoint, Result};
use crate::commands::lb::{self, provision};
use crate::failure::{Exit, Failure};
use crate::response::Typed;
use quorate_compose::{Port, Service};
use quorate_responses::{WithJson, elbv2};

/// The ARNs of target groups, by published port.
pub(super) type Groups = BTreeMap<u16, String>;

/// A UDP port is checked at a TCP port of its service.
fn checked_port(service: &Service, port: &Port) -> String {
    let other = service.ports.iter().find(|one| one.protocol != "udp");
    match other.filter(|_| port.protocol == "udp") {
        Some(other) => other.target.to_string(),
        None => "traffic-port".to_owned(),
    }
}

/// It does not depend on the container's port, so old and new tasks share the group while a change of that port is deployed.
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

    /// The project's balancer and its listeners. Refuses a port that another balancer has, before anything is changed.
    async fn balancer(
        &self,
    ) -> Result<(Option<elbv2::LoadBalancer>, Vec<WithJson<elbv2::Listener>>)> {
        let (mut own, published) = (
            (None, Vec::new()),
            Vec::from_iter(self.published().iter().map(|(_, port)| port.published)),
        );
        for balancer in lb::balancers(self.client).await? {
            let listeners = lb::listeners(self.client, &balancer).await?;
            if balancer.load_balancer_name == self.balancer_name() {
                own = (Some(balancer.value), listeners);
            } else if let Some(port) = published
                .iter()
                .find(|port| listeners.iter().any(|one| one.port == i64::from(**port)))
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

    pub(super) async fn ensure_balancer(&mut self, network: &Network) -> Result<Groups> {
        let ((mut balancer, listeners), existing, mut groups) = (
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
            let label = format!(
                "{}/{} to {}:{}",
                port.published, port.protocol, service.name, port.target
            );
            let mut body = json!({"Port": port.published, "Protocol": protocol, "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]});
            match listeners
                .iter()
                .find(|one| one.port == i64::from(port.published))
            {
                Some(listener)
                    if listener
                        .default_actions
                        .first()
                        .is_some_and(|it| it.target_group_arn == group) => {}
                Some(listener) => {
                    body["ListenerArn"] = json!(listener.listener_arn);
                    self.change(
                        ("update", "port", &label),
                        "elasticloadbalancing:ModifyListener",
                        body,
                    )
                    .await?;
                }
                None => {
                    body["LoadBalancerArn"] = json!(balancer.load_balancer_arn);
                    self.change(
                        ("create", "port", &label),
                        "elasticloadbalancing:CreateListener",
                        body,
                    )
                    .await?;
                }
            }
            groups.insert(port.published, group);
            let address = Some(&balancer.dns_name)
                .filter(|name| !name.is_empty())
                .map(|name| format!("{name}:{}", port.published));
            self.endpoints.extend(address.map(|address| Endpoint {
                service: service.name.clone(),
                address,
            }));
        }
        Ok(groups)
    }

    pub(super) async fn prune_balancer(
        &mut self,
        network: &Network,
        keeps_groups: bool,
    ) -> Result<()> {
        let ((balancer, listeners), published) = (self.balancer().await?, self.published());
        for listener in listeners.iter().filter(|one| {
            published
                .iter()
                .all(|(_, port)| one.port != i64::from(port.published))
        }) {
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
