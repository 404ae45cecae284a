//! A registered agent's session. The node first sends the full set of assignments, and then only changes. It commits the agent's
//! reports to the Raft log, and then acknowledges them.

mod heartbeat;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use futures::stream::{FuturesUnordered, StreamExt as _};

use quorate_resources::sites::METERED_ATTRIBUTE;

use quorate_core::ids::TaskId;
use quorate_core::network::PROBLEM_ATTRIBUTE;
use quorate_core::{Command, IdGenerator, Item, Rejection, State};
use quorate_proto::agent::{
    Ack, Challenge, FromAgent, Heartbeat, Nodes, Report, Request, Response, TableUpdate, Welcome,
    from_agent,
};
use quorate_raft::ProposeError;
use tokio::time::{Duration, Instant, sleep, sleep_until, timeout};
use tonic::{Status, Streaming};

use super::delta::{Sent, SessionStatus, delta, delta_of, session_status};
use super::endpoints::Subscription;
use super::enrol::Enrolled;
use super::messages::{Message, SILENCE, as_ms, line_allowance, nodes};
use super::network::{DelayedStops, full_set_delay};
use super::report_queue::{ReportCommitError, Reports, commit};
use super::roster::{PendingChanges, RosterEntry};
use super::submit::item;
use super::{Dispatcher, assignment, claims, machine, requests};
use crate::{entropy, heartbeats};

/// The ordered messages to one agent.
pub(super) type Outbox = tokio::sync::mpsc::Sender<Result<quorate_proto::agent::ToAgent, Status>>;

/// The most tasks in one command. Each task's report is bounded, so a command stays far below the size limit of a proposal.
const TASKS_PER_COMMAND: usize = 25;
/// Requests of one agent that are handled at once. Further ones get a retry response.
const REQUESTS_MAX: usize = 256;

/// Why a session ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndReason {
    #[error("this node is shutting down")]
    ShuttingDown,
    #[error("the agent closed the stream")]
    StreamClosed,
    #[error("the agent stopped sending heartbeats")]
    Silent,
    #[error("the agent does not read its messages")]
    Stuck,
    #[error("a newer session of this container instance exists")]
    Superseded,
    #[error("this container instance was deregistered")]
    Gone,
    #[error("the cluster has marked this agent as disconnected, so the agent registers again")]
    Lapsed,
    #[error("the task network was encrypted, so the agent registers again")]
    Encrypted,
    #[error("a report could not be committed: {0}")]
    Uncommitted(ProposeError),
    #[error("too many reports wait to be committed")]
    Backlog,
    #[error("{0}")]
    Invalid(String),
}

/// One registered agent's stream.
pub(super) struct Session {
    dispatcher: Arc<Dispatcher>,
    me: Enrolled,
    outbox: Outbox,
    roster_entry: RosterEntry,
    sent: Sent,
    nodes: Nodes,
    reports: Reports,
    /// Generates the request ids under which reports are proposed.
    mint: IdGenerator,
    /// When the agent last showed that it is alive, by sending a message or by reading from a full outbox.
    last_seen_at: Instant,
    /// The heartbeat interval that was sent to the agent.
    heartbeat: Duration,
    responses: FuturesUnordered<BoxFuture<'static, Response>>,
    /// The heartbeat's report that is being committed: the machine's health, its volumes, or a network check.
    health_update: Fuse<BoxFuture<'static, ()>>,
    /// Set if the instance is on the task network.
    endpoints: Option<Subscription>,
    delayed_stops: DelayedStops,
}

impl Session {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, me: Enrolled, outbox: Outbox) -> Self {
        let roster_entry = dispatcher.roster.enter(me.instance);
        Self {
            dispatcher,
            me,
            outbox,
            roster_entry,
            sent: Sent::default(),
            nodes: Nodes::default(),
            reports: Reports::default(),
            mint: entropy::mint(),
            last_seen_at: Instant::now(),
            heartbeat: heartbeats::SHORTEST,
            responses: FuturesUnordered::new(),
            health_update: Fuse::terminated(),
            endpoints: None,
            delayed_stops: DelayedStops::default(),
        }
    }

    /// Runs the session, and returns why it ended.
    pub(super) async fn run(mut self, inbound: &mut Streaming<FromAgent>) -> EndReason {
        self.dispatcher.consensus.hear(&self.me.instance);
        match self.serve(inbound).await {
            Err(ending) => ending,
            Ok(never) => match never {},
        }
    }

    async fn serve(&mut self, inbound: &mut Streaming<FromAgent>) -> Result<!, EndReason> {
        self.welcome().await?;
        if let Some(updates) = next_updates(&mut self.endpoints).await {
            self.send_updates(updates).await?;
        }
        self.send_full_set().await?;
        // The futures that end a session are created once, not for every message.
        let (dispatcher, outbox) = (Arc::clone(&self.dispatcher), self.outbox.clone());
        let mut shutdown = pin!(dispatcher.stop.cancelled());
        let mut closed = pin!(outbox.closed());
        let mut silence = pin!(sleep_until(
            self.next_check(self.last_seen_at + self.silence())
        ));
        loop {
            tokio::select! {
                () = &mut shutdown => return Err(EndReason::ShuttingDown),
                () = &mut closed => return Err(EndReason::StreamClosed),
                () = &mut silence => {
                    silence.as_mut().reset(self.check_silence()?);
                }
                message = inbound.message() => {
                    self.handle_message(message).await?;
                }
                pending_changes = self.roster_entry.pending_changes() => self.send_changes(pending_changes).await?,
                Some(updates) = next_updates(&mut self.endpoints) => self.send_updates(updates).await?,
                Some(tasks) = self.delayed_stops.due() => self.send_tasks(&dispatcher.consensus.state(), &tasks).await?,
                committed = &mut self.reports.committing => self.committed(committed).await?,
                Some(response) = self.responses.next() => self.send(response).await?,
                () = &mut self.health_update => {}
            }
        }
    }

    async fn welcome(&mut self) -> Result<(), EndReason> {
        let state = self.dispatcher.consensus.state();
        self.subscribe(&state);
        self.nodes = nodes(&state);
        self.heartbeat = self.dispatcher.heartbeat.update(&state);
        let instance = state.instance(&self.me.instance);
        if instance.is_some_and(|one| one.attributes.contains_key(METERED_ATTRIBUTE)) {
            self.heartbeat = heartbeats::METERED;
        }
        let network = instance.and_then(|one| one.network.as_ref());
        let (arn_scope, me) = (&self.dispatcher.arn_scope, &self.me);
        let welcome = Welcome {
            instance_id: me.instance.to_string(),
            instance_arn: arn_scope.instance(&me.cluster, me.instance),
            cluster_arn: arn_scope.cluster(&me.cluster),
            incarnation: me.incarnation,
            heartbeat_ms: as_ms(self.heartbeat),
            silence_ms: as_ms(self.silence()),
            nodes: Some(self.nodes.clone()),
            raft_cluster_id: self.dispatcher.consensus.cluster_id().to_owned(),
            superseded: super::identity::proofs(&self.dispatcher),
            volume_orders: machine::volume_orders(&state, me.instance)
                .filter(|it| it.awaits_report || !it.undecided.is_empty()),
            cluster_time_ms: self.cluster_time_ms(),
            has_network: network.is_some(),
            has_table: self.endpoints.is_some(),
            network_problem: instance
                .and_then(|one| one.attributes.get(PROBLEM_ATTRIBUTE).cloned())
                .unwrap_or_default(),
        };
        tracing::info!(instance = %me.instance, cluster = %me.cluster, incarnation = me.incarnation, "agent registered");
        self.send(welcome).await
    }

    /// Subscribes to the endpoint table if the instance serves load balancers or has a subnet, even a subnet that gives out no new addresses.
    fn subscribe(&mut self, state: &State) {
        let needs_table = state.instance(&self.me.instance).is_some_and(|one| {
            one.network.is_some() || one.proxy.as_ref().is_some_and(|proxy| proxy.is_serving)
        });
        if needs_table && self.endpoints.is_none() {
            let Dispatcher {
                endpoints,
                consensus,
                keychain,
                ..
            } = &*self.dispatcher;
            self.endpoints = Some(endpoints.subscribe(
                consensus,
                self.me.instance,
                self.me.is_certified.then(|| Arc::clone(keychain)),
            ));
        }
    }

    /// Sends the full set of assignments, regardless of what was sent before.
    async fn send_full_set(&mut self) -> Result<(), EndReason> {
        let state = self.dispatcher.consensus.state();
        check_current(session_status(&state, self.me.instance, self.me.session))?;
        let delay = full_set_delay(
            &state,
            state.live_tasks_on(&self.me.instance),
            self.dispatcher.consensus.clock().wall(),
        );
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let mut sent = Sent::default();
        let all = delta(&state, self.me.instance, &sent);
        sent.note(&all);
        self.sent = sent;
        for piece in assignment::full_set(&state, &self.dispatcher.arn_scope, &all) {
            self.send(piece).await?;
        }
        Ok(())
    }

    async fn send_changes(&mut self, mut pending_changes: PendingChanges) -> Result<(), EndReason> {
        if pending_changes.everything {
            self.send_full_set().await?;
        }
        let state = self.dispatcher.consensus.state();
        if pending_changes.instance || pending_changes.everything {
            self.subscribe(&state);
            check_current(session_status(&state, self.me.instance, self.me.session))?;
            self.send_challenges(&state).await?;
        }
        if pending_changes.everything || pending_changes.nodes {
            self.send_nodes(&state).await?;
        }
        self.delayed_stops
            .take_from(&state, &mut pending_changes.tasks);
        self.send_tasks(&state, &pending_changes.tasks).await
    }

    /// Sends the nodes' addresses if they have changed.
    async fn send_nodes(&mut self, state: &State) -> Result<(), EndReason> {
        let current = nodes(state);
        if current == self.nodes {
            return Ok(());
        }
        self.nodes = current.clone();
        self.send(current).await
    }

    /// Sends the open challenges of rival agents. Each attempt of a rival changes the instance, so a challenge is repeated until
    /// its answer is recorded.
    async fn send_challenges(&mut self, state: &State) -> Result<(), EndReason> {
        let claim_ids = claims::challenges(state, self.me.instance);
        if claim_ids.is_empty() {
            return Ok(());
        }
        self.send(Challenge { claim_ids }).await
    }

    async fn send_updates(&mut self, updates: Vec<TableUpdate>) -> Result<(), EndReason> {
        for update in updates {
            self.send(update).await?;
        }
        Ok(())
    }

    async fn send_tasks(
        &mut self,
        state: &State,
        tasks: &BTreeSet<TaskId>,
    ) -> Result<(), EndReason> {
        let changed = delta_of(state, self.me.instance, &self.sent, tasks);
        self.sent.note(&changed);
        for delta in assignment::deltas(state, &self.dispatcher.arn_scope, &changed) {
            self.send(delta).await?;
        }
        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: Result<Option<FromAgent>, Status>,
    ) -> Result<(), EndReason> {
        let Ok(Some(message)) = message else {
            return Err(EndReason::StreamClosed);
        };
        self.note_sign_of_life();
        match message.body {
            Some(from_agent::Body::Request(request)) => self.handle_request(request).await,
            Some(from_agent::Body::Heartbeat(heartbeat)) => self.handle_heartbeat(heartbeat).await,
            Some(from_agent::Body::Report(report)) => {
                metrics::counter!("quorate_agent_reports_total").increment(1);
                self.handle_report(report).await
            }
            Some(from_agent::Body::Register(_)) => {
                Err(EndReason::Invalid("Register was sent twice".into()))
            }
            // An unknown message of a newer agent, which must work without a response to it.
            None => Ok(()),
        }
    }

    /// How long the agent may be silent.
    fn silence(&self) -> Duration {
        SILENCE.max(heartbeats::silence(self.heartbeat))
    }

    /// Ends the session if the agent has been silent for too long, or returns when to check again. While an agent on a slow link
    /// is within its extra allowance, it is reported to the leader as alive.
    fn check_silence(&self) -> Result<Instant, EndReason> {
        let now = Instant::now();
        let due = self.last_seen_at + self.silence();
        let last = due + line_allowance(self.me.round_trip_ms);
        if now >= last {
            return Err(EndReason::Silent);
        }
        if now < due {
            if self.heartbeat == heartbeats::METERED && now < self.last_seen_at + self.heartbeat {
                self.dispatcher.consensus.hear(&self.me.instance);
            }
            return Ok(self.next_check(due));
        }
        if last > now + self.heartbeat {
            self.dispatcher.consensus.hear(&self.me.instance);
        }
        Ok(last.min(now + SILENCE))
    }

    /// When to check an agent whose silence is `due`. The leader expects more signs of life than a metered line sends, so the node
    /// reports such an agent as alive between its heartbeats.
    fn next_check(&self, due: Instant) -> Instant {
        match self.heartbeat {
            heartbeats::METERED => due.min(Instant::now() + heartbeats::SHORTEST),
            _ => due,
        }
    }

    /// The cluster's time for the agent to store. It is zero for an agent that does not store it.
    fn cluster_time_ms(&self) -> u64 {
        match self.me.has_claim {
            true => self.dispatcher.consensus.clock().wall().0,
            false => 0,
        }
    }

    /// A heartbeat reply. It carries the fleet's heartbeat interval if that is now longer than the agent's interval.
    fn slow_down(&mut self) -> Heartbeat {
        let (mut reply, latest) = (Heartbeat::default(), self.dispatcher.heartbeat.latest());
        if latest > self.heartbeat {
            self.heartbeat = latest;
            (reply.heartbeat_ms, reply.silence_ms) = (as_ms(latest), as_ms(self.silence()));
        }
        reply
    }

    fn note_sign_of_life(&mut self) {
        self.last_seen_at = Instant::now();
        self.dispatcher.consensus.hear(&self.me.instance);
    }

    async fn handle_request(&mut self, request: Request) -> Result<(), EndReason> {
        if self.responses.len() >= REQUESTS_MAX {
            let busy = Response {
                id: request.id,
                error: "too many requests are in progress".into(),
                retry: true,
                ..Response::default()
            };
            return self.send(busy).await;
        }
        let response = requests::respond(Arc::clone(&self.dispatcher), self.me.clone(), request);
        self.responses.push(response.boxed());
        Ok(())
    }

    async fn handle_report(&mut self, report: Report) -> Result<(), EndReason> {
        if report.seq <= self.reports.committed {
            return self.acknowledge().await;
        }
        self.reports.add(report, &self.dispatcher)?;
        self.commit_next().await
    }

    /// Starts to commit the waiting reports, unless a batch is already in flight.
    async fn commit_next(&mut self) -> Result<(), EndReason> {
        while self.reports.committing.is_terminated() {
            let Some(tasks) = self.reports.take_waiting() else {
                return Ok(());
            };
            if tasks.is_empty() {
                self.settled().await?;
                continue;
            }
            let observed = tasks.chunks(TASKS_PER_COMMAND).map(|tasks| Item {
                request: self.mint.request(),
                command: Command::Observe {
                    instance: self.me.instance,
                    session: self.me.session,
                    tasks: tasks.to_vec(),
                },
                by: None,
            });
            let items: Vec<Item> = observed.collect();
            let commit = commit(Arc::clone(&self.dispatcher), items);
            self.reports.committing = commit.boxed().fuse();
        }
        Ok(())
    }

    async fn committed(
        &mut self,
        committed: Result<(), ReportCommitError>,
    ) -> Result<(), EndReason> {
        match committed {
            Ok(()) => {
                self.settled().await?;
                self.commit_next().await
            }
            Err(ReportCommitError::RetryReason(error)) => Err(EndReason::Uncommitted(error)),
            Err(ReportCommitError::Rejected(Rejection::StaleSession(_))) => {
                Err(EndReason::Superseded)
            }
            Err(ReportCommitError::Rejected(
                Rejection::InstanceInactive(_) | Rejection::InstanceNotFound(_),
            )) => Err(EndReason::Gone),
            Err(ReportCommitError::Rejected(other)) => {
                unreachable!("Observe is not rejected with {other:?}")
            }
        }
    }

    /// Marks the batch in flight as committed. An agent that awaits the acknowledgement gets it now. Other agents get it with
    /// their next heartbeat, because a separate message costs both ends a dozen wake-ups.
    async fn settled(&mut self) -> Result<(), EndReason> {
        let reports = &mut self.reports;
        reports.committed = reports.in_flight;
        if reports.acknowledged < reports.awaited && reports.awaited <= reports.committed {
            self.acknowledge().await?;
        }
        Ok(())
    }

    async fn acknowledge(&mut self) -> Result<(), EndReason> {
        let seq = self.reports.committed;
        self.reports.acknowledged = seq;
        self.send(Ack { seq }).await
    }

    async fn send(&mut self, message: impl Into<Message>) -> Result<(), EndReason> {
        let Message(message) = message.into();
        let has_to_wait = self.outbox.capacity() == 0;
        match timeout(
            SILENCE + line_allowance(self.me.round_trip_ms),
            self.outbox.send(Ok(message)),
        )
        .await
        {
            Ok(Ok(())) => {
                if has_to_wait {
                    self.note_sign_of_life();
                }
                Ok(())
            }
            Ok(Err(_)) => Err(EndReason::StreamClosed),
            Err(_) => Err(EndReason::Stuck),
        }
    }
}

async fn next_updates(endpoints: &mut Option<Subscription>) -> Option<Vec<TableUpdate>> {
    Some(endpoints.as_mut()?.next().await)
}

fn check_current(session_status: SessionStatus) -> Result<(), EndReason> {
    match session_status {
        SessionStatus::Current => Ok(()),
        SessionStatus::Superseded => Err(EndReason::Superseded),
        SessionStatus::Lapsed => Err(EndReason::Lapsed),
        SessionStatus::Gone => Err(EndReason::Gone),
    }
}
