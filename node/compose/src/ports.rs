//! The published ports of a service.

use std::net::IpAddr;

use quorate_resources::extensions::PORTS_MAX;
use sha2::{Digest as _, Sha256};

use super::item::{Item, Result};
use super::{Port, Reader};

/// The start and size of the range from which a published port is chosen if the file gives none. Tasks and internal load
/// balancers use higher ports.
const CHOSEN: (u16, u16) = (20_000, 7000);

impl Reader {
    pub(super) fn ports(&mut self, family: &str, item: Item) -> Result<Vec<Port>> {
        let (mut ports, mut of_ipv6) = (Vec::new(), Vec::new());
        for one in item.items() {
            match self.port(family, one.clone())? {
                (more, _) if ports.len() + more.len() > PORTS_MAX => self.project.notes.risk(&one, format!("not published, because a service can publish at most {PORTS_MAX} ports; use a smaller range, or network_mode: host")),
                (more, false) => ports.extend(more),
                (more, true) => of_ipv6.push((one, more[0].published)),
            }
        }
        for (one, published) in of_ipv6 {
            if ports.iter().any(|it| it.published == published) {
                self.project.notes.differs(&one, "published only on IPv4");
            } else {
                self.project
                    .notes
                    .risk(&one, "not published, because IPv6 is not supported");
            }
        }
        ports.sort_by_key(|port| (port.published, port.target));
        ports.dedup_by(|next, kept| {
            let is_same = (next.published, next.target, next.address)
                == (kept.published, kept.target, kept.address);
            if is_same && next.protocol != kept.protocol {
                "tcp_udp".clone_into(&mut kept.protocol);
            }
            is_same
        });
        Ok(ports)
    }

    /// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]` or the long syntax. Ports may be ranges. Also returns whether the address is IPv6.
    fn port(&mut self, family: &str, mut item: Item) -> Result<(Vec<Port>, bool)> {
        let [address, published, target, protocol] = if item.value.is_object() {
            let [address, published, target, protocol] =
                ["host_ip", "published", "target", "protocol"].map(|key| item.take(key).text());
            // Outside Swarm these only describe the port.
            ["name", "app_protocol", "mode"]
                .into_iter()
                .for_each(|key| drop(item.take(key)));
            self.project.notes.rest(item.clone());
            [address?, published?, target?, protocol?].map(Option::unwrap_or_default)
        } else {
            let text = item.required()?;
            let (ports, protocol) = text.split_once('/').unwrap_or((&text, ""));
            let mut parts = ports.rsplitn(3, ':');
            let [target, published, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
            [address, published, target, protocol].map(str::to_owned)
        };
        let invalid = || {
            item.error("expected ports such as 8080:80, 127.0.0.1:53:53/udp or 7000-7005:8000-8005")
        };
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            let range = first
                .parse::<u16>()
                .ok()
                .zip(last.parse::<u16>().ok())
                .filter(|(first, last)| 0 < *first && first <= last);
            range.map(|(first, last)| first..=last).ok_or_else(invalid)
        };
        let (targets, protocol) = (
            range(&target)?,
            if protocol.is_empty() {
                "tcp".to_owned()
            } else {
                protocol.to_lowercase()
            },
        );
        let hash = Sha256::digest(format!("{family} {target}"));
        let outer = if matches!(&*published, "" | "0") {
            let first = CHOSEN.0 + u16::from_be_bytes([hash[0], hash[1]]) % CHOSEN.1;
            first..=first.saturating_add(targets.end() - targets.start())
        } else {
            range(&published)?
        };
        if !["tcp", "udp"].contains(&protocol.as_str())
            || targets.len() > 1 && targets.len() != outer.len()
        {
            return Err(invalid());
        }
        let ip = (!address.is_empty())
            .then(|| address.trim_matches(['[', ']']).parse::<IpAddr>())
            .transpose()
            .map_err(|_| invalid())?;
        let address = match ip {
            Some(IpAddr::V4(only)) if !only.is_unspecified() => Some(only),
            _ => None,
        };
        Ok((
            outer
                .zip(targets)
                // One port above the limit is enough to refuse the range.
                .take(PORTS_MAX + 1)
                .map(|(published, target)| Port {
                    address,
                    published,
                    target,
                    protocol: protocol.clone(),
                })
                .collect(),
            ip.is_some_and(|it| it.is_ipv6()),
        ))
    }
}
