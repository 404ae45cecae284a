//! Redirects 127.0.0.11:53 in a task to the instance's DNS server. Configurations for Compose name that address, as in nginx's `resolver`.

use std::io;
use std::net::Ipv4Addr;

use super::{namespace, netfilter};

/// Installs the redirect to `server` in the network namespace of process `pid`. Idempotent.
pub(crate) async fn redirect(pid: i64, server: Ipv4Addr) -> io::Result<()> {
    let script = format!("add table ip quorate
        flush table ip quorate
        add chain ip quorate queries {{ type nat hook output priority -110; }}
        add rule ip quorate queries ip daddr 127.0.0.11 meta l4proto {{ tcp, udp }} th dport 53 dnat to {server}
        add chain ip quorate sources {{ type nat hook postrouting priority 90; }}
        add rule ip quorate sources ip saddr 127.0.0.0/8 ip daddr {server} masquerade\n");
    let (inside, runtime) = (
        namespace::of_process(pid)?,
        tokio::runtime::Handle::current(),
    );
    let configure = move || {
        std::fs::write("/proc/sys/net/ipv4/conf/eth0/route_localnet", "1")?;
        runtime.block_on(netfilter::apply(&script))
    };
    tokio::task::spawn_blocking(move || namespace::enter(&inside, configure)).await?
}
