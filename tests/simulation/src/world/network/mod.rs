//! The simulated network, with partitions, delays and message loss. [`calls`] carries unary calls, and [`streams`] carries streaming calls.
//!
//! A *link* is one direction between two places. On a cut link, a unary message is lost. A stream's message waits for the link to
//! heal, as with TCP retransmission. A stream that waits too long breaks, as with unanswered keepalive probes. Only the caller
//! sends probes, and the data that it had already sent still arrives, however late.

mod calls;
mod clients;
mod streams;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Status, TimeoutExpired};
use tower::service_fn;
use tower::util::BoxCloneSyncService;

use super::{Incarnation, Place};
use crate::trace::Trace;

pub use clients::Reached;

/// A transport to one address, in the form that the product's gRPC clients accept.
pub type Wire = BoxCloneSyncService<Request<Body>, Response<Body>, Status>;

/// The longest delay until TCP retransmits after a link heals.
const RETRANSMIT_MAX: Duration = Duration::from_millis(400);
/// The longest retransmission delay on an abandoned connection. TCP keeps doubling its backoff even if the caller has gone.
const ABANDONED_RETRANSMIT_MAX: Duration = Duration::from_secs(30);
/// The range of the keepalive timeout, after which a silent connection between nodes is closed.
const NODE_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(4));
const AGENT_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(80));

/// The delay before a dead process's call fails, which limits the retry rate of its leftover tasks.
const DEAD_CALLER_DELAY: Duration = Duration::from_secs(1);

/// The network's delays and its rates of message loss and duplication.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct NetworkConditions {
    /// The shortest and the longest time a message takes, in microseconds.
    pub delay_us: (u64, u64),
    /// The maximum extra delay between two nodes. It models nodes at different sites, with clients close to each node.
    #[serde(default)]
    pub apart_us: u64,
    /// How many messages in a thousand are delayed by up to `late_ms`.
    pub late_permille: u32,
    /// The maximum extra delay of a late message.
    pub late_ms: u64,
    /// How many unary requests and responses in a thousand are lost. Loss also breaks streams occasionally.
    pub lost_permille: u32,
    /// How many unary requests in a thousand are duplicated.
    pub twice_permille: u32,
}

impl NetworkConditions {
    /// A fast local network without loss.
    #[must_use]
    pub fn fair() -> Self {
        Self {
            delay_us: (100, 1_000),
            apart_us: 0,
            late_permille: 0,
            late_ms: 0,
            lost_permille: 0,
            twice_permille: 0,
        }
    }
}

/// A shared handle to the simulated network.
#[derive(Clone)]
pub struct Network {
    inner: Arc<Mutex<Inner>>,
    /// Changes whenever a link is cut or healed.
    changed: watch::Sender<u64>,
    trace: Trace,
}

struct Inner {
    rng: SmallRng,
    conditions: NetworkConditions,
    /// The cut links, each with the number of faults that cut it.
    cuts: BTreeMap<(Place, Place), u32>,
    /// The slow links, each with its extra delay.
    slow: BTreeMap<(Place, Place), Duration>,
    /// The active firewall rules, one for each fault.
    firewalled: Vec<(Place, Filter)>,
    served: BTreeMap<String, Server>,
}

/// What a firewall drops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Filter {
    /// Connections that the node opens.
    OutgoingConnections,
    /// Appends and snapshots to and from other nodes that are larger than a heartbeat.
    LargeMessages,
}

/// A filter at a node, until this value is dropped.
pub struct Firewall {
    network: Network,
    rule: (Place, Filter),
}

impl Drop for Firewall {
    fn drop(&mut self) {
        let firewalled = &mut self.network.inner.lock().firewalled;
        if let Some(at) = firewalled.iter().position(|rule| *rule == self.rule) {
            firewalled.remove(at);
        }
    }
}

/// The server that listens at an address.
#[derive(Clone)]
struct Server {
    incarnation: Incarnation,
    routes: Routes,
}

/// Whether a unary message arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Arrived,
    Lost,
}

impl Network {
    /// Creates a network with the given conditions.
    #[must_use]
    pub fn new(seed: u64, conditions: NetworkConditions, trace: Trace) -> Self {
        let inner = Inner {
            rng: SmallRng::seed_from_u64(seed),
            conditions,
            cuts: BTreeMap::new(),
            slow: BTreeMap::new(),
            firewalled: Vec::new(),
            served: BTreeMap::new(),
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
            changed: watch::Sender::new(0),
            trace,
        }
    }

    /// Serves `routes` at `address` until the incarnation ends.
    pub fn serve(&self, address: &str, incarnation: &Incarnation, routes: Routes) {
        let served = Server {
            incarnation: incarnation.clone(),
            routes,
        };
        self.inner.lock().served.insert(address.to_owned(), served);
    }

    /// Removes the server at `address`, if it belongs to this incarnation.
    pub fn stop_serving(&self, address: &str, incarnation: &Incarnation) {
        let mut inner = self.inner.lock();
        if inner
            .served
            .get(address)
            .is_some_and(|served| served.incarnation.number == incarnation.number)
        {
            inner.served.remove(address);
        }
    }

    /// Creates a transport from a process to `address`, without connecting first.
    #[must_use]
    pub fn wire(&self, from: &Incarnation, address: &str) -> Wire {
        let (network, from, address) = (self.clone(), from.clone(), address.to_owned());
        BoxCloneSyncService::new(service_fn(move |request| {
            network
                .clone()
                .carry(from.clone(), address.clone(), request)
        }))
    }

    /// Like [`Self::wire`], but performs a handshake first. Waits for as long as the link is cut.
    ///
    /// # Errors
    /// Fails if no server listens at `address`.
    pub async fn connect(&self, from: &Incarnation, address: &str) -> Result<Wire, Status> {
        let (here, there) = (from.place, Self::place(address)?);
        sleep(self.delay(here, there)).await;
        self.opened(here, there).await;
        let is_there = self.server(address).is_some();
        sleep(self.delay(there, here)).await;
        self.opened(there, here).await;
        if is_there {
            Ok(self.wire(from, address))
        } else {
            Err(Status::unavailable("connection refused"))
        }
    }

    /// Changes the network conditions.
    pub fn set_conditions(&self, conditions: NetworkConditions) {
        self.inner.lock().conditions = conditions;
    }

    /// Cuts a link in one direction. Cuts are counted, so that faults can overlap.
    pub fn cut(&self, from: Place, to: Place) {
        *self.inner.lock().cuts.entry((from, to)).or_default() += 1;
        self.changed.send_modify(|count| *count += 1);
    }

    /// Undoes one cut of a link.
    pub fn heal(&self, from: Place, to: Place) {
        {
            let mut inner = self.inner.lock();
            if let Some(cuts) = inner.cuts.get_mut(&(from, to)) {
                *cuts -= 1;
                if *cuts == 0 {
                    inner.cuts.remove(&(from, to));
                }
            }
        }
        self.changed.send_modify(|count| *count += 1);
    }

    /// Sets the extra delay of a link in one direction. Zero removes the delay.
    pub fn slow(&self, from: Place, to: Place, by: Duration) {
        let mut inner = self.inner.lock();
        if by.is_zero() {
            inner.slow.remove(&(from, to));
        } else {
            inner.slow.insert((from, to), by);
        }
    }

    /// Puts a filter at `node`.
    #[must_use]
    pub fn firewall(&self, node: Place, filter: Filter) -> Firewall {
        let (network, rule) = (self.clone(), (node, filter));
        self.inner.lock().firewalled.push(rule);
        Firewall { network, rule }
    }

    /// The current network conditions.
    #[must_use]
    pub fn conditions(&self) -> NetworkConditions {
        self.inner.lock().conditions.clone()
    }

    /// Whether no fault affects the link.
    #[must_use]
    pub fn is_healthy(&self, from: Place, to: Place) -> bool {
        let is_slow = self.inner.lock().slow.contains_key(&(from, to));
        self.is_open(from, to)
            && !is_slow
            && !self.is_firewalled(from)
            && !self.drops_large(from, to)
    }

    fn is_firewalled(&self, from: Place) -> bool {
        self.inner
            .lock()
            .firewalled
            .contains(&(from, Filter::OutgoingConnections))
    }

    fn drops_large(&self, from: Place, to: Place) -> bool {
        let firewalled = &self.inner.lock().firewalled;
        let drops = |node| firewalled.contains(&(node, Filter::LargeMessages));
        matches!((from, to), (Place::Node(_), Place::Node(_))) && (drops(from) || drops(to))
    }

    async fn carry(
        self,
        from: Incarnation,
        address: String,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let time_limit = calls::time_limit(request.headers());
        let method = calls::method(&request);
        let carried = async {
            if streams::is_stream(&method) {
                self.open_stream(&from, &address, &method, request).await
            } else {
                self.unary_call(&from, &address, &method, request).await
            }
        };
        let answered = async {
            match time_limit {
                Some(time_limit) => timeout(time_limit, carried)
                    .await
                    .unwrap_or_else(|_| Err(Status::cancelled(TimeoutExpired(()).to_string()))),
                None => carried.await,
            }
        };
        tokio::select! {
            biased;
            () = from.over() => {
                // The caller's process is dead. Fail slowly, so that its leftover tasks do not retry in a busy loop.
                sleep(DEAD_CALLER_DELAY).await;
                Err(Status::unavailable("this process is no more"))
            }
            answer = answered => answer,
        }
    }

    /// The live server at an address, if any.
    fn server(&self, address: &str) -> Option<Server> {
        let served = self.inner.lock().served.get(address).cloned();
        served.filter(|served| !served.incarnation.is_over())
    }

    /// Resolves an address, whether or not a server listens there. For example, `n2:6571` is node 2.
    fn place(address: &str) -> Result<Place, Status> {
        let node = address
            .strip_prefix('n')
            .and_then(|rest| rest.split(':').next())
            .and_then(|digits| digits.parse().ok());
        node.map(Place::Node)
            .ok_or_else(|| Status::unavailable(format!("{address:?} is no place")))
    }

    fn is_open(&self, from: Place, to: Place) -> bool {
        !self.inner.lock().cuts.contains_key(&(from, to))
    }

    /// Waits until a link is not cut.
    async fn opened(&self, from: Place, to: Place) {
        let mut changed = self.changed.subscribe();
        while !self.is_open(from, to) {
            // The sender lives as long as the network.
            let _ = changed.changed().await;
        }
    }

    fn draw<T>(&self, draw: impl FnOnce(&mut SmallRng, &NetworkConditions) -> T) -> T {
        let Inner {
            rng, conditions, ..
        } = &mut *self.inner.lock();
        draw(rng, conditions)
    }

    /// How long the next message takes.
    fn delay(&self, from: Place, to: Place) -> Duration {
        let inner = &mut *self.inner.lock();
        let (shortest, longest) = inner.conditions.delay_us;
        let mut delay = Duration::from_micros(inner.rng.random_range(shortest..=longest));
        let apart = inner.conditions.apart_us;
        if apart > 0 && matches!((from, to), (Place::Node(_), Place::Node(_))) {
            delay += Duration::from_micros(inner.rng.random_range(apart / 2..=apart));
        }
        if inner.rng.random_range(0..1000) < inner.conditions.late_permille {
            delay += Duration::from_millis(inner.rng.random_range(0..=inner.conditions.late_ms));
        }
        delay + inner.slow.get(&(from, to)).copied().unwrap_or_default()
    }

    /// Waits for the transit time of one unary message, and returns whether it arrived.
    async fn transmit(&self, from: Place, to: Place) -> Delivery {
        let is_lost =
            self.draw(|rng, conditions| rng.random_range(0..1000) < conditions.lost_permille);
        sleep(self.delay(from, to)).await;
        if is_lost || !self.is_open(from, to) {
            Delivery::Lost
        } else {
            Delivery::Arrived
        }
    }

    /// Picks the time after which a silent connection is closed.
    fn silence(&self, one: Place, other: Place) -> Duration {
        let is_agent = matches!(one, Place::Host(_)) || matches!(other, Place::Host(_));
        let (shortest, longest) = if is_agent {
            AGENT_KEEPALIVE
        } else {
            NODE_KEEPALIVE
        };
        self.draw(|rng, _| rng.random_range(shortest..=longest))
    }

    /// Fails a call after the keepalive timeout.
    async fn time_out<T>(&self, one: Place, other: Place) -> Result<T, Status> {
        sleep(self.silence(one, other)).await;
        Err(Status::unavailable("the connection went silent"))
    }
}
