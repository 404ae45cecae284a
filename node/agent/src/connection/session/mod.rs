//! The agent's session with the control plane. It finds a node, registers and exchanges messages. When the node fails, closes the
//! stream or stops responding, it moves to another node. Messages about tasks are passed on to the agent's loop.
//!
//! A *duplicate* is an agent whose identity belongs to another agent, usually because its machine was cloned.

mod dialer;
mod host_paths;
mod stream;
mod timing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::agent::agent_gateway_client::AgentGatewayClient;
use quorate_proto::agent::from_agent::Body as Outbound;
use quorate_proto::agent::to_agent::Body as Inbound;
use quorate_proto::{REMOVED_FROM_CLUSTER, REMOVED_INSTANCE, agent as wire};
use quorate_resources::backoff::Backoff;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use tracing::{debug, error, info, warn};

use self::dialer::{Dialer, Opened};
use crate::clock;
use crate::config::AgentError;
use crate::connection::addresses::Addresses;
use crate::connection::channel::Connect;
use crate::connection::identity::{Duplicate, Identity};
use crate::connection::task_requests::Pending;
use crate::machine::hooks::HookRunner;
use crate::machine::host::{ADDRESS, Host, NETWORK_PROBLEM};
use crate::machine::inspection::Inspection;
use crate::machine::own_address::OwnAddress;
use crate::monitor::Contact;
use crate::network::NetworkMember;
use crate::runtime::{Port, TaskId};
use crate::tasks::stored::Stored;

/// The advice for the operator of a duplicate agent. `quorate doctor` prints it too.
pub(crate) const DUPLICATE_ADVICE: &str = "to join as a new machine, run `quorate token create` with an administrator's key, and run the printed line on this machine";
/// The pause before a contested claim is tried again.
const CONTESTED_PAUSE: Duration = Duration::from_secs(1);
/// How often a duplicate contacts a node, so that `status` shows it.
const DUPLICATE_PAUSE: Duration = Duration::from_secs(10);
/// The timeout for a registration. It is a replicated write, so this allows for one election.
const WELCOME_WAIT: Duration = Duration::from_secs(5);
/// The default heartbeat interval and silence timeout, used if the node's `Welcome` has none.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(3);
/// The backoff after all nodes have failed. Its cap lets the agent reconnect within seconds of a repair.
const BACKOFF: Backoff = Backoff::new(100, 2_000);
/// The pauses of one round add up to no more than this, however many of the known addresses are dead.
const ROUND_MAX: Duration = Duration::from_secs(6);
/// A shorter session counts as a failure. Otherwise a node that accepts and closes at once would be retried without backoff.
const SESSION_MIN: Duration = Duration::from_secs(1);
/// How long after this agent has abandoned a registration it may still be committed, and supersede the agent's next registration.
const LATE_COMMIT_WINDOW: Duration = Duration::from_secs(30);
/// The size limit for a message from a node.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Capacity of the outgoing queue: all reports in flight, the heartbeats of one silence timeout, and requests.
const OUTBOX: usize = 32;
/// Requests leave this much of the outbox to reports and heartbeats.
const OUTBOX_RESERVED: usize = 16;

/// An event that the session passes to the agent's loop.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// A node has accepted the registration. `all_ids` holds the current and the former instance ids.
    Welcome {
        session: u64,
        instance_id: String,
        all_ids: Vec<String>,
        is_new: bool,
    },
    FullSet(wire::FullSet),
    Delta(wire::Delta),
    Ack(u64),
    /// A leader is there, and has yet to decide whether this agent is a clone.
    Contested,
    /// The instance belongs to another agent.
    Duplicate(Duplicate),
    /// The stream has ended. Its outstanding reports will not be acknowledged.
    Disconnected,
}

/// A report, with the number of the session in which its sequence number is valid.
#[derive(Debug)]
pub(crate) struct SessionReport {
    pub(crate) session: u64,
    pub(crate) report: wire::Report,
}

/// Finds nodes and talks to one at a time.
pub(crate) struct Session {
    pub(crate) host: Host,
    pub(crate) identity: Identity,
    pub(crate) addresses: Addresses,
    pub(crate) connect: Connect,
    /// Ports held by containers of this agent, task by task. They are not to be registered as taken by others.
    pub(crate) own_ports: watch::Receiver<BTreeMap<TaskId, Vec<Port>>>,
    pub(crate) reports: mpsc::Receiver<SessionReport>,
    pub(crate) events: mpsc::Sender<SessionEvent>,
    /// Set while the runtime does not answer. Every heartbeat carries it.
    pub(crate) runtime_error: watch::Receiver<Option<String>>,
    pub(crate) requests: mpsc::Receiver<Pending>,
    pub(crate) network: Option<Arc<dyn NetworkMember>>,
    /// Tells logs and metrics which node has accepted the agent.
    pub(crate) contact: Option<watch::Sender<Option<Contact>>>,
    pub(crate) hooks: Option<HookRunner>,
    pub(crate) volumes: Option<crate::VolumeRunner>,
    pub(crate) pulls: crate::images::pulls::PullRunner,
    pub(crate) faults: Option<crate::faults::Faults>,
    pub(crate) inspection: Arc<Inspection>,
    /// The longest random delay before reconnecting; see [`reconnect_spread`].
    pub(crate) reconnect_spread: Duration,
    pub(crate) stored: Arc<Stored>,
    pub(crate) own_address: OwnAddress,
    /// The Docker engine is on another machine, so a clone of this machine uses the same engine.
    pub(crate) has_remote_engine: bool,
    /// The agent has joined with a token, so TLS verifies that a node belongs to its cluster.
    pub(crate) has_key: bool,
}

/// Why a session ended.
enum End {
    /// The stream ended after the node had accepted the agent, so the next node is tried without waiting.
    Disconnected(String),
    /// The registration failed.
    Failed(String),
    /// The node stopped responding, and this replacement connection is ready.
    Moved(Opened),
    Contested(String),
    Duplicate(wire::Refused),
    Inactive(String),
    Superseded(String),
    Fatal(AgentError),
}

impl Session {
    /// Runs until `shutdown`, or until the control plane permanently rejects this agent.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), AgentError> {
        let sessions = async {
            let duplicate = match self.identity.duplicate() {
                Some(known) => known,
                None => self.run_sessions().await?,
            };
            self.stand_by(duplicate).await
        };
        shutdown
            .run_until_cancelled(Box::pin(sessions))
            .await
            .unwrap_or(Ok(()))
    }

    /// Runs one session after another. Returns if this agent turns out to be a duplicate.
    async fn run_sessions(&mut self) -> Result<Duplicate, AgentError> {
        let mut failures = 0;
        let mut number = 0;
        let mut abandoned_at: Option<Instant> = None;
        let mut has_waited = false;
        let mut next = None;
        loop {
            let opened = match next.take() {
                Some(opened) => opened,
                None => self
                    .dialer()
                    .dial()
                    .await
                    .map_err(|status| self.denied(&status))?,
            };
            let address = opened.address.clone();
            self.addresses.select(&address);
            number += 1;
            let began = Instant::now();
            let end = self.run_session(opened, number).await;
            // A dropped receiver means that the agent is shutting down.
            let _ = self.events.send(SessionEvent::Disconnected).await;
            // The agent's own abandoned registration may supersede it once. A second time means that another agent exists.
            let may_be_own_registration =
                abandoned_at.is_some_and(|at| at.elapsed() < LATE_COMMIT_WINDOW);
            abandoned_at = (!matches!(end, End::Superseded(_))).then(Instant::now);
            match end {
                End::Fatal(error) => return Err(error),
                End::Duplicate(refused) => return Ok(self.become_duplicate(&refused)),

                End::Superseded(_) if may_be_own_registration => failures += 1,
                End::Superseded(text) => return Err(AgentError::Superseded(text)),
                End::Contested(why) => {
                    info!(%why, "waiting to register");
                    let _ = self.events.send(SessionEvent::Contested).await;
                    sleep(CONTESTED_PAUSE).await;
                    continue;
                }
                End::Moved(opened) => {
                    info!(node = %address, why = "the node stopped responding", "disconnected from the node");
                    next = Some(opened);
                    failures = 0;
                    continue;
                }
                End::Inactive(text) => {
                    warn!(%text, "this instance was deregistered");
                    self.identity.renew()?;
                }
                End::Disconnected(why) => {
                    info!(node = %address, %why, "disconnected from the node");
                    failures = if began.elapsed() < SESSION_MIN {
                        failures + 1
                    } else {
                        0
                    };
                }
                End::Failed(why) => {
                    failures += 1;
                    if failures == self.addresses.len() {
                        warn_no_node(&address, &why);
                    }
                    debug!(node = %address, %why, "the node did not accept this agent");
                }
            }
            self.addresses.advance();
            // Skip a second random delay after a quick refusal. It caused no load, and two delays could make this instance lose its tasks.
            has_waited = !has_waited || began.elapsed() >= SESSION_MIN;
            let spread = clock::up_to(self.reconnect_spread * u32::from(has_waited));
            sleep(back_off(failures, self.addresses.len()) + spread).await;
        }
    }

    fn become_duplicate(&mut self, refused: &wire::Refused) -> Duplicate {
        warn!(why = refused.message, "the nodes refuse this agent");
        let duplicate = if refused.shares_machine || self.has_remote_engine {
            Duplicate::OnSameEngine
        } else {
            Duplicate::OnOwnMachine
        };
        self.identity.note_duplicate(duplicate);
        duplicate
    }

    /// Runs nothing, and keeps calling the nodes so that `status` shows the duplicate.
    async fn stand_by(&mut self, duplicate: Duplicate) -> Result<(), AgentError> {
        error!(
            instance = self.identity.instance_id(),
            "another agent has this identity, as after cloning a machine, so this agent runs nothing; {DUPLICATE_ADVICE}"
        );
        let _ = self.events.send(SessionEvent::Duplicate(duplicate)).await;
        if duplicate == Duplicate::OnOwnMachine {
            self.leave_network();
        }
        self.contact
            .iter()
            .for_each(|it| drop(it.send_replace(None)));
        loop {
            if let Ok(opened) = self.dialer().dial().await {
                let (sender, outbox) = mpsc::channel(OUTBOX);
                let _ = self.register(opened, &sender, outbox).await;
            }
            self.addresses.advance();
            sleep(DUPLICATE_PAUSE).await;
        }
    }

    /// Drops the endpoint table, which ends DNS and the load balancers on this machine.
    fn leave_network(&self) {
        self.network.iter().for_each(|it| it.registered("", false));
    }

    /// Converts a node's rejection into an error. It counts as a removal only if it names the current instance, because a
    /// restored cluster may associate this agent's key with an old instance that was removed.
    fn denied(&self, status: &Status) -> AgentError {
        let text = status.message().to_owned();
        if self
            .identity
            .all()
            .first()
            .is_some_and(|id| is_removal(status, &id.to_string()))
        {
            self.leave_network();
            return AgentError::Removed(text);
        }
        AgentError::Refused(text)
    }

    fn dialer(&self) -> Dialer {
        Dialer {
            connect: self.connect.clone(),
            addresses: self.addresses.in_order().into(),
            local_node: self
                .identity
                .local_node_port()
                .filter(|_| self.has_key)
                .map(|port| format!("127.0.0.1:{port}")),
            spread: self.reconnect_spread,
        }
    }

    /// Returns whether the machine's address has changed.
    fn refresh_address(&mut self) -> bool {
        self.own_address
            .refresh(&mut self.host, &self.addresses.in_order())
    }

    /// Records the member addresses that a node has sent.
    fn learn(&mut self, nodes: Option<&wire::Nodes>, cluster: &str) {
        let Some(nodes) = nodes.filter(|nodes| !nodes.addresses.is_empty()) else {
            return;
        };
        self.addresses.learn(&nodes.addresses);
        let is_here = |node: &SocketAddr| {
            !node.ip().is_loopback()
                && self.host.attributes.get(ADDRESS) == Some(&node.ip().to_string())
        };
        if let Some(node) = nodes
            .addresses
            .iter()
            .filter_map(|it| it.parse().ok())
            .find(is_here)
        {
            self.identity.note_local_node(node.port());
        }
        let configured = &self.addresses.configured;
        if let Err(error) = self
            .identity
            .remember(configured, &nodes.addresses, cluster)
        {
            warn!(%error, "cannot store the nodes' addresses; after a restart this agent will use the addresses in its settings");
        }
    }

    async fn run_session(&mut self, opened: Opened, session: u64) -> End {
        let address = opened.address.clone();
        let round_trip = opened.round_trip();
        let (sender, outbox) = mpsc::channel(OUTBOX);
        let (welcome, mut inbound) = match self.register(opened, &sender, outbox).await {
            Ok(accepted) => accepted,
            Err(end) => return end,
        };
        if self
            .identity
            .superseded()
            .iter()
            .any(|old| old.cluster_id == welcome.raft_cluster_id)
        {
            return End::Failed("the node's cluster was replaced by a recovery".to_owned());
        }
        let stored = self.identity.note_superseded(&welcome.superseded);
        let is_new = match stored.and_then(|()| self.identity.take(&welcome.instance_id)) {
            Ok(is_new) => is_new,
            Err(error) => return End::Fatal(error),
        };
        info!(node = %address, instance = %welcome.instance_id, incarnation = welcome.incarnation, "registered");
        self.reconnect_spread = reconnect_spread(millis_or(welcome.heartbeat_ms, HEARTBEAT));
        self.learn(welcome.nodes.as_ref(), &welcome.raft_cluster_id);
        if let Some(contact) = &self.contact {
            contact.send_replace(Some(Contact {
                address,
                token: self.identity.registration_token().to_owned(),
            }));
        }
        if let Some(network) = &self.network {
            if !welcome.network_problem.is_empty() {
                warn!(
                    problem = welcome.network_problem,
                    "new tasks get no addresses on this instance"
                );
            }
            network.registered(
                &welcome.instance_id,
                welcome.has_network || welcome.has_table,
            );
        }
        if welcome.volume_orders.is_some() {
            self.inspection.take_orders(welcome.volume_orders.clone());
        }
        let instance_id = welcome.instance_id.clone();
        let first = SessionEvent::Welcome {
            session,
            instance_id,
            all_ids: self.identity.all(),
            is_new,
        };
        if self.events.send(first).await.is_err() {
            return End::Disconnected("the agent is shutting down".to_owned());
        }
        self.stored.set_cluster_time_ms(welcome.cluster_time_ms);
        self.listen(session, &welcome, round_trip, &sender, &mut inbound)
            .await
    }

    async fn register(
        &mut self,
        opened: Opened,
        sender: &mpsc::Sender<wire::FromAgent>,
        outbox: mpsc::Receiver<wire::FromAgent>,
    ) -> Result<(wire::Welcome, Streaming<wire::ToAgent>), End> {
        let failed =
            |what: &str, why: &dyn std::fmt::Display| End::Failed(format!("{what}: {why}"));
        let register = self
            .registration(opened.round_trip())
            .map_err(|why| failed("task-network is required", &why))?;
        let limit = WELCOME_WAIT + 4 * opened.round_trip();
        let Opened { address, wire, .. } = opened;
        sender
            .try_send(from_agent(Outbound::Register(register)))
            .expect("the outbox is new and has room");
        let opened = async {
            let mut inbound = AgentGatewayClient::new(wire)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .session(ReceiverStream::new(outbox))
                .await?
                .into_inner();
            let first = inbound.message().await?;
            Ok::<_, Status>((first, inbound))
        };
        let (first, inbound) = match timeout(limit, opened).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(status)) => return Err(failed("cannot register", &status.message())),
            Err(_) => {
                let why = format!(
                    "no answer from {address} within {limit:.0?}; check that this is the peer port of a node (6571 by default), not its API port"
                );
                return Err(failed("cannot register", &why));
            }
        };
        match first.and_then(|message| message.body) {
            Some(Inbound::Welcome(welcome)) => Ok((welcome, inbound)),
            Some(Inbound::Refused(refused)) => Err(refusal(refused)),
            _ => Err(End::Failed(
                "the node did not answer the registration".to_owned(),
            )),
        }
    }

    /// Builds the registration. Fails if the task network is required and the machine has no address for it yet.
    fn registration(&mut self, round_trip: Duration) -> Result<wire::Register, &'static str> {
        self.refresh_address();
        let mut attributes = self.host.attributes();
        let mut network = self.network.as_ref().and_then(|network| network.offer());
        match network
            .as_mut()
            .zip(self.own_address.for_task_network(&self.host))
        {
            Some((offer, Ok(address))) => offer.host = address.into(),
            Some((offer, Err(why))) if offer.is_required => return Err(why),
            Some((_, Err(why))) => {
                network = None;
                attributes.push(wire::Attribute {
                    name: NETWORK_PROBLEM.to_owned(),
                    value: why.to_owned(),
                });
            }
            None => {}
        }
        let claim = self
            .identity
            .claim(self.host.attributes.get(ADDRESS).map_or("", String::as_str));
        let own_ports: BTreeSet<Port> = self
            .own_ports
            .borrow()
            .values()
            .flatten()
            .cloned()
            .collect();
        let ports = self.host.dynamic_ports;
        let raft_cluster = self.identity.cluster_of_several(&self.addresses.configured);
        Ok(wire::Register {
            claim: claim.map(|it| wire::Claim {
                disk_time_ms: self.stored.cluster_time_ms(),
                ..it
            }),
            round_trip_ms: as_ms(round_trip),
            cluster: self.host.cluster.clone(),
            instance_id: self.identity.instance_id().to_owned(),
            registration_token: self.identity.registration_token().to_owned(),
            session: clock::unique(),
            resources: self.host.resources(&own_ports),
            attributes,
            tags: Vec::new(),
            version: Some(self.host.version()),
            hostname: self.host.hostname.clone(),
            // Zero lets the control plane choose the range.
            dynamic_port_first: ports.map_or(0, |range| range.first().into()),
            dynamic_port_last: ports.map_or(0, |range| range.last().into()),
            accepts_pieces: true,
            superseded: self.identity.superseded(),
            removals: self.identity.removals(),
            network,
            raft_cluster_id: raft_cluster.unwrap_or_default().to_owned(),
        })
    }
}

fn from_agent(body: Outbound) -> wire::FromAgent {
    wire::FromAgent { body: Some(body) }
}

fn refusal(refused: wire::Refused) -> End {
    match refused.code() {
        wire::refused::Code::Contested => End::Contested(refused.message),
        wire::refused::Code::Duplicate => End::Duplicate(refused),
        wire::refused::Code::Retry => End::Failed(refused.message),
        wire::refused::Code::Invalid => End::Fatal(AgentError::Refused(refused.message)),
        wire::refused::Code::Superseded => End::Superseded(refused.message),
        wire::refused::Code::Inactive => End::Inactive(refused.message),
    }
}

fn warn_no_node(node: &str, why: &str) {
    warn!(%node, "no node accepts this agent; retrying. The last error was: {why}. If the nodes are running, check that the setting `nodes` has a current peer address (port 6571 by default), and not an API address (6570)");
}

fn as_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn millis_or(millis: u64, default: Duration) -> Duration {
    if millis == 0 {
        default
    } else {
        Duration::from_millis(millis)
    }
}

/// The maximum random reconnect delay, which keeps a dead node's agents from all arriving at once and timing out. The heartbeat
/// interval stands in for the fleet size, because nodes ask for slower heartbeats in a larger fleet.
fn reconnect_spread(heartbeat: Duration) -> Duration {
    Duration::from_secs(match heartbeat.as_secs() {
        0 | 1 => 0,
        2 => 4,
        _ => 8,
    })
}

/// The jittered pause before the next attempt. It is minimal until every node has been tried, and then grows with each round.
fn back_off(failures: usize, nodes: usize) -> Duration {
    let span = BACKOFF.pause((failures / nodes.max(1)) as u64);
    let share = ROUND_MAX / u32::try_from(nodes.max(1)).unwrap_or(u32::MAX);
    clock::jittered(span.min(share))
}

/// Whether a node's refusal says that `instance` was removed from the cluster.
fn is_removal(status: &Status, instance: &str) -> bool {
    match status.metadata().get(REMOVED_INSTANCE) {
        Some(removed) => removed == instance,
        // A node of the previous release sends only the text.
        None => status
            .message()
            .contains(&format!("{instance} {REMOVED_FROM_CLUSTER}")),
    }
}
