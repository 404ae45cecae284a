//! Short-lived idle containers whose network namespaces the network probes use. They have no instance label.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::net::UdpSocket;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use tokio::time::timeout;

use super::api::{ContainerCreateBody, HostConfig, ListContainersOptionsBuilder, text};
use super::modes::Mode;
use super::{Docker, labels, network, pause, task_network};
use crate::clock;
use crate::network::namespace;
use crate::network::probe::claim;

/// Its value names a lock that the container's creator holds while it needs the container.
const LABEL: &str = "org.quorate.probe";
/// A probe container older than this was left by a killed process, and is removed even if its lock cannot be checked.
const LEFT_OVER_AFTER_S: i64 = 120;
const START_LIMIT: Duration = Duration::from_secs(20);

/// A lock is visible only in its own network namespace, so its name starts with the inode of that namespace.
fn lock_prefix() -> io::Result<String> {
    let inode = std::fs::metadata("/proc/thread-self/ns/net")?.ino();
    Ok(format!("container-{inode}-"))
}

fn is_released(lock: &str) -> bool {
    lock_prefix().is_ok_and(|prefix| lock.starts_with(&prefix)) && claim(lock).is_ok()
}

impl Docker {
    /// The reason why probes cannot run on this machine, if any.
    pub(crate) fn probe_obstacle(&self) -> Option<&'static str> {
        let has_bridge = self
            .bridge
            .is_some_and(|bridge| UdpSocket::bind((bridge.addr(), 0)).is_ok());
        if !rustix::process::geteuid().is_root() {
            Some("it needs root")
        } else if !self.is_local() || !has_bridge || self.modes().contains(&Mode::Rootless) {
            Some("Docker's default bridge is not in this network namespace")
        } else {
            None
        }
    }

    /// Starts a container in a network mode, gives its network namespace to `work`, and removes it.
    pub(crate) async fn with_probe_container<T>(
        &self,
        network_mode: &str,
        work: impl AsyncFnOnce(File) -> io::Result<T>,
    ) -> io::Result<T> {
        let cannot =
            |why: String| io::Error::other(format!("cannot start a probe container: {why}"));
        let late = || format!("no answer from Docker in {START_LIMIT:?}");
        let (prefix, pid) = (lock_prefix()?, std::process::id());
        let lock = format!("{prefix}{pid}-{}", clock::wall_ms());
        let _held = claim(&lock)?;
        let id = timeout(START_LIMIT, Box::pin(self.create_probe(network_mode, lock))).await;
        let id = id.unwrap_or_else(|_| Err(late())).map_err(cannot)?;
        let done = match timeout(START_LIMIT, Box::pin(self.start_probe(&id))).await {
            Ok(Ok(namespace)) => work(namespace).await,
            Ok(Err(why)) => Err(cannot(why)),
            Err(_) => Err(cannot(late())),
        };
        // If this removal fails, a later probe removes the container.
        let _ = timeout(START_LIMIT, self.remove_holder(&id)).await;
        done
    }

    async fn create_probe(&self, network_mode: &str, lock: String) -> Result<String, String> {
        self.remove_left_over_probes().await;
        {
            let _turn = self.networks.acquire().await;
            self.provide_pause_image()
                .await
                .map_err(|error| error.to_string())?;
        }
        let body = ContainerCreateBody {
            image: Some(pause::IMAGE.to_owned()),
            labels: Some([(LABEL.to_owned(), lock)].into()),
            host_config: Some(HostConfig {
                network_mode: Some(network_mode.to_owned()),
                log_config: Some(network::no_logs()),
                ..Default::default()
            }),
            ..Default::default()
        };
        let created = self.engine.create_container(None, body).await;
        created.map(|it| it.id).map_err(|error| text(&error))
    }

    async fn start_probe(&self, id: &str) -> Result<File, String> {
        self.engine
            .start_container(id, None)
            .await
            .map_err(|error| text(&error))?;
        let found = self
            .engine
            .inspect_container(id, None)
            .await
            .map_err(|error| text(&error))?;
        let pid = task_network::pid(&found).ok_or("the container exited immediately")?;
        namespace::of_process(pid)
            .map_err(|error| format!("cannot open its network namespace: {error}"))
    }

    async fn remove_left_over_probes(&self) {
        let filters = HashMap::from([("label", vec![LABEL])]);
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&filters)
            .build();
        let before_s = clock::wall_ms() / 1000 - LEFT_OVER_AFTER_S;
        for one in self
            .engine
            .list_containers(Some(options))
            .await
            .unwrap_or_default()
        {
            let all = one.labels.unwrap_or_default();
            // A task definition can set the label too.
            let is_left_over = !all.contains_key(labels::INSTANCE)
                && (one.created.is_some_and(|at| at < before_s)
                    || all.get(LABEL).is_some_and(|lock| is_released(lock)));
            if let Some(id) = one.id.filter(|_| is_left_over) {
                let _ = self.remove_holder(&id).await;
            }
        }
    }
}
