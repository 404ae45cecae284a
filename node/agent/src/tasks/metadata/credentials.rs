//! The credentials of task roles: the address at which SDKs accept them, and a cache that outlasts an outage of the control plane.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::runtime::{MetadataRoute, TaskId};

/// SDKs fetch credentials over HTTP only from loopback and from this address.
const LINK_LOCAL: Ipv4Addr = Ipv4Addr::new(169, 254, 170, 2);
/// Credentials last six hours.
const REFRESH_AFTER: Duration = Duration::from_secs(3600);
const USABLE_FOR: Duration = Duration::from_secs(6 * 3600 - 60);

/// The route to the credentials endpoint, for a container that reaches the metadata endpoint by `route`.
pub(super) fn route(route: &MetadataRoute) -> MetadataRoute {
    match route {
        MetadataRoute::Address(address) if !address.is_loopback() => link_local_route(),
        other => other.clone(),
    }
}

pub(super) fn link_local_route() -> MetadataRoute {
    MetadataRoute::Address(IpAddr::V4(LINK_LOCAL))
}

/// Whether this machine has the link-local address.
pub(super) fn has_link_local_address() -> bool {
    std::net::UdpSocket::bind((LINK_LOCAL, 0)).is_ok()
}

/// Adds the link-local address to the loopback interface, where containers reach it through their gateway. It stays until a reboot.
pub(super) fn add_link_local_address() -> Result<(), String> {
    let mut command = Command::new("ip");
    let done = command
        .args([
            "address",
            "replace",
            &format!("{LINK_LOCAL}/32"),
            "dev",
            "lo",
            "scope",
            "host",
        ])
        .output();
    match done {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Err(format!("ip (iproute2) cannot be run: {error}")),
    }
}

/// Credentials by task, with the time at which they were fetched. They are kept in memory only.
#[derive(Default)]
pub(crate) struct Cache(Mutex<BTreeMap<TaskId, (Instant, Value)>>);

impl Cache {
    /// Credentials that are still valid, and whether they should be replaced.
    pub(super) fn get(&self, task: TaskId) -> Option<(Value, bool)> {
        let (age, credentials) = self
            .0
            .lock()
            .get(&task)
            .map(|(at, credentials)| (at.elapsed(), credentials.clone()))?;
        (age < USABLE_FOR).then_some((credentials, age >= REFRESH_AFTER))
    }

    pub(super) fn put(&self, task: TaskId, credentials: Value) {
        self.0.lock().insert(task, (Instant::now(), credentials));
    }

    pub(super) fn remove(&self, task: TaskId) {
        self.0.lock().remove(&task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_replaced_after_an_hour_and_served_until_they_expire() {
        let (cache, task) = (Cache::default(), TaskId::parse(&"1".repeat(32)).unwrap());
        let at_age = |minutes: u64| {
            cache.0.lock().insert(
                task,
                (
                    Instant::now() - Duration::from_secs(minutes * 60),
                    Value::Null,
                ),
            );
            cache.get(task).map(|(_, is_due)| is_due)
        };
        assert_eq!(
            [0, 59, 61, 358, 360].map(at_age),
            [Some(false), Some(false), Some(true), Some(true), None]
        );
    }
}
