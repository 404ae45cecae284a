//! The proxy: load balancers' listeners and Service Connect's aliases, served from the endpoint table.
//!
//! A *frontend* is a compiled listener or alias. A *token* is a stable hash that identifies a load balancer, a target group or a target.
//!
//! ```text
//! table --> records --> ports --> hosts --> frontend (rules, TLS) <-- connection --> http --> forward --> attempts --> pool --> dial --> target
//!       --> targets --> group (choice, leases) <-- health
//! ```

mod attempts;
mod bind;
mod body;
mod client_address;
mod closing;
mod connection;
mod cookies;
mod dial;
mod fetch;
mod forward;
mod forwarding;
mod framing;
mod frontend;
mod group;
mod headers;
mod health;
mod hosts;
mod http;
mod names;
mod parking;
mod pool;
mod ports;
mod records;
mod redirect;
mod rules;
mod sockets;
mod stream;
mod targets;
mod telemetry;
mod tls;
mod tunnel;
mod udp;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::RwLock;
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Aliases, Ingress, ProxyStatus, Verdict};
use socket2::Socket;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use self::client_address::RELAY_PORT;
pub use self::fetch::fetch;
use self::frontend::Compiler;
use self::group::Settings;
pub(crate) use self::names::ProxiedNames;
use self::ports::{Addresses, Compiled};
pub(crate) use self::records::Records;
pub use self::records::{ListenerPort, listener_ports};
pub use self::rules::matches;
use self::sockets::{Port, Purpose, Sockets};
use self::targets::Targets;
use self::telemetry::AccessLog;
use crate::floating::FloatingAddress;
use crate::security::FilterPolicy;
use crate::table::{Change, Table, gateway};
use crate::traffic::Tallies;

/// The firewall sends connections to [`VIRTUAL_RANGE`] to this port of the gateway.
pub const CONNECT_PORT: u16 = 6575;
/// The address range of Service Connect aliases.
pub const VIRTUAL_RANGE: &str = "240.0.0.0/5";
/// The socket mark on the proxy's connections to tasks. The firewall gives marked connections a source address that tasks accept.
pub const PROXY_MARK: u32 = 0x0001_0000;
/// The socket mark on a connection to a task that has the address of the balancer's client as its source.
pub const CLIENT_MARK: u32 = 0x0005_0000;
const CONNECTIONS_MAX: usize = 100_000;
const CHECKS_EVERY: Duration = Duration::from_millis(200);
const IDLE_TICK: Duration = Duration::from_secs(1);
const MAINTENANCE_EVERY: Duration = Duration::from_millis(500);

/// The proxy state that all connections share. Lock order: `policy` before `names`.
struct Shared {
    policy: RwLock<FilterPolicy>,
    names: Arc<RwLock<ProxiedNames>>,
    access_log: AccessLog,
    permits: Arc<Semaphore>,
    /// Each UDP flow holds a clone, so the reference count is the number of flows across all listeners.
    flows: Arc<()>,
    /// Cancelled when a successor has taken over.
    retired: CancellationToken,
    /// Mirrors `retired`, and can be read without a lock.
    is_retired: AtomicBool,
}

type Candidacy = (Arc<AtomicBool>, AbortOnDropHandle<io::Result<!>>);

pub(crate) struct Proxy {
    shared: Arc<Shared>,
    records: Records,
    targets: Targets,
    tallies: Tallies,
    sockets: Sockets,
    /// The ingress instances, by their keys in the endpoint table.
    ingress: BTreeMap<String, Ingress>,
    aliases: BTreeMap<String, Aliases>,
    /// What is wrong with the configuration, by the ARN of the balancer.
    problems: BTreeMap<String, String>,
    /// For each floating address, the running election or the reason why this machine cannot hold the address.
    floating: BTreeMap<Ipv4Addr, Result<Candidacy, String>>,
    verdicts: Vec<Verdict>,
    checked_at: Instant,
    maintained_at: Instant,
}

impl Proxy {
    pub(crate) fn new(directory: &Path, inherited: Vec<Socket>) -> Self {
        let shared = Shared {
            policy: RwLock::default(),
            names: Arc::default(),
            access_log: AccessLog::new(directory),
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            flows: Arc::default(),
            retired: CancellationToken::new(),
            is_retired: false.into(),
        };
        let mut sockets = Sockets::default();
        sockets.inherited = inherited;
        Self {
            shared: Arc::new(shared),
            records: Records::default(),
            targets: Targets::default(),
            tallies: Tallies::new(directory),
            sockets,
            ingress: BTreeMap::new(),
            aliases: BTreeMap::new(),
            problems: BTreeMap::new(),
            floating: BTreeMap::new(),
            verdicts: Vec::new(),
            checked_at: Instant::now(),
            maintained_at: Instant::now(),
        }
    }

    pub(crate) fn names(&self) -> Arc<RwLock<ProxiedNames>> {
        Arc::clone(&self.shared.names)
    }

    pub(crate) fn sockets(&self) -> impl Iterator<Item = &Socket> {
        self.sockets.all()
    }

    /// Applies changes of the endpoint table. Targets are added first and removed last, so that a group in use is never briefly empty.
    pub(crate) fn apply(&mut self, changes: &[Change], table: &Table) {
        self.shared.policy.write().apply(changes, table);
        let (own, mut is_stale, mut removed) = (
            table.local().map(|local| &local.instance_id),
            false,
            Vec::new(),
        );
        self.apply_zones(changes);
        for change @ Change { key, old, new } in changes {
            match (new.as_ref().or(old.as_ref()), new.is_some()) {
                (Some(Value::Targets(targets)), true) => self.targets.set(key, Some(targets)),
                (Some(Value::Targets(_)), false) => removed.push(key),
                // The agents of one machine share Docker's bridge, and any of their proxies may get its connections.
                (Some(Value::Client(client)), true)
                    if own.is_some_and(|own| {
                        self.shared
                            .policy
                            .read()
                            .share_machine(own, &client.instance_id)
                    }) =>
                {
                    drop(
                        self.shared
                            .names
                            .write()
                            .clients
                            .insert(key.clone(), client.clone()),
                    );
                }
                (Some(Value::Client(_)), _) => drop(self.shared.names.write().clients.remove(key)),
                (Some(Value::Ingress(one)), is_new) => {
                    is_stale |= set(&mut self.ingress, key, is_new.then_some(one));
                }
                (Some(Value::Aliases(all)), is_new) => {
                    is_stale |= set(&mut self.aliases, key, is_new.then_some(all));
                }
                (
                    Some(
                        Value::Local(_)
                        | Value::Host(_)
                        | Value::HostedZoneJson(_)
                        | Value::RecordSetJson(_),
                    ),
                    _,
                ) => is_stale = true,
                _ => is_stale |= self.records.apply(change),
            }
        }
        if is_stale {
            self.configure(table);
        }
        removed
            .into_iter()
            .for_each(|key| self.targets.set(key, None));
    }

    /// Applies hosted zone changes under one lock, so that no query sees half of a change batch.
    fn apply_zones(&mut self, changes: &[Change]) {
        let mut names = self.shared.names.write();
        for change in changes {
            self.records.apply_to_zones(&mut names.hosted, change);
        }
    }

    fn configure(&mut self, table: &Table) {
        self.records.find_names(&self.shared.names.read().hosted);
        let own_gateway = table.own().map(|own| gateway(own.subnet));
        self.problems.clear();
        let mut wanted = table
            .ingress()
            .map(|own| self.listeners(table, own))
            .unwrap_or_default();
        let tcp = |address| Port {
            address,
            is_udp: false,
        };
        wanted.extend(
            own_gateway
                .filter(|_| !self.aliases.is_empty())
                .map(|address| {
                    (
                        tcp(SocketAddrV4::new(address, CONNECT_PORT)),
                        Purpose::Aliases,
                    )
                }),
        );
        if let Some(address) = table
            .local()
            .filter(|_| !wanted.is_empty())
            .and_then(|local| local.metrics_address.parse().ok())
        {
            wanted.entry(tcp(address)).or_insert(Purpose::Metrics);
        }
        for (address, is_udp) in own_gateway
            .into_iter()
            .flat_map(|it| [(it, false), (it, true)])
        {
            let address = SocketAddrV4::new(address, RELAY_PORT);
            wanted
                .entry(Port { address, is_udp })
                .or_insert(Purpose::Relay);
        }
        {
            let (policy, mut names) = (self.shared.policy.read(), self.shared.names.write());
            names.task_subnet = table.own().map(|own| own.subnet);
            names.set_balancers(&self.records, &self.ingress, &policy);
            names.set_aliases(
                self.aliases.values().flat_map(|all| &all.aliases),
                &mut self.targets,
            );
        }
        self.sockets.configure(&self.shared, wanted);
    }

    /// Compiles every listener.
    fn listeners(&mut self, table: &Table, own: &Ingress) -> BTreeMap<Port, Purpose> {
        let (records, addresses) = (&self.records, Addresses::of(table, own));
        let ordered = records
            .certificates
            .values()
            .filter(|one| !one.acme_thumbprint.is_empty());
        let (challenges, source) = (ordered.cloned().collect(), addresses.source());
        let mut compiler = Compiler {
            tallies: &mut self.tallies,
            records,
            targets: &mut self.targets,
            source,
            challenges,
            users: BTreeMap::new(),
        };
        let compiled = records.listeners.values().filter_map(|listener| {
            let balancer = records.balancer_of(listener)?;
            let (frontend, problem) = compiler.listener(balancer, listener);
            self.problems
                .extend(problem.map(|problem| (balancer.load_balancer_arn.clone(), problem)));
            Some(Compiled {
                balancer,
                listener,
                frontend: Arc::new(frontend),
            })
        });
        let wanted = ports::plan(records, compiled.collect(), &addresses, &mut self.problems);
        let unreadable = records.unreadable.first().map(|key| format!("the record {key} does not parse, so its last version stays in use; upgrade this agent"));
        self.problems
            .extend(unreadable.map(|problem| (String::new(), problem)));
        let mut users = compiler.users;
        let mut stale: BTreeMap<String, _> = self
            .targets
            .groups()
            .map(|group| (group.name.clone(), Arc::clone(group)))
            .collect();
        for record in records.groups.values() {
            stale.remove(&record.target_group_arn);
            self.targets
                .group(&record.target_group_arn)
                .settings
                .store(Arc::new(Settings::of(
                    record,
                    users.remove(&record.target_group_arn),
                )));
        }
        stale
            .into_values()
            .filter(|group| group.settings.load().record.is_some())
            .for_each(|group| group.settings.store(Arc::default()));
        wanted
    }

    /// How long [`tick`](Self::tick) can wait while the table stays the same. `None` while it waits for a port, or for connections to close.
    pub(crate) fn next_tick(&self) -> Option<Duration> {
        let is_waiting = self.shared.retired.is_cancelled()
            || self.targets.is_draining()
            || self.sockets.has_pending();
        (!is_waiting).then_some(
            if self.records.groups.is_empty() && self.floating.is_empty() {
                IDLE_TICK
            } else {
                CHECKS_EVERY
            },
        )
    }

    /// Runs the periodic work that is due, and returns the proxy's status. `table` must already be applied.
    pub(crate) fn tick(&mut self, table: &Table) -> ProxyStatus {
        let (now, own) = (
            Instant::now(),
            table
                .ingress()
                .filter(|_| !self.shared.retired.is_cancelled()),
        );
        if now >= self.checked_at + CHECKS_EVERY {
            let checked_sites = self
                .ingress
                .values()
                .filter(|it| it.is_checker)
                .map(|it| it.site.as_str())
                .collect();
            (self.verdicts, self.checked_at) = (
                own.map(|own| self.targets.check(&self.shared, own, &checked_sites, now))
                    .unwrap_or_default(),
                now,
            );
        }
        if self.tallies.is_due(now) {
            self.flush_traffic();
        }
        self.sockets.retry(&self.shared);
        let is_due = now >= self.maintained_at + MAINTENANCE_EVERY;
        if is_due {
            self.maintained_at = now;
            self.targets.maintain(now);
            telemetry::upkeep();
        }
        let mut problems: BTreeMap<_, _> = self
            .problems
            .clone()
            .into_iter()
            .chain(self.sockets.problems())
            .filter(|_| own.is_some())
            .collect();
        let floating = self.float(own.is_some(), is_due, &mut problems);
        ProxyStatus {
            drained_through: table.drain(),
            busy: self.targets.busy(now),
            problems,
            floating,
            is_serving: own.is_some() || self.has_connections(),
            verdicts: self.verdicts.clone(),
        }
    }

    /// Hands the counts of responses to the agent.
    pub(crate) fn flush_traffic(&mut self) {
        self.tallies.flush(|name| {
            let group = self.targets.groups().find(|group| group.name == name);
            group.map_or(0, |group| {
                group
                    .backends()
                    .iter()
                    .filter(|one| one.is_routable())
                    .count()
            })
        });
    }

    /// Competes for each balancer's floating address, unless none of its ports could be opened. Returns the addresses that this machine holds.
    fn float(
        &mut self,
        is_ingress: bool,
        retries: bool,
        problems: &mut BTreeMap<String, String>,
    ) -> Vec<u32> {
        let closed: BTreeSet<String> = self
            .sockets
            .problems()
            .map(|(balancer, _)| balancer)
            .filter(|balancer| !self.sockets.has_open(balancer))
            .collect();
        let balancers = self
            .records
            .balancers
            .values()
            .filter(|one| is_ingress && !closed.contains(&one.load_balancer_arn));
        let wanted: BTreeMap<_, _> = balancers
            .filter_map(|one| Some((one.floating_address?, &one.load_balancer_arn)))
            .collect();
        self.floating
            .retain(|address, state| wanted.contains_key(address) && (state.is_ok() || !retries));
        let mut held = Vec::new();
        for (address, balancer) in wanted {
            let state = self.floating.entry(address).or_insert_with(|| {
                let floating = FloatingAddress::open(address).map_err(|error| error.to_string())?;
                Ok((
                    floating.is_held(),
                    AbortOnDropHandle::new(tokio::spawn(floating.run())),
                ))
            });
            if let Ok((_, task)) = state
                && let Some(Ok(Err(error))) = task.now_or_never()
            {
                *state = Err(error.to_string());
            }
            match state {
                Ok((is_held, _)) => {
                    held.extend(is_held.load(Ordering::Relaxed).then_some(address.to_bits()));
                }
                Err(error) => drop(problems.insert(
                    balancer.clone(),
                    format!("cannot hold the floating address: {error}"),
                )),
            }
        }
        held
    }

    fn has_connections(&self) -> bool {
        self.shared.permits.available_permits() < CONNECTIONS_MAX
    }

    /// Leaves new connections, health checks and floating addresses to a successor.
    pub(crate) fn retire(&mut self) {
        self.sockets.retire();
        self.shared.is_retired.store(true, Ordering::Relaxed);
        self.shared.retired.cancel();
    }

    /// Whether it is retired and its last connection has closed.
    pub(crate) fn is_done(&self) -> bool {
        self.shared.retired.is_cancelled() && !self.has_connections()
    }
}

/// Returns whether the map changed.
fn set<T: Clone + PartialEq>(map: &mut BTreeMap<String, T>, key: &str, value: Option<&T>) -> bool {
    let old = match value {
        Some(value) => map.insert(key.to_owned(), value.clone()),
        None => map.remove(key),
    };
    old.as_ref() != value
}
