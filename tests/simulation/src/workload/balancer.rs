//! Creates the load balancer for plans that use one. Creation is idempotent, so every client creates it in order to learn the
//! target groups.

use std::time::Duration;

use quorate_core::ids::NodeId;
use serde_json::{Value, json};

use super::request::Request;
use crate::api::{Api, Call, Outcome};

const TIMEOUT: Duration = Duration::from_secs(2);

/// The ARNs of two target groups: the first for tasks on host ports, the second for tasks with their own address.
pub(super) struct TargetGroups([Value; 2]);

impl TargetGroups {
    /// Creates the load balancer, its target groups and its listener. Returns `None` if a call fails.
    pub(super) async fn create(api: &dyn Api, client: u32, node: NodeId) -> Option<Self> {
        let call = async |operation, body| match api
            .call(Call {
                client,
                node,
                service: "elasticloadbalancing",
                operation,
                body,
                time_limit: TIMEOUT,
            })
            .await
        {
            Outcome::Answered(answer) if answer.status == 200 => Some(answer.body),
            _ => None,
        };
        let balancer = call("CreateLoadBalancer", json!({"Name": "web"})).await?["LoadBalancers"]
            [0]["LoadBalancerArn"]
            .take();
        let group = async |kind: &str| {
            Some(
                call(
                    "CreateTargetGroup",
                    json!({"Name": kind, "TargetType": kind, "Protocol": "HTTP", "Port": 80}),
                )
                .await?["TargetGroups"][0]["TargetGroupArn"]
                    .take(),
            )
        };
        let groups = [group("instance").await?, group("ip").await?];
        let forward = json!([{"Type": "forward", "ForwardConfig": {"TargetGroups": [{"TargetGroupArn": groups[0]}, {"TargetGroupArn": groups[1]}]}}]);
        call("CreateListener", json!({"LoadBalancerArn": balancer, "Protocol": "HTTP", "Port": 80, "DefaultActions": forward})).await?;
        Some(Self(groups))
    }

    /// If the request deploys a service, adds the target group that matches the service's network mode.
    pub(super) fn attach(&self, request: &mut Request) {
        if matches!(request.operation, "CreateService" | "UpdateService")
            && request.body["taskDefinition"].is_string()
        {
            let group = &self.0[usize::from(request.body.get("networkConfiguration").is_some())];
            request.body["loadBalancers"] =
                json!([{"targetGroupArn": group, "containerName": "m0", "containerPort": 80}]);
        }
    }
}
