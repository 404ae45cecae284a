//! Detects the address of a node that listens on all addresses and has no address in its settings. Such a node follows changes of
//! its machine's address.
//!
//! The node keeps the address that it was set up with, as long as the machine has that address. Otherwise it takes the address by which the machine
//! reaches the other nodes, or else the address on the default route.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use quorate_services::keychain::write_secret;
use tokio::time::sleep;

use crate::bootstrap::listeners::address_toward;
use crate::bootstrap::members_file::last_known_peers;
use crate::config::Config;
use crate::files::{Files as _, Fs};

/// The file in the data directory that holds the address that the node was set up with.
const FILE: &str = "address";
/// Reserved for documentation, so the route to it is the default route. Nothing is sent to it.
const ANY_OTHER_HOST: &str = "192.0.2.1:9";
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Whether the node follows its machine's address.
pub(crate) fn is_followed(config: &Config) -> bool {
    config.advertise.is_none() && config.peer.ip().is_unspecified() && config.nodes.0.is_empty()
}

fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

fn stored(config: &Config) -> Option<IpAddr> {
    String::from_utf8(Fs.read(&config.data_dir.join(FILE)).ok()?)
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// The machine's address toward `hosts` or on its default route. A name can resolve to loopback by accident, as a Debian machine's own name does.
pub(crate) fn detect(hosts: &[String]) -> Option<IpAddr> {
    let is_intended = |found: &IpAddr, host: &str| {
        !found.is_loopback() || host.starts_with("localhost:") || host.parse::<SocketAddr>().is_ok()
    };
    let mut hosts = hosts.iter().cloned().chain([ANY_OTHER_HOST.to_owned()]);
    hosts.find_map(|host| {
        address_toward(std::slice::from_ref(&host)).filter(|found| is_intended(found, &host))
    })
}

/// The address that the node should use now. `None` while the machine has no network.
fn find(config: &Config, hosts: &[String]) -> Option<IpAddr> {
    let toward_peers =
        || detect(&[last_known_peers(config).unwrap_or_default(), hosts.to_vec()].concat());
    stored(config)
        .filter(|it| is_local(*it))
        .or_else(toward_peers)
}

/// The address to start with. `hosts` are the nodes that this node joined through.
pub(crate) fn at_start(config: &Config, hosts: &[String]) -> Option<String> {
    find(config, hosts).or_else(|| stored(config)).map(as_host)
}

pub(crate) fn as_host(address: IpAddr) -> String {
    match address {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

/// Returns the new address once the machine has lost the advertised address, or has got the stored address back.
pub(crate) async fn changed(config: &Config) -> IpAddr {
    let current = advertised(config);
    let first = stored(config);
    loop {
        sleep(CHECK_EVERY).await;
        if current.is_some_and(is_local) && (first == current || !first.is_some_and(is_local)) {
            continue;
        }
        let config = config.clone();
        // A peer's name is resolved, which can take long.
        if let Ok(Some(found)) = tokio::task::spawn_blocking(move || find(&config, &[])).await
            && Some(found) != current
        {
            return found;
        }
    }
}

fn advertised(config: &Config) -> Option<IpAddr> {
    config
        .advertise
        .as_ref()?
        .trim_matches(['[', ']'])
        .parse()
        .ok()
}

/// Moves a detected address from `advertise` into the data directory, so that the node follows its machine from now on.
pub fn store_detected_address(config: &mut Config) -> io::Result<()> {
    if let Some(address) = advertised(config).filter(|_| config.peer.ip().is_unspecified()) {
        write_secret(&config.data_dir.join(FILE), &format!("{address}\n"))?;
        config.advertise = None;
    }
    Ok(())
}

/// The address that the settings give this node, if the machine does not have it. Behind NAT, that is intended.
#[must_use]
pub fn foreign_address(config: &Config) -> Option<IpAddr> {
    [
        advertised(config),
        Some(config.peer.ip()),
        Some(config.api.ip()),
    ]
    .into_iter()
    .flatten()
    .find(|it| !is_local(*it))
}
