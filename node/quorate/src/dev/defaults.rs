//! The defaults of `quorate dev`, which the other commands assume too.

/// The API port of the first node; its peer and health ports follow.
pub(crate) const BASE_PORT: u16 = 6570;

/// The distance between the ports of consecutive nodes.
pub(crate) const PORTS_PER_NODE: u16 = 10;
/// Offsets from the base port, for the proxies' metrics and for the sample's load balancer.
pub(crate) const PROXY_METRICS_OFFSET: u16 = 6;
pub(crate) const SAMPLE_OFFSET: u16 = 8;

/// The default number of nodes. Three nodes tolerate one failure.
pub(crate) const NODES: u16 = 3;

/// The default number of agents. With two agents, placement has a choice.
pub(crate) const AGENTS: u16 = 2;

/// Host ports for tasks, shared out among the agents: above those that the kernel gives to outgoing connections.
pub(crate) const DYNAMIC_PORTS: (u16, u16) = (61000, 65535);

/// The access key id of every `quorate dev`. Each user has another secret; see [`super::key`].
pub(crate) const ACCESS_KEY_ID: &str = "AKIAQUORATEDEV000000";

pub(crate) const REGION: &str = "us-east-1";

/// The API URL of node `number`, counted from 1.
pub(crate) fn endpoint(base_port: u16, number: u16) -> String {
    format!(
        "http://127.0.0.1:{}",
        u32::from(base_port) + u32::from(PORTS_PER_NODE) * u32::from(number - 1)
    )
}

/// Every API address of a dev that was started without options.
pub(crate) fn endpoints() -> Vec<String> {
    (1..=NODES)
        .map(|number| endpoint(BASE_PORT, number))
        .collect()
}

pub(crate) fn is_dev(client: &quorate_client::Client) -> bool {
    client.access_key_id() == ACCESS_KEY_ID && client.endpoint().starts_with("http://127.0.0.1:")
}

/// Whether the client calls a `quorate dev` whose agents run tasks as processes, because they found no Docker.
pub(crate) async fn is_dev_without_docker(client: &quorate_client::Client, cluster: &str) -> bool {
    if !is_dev(client) {
        return false;
    }
    let runtimes =
        crate::commands::machines::instance::attribute_values(client, cluster, "quorate.runtime")
            .await;
    !runtimes.is_empty() && runtimes.iter().all(|runtime| runtime == "process")
}
