//! The `balancer` probe, which creates a service behind a load balancer and sends requests to it.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use quorate_judge::history::Recorder;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, Role};
use crate::workload::{Caller, call_until_success, revision};

const NAME: &str = "chaos-probe";
/// The number of requests that each check sends to each instance.
const REQUESTS: usize = 10;
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// The request is a POST, because the proxy would retry a failed GET.
const REQUEST: &[u8] =
    b"POST / HTTP/1.1\r\nHost: probe\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

pub(super) struct Balancer {
    port: u16,
}

impl Balancer {
    /// Creates the load balancer and the service. It is safe to call this again after a failure.
    pub(super) async fn create(
        cluster: &Cluster,
        recorder: &Recorder,
        limit: Duration,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let nodes: Vec<&str> = cluster
            .living_nodes()
            .map(|(member, _)| member.name.as_str())
            .collect();
        let client = cluster.client(&nodes, limit)?;
        let elb = |operation: &'static str, body: Value| {
            client.call_service("elasticloadbalancing", operation, body)
        };
        let balancer = elb("CreateLoadBalancer", json!({"Name": NAME})).await?["LoadBalancers"][0]
            ["LoadBalancerArn"]
            .take();
        let group = json!({"Name": NAME, "Protocol": "HTTP", "Port": 8080, "HealthCheckIntervalSeconds": 5, "HealthyThresholdCount": 2});
        let group =
            elb("CreateTargetGroup", group).await?["TargetGroups"][0]["TargetGroupArn"].take();
        let port =
            match elb("DescribeListeners", json!({"LoadBalancerArn": balancer})).await?["Listeners"]
                [0]["Port"]
                .as_u64()
            {
                Some(port) => port.try_into()?,
                None => TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?
                    .local_addr()?
                    .port(),
            };
        elb("CreateListener", json!({"LoadBalancerArn": balancer, "Protocol": "HTTP", "Port": port, "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]})).await?;
        if client
            .call("DescribeServices", json!({"services": [NAME]}))
            .await?["services"][0]["status"]
            != "ACTIVE"
        {
            // Record these calls, because the invariants expect the history to contain the writes of every service.
            let caller = Caller::new(cluster, recorder)?;
            let binary = cluster.members().first().map(|member| member.binary());
            let container = json!({"name": "app", "image": "none", "command": [binary, "sample-app"], "memory": 64, "portMappings": [{"containerPort": 8080}]});
            let definition = call_until_success(
                &caller,
                "RegisterTaskDefinition",
                json!({"family": NAME, "containerDefinitions": [container]}),
            )
            .await?;
            let balancers =
                json!([{"targetGroupArn": group, "containerName": "app", "containerPort": 8080}]);
            call_until_success(&caller, "CreateService", json!({"serviceName": NAME, "taskDefinition": revision(&definition), "desiredCount": 2, "loadBalancers": balancers})).await?;
        }
        Ok(Self { port })
    }

    /// Succeeds if at least one instance accepts connections and every accepted request returns 200. Unreachable instances are
    /// skipped, as a client that uses DNS would skip them.
    pub(super) async fn send_requests(&self, cluster: &Cluster) -> Result<(), String> {
        let agents = cluster
            .members()
            .iter()
            .filter(|member| member.role == Role::Agent);
        let addresses: BTreeSet<Ipv4Addr> = agents
            .map(|agent| {
                cluster
                    .machine(&agent.name)
                    .map_or(Ipv4Addr::LOCALHOST, |machine| machine.address)
            })
            .collect();
        let mut outcome = Err("no instance accepts connections".to_owned());
        for address in addresses {
            for _ in 0..REQUESTS {
                let Ok(Ok(stream)) =
                    timeout(CONNECT_LIMIT, TcpStream::connect((address, self.port))).await
                else {
                    break;
                };
                match status_line(stream).await {
                    Ok(line) if line.starts_with("HTTP/1.1 200") => outcome = Ok(()),
                    Ok(line) => return Err(format!("{address} answers {:?}", line.trim())),
                    Err(error) => return Err(format!("{address}: {error}")),
                }
            }
        }
        outcome
    }
}

async fn status_line(mut stream: TcpStream) -> io::Result<String> {
    stream.write_all(REQUEST).await?;
    let mut line = String::new();
    BufReader::new(stream)
        .read_line(&mut line)
        .await
        .map(|_| line)
}
