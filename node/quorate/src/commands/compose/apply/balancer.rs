//! Published ports: a network load balancer for the project, with a listener and a target group for each.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::network::Network;
use super::{Applier, Endpoint, Result};
use crate::commands::lb::{all, provision};
use crate::failure::{Exit, Failure};
use crate::render::text;
use quorate_compose::{Port, Service};

/// The ARNs of target groups, by published port.
pub(super) type Groups = BTreeMap<u16, Value>;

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

    /// The project's balancer and its listeners. Refuses a port that another balancer has, since the older listener would keep it.
    async fn balancer(&self) -> Result<(Value, Vec<Value>)> {
        let (mut own, published) = (
            (Value::Null, Vec::new()),
            Vec::from_iter(self.published().iter().map(|(_, port)| port.published)),
        );
        for balancer in all(self.client, "LoadBalancers", json!({})).await? {
            let listeners = all(
                self.client,
                "Listeners",
                json!({"LoadBalancerArn": balancer["LoadBalancerArn"]}),
            )
            .await?;
            if balancer["LoadBalancerName"] == self.balancer_name() {
                own = (balancer, listeners);
            } else if let Some(port) = published
                .iter()
                .find(|port| listeners.iter().any(|one| one["Port"] == **port))
            {
                let what = format!(
                    "port {port} is taken by the load balancer {}",
                    text(&balancer, "/LoadBalancerName")
                );
                return Err(Failure::new(Exit::PortTaken, what).next("publish another port"));
            }
        }
        Ok(own)
    }

    async fn groups(&self, network: &Network) -> Result<Vec<Value>> {
        let mut groups = all(self.client, "TargetGroups", json!({})).await?;
        groups.retain(|one| !network.vpc.is_null() && one["VpcId"] == network.vpc);
        Ok(groups)
    }

    pub(super) async fn ensure_balancer(&mut self, network: &Network) -> Result<Groups> {
        let ((mut balancer, listeners), existing, mut groups) = (
            self.balancer().await?,
            self.groups(network).await?,
            Groups::new(),
        );
        if balancer.is_null() && !self.published().is_empty() {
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
                .await?["LoadBalancers"][0]
                .clone();
        }
        for (service, port) in self.published() {
            let (name, protocol) = (group_name(service, port), port.protocol.to_uppercase());
            let group = match existing.iter().find(|one| one["TargetGroupName"] == name) {
                Some(found) => found["TargetGroupArn"].clone(),
                None => {
                    let body = json!({
                        "HealthCheckPort": checked_port(service, port), "Name": name, "Protocol": protocol, "Port": port.published, "TargetType": "ip", "VpcId": network.vpc,
                        "HealthCheckIntervalSeconds": 10, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 3,
                    });
                    self.write("elasticloadbalancing:CreateTargetGroup", body)
                        .await?["TargetGroups"][0]["TargetGroupArn"]
                        .clone()
                }
            };
            let label = format!(
                "{}/{} to {}:{}",
                port.published, port.protocol, service.name, port.target
            );
            let mut body = json!({"Port": port.published, "Protocol": protocol, "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]});
            match listeners.iter().find(|one| one["Port"] == port.published) {
                Some(listener) if listener["DefaultActions"][0]["TargetGroupArn"] == group => {}
                Some(listener) => {
                    body["ListenerArn"] = listener["ListenerArn"].clone();
                    self.change(
                        ("update", "port", &label),
                        "elasticloadbalancing:ModifyListener",
                        body,
                    )
                    .await?;
                }
                None => {
                    body["LoadBalancerArn"] = balancer["LoadBalancerArn"].clone();
                    self.change(
                        ("create", "port", &label),
                        "elasticloadbalancing:CreateListener",
                        body,
                    )
                    .await?;
                }
            }
            groups.insert(port.published, group);
            let address = balancer["DNSName"]
                .as_str()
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
                .all(|(_, port)| one["Port"] != port.published)
        }) {
            self.change(
                ("remove", "port", &text(listener, "/Port")),
                "elasticloadbalancing:DeleteListener",
                json!({"ListenerArn": listener["ListenerArn"]}),
            )
            .await?;
        }
        if published.is_empty() && !balancer.is_null() {
            let body = json!({"LoadBalancerArn": balancer["LoadBalancerArn"]});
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
                .all(|(service, port)| one["TargetGroupName"] != group_name(service, port))
        }) {
            self.write(
                "elasticloadbalancing:DeleteTargetGroup",
                json!({"TargetGroupArn": group["TargetGroupArn"]}),
            )
            .await?;
        }
        Ok(())
    }
}
