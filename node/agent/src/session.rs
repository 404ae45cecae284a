//! The conversation with the control plane: find a node, register, listen and speak, and when the node dies, closes or falls
//! silent, go to another. It carries words; what they mean for tasks is the agent's affair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::agent as wire;
use quorate_proto::agent::agent_gateway_client::AgentGatewayClient;
use quorate_proto::agent::from_agent::Body as Say;
use quorate_proto::agent::to_agent::Body as Hear;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};
use tracing::{debug, info, warn};

use crate::addresses::Addresses;
use crate::clock;
use crate::config::AgentError;
use crate::connect::Connect;
use crate::hooks::HookRunner;
use crate::host::Host;
use crate::identity::Identity;
use crate::inspection::Inspection;
use crate::monitor::Contact;
use crate::network::NetworkMember;
use crate::node_client::Pending;
use crate::runtime::{Port, TaskId};

/// Registering is a replicated write: an election may lie in between, more than one should not.
const WELCOME_WAIT: Duration = Duration::from_secs(5);
/// Heartbeats and silence, where a Welcome gives none.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(3);
/// Waiting after a round of nodes that all failed: grows to this, short enough to be back within seconds of a repair.
const BACK_OFF_FIRST: Duration = Duration::from_millis(100);
const BACK_OFF_MOST: Duration = Duration::from_secs(2);
/// The pauses of one round add up to no more than this, however many of the known addresses are dead.
const ROUND_MOST: Duration = Duration::from_secs(6);
/// A conversation shorter than this counts as none, or a node that accepts and closes would be called without a pause.
const BRIEF: Duration = Duration::from_secs(1);
/// A registration this agent gave up may be committed late and supersede the next one; it can linger no longer than this.
const ECHO_OF_ONESELF: Duration = Duration::from_secs(30);
/// What one word of a node may have: a node of the first release sends the full set in one message.
const WORD_BYTES: usize = 64 << 20;
/// Words on their way to the stream: all reports that may be under way, the heartbeats of a silence, and requests.
const OUTBOX: usize = 32;
/// Requests leave this much of the outbox to reports and heartbeats.
const OUTBOX_RESERVED: usize = 16;

/// What the agent hears from its session.
#[derive(Debug)]
pub(crate) enum Heard {
    /// Accepted by a node. `all_ids` are the present instance id and those this agent gave up.
    Welcome {
        session: u64,
        instance_id: String,
        all_ids: Vec<String>,
        is_new: bool,
    },
    FullSet(wire::FullSet),
    Delta(wire::Delta),
    Ack(u64),
    /// The stream ended; nothing said in it will be acknowledged any more.
    Parted,
}

/// A report, and the conversation in which its number means something.
#[derive(Debug)]
pub(crate) struct Numbered {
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
    pub(crate) reports: mpsc::Receiver<Numbered>,
    pub(crate) heard: mpsc::Sender<Heard>,
    /// Set while the runtime does not answer. Every heartbeat carries it.
    pub(crate) runtime_error: watch::Receiver<Option<String>>,
    pub(crate) requests: mpsc::Receiver<Pending>,
    pub(crate) network: Option<Arc<dyn NetworkMember>>,
    /// Tells logs and metrics which node has accepted the agent.
    pub(crate) contact: Option<watch::Sender<Option<Contact>>>,
    pub(crate) hooks: Option<HookRunner>,
    pub(crate) volumes: Option<crate::VolumeRunner>,
    pub(crate) inspection: Arc<Inspection>,
    /// The longest random delay before reconnecting; see [`reconnect_spread`].
    pub(crate) reconnect_spread: Duration,
}

/// What one stream has carried that is not complete yet.
#[derive(Default)]
struct InFlight {
    /// Absent before the node's first heartbeat.
    volume_steps: Option<Vec<wire::VolumeStep>>,
    /// Of the node at the other end.
    raft_cluster_id: String,
    owed: Owed,
    /// The pieces of a full set.
    assignments: Vec<wire::Assignment>,
    /// The pieces of an update of the endpoint table.
    table: wire::TableUpdate,
    /// The last assignment that carried its definition.
    previous: wire::Assignment,
    last_request: u64,
    /// The run that the last heartbeat asked for.
    hook: Option<wire::HookRequest>,
    responses: BTreeMap<u64, oneshot::Sender<wire::Response>>,
}

impl InFlight {
    /// Restores definitions that were sent only once. Receiving assignments is progress, and acknowledgements may be queued after them.
    fn receive(&mut self, assignments: &mut [wire::Assignment]) {
        self.owed.since = Some(Instant::now());
        for assignment in assignments {
            if assignment.repeats_previous {
                assignment.expand(&self.previous);
            } else {
                self.previous = assignment.clone();
            }
        }
    }

    fn register(&mut self, (request, respond): Pending) -> wire::Request {
        self.responses.retain(|_, waiting| !waiting.is_closed());
        self.last_request += 1;
        self.responses.insert(self.last_request, respond);
        wire::Request {
            id: self.last_request,
            ..request
        }
    }
}

/// How a conversation ended.
enum End {
    /// It had been accepted, so the next node is tried without waiting.
    Parted(String),
    /// It came to nothing.
    Failed(String),
    Inactive(String),
    Superseded(String),
    Fatal(AgentError),
}

impl Session {
    /// Talks until told to stop, or until the control plane refuses this agent for good.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), AgentError> {
        let mut failures = 0;
        let mut number = 0;
        let mut abandoned_at: Option<Instant> = None;
        let mut has_waited = false;
        loop {
            let address = self.addresses.current().to_owned();
            number += 1;
            let began = Instant::now();
            let end = tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                end = self.converse(&address, number) => end,
            };
            match end {
                End::Fatal(error) => return Err(error),
                // One echo of a registration given up is forgiven, and no second: then there really is another agent.
                End::Superseded(text) => match abandoned_at.take() {
                    Some(at) if at.elapsed() < ECHO_OF_ONESELF => failures += 1,
                    _ => return Err(AgentError::Superseded(text)),
                },
                End::Inactive(text) => {
                    warn!(%text, "this instance was deregistered; joining as a new one");
                    self.identity.renew()?;
                }
                End::Parted(why) => {
                    info!(node = %address, %why, "left node");
                    failures = if began.elapsed() < BRIEF {
                        failures + 1
                    } else {
                        0
                    };
                    abandoned_at = Some(Instant::now());
                }
                End::Failed(why) => {
                    failures += 1;
                    abandoned_at = Some(Instant::now());
                    if failures == self.addresses.len() {
                        warn!(node = %address, %why, "no node accepts this agent; retrying. --nodes takes peer addresses (port 6571 by default), not API addresses (6570)");
                    }
                    debug!(node = %address, %why, "node did not take this agent");
                }
            }
            // A dropped receiver means that the agent is ending; the token says so in the next turn.
            let _ = self.heard.send(Heard::Parted).await;
            self.addresses.advance();
            // An attempt that a dead node refused at once was no load, and two delays in a row could cost this instance its tasks.
            has_waited = !has_waited || began.elapsed() >= BRIEF;
            let spread = clock::up_to(self.reconnect_spread * u32::from(has_waited));
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = sleep(back_off(failures, self.addresses.len()) + spread) => {}
            }
        }
    }

    /// Takes the members that a node named.
    fn learn(&mut self, nodes: Option<&wire::Nodes>, cluster: &str) {
        let Some(nodes) = nodes.filter(|nodes| !nodes.addresses.is_empty()) else {
            return;
        };
        self.addresses.learn(&nodes.addresses);
        let configured = &self.addresses.configured;
        if let Err(error) = self
            .identity
            .remember(configured, &nodes.addresses, cluster)
        {
            warn!(%error, "where the nodes are is not kept; after a restart this agent asks those in its settings");
        }
    }

    async fn converse(&mut self, address: &str, session: u64) -> End {
        let (say, outbox) = mpsc::channel(OUTBOX);
        let (welcome, mut inbound) = match self.register(address, &say, outbox).await {
            Ok(accepted) => accepted,
            Err(end) => return end,
        };
        if self
            .identity
            .superseded()
            .iter()
            .any(|old| old.cluster_id == welcome.raft_cluster_id)
        {
            return End::Failed("its cluster was replaced by a recovery".to_owned());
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
                address: address.to_owned(),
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
        let first = Heard::Welcome {
            session,
            instance_id,
            all_ids: self.identity.all(),
            is_new,
        };
        if self.heard.send(first).await.is_err() {
            return End::Parted("the agent is ending".to_owned());
        }
        self.listen(session, &welcome, &say, &mut inbound).await
    }

    async fn register(
        &mut self,
        address: &str,
        say: &mpsc::Sender<wire::FromAgent>,
        outbox: mpsc::Receiver<wire::FromAgent>,
    ) -> Result<(wire::Welcome, Streaming<wire::ToAgent>), End> {
        let failed =
            |what: &str, why: &dyn std::fmt::Display| End::Failed(format!("{what}: {why}"));
        let wire = match self.connect.open(address).await {
            Ok(wire) => wire,
            Err(status) if status.code() == Code::PermissionDenied => {
                return Err(End::Fatal(AgentError::Refused(status.message().to_owned())));
            }
            Err(status) => return Err(failed("connect", &status.message())),
        };
        let register = self.registration();
        say.try_send(from_agent(Say::Register(register)))
            .expect("the outbox is new and has room");
        let opened = async {
            let mut inbound = AgentGatewayClient::new(wire)
                .max_decoding_message_size(WORD_BYTES)
                .session(ReceiverStream::new(outbox))
                .await?
                .into_inner();
            let first = inbound.message().await?;
            Ok::<_, Status>((first, inbound))
        };
        let (first, inbound) = match timeout(WELCOME_WAIT, opened).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(status)) => return Err(failed("register", &status.message())),
            Err(_) => {
                let why = format!(
                    "no answer from {address} within {WELCOME_WAIT:?}; check that this is the peer port of a node (6571 by default), not its API port"
                );
                return Err(failed("register", &why));
            }
        };
        match first.and_then(|message| message.body) {
            Some(Hear::Welcome(welcome)) => Ok((welcome, inbound)),
            Some(Hear::Refused(refused)) => Err(refusal(refused)),
            _ => Err(End::Failed(
                "the node did not answer the registration".to_owned(),
            )),
        }
    }

    fn registration(&self) -> wire::Register {
        let own_ports: BTreeSet<Port> = self
            .own_ports
            .borrow()
            .values()
            .flatten()
            .cloned()
            .collect();
        let ports = self.host.dynamic_ports;
        let raft_cluster = self.identity.cluster_of_several(&self.addresses.configured);
        wire::Register {
            cluster: self.host.cluster.clone(),
            instance_id: self.identity.instance_id().to_owned(),
            registration_token: self.identity.registration_token().to_owned(),
            session: clock::unique(),
            resources: self.host.resources(&own_ports),
            attributes: self.host.attributes(),
            tags: Vec::new(),
            version: Some(self.host.version()),
            hostname: self.host.hostname.clone(),
            // Without a wish the choice is the control plane's.
            dynamic_port_first: ports.map_or(0, |range| range.first().into()),
            dynamic_port_last: ports.map_or(0, |range| range.last().into()),
            accepts_pieces: true,
            superseded: self.identity.superseded(),
            network: self.network.as_ref().and_then(|network| network.offer()),
            raft_cluster_id: raft_cluster.unwrap_or_default().to_owned(),
        }
    }

    async fn listen(
        &mut self,
        session: u64,
        welcome: &wire::Welcome,
        say: &mpsc::Sender<wire::FromAgent>,
        inbound: &mut Streaming<wire::ToAgent>,
    ) -> End {
        let mut silence = millis_or(welcome.silence_ms, SILENCE);
        let mut beat = ticks(millis_or(welcome.heartbeat_ms, HEARTBEAT));
        let began = Instant::now();
        let mut heard_at = began;
        let mut stream = InFlight {
            raft_cluster_id: welcome.raft_cluster_id.clone(),
            ..InFlight::default()
        };
        loop {
            let word = tokio::select! {
                message = inbound.message() => match message {
                    Ok(Some(message)) => message,
                    Ok(None) => return End::Parted("it closed the stream".to_owned()),
                    Err(status) => return End::Parted(status.message().to_owned()),
                },
                numbered = self.reports.recv() => {
                    let Some(Numbered { session: of, report }) = numbered else { return End::Parted("the agent is ending".to_owned()) };
                    if of != session {
                        continue;
                    }
                    stream.owed.report(report.seq);
                    if say.try_send(from_agent(Say::Report(report))).is_err() {
                        return End::Parted("it does not take what it is told".to_owned());
                    }
                    continue;
                }
                Some(pending) = self.requests.recv(), if say.capacity() > OUTBOX_RESERVED => {
                    let _ = say.try_send(from_agent(Say::Request(stream.register(pending))));
                    continue;
                }
                _ = beat.tick() => {
                    let _ = say.try_send(from_agent(Say::Heartbeat(self.heartbeat(began, &stream))));
                    if heard_at.elapsed() > silence {
                        return End::Parted("it fell silent".to_owned());
                    }
                    if stream.owed.is_stuck(silence.max(WELCOME_WAIT)) {
                        return End::Parted("it does not commit what it is told".to_owned());
                    }
                    continue;
                }
            };
            heard_at = Instant::now();
            if let Some(Hear::Heartbeat(reply)) = &word.body {
                if reply.heartbeat_ms > 0 {
                    beat = ticks(Duration::from_millis(reply.heartbeat_ms));
                    silence = millis_or(reply.silence_ms, silence);
                    self.reconnect_spread = reconnect_spread(beat.period());
                }
                if reply.expects_volume_step {
                    beat.reset_after(crate::volumes::HEARTBEAT);
                }
            }
            if let Some(end) = self.take(word, &mut stream).await {
                return end;
            }
        }
    }

    fn heartbeat(&self, began: Instant, stream: &InFlight) -> wire::Heartbeat {
        let (network, hook) = (
            self.network.as_ref(),
            self.hooks.as_ref().zip(stream.hook.as_ref()),
        );
        wire::Heartbeat {
            sent_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            runtime_error: self.runtime_error.borrow().clone().unwrap_or_default(),
            check: network.and_then(|network| network.check()),
            proxy: network.and_then(|network| network.proxy_status()),
            hook_report: hook.map(|(hooks, request)| hooks(request)),
            machine: self.inspection.health(),
            volumes: self.inspection.volumes(),
            volume_step_reports: self.run_volume_steps(stream),
            ..wire::Heartbeat::default()
        }
    }

    fn run_volume_steps(&self, stream: &InFlight) -> Vec<wire::VolumeStepReport> {
        self.volumes
            .as_ref()
            .zip(stream.volume_steps.as_ref())
            .map(|(run, steps)| run(steps))
            .unwrap_or_default()
    }

    async fn take(&mut self, word: wire::ToAgent, stream: &mut InFlight) -> Option<End> {
        let heard = match word.body {
            Some(Hear::FullSet(mut set)) => {
                stream.receive(&mut set.assignments);
                stream.assignments.append(&mut set.assignments);
                if set.more {
                    return None;
                }
                set.assignments = std::mem::take(&mut stream.assignments);
                Heard::FullSet(set)
            }
            Some(Hear::Delta(mut delta)) => {
                stream.receive(&mut delta.assignments);
                Heard::Delta(delta)
            }
            Some(Hear::Network(mut update)) => {
                // Acknowledgements may be queued after it, as after assignments.
                stream.owed.since = Some(Instant::now());
                stream.table.replaces |= update.replaces;
                stream.table.entries.append(&mut update.entries);
                if !update.more {
                    let whole = std::mem::take(&mut stream.table);
                    self.network.as_ref()?.receive(whole);
                }
                return None;
            }
            Some(Hear::Response(response)) => {
                let _ = stream.responses.remove(&response.id)?.send(response);
                return None;
            }
            Some(Hear::Ack(ack)) => {
                stream.owed.acknowledge(ack.seq);
                Heard::Ack(ack.seq)
            }
            Some(Hear::Nodes(nodes)) => {
                self.learn(Some(&nodes), &stream.raft_cluster_id);
                return None;
            }
            Some(Hear::Refused(refused)) => return Some(refusal(refused)),
            Some(Hear::Heartbeat(heartbeat)) => {
                stream.hook = heartbeat.hook;
                if stream
                    .volume_steps
                    .as_ref()
                    .is_some_and(|steps| *steps != heartbeat.volume_steps)
                {
                    self.inspection.note_start();
                }
                stream.volume_steps = Some(heartbeat.volume_steps);
                self.run_volume_steps(stream);
                self.inspection.take_orders(heartbeat.volume_orders);
                return None;
            }
            Some(Hear::Welcome(_)) | None => return None,
        };
        self.heard
            .send(heard)
            .await
            .err()
            .map(|_| End::Parted("the agent is ending".to_owned()))
    }
}

/// Acknowledgements that a node owes. One that cannot commit is as good as silent.
#[derive(Default)]
struct Owed {
    reported: u64,
    acknowledged: u64,
    /// When something was acknowledged last, or first owed since nothing was.
    since: Option<Instant>,
}

impl Owed {
    fn report(&mut self, seq: u64) {
        if self.acknowledged == self.reported {
            self.since = Some(Instant::now());
        }
        self.reported = seq;
    }

    fn acknowledge(&mut self, seq: u64) {
        self.acknowledged = seq;
        self.since = Some(Instant::now());
    }

    fn is_stuck(&self, patience: Duration) -> bool {
        let waits = self.acknowledged < self.reported;
        waits && self.since.is_some_and(|since| since.elapsed() > patience)
    }
}

fn from_agent(body: Say) -> wire::FromAgent {
    wire::FromAgent { body: Some(body) }
}

fn refusal(refused: wire::Refused) -> End {
    match refused.code() {
        wire::refused::Code::Retry => End::Failed(refused.message),
        wire::refused::Code::Invalid => End::Fatal(AgentError::Refused(refused.message)),
        wire::refused::Code::Superseded => End::Superseded(refused.message),
        wire::refused::Code::Inactive => End::Inactive(refused.message),
    }
}

fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

fn millis_or(millis: u64, default: Duration) -> Duration {
    if millis == 0 {
        default
    } else {
        Duration::from_millis(millis)
    }
}

/// Nodes ask for slower heartbeats in a larger fleet. There, a dead node's agents would otherwise all arrive at once and time out.
fn reconnect_spread(heartbeat: Duration) -> Duration {
    Duration::from_secs(match heartbeat.as_secs() {
        0 | 1 => 0,
        2 => 4,
        _ => 8,
    })
}

/// No wait while there is a node untried (but never in step with other agents), then longer from round to round.
fn back_off(failures: usize, nodes: usize) -> Duration {
    let rounds = u32::try_from(failures / nodes.max(1)).unwrap_or(u32::MAX);
    let span = BACK_OFF_FIRST.saturating_mul(2_u32.saturating_pow(rounds.min(8)));
    let share = ROUND_MOST / u32::try_from(nodes.max(1)).unwrap_or(u32::MAX);
    clock::jittered(span.min(BACK_OFF_MOST).min(share))
}
