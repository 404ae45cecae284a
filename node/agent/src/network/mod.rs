//! The task network on one machine. Nodes send the *endpoint table*, which lists the cluster's hosts, tasks, security rules and
//! load balancers. This module applies that table to the kernel and the data plane, and creates the tasks' interfaces.
//!
//! Traffic does not depend on the agent. While the agent is down, the kernel still forwards and filters, and the data plane still
//! serves DNS.

pub(crate) mod access_logs;
mod boundaries;
mod conntrack;
pub(crate) mod dataplane;
pub(crate) mod docker_dns;
mod drains;
mod firewall;
#[cfg(test)]
mod firewall_tests;
mod guard;
mod links;
mod matches;
mod member;
mod names;
pub(crate) mod namespace;
pub(crate) mod netfilter;
mod netlink;
mod perimeter;
pub(crate) mod probe;
mod proxy_only;
mod resets;
mod route_checks;
mod subnet;
mod support;
mod translations;
mod wireguard;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use futures::future::OptionFuture;
use ipnet::Ipv4Net;
use quorate_dataplane::{Change, JournalWriter, OwnNetwork, Table, gateway};
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{NetworkCheck, NetworkOffer, ProxyStatus, TableUpdate};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};

pub use self::dataplane::DATAPLANE_COMMAND;
use self::dataplane::{DIRECTORY, Dataplane};
pub use self::member::NetworkMember;
pub(crate) use self::netfilter::has_docker_chains;
use self::netlink::Netlink;
use self::probe::{Checks, Neighbours};
pub(crate) use self::proxy_only::ProxyOnly;
use self::route_checks::RouteChecks;
use self::subnet::Subnet;
use self::wireguard::Tunnel;
pub(crate) use self::wireguard::forget_key;
use crate::config::{Config, RuntimeChoice, TaskNetworkChoice};
use crate::runtime::{Docker, TaskId};

/// The outer IP, UDP and vxlan headers, and the inner Ethernet header.
const VXLAN_OVERHEAD: u32 = 50;
const REPAIR_EVERY: Duration = Duration::from_secs(5);
/// The delay between the deletion of an nftables table and the repair. It also limits the rate of repairs that keep failing.
const RELOAD_SETTLES: Duration = Duration::from_millis(200);
/// How often the connections to a draining task of a stable address are counted.
const REVIEW_EVERY: Duration = Duration::from_millis(500);
/// One in this many repairs replaces the whole nftables table, which also restores deleted set elements.
const THOROUGH_EVERY: u32 = 60;
/// How long a start waits for the network. The table usually arrives before the assignment.
const READY_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct TaskNetwork {
    config: Config,
    offer: NetworkOffer,
    /// `None` on a machine without WireGuard.
    key: Option<wireguard::PrivateKey>,
    without_handshake: parking_lot::Mutex<Vec<String>>,
    /// This instance's tasks that pass their route checks.
    routed: parking_lot::Mutex<Vec<String>>,
    /// The MTU of task interfaces; `None` until an interface has this machine's address.
    mtu: parking_lot::Mutex<Option<u32>>,
    metadata_port: u16,
    netlink: Netlink,
    dataplane: Dataplane,
    installed: tokio::sync::Mutex<Installed>,
    /// Sent after every change of `installed`.
    status: watch::Sender<Status>,
    checks: Checks,
    neighbours: Neighbours,
    /// The last `drain` entry applied to the kernel, and the tasks that still have connections through a stable address.
    drained: parking_lot::Mutex<(u64, BTreeSet<String>)>,
    /// Tasks that the last repair found without a link.
    detached: watch::Sender<Vec<TaskId>>,
}

struct Installed {
    table: Table,
    journal: JournalWriter,
    subnet: Option<Subnet>,
    route_checks: RouteChecks,
}

impl Installed {
    /// Applies a node's updates and the results of the route checks to the table.
    fn update_table(&mut self, updates: Vec<TableUpdate>, is_metered: bool) -> Vec<Change> {
        let received = self.table.apply_all(updates);
        let hosts = self.subnet.as_ref().map_or(0, |it| it.firewall.hosts.len());
        self.route_checks.follow(&self.table, hosts, is_metered);
        let routed = self.table.apply(self.route_checks.update(&self.table));
        Table::net_effect(received.into_iter().chain(routed))
    }
}

#[derive(Clone, Default, PartialEq)]
struct Status {
    /// A node has promised a table that is not installed yet.
    is_expected: bool,
    /// The DNS server's address, while the data plane serves it.
    resolver: Option<Ipv4Addr>,
    /// Why the last attempt to install failed.
    error: Option<String>,
}

impl TaskNetwork {
    /// Fails if this machine cannot have the network. `bridge` is Docker's default bridge: this machine's address, with the prefix.
    pub(crate) async fn open(
        config: &Config,

        bridge: Option<Ipv4Net>,
        metadata_port: u16,
    ) -> io::Result<Self> {
        let netlink = Netlink::connect()?;
        let offer = support::examine(&netlink, config, bridge.map(|bridge| bridge.addr())).await?;
        let (journal, table) = JournalWriter::open(&config.data_dir.join(DIRECTORY));
        let mut route_checks = RouteChecks::default();
        route_checks.follow(&table, 0, config.metered);
        let key = match wireguard::is_supported().await {
            true => wireguard::PrivateKey::load(&config.data_dir)
                .inspect_err(|error| warn!(%error, "cannot store a WireGuard key"))
                .ok(),
            false => None,
        };
        Ok(Self {
            config: config.clone(),
            offer,
            key,
            without_handshake: parking_lot::Mutex::default(),
            routed: route_checks.own_passing(&table).into(),
            mtu: parking_lot::Mutex::default(),
            metadata_port,
            netlink,
            dataplane: Dataplane::new(config, bridge)?,
            installed: Installed {
                table,
                journal,
                subnet: None,
                route_checks,
            }
            .into(),
            status: watch::Sender::default(),
            checks: Checks::default(),
            neighbours: Neighbours::default(),
            drained: parking_lot::Mutex::default(),
            detached: watch::Sender::default(),
        })
    }

    /// The public WireGuard key in base64, if the machine has WireGuard.
    pub(crate) fn public_key(&self) -> Option<String> {
        self.key.as_ref().map(|it| it.public().base64())
    }

    /// Follows the table, repairs, and runs checks. It starts with the table on disk, so it needs no node.
    pub(crate) async fn run(&self, docker: &Docker) -> ! {
        tokio::select! {
            never = self.reconcile() => never,
            never = self.checks.run(self, docker) => never,
            never = self.neighbours.run() => never,
        }
    }

    async fn reconcile(&self) -> ! {
        let (mut repair_at, mut repairs) = (Instant::now(), 0_u32);
        let deletions = guard::Deletions::watch()
            .inspect_err(|error| warn!(%error, "cannot watch for reloads of the firewall"))
            .ok();
        loop {
            let is_due = Instant::now() >= repair_at;
            let updates = self.dataplane.take_updates();
            let is_replaced = updates.iter().any(|update| update.replaces);
            let mut installed = self.installed.lock().await;
            let repair = (is_due || self.status.borrow().error.is_some())
                .then_some(is_due && repairs.is_multiple_of(THOROUGH_EVERY));
            let error = self
                .install(&mut installed, updates, repair)
                .await
                .err()
                .map(|error| error.to_string());
            let is_draining = self.review_drains(&mut installed).await;
            let resolver = installed
                .subnet
                .as_ref()
                .filter(|one| one.is_filtering)
                .map(|one| gateway(one.own.subnet));
            self.dataplane.note(&installed.table, error.clone());
            let tunnel = installed.subnet.as_ref().and_then(|it| it.tunnel.as_ref());
            *self.without_handshake.lock() = tunnel
                .map(Tunnel::peers_without_handshake)
                .unwrap_or_default();
            *self.routed.lock() = installed.route_checks.own_passing(&installed.table);
            let route_changed = installed.route_checks.changed.clone();
            drop(installed);
            self.status.send_modify(|status| {
                if let Some(error) = error.as_ref().filter(|_| error != status.error) {
                    warn!(error, "cannot finish setting up the task network; retrying");
                }
                let resolver =
                    resolver.filter(|address| error.is_none() || dataplane::is_running(*address));
                *status = Status {
                    is_expected: status.is_expected && !is_replaced,
                    resolver,
                    error,
                };
            });
            if is_due {
                (repair_at, repairs) = (Instant::now() + REPAIR_EVERY, repairs.wrapping_add(1));
            }
            tokio::select! {
                () = self.dataplane.inbox_changed.notified() => {}
                () = route_changed.notified() => {}
                () = sleep_until(repair_at) => {}
                Some(()) = OptionFuture::from(deletions.as_ref().map(guard::Deletions::next)) => {
                    repair_at = repair_at.min(Instant::now() + RELOAD_SETTLES);
                }
                () = tokio::time::sleep(REVIEW_EVERY), if is_draining => {}
            }
        }
    }

    /// Updates which tasks are still draining. Returns whether another review is needed soon.
    async fn review_drains(&self, installed: &mut Installed) -> bool {
        let (busy, is_due) = match &mut installed.subnet {
            None => Default::default(),
            // The kernel may still send new connections to a draining task.
            Some(subnet) if !subnet.is_filtering && !subnet.firewall.translations.is_empty() => {
                return false;
            }
            Some(subnet) => match subnet.review_flows().await {
                Ok(()) => (
                    subnet.firewall.drains.busy.clone(),
                    subnet.firewall.drains.is_due,
                ),
                Err(error) => {
                    warn!(%error, "tasks may stop before this machine's connections to them have closed");
                    Default::default()
                }
            },
        };
        *self.drained.lock() = (installed.table.drain(), busy);
        is_due
    }

    /// Applies table updates to the machine. `repair` is `Some(is_thorough)` to also check and restore everything that is installed.
    async fn install(
        &self,
        installed: &mut Installed,
        updates: Vec<TableUpdate>,
        mut repair: Option<bool>,
    ) -> io::Result<()> {
        let before = installed.table.own();
        let changes = installed.update_table(updates, self.config.metered);
        let Installed {
            table,
            journal,
            subnet,
            ..
        } = installed;
        let own = table.own();
        // The stored table names the old subnet until it is gone, so that a removal which is interrupted can be repeated.
        let mut removed = Ok(());
        if before != own {
            *subnet = None;
            if let Some(old) = before.filter(|old| own.is_none_or(|own| own.subnet != old.subnet)) {
                removed = subnet::remove(&self.netlink, old.subnet).await;
            }
        }
        // A full disk must not keep a security group from changing.
        let written = if own.is_some() || table.ingress().is_some() || journal.exists() {
            journal.write(&changes, table)
        } else {
            Ok(())
        };
        for change in &changes {
            if let Some(Value::CheckRound(round)) = change.new {
                self.checks.request(round);
            }
        }
        removed?;
        let Some(own) = own else {
            return written.and(self.dataplane.ensure_for_ingress(table).await);
        };
        if subnet.is_none() || self.mtu.lock().is_none() {
            let mtu = support::task_mtu(&self.netlink, &self.config, own)
                .await
                .unwrap_or_default();
            if std::mem::replace(&mut *self.mtu.lock(), mtu) != mtu {
                *subnet = None;
            }
        }
        let subnet = match subnet {
            Some(subnet) => subnet
                .follow(&self.netlink, &changes)
                .await
                .map(|()| subnet)?,
            None => {
                info!(subnet = %own.subnet, mtu = self.mtu(), "joining the task network");
                repair = Some(true);
                subnet.insert(self.claim(own, table)?)
            }
        };
        if let Some(is_thorough) = repair {
            let missing = subnet
                .repair(&self.netlink, &self.dataplane, is_thorough)
                .await?;
            self.detached.send_replace(
                missing
                    .iter()
                    .filter_map(|address| {
                        TaskId::parse(&subnet.firewall.local.get(address)?.task_id)
                    })
                    .collect(),
            );
        }
        written.map_err(|error| {
            io::Error::other(format!(
                "cannot write the endpoint table to {}: {error}",
                self.dataplane.directory.display()
            ))
        })
    }

    fn claim(&self, own: OwnNetwork, table: &Table) -> io::Result<Subnet> {
        let tunnel = self
            .key
            .clone()
            .map(|key| Tunnel::new(key, self.config.metered));
        let guard = guard::Guard::new(
            own.subnet,
            self.config.dynamic_ports.unwrap_or_default(),
            netfilter::has_ipv6(),
        );
        Subnet::claim(own, table, self.mtu(), self.metadata_port, tunnel, guard)
    }

    /// Gives up the claim on the subnet, so that [`remove`] takes the subnet down.
    pub(crate) async fn release_subnet(&self) {
        self.installed.lock().await.subnet = None;
    }

    fn mtu(&self) -> u32 {
        self.mtu
            .lock()
            .unwrap_or(support::ETHERNET_MTU - VXLAN_OVERHEAD)
    }

    /// After each repair, the tasks that have an address and no link. Those that run need [`Self::attach`] again.
    pub(crate) fn detached(&self) -> watch::Receiver<Vec<TaskId>> {
        self.detached.subscribe()
    }

    /// The name server for a new container; `None` if it has to use the machine's.
    pub(crate) async fn resolver(&self) -> Option<Ipv4Addr> {
        let mut status = self.status.subscribe();
        let _ = timeout(READY_LIMIT, status.wait_for(|status| !status.is_expected)).await;
        status.borrow().resolver
    }

    /// Gives the network namespace of process `pid` the task's address, once the task's rules are in place. Idempotent.
    pub(crate) async fn attach(
        &self,
        task: TaskId,
        address: Ipv4Addr,
        pid: i64,
        is_exclusive: bool,
    ) -> io::Result<()> {
        let (namespace, mut status) = (namespace::of_process(pid)?, self.status.subscribe());
        let deadline = Instant::now() + READY_LIMIT;
        loop {
            let installed = self.installed.lock().await;
            if let Some(subnet) = installed
                .subnet
                .as_ref()
                .filter(|subnet| subnet.is_filtering)
                && let Some(interface) = subnet
                    .firewall
                    .local
                    .get(&address)
                    .filter(|one| one.task_id == task.to_string())
            {
                return subnet
                    .links(&self.netlink)
                    .attach(interface, &namespace, is_exclusive)
                    .await;
            }
            drop(installed);
            if tokio::time::timeout_at(deadline, status.changed())
                .await
                .is_err()
            {
                return Err(io::Error::other(
                    status.borrow().error.clone().unwrap_or_else(|| {
                        "its address is not in this instance's endpoint table".to_owned()
                    }),
                ));
            }
        }
    }

    /// Whether the rules are in place and the data plane runs.
    fn is_serving(&self) -> bool {
        self.status.borrow().resolver.is_some()
    }

    /// A warning if the agent's probes of this machine keep failing.
    pub(crate) fn warning(&self) -> Option<String> {
        self.checks.warning()
    }
}

impl NetworkMember for TaskNetwork {
    fn offer(&self) -> Option<NetworkOffer> {
        Some(self.offer.clone())
    }

    fn registered(&self, instance_id: &str, has_table: bool) {
        self.status
            .send_modify(|status| status.is_expected = has_table);
        self.dataplane.registered(instance_id, has_table);
    }

    fn receive(&self, update: TableUpdate) {
        self.dataplane.receive(update);
    }

    fn proxy_status(&self) -> Option<ProxyStatus> {
        let (mut status, (through, busy)) = (self.dataplane.status()?, self.drained.lock().clone());
        status.drained_through = status.drained_through.min(through);
        status.busy.extend(busy);
        Some(status)
    }

    fn peers_without_handshake(&self) -> Vec<String> {
        self.without_handshake.lock().clone()
    }

    fn routed_tasks(&self) -> Vec<String> {
        self.routed.lock().clone()
    }

    fn watch_neighbours(&self, gateways: &[u32]) {
        self.neighbours.watch(gateways);
    }

    fn silent_neighbours(&self) -> Vec<u32> {
        self.neighbours.silent()
    }

    fn check(&self) -> Option<NetworkCheck> {
        self.checks.recent()
    }
}

/// The bytes that the overlay adds to a task's packet.
fn overhead(own: OwnNetwork) -> u32 {
    if own.is_encrypted {
        wireguard::OVERHEAD
    } else {
        VXLAN_OVERHEAD
    }
}

/// Says why a machine with these settings cannot join an encrypted task network.
pub(crate) async fn encryption_problem(config: &Config) -> Option<&'static str> {
    if config.runtime == RuntimeChoice::Process || config.task_network == TaskNetworkChoice::Off {
        Some(
            "the cluster encrypts its task network, which this machine's settings do not join. Its tasks will get no traffic from load balancers or DNS names\n  fix: on a trusted LAN, run: quorate network configure --no-encrypt",
        )
    } else if wireguard::is_supported().await {
        None
    } else {
        Some(
            "the cluster encrypts its task network, and this machine has no WireGuard. Its tasks will get no addresses, and no traffic from load balancers or DNS names\n  fix: use Linux 5.6 or newer, or install wireguard-go. Then restart the agent. Or, on a trusted LAN, run: quorate network configure --no-encrypt",
        )
    }
}

/// Whether this machine can run WireGuard, in its kernel or with wireguard-go.
pub async fn has_wireguard() -> bool {
    wireguard::is_supported().await
}

/// The endpoint table that the agent of this data directory received last.
pub(crate) fn stored_table(data_dir: &Path) -> Table {
    JournalWriter::open(&data_dir.join(DIRECTORY)).1
}

/// Removes what the agent of this data directory has put on the machine. Tasks that still run lose their addresses.
/// The data plane has exited when this function returns, so its ports are free.
pub(crate) async fn remove(data_dir: &Path) -> io::Result<()> {
    let directory = data_dir.join(DIRECTORY);
    let serving = dataplane::Running::find(&directory);
    if let Some(own) = stored_table(data_dir)
        .own()
        .filter(|own| !subnet::claimed().contains(&own.subnet))
    {
        subnet::remove(&Netlink::connect()?, own.subnet).await?;
    }
    quorate_files::remove_dir(&directory)?;
    serving.wait_for_exit().await;
    Ok(())
}
