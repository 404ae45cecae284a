//! The load balancer of a world whose services have one. Every client creates it, which is idempotent, and so learns its target groups.

use std::time::Duration;

use quorate_core::ids::NodeId;
use serde_json::{Value, json};

use super::wish::Wish;
use crate::api::{Api, Call, Outcome};

const PATIENCE: Duration = Duration::from_secs(2);

/// The ARNs of the groups for tasks on host ports, and for those with addresses.
pub(super) struct TargetGroups([Value; 2]);

impl TargetGroups {
    /// `None` if a call fails.
    pub(super) async fn create(api: &dyn Api, client: u32, node: NodeId) -> Option<Self> {
        let call = async |operation, body| match api
            .call(Call {
                client,
                node,
                service: "elasticloadbalancing",
                operation,
                body,
                patience: PATIENCE,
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

    /// Puts a service that the wish deploys into the group that fits its network.
    pub(super) fn attach(&self, wish: &mut Wish) {
        if matches!(wish.operation, "CreateService" | "UpdateService")
            && wish.body["taskDefinition"].is_string()
        {
            let group = &self.0[usize::from(wish.body.get("networkConfiguration").is_some())];
            wish.body["loadBalancers"] =
                json!([{"targetGroupArn": group, "containerName": "m0", "containerPort": 80}]);
        }
    }
}
