//! Notices when the facts change that an agent learns at its start: the engine's version and features, and the machine's GPUs.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::{sleep, timeout};

use super::api::{self, Engine, EventsOptionsBuilder, SystemInfo, failed};
use super::image_store::ImageStore;
use super::{Docker, gpus};
use crate::config::Config;
use crate::runtime::RuntimeError;

/// The timeout for the engine's version request. A slower engine is unfit to start tasks.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// A driver that is loaded late sends no event.
const GPU_POLL: Duration = Duration::from_secs(30);

/// Connects to the engine, and agrees on an API version with it.
pub(super) async fn negotiate(config: &Config) -> Result<(Engine, Box<SystemInfo>), RuntimeError> {
    let engine = Engine::connect_with_host(&api::host(config.docker_host.as_deref()))
        .map_err(failed("find the Docker engine"))?;
    let engine = timeout(ANSWER_WAIT, engine.negotiate_version())
        .await
        .map_err(|late| RuntimeError::Docker {
            doing: "reach the Docker engine",
            message: late.to_string(),
        })?;
    let engine = engine.map_err(failed("reach the Docker engine"))?;
    let info = engine
        .info()
        .await
        .map_err(failed("reach the Docker engine"))?;
    Ok((engine, Box::new(info)))
}

/// What the agent has registered or relies on. Counters such as the number of containers are left out.
fn facts(engine: &Engine, info: &SystemInfo) -> impl PartialEq + use<> {
    (
        engine.client_version().to_string(),
        info.server_version.clone(),
        info.docker_root_dir.clone(),
        ImageStore::of(info),
        (info.cgroup_driver, info.cgroup_version),
        [
            info.memory_limit,
            info.cpu_cfs_quota,
            info.cpu_shares,
            info.pids_limit,
        ],
        gpus::has_toolkit(info),
    )
}

impl Docker {
    /// Completes once the agent has to learn its machine again.
    pub(crate) fn until_changed(&self) -> impl Future<Output = ()> + use<> {
        let (config, mut engine) = (self.config.clone(), self.engine.clone());
        let known = facts(&self.engine, &self.info);
        let known_gpus = crate::machine::gpus::found();
        let of_engine = async move {
            loop {
                // The engine's facts change only when it restarts or reloads, which ends or feeds this stream.
                let filters = HashMap::from([("type", vec!["daemon"])]);
                let options = EventsOptionsBuilder::default().filters(&filters).build();
                Box::pin(engine.events(Some(options))).next().await;
                let info;
                (engine, info) = loop {
                    sleep(RECONNECT_PAUSE).await;
                    if let Ok(connected) = Box::pin(negotiate(&config)).await {
                        break connected;
                    }
                };
                if facts(&engine, &info) != known {
                    return;
                }
            }
        };
        let of_gpus = async move {
            while crate::machine::gpus::found() == known_gpus {
                sleep(GPU_POLL).await;
            }
        };
        async {
            tokio::select! {
                () = Box::pin(of_engine) => {}
                () = of_gpus => {}
            }
        }
    }
}
