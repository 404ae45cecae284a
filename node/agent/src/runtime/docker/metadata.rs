//! What the metadata endpoint needs from the engine: where containers can reach it, and their details and statistics.

use std::net::Ipv4Addr;

use futures::StreamExt as _;

use super::api::{Engine, StatsOptionsBuilder};
use super::{Docker, container_name, network};
use crate::runtime::{
    ContainerDetails, ContainerSpec, Key, MetadataRoute, NetworkMode, StartError, TaskId,
};

/// This machine's address on Docker's default bridge.
pub(super) async fn bridge_gateway(engine: &Engine) -> Option<Ipv4Addr> {
    let ranges = engine
        .inspect_network("bridge", None)
        .await
        .ok()?
        .ipam?
        .config?;
    ranges.iter().find_map(|range| {
        // After its very first start the engine shows only the subnet, of which it has the first address.
        let first = || {
            Some(Ipv4Addr::from_bits(
                range
                    .subnet
                    .as_ref()?
                    .split('/')
                    .next()?
                    .parse::<Ipv4Addr>()
                    .ok()?
                    .to_bits()
                    + 1,
            ))
        };
        range
            .gateway
            .as_ref()
            .and_then(|text| text.parse().ok())
            .or_else(first)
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
                .gateway
                .map(|address| MetadataRoute::Address(address.into())),
            NetworkMode::None if self.shares_none_network(spec) => {
                self.share(spec).await?;
                self.namespace_route(spec.tag.key.task).await
            }
            NetworkMode::None => None,
        })
    }

    pub(super) async fn routes(&self) -> Vec<MetadataRoute> {
        let addresses = self.gateway.into_iter().chain([Ipv4Addr::LOCALHOST]);
        let mut routes: Vec<_> = addresses
            .map(|address| MetadataRoute::Address(address.into()))
            .collect();
        for task in self.task_files.tasks() {
            routes.extend(self.namespace_route(task).await);
        }
        routes
    }

    /// The namespace of the task's holder, if that runs without a network.
    async fn namespace_route(&self, task: TaskId) -> Option<MetadataRoute> {
        let holder = self
            .engine
            .inspect_container(&network::name(&task), None)
            .await
            .ok()?;
        let pid = holder.state?.pid.filter(|pid| *pid > 0)?;
        (holder.host_config?.network_mode? == "none")
            .then_some(MetadataRoute::Namespace { task, pid })
    }

    pub(super) async fn inspect_details(&self, key: &Key) -> Option<ContainerDetails> {
        let found = self
            .engine
            .inspect_container(&container_name(key), None)
            .await
            .ok()?;
        let mode = found
            .host_config
            .and_then(|config| config.network_mode)
            .unwrap_or_default();
        let settings = match mode.strip_prefix("container:") {
            Some(holder) => self
                .engine
                .inspect_container(holder, None)
                .await
                .ok()
                .and_then(|holder| holder.network_settings),
            None => found.network_settings,
        };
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
            addresses: networks
                .into_values()
                .filter_map(|one| one.ip_address)
                .filter(|address| !address.is_empty())
                .collect(),
        })
    }

    /// Takes about a second, because the engine samples twice so that `precpu_stats` is filled.
    pub(super) async fn sample_stats(&self, key: &Key) -> Option<serde_json::Value> {
        let options = StatsOptionsBuilder::default().stream(false).build();
        let stats = Box::pin(self.engine.stats(&container_name(key), Some(options)))
            .next()
            .await?;
        serde_json::to_value(stats.ok()?).ok()
    }
}
