//! What the metadata endpoint needs from the engine: where containers can reach it, and their details and statistics.

use std::net::Ipv4Addr;

use futures::StreamExt as _;
use ipnet::Ipv4Net;

use super::api::{Engine, StatsOptionsBuilder};
use super::{Docker, container_name, network, task_network};
use crate::runtime::{
    ContainerDetails, ContainerKey, ContainerSpec, MetadataRoute, NetworkMode, StartError, TaskId,
};

/// This machine's address on Docker's default bridge, with the bridge's prefix.
pub(super) async fn bridge(engine: &Engine) -> Option<Ipv4Net> {
    let ranges = engine
        .inspect_network("bridge", None)
        .await
        .ok()?
        .ipam?
        .config?;
    ranges.iter().find_map(|range| {
        let subnet: Ipv4Net = range.subnet.as_ref()?.parse().ok()?;
        // After its very first start, the engine reports no gateway. The gateway is then the subnet's first address.
        let gateway = range
            .gateway
            .as_ref()
            .and_then(|text| text.parse().ok())
            .or_else(|| subnet.hosts().next())?;
        Ipv4Net::new(gateway, subnet.prefix_len()).ok()
    })
}

impl Docker {
    pub(super) async fn route(
        &self,
        spec: &ContainerSpec,
    ) -> Result<Option<MetadataRoute>, StartError> {
        Ok(match spec.network {
            _ if spec.options.disable_networking => None,
            NetworkMode::Host => Some(MetadataRoute::Address(Ipv4Addr::LOCALHOST.into())),
            NetworkMode::Bridge | NetworkMode::Awsvpc(_) => self
                .bridge
                .map(|bridge| MetadataRoute::Address(bridge.addr().into())),
            NetworkMode::None if self.shares_none_network(spec) => {
                self.share(spec).await?;
                self.namespace_route(spec.tag.key.task).await
            }
            NetworkMode::None => None,
        })
    }

    pub(super) async fn routes(&self) -> Vec<MetadataRoute> {
        let addresses = self
            .bridge
            .map(|bridge| bridge.addr())
            .into_iter()
            .chain([Ipv4Addr::LOCALHOST]);
        let mut routes: Vec<_> = addresses
            .map(|address| MetadataRoute::Address(address.into()))
            .collect();
        for task in self.task_files.tasks() {
            routes.extend(self.namespace_route(task).await);
        }
        routes
    }

    /// The route into the namespace of the task's pause container, if that container runs without a network.
    async fn namespace_route(&self, task: TaskId) -> Option<MetadataRoute> {
        let holder = self
            .engine
            .inspect_container(&network::name(&task), None)
            .await
            .ok()?;
        let pid = task_network::pid(&holder)?;
        (task_network::is_isolated(&holder) && task_network::address(&holder).is_none())
            .then_some(MetadataRoute::Namespace { task, pid })
    }

    pub(super) async fn inspect_details(&self, key: &ContainerKey) -> Option<ContainerDetails> {
        let found = self
            .engine
            .inspect_container(&container_name(key), None)
            .await
            .ok()?;
        let mode = found
            .host_config
            .and_then(|config| config.network_mode)
            .unwrap_or_default();
        let holder = match mode.strip_prefix("container:") {
            Some(holder) => self.engine.inspect_container(holder, None).await.ok(),
            None => None,
        };
        let own_address = holder.as_ref().and_then(task_network::address);
        let settings = holder.map_or(found.network_settings, |holder| holder.network_settings);
        let networks = settings
            .and_then(|settings| settings.networks)
            .unwrap_or_default();
        let config = found.config.unwrap_or_default();
        Some(ContainerDetails {
            id: found.id,
            name: found
                .name
                .map(|name| name.trim_start_matches('/').to_owned()),
            image: config.image,
            image_id: found.image,
            labels: config.labels.unwrap_or_default().into_iter().collect(),
            created_at: found.created,
            // The engine shows year 1 for a container that has not started.
            started_at: found
                .state
                .and_then(|state| state.started_at)
                .filter(|time| !time.starts_with("0001")),
            addresses: match own_address {
                Some(address) => vec![address.to_string()],
                None => networks
                    .into_values()
                    .filter_map(|one| one.ip_address)
                    .filter(|address| !address.is_empty())
                    .collect(),
            },
        })
    }

    /// Fetches a container's statistics. Takes about a second, because the engine samples twice to fill `precpu_stats`.
    pub(super) async fn sample_stats(&self, key: &ContainerKey) -> Option<serde_json::Value> {
        let options = StatsOptionsBuilder::default().stream(false).build();
        let stats = Box::pin(self.engine.stats(&container_name(key), Some(options)))
            .next()
            .await?;
        serde_json::to_value(stats.ok()?).ok()
    }
}
