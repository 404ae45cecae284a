//! Reads and configures a WireGuard device: the kernel's by generic netlink, and wireguard-go's by its text socket.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hex::FromHex as _;
use ipnet::Ipv4Net;
use nl_wireguard::{
    WireguardHandle, WireguardIpAddress, WireguardParsed, WireguardParsedPeerFlags,
    WireguardPeerParsed,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;

use super::key::{PrivateKey, PublicKey};
use crate::network::names::OVERLAY;

const SOCKET_DIRECTORY: &str = "/var/run/wireguard";
const SOCKET_LIMIT: Duration = Duration::from_secs(10);

/// The implementation behind the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Device {
    Kernel,
    Userspace,
}

#[derive(Debug, Default)]
pub(super) struct DeviceState {
    pub(super) key: Option<PublicKey>,
    pub(super) port: u16,
    pub(super) peers: BTreeMap<PublicKey, PeerState>,
}

#[derive(Debug, Default)]
pub(super) struct PeerState {
    pub(super) settings: PeerSettings,
    /// The time of the last handshake since the epoch, which is zero before the first handshake.
    pub(super) handshake_at: Duration,
    pub(super) received_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerSettings {
    /// In a change, `None` keeps the endpoint that WireGuard has learned.
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) keepalive_s: u16,
    pub(super) allowed: Vec<Ipv4Net>,
}

#[derive(Default)]
pub(super) struct Changes<'a> {
    /// The private key and the port.
    pub(super) identity: Option<(&'a PrivateKey, u16)>,
    /// `None` removes the peer.
    pub(super) peers: Vec<(PublicKey, Option<PeerSettings>)>,
}

impl Device {
    pub(super) async fn read(self) -> io::Result<DeviceState> {
        match self {
            Self::Kernel => {
                let (mut handle, _connection) = connect()?;
                handle
                    .get_by_name(OVERLAY)
                    .await
                    .map(from_netlink)
                    .map_err(failed)
            }
            Self::Userspace => Ok(from_text(&exchange("get=1\n").await?)),
        }
    }

    pub(super) async fn change(self, changes: &Changes<'_>) -> io::Result<()> {
        match self {
            _ if changes.identity.is_none() && changes.peers.is_empty() => Ok(()),
            Self::Kernel => {
                let (mut handle, _connection) = connect()?;
                handle.set(to_netlink(changes)).await.map_err(failed)
            }
            Self::Userspace => exchange(&to_text(changes)).await.map(drop),
        }
    }
}

/// Whether the kernel has WireGuard. Any request for its netlink family loads the module.
pub(super) async fn has_kernel_support() -> bool {
    let _ = Device::Kernel.read().await;
    std::path::Path::new("/sys/module/wireguard").exists()
}

fn connect() -> io::Result<(WireguardHandle, AbortOnDropHandle<()>)> {
    let (connection, handle, _) = nl_wireguard::new_connection()?;
    Ok((handle, AbortOnDropHandle::new(tokio::spawn(connection))))
}

fn failed(error: nl_wireguard::WireguardError) -> io::Error {
    io::Error::other(format!(
        "cannot configure the WireGuard device {OVERLAY}: {}",
        error.msg
    ))
}

fn from_netlink(device: WireguardParsed) -> DeviceState {
    let range = |it: WireguardIpAddress| match it.ip_addr {
        IpAddr::V4(address) => Ipv4Net::new(address, it.prefix_length).ok(),
        IpAddr::V6(_) => None,
    };
    let peer = |it: WireguardPeerParsed| {
        let state = PeerState {
            settings: PeerSettings {
                endpoint: it.endpoint,
                keepalive_s: it.persistent_keepalive.unwrap_or(0),
                allowed: it
                    .allowed_ips
                    .into_iter()
                    .flatten()
                    .filter_map(range)
                    .collect(),
            },
            handshake_at: it.last_handshake.unwrap_or_default(),
            received_bytes: it.rx_bytes.unwrap_or(0),
        };
        Some((PublicKey::parse(&it.public_key?)?, state))
    };
    DeviceState {
        key: device.public_key.as_deref().and_then(PublicKey::parse),
        port: device.listen_port.unwrap_or(0),
        peers: device
            .peers
            .into_iter()
            .flatten()
            .filter_map(peer)
            .collect(),
    }
}

fn to_netlink(changes: &Changes<'_>) -> WireguardParsed {
    let peer = |(key, settings): &(PublicKey, Option<PeerSettings>)| {
        let mut peer = WireguardPeerParsed::default();
        peer.public_key = Some(key.base64());
        peer.flags = Some(vec![match settings {
            Some(_) => WireguardParsedPeerFlags::ReplaceAllowedIps,
            None => WireguardParsedPeerFlags::RemoveMe,
        }]);
        if let Some(settings) = settings {
            let range = |it: &Ipv4Net| WireguardIpAddress {
                ip_addr: it.network().into(),
                prefix_length: it.prefix_len(),
                flags: None,
            };
            peer.endpoint = settings.endpoint;
            peer.persistent_keepalive = Some(settings.keepalive_s);
            peer.allowed_ips = Some(settings.allowed.iter().map(range).collect());
        }
        peer
    };
    let mut device = WireguardParsed::default();
    device.iface_name = Some(OVERLAY.to_owned());
    device.private_key = changes.identity.map(|(key, _)| key.base64());
    device.listen_port = changes.identity.map(|(_, port)| port);
    device.peers =
        Some(changes.peers.iter().map(peer).collect()).filter(|it: &Vec<_>| !it.is_empty());
    device
}

/// Sends a request to wireguard-go, and returns the lines of its response as keys and values.
async fn exchange(request: &str) -> io::Result<Vec<(String, String)>> {
    let exchange = async {
        let mut socket = UnixStream::connect(format!("{SOCKET_DIRECTORY}/{OVERLAY}.sock")).await?;
        socket.write_all(format!("{request}\n").as_bytes()).await?;
        let (mut lines, mut pairs) = (BufReader::new(socket).lines(), Vec::new());
        while let Some((key, value)) = lines
            .next_line()
            .await?
            .as_deref()
            .and_then(|it| it.split_once('='))
        {
            pairs.push((key.to_owned(), value.to_owned()));
        }
        match pairs.pop() {
            Some((key, code)) if key == "errno" && code == "0" => Ok(pairs),
            Some((key, code)) if key == "errno" => Err(io::Error::from_raw_os_error(
                code.parse().map_or(0, i32::abs),
            )),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    };
    let result = tokio::time::timeout(SOCKET_LIMIT, exchange)
        .await
        .unwrap_or_else(|late| Err(late.into()));
    result.map_err(|error| {
        io::Error::other(format!(
            "cannot configure wireguard-go's device {OVERLAY}: {error}"
        ))
    })
}

fn from_text(pairs: &[(String, String)]) -> DeviceState {
    let mut device = DeviceState::default();
    let mut current = None;
    for (key, value) in pairs {
        let bytes = || <[u8; 32]>::from_hex(value).ok();
        match (
            key.as_str(),
            current.and_then(|it| device.peers.get_mut(&it)),
        ) {
            ("private_key", _) => device.key = bytes().map(|it| PrivateKey(it).public()),
            ("listen_port", _) => device.port = value.parse().unwrap_or(0),
            ("public_key", _) => {
                current = bytes().map(PublicKey);
                device
                    .peers
                    .extend(current.map(|it| (it, PeerState::default())));
            }
            ("endpoint", Some(peer)) => peer.settings.endpoint = value.parse().ok(),
            ("persistent_keepalive_interval", Some(peer)) => {
                peer.settings.keepalive_s = value.parse().unwrap_or(0);
            }
            ("allowed_ip", Some(peer)) => peer.settings.allowed.extend(value.parse::<Ipv4Net>()),
            ("last_handshake_time_sec", Some(peer)) => {
                peer.handshake_at = Duration::from_secs(value.parse().unwrap_or(0));
            }
            ("rx_bytes", Some(peer)) => peer.received_bytes = value.parse().unwrap_or(0),
            _ => {}
        }
    }
    device
}

fn to_text(changes: &Changes<'_>) -> String {
    let mut text = "set=1\n".to_owned();
    let mut line = |key: &str, value: &dyn std::fmt::Display| {
        let _ = writeln!(text, "{key}={value}");
    };
    if let Some((key, port)) = changes.identity {
        line("private_key", &hex::encode(key.0));
        line("listen_port", &port);
    }
    for (key, settings) in &changes.peers {
        line("public_key", &hex::encode(key.0));
        let Some(settings) = settings else {
            line("remove", &true);
            continue;
        };
        settings.endpoint.iter().for_each(|it| line("endpoint", it));
        line("persistent_keepalive_interval", &settings.keepalive_s);
        line("replace_allowed_ips", &true);
        settings
            .allowed
            .iter()
            .for_each(|it| line("allowed_ip", it));
    }
    text
}
