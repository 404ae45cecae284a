//! An accepted session: what the agent sends and receives until the stream ends.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use quorate_proto::agent as wire;
use quorate_resources::sites::METERED_ATTRIBUTE;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tonic::Streaming;

use super::timing::SessionTiming;
use super::{
    End, Inbound, OUTBOX_RESERVED, Outbound, Session, SessionEvent, SessionReport, WELCOME_WAIT,
    as_ms, from_agent, reconnect_spread, refusal,
};
use crate::connection::task_requests::Pending;
use crate::faults::Faults;

/// The state of one stream: partly received messages and outstanding requests.
#[derive(Default)]
struct InFlight {
    /// The volume job steps that the node requests; `None` before its first heartbeat.
    volume_steps: Option<Vec<wire::VolumeStep>>,
    /// The Raft cluster id of the connected node.
    raft_cluster_id: String,
    acks: PendingAcks,
    /// The pieces of a full set.
    assignments: Vec<wire::Assignment>,
    /// The pieces of an update of the endpoint table.
    table: wire::TableUpdate,
    /// The last assignment that carried its definition.
    previous: wire::Assignment,
    last_request: u64,
    /// The ids of other agents' claims on this instance. The next heartbeat responds to them.
    challenges: Vec<String>,
    /// The hook run that the node's last heartbeat requested.
    hook: Option<wire::HookRequest>,
    responses: BTreeMap<u64, oneshot::Sender<wire::Response>>,
    /// The pulls that the node's last heartbeat ordered; `None` before its first heartbeat.
    pull_orders: Option<Vec<wire::PullOrder>>,
    /// The reports in the last heartbeat that a deployment or a command waits for.
    awaited: Awaited,
    paths: super::host_paths::PathSearch,
}

type Awaited = (
    Option<wire::ProxyStatus>,
    Option<wire::NetworkCheck>,
    Vec<wire::PullReport>,
);

impl InFlight {
    /// Expands assignments that reuse the previous definition. Also resets the acknowledgement timer, because acknowledgements
    /// may be queued after the assignments.
    fn receive(&mut self, assignments: &mut [wire::Assignment]) {
        self.acks.since = Some(Instant::now());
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

impl Session {
    pub(super) async fn listen(
        &mut self,
        session: u64,
        welcome: &wire::Welcome,
        round_trip: Duration,
        sender: &mpsc::Sender<wire::FromAgent>,
        inbound: &mut Streaming<wire::ToAgent>,
    ) -> End {
        let mut timing = SessionTiming::new(welcome, round_trip);
        let mut stream = InFlight {
            raft_cluster_id: welcome.raft_cluster_id.clone(),
            ..InFlight::default()
        };
        // Keep the session until its replacement has connected, because on a bad link no other node is any better.
        let mut replacement = Fuse::terminated();
        let is_metered = self.host.attributes.contains_key(METERED_ATTRIBUTE);
        let mut poll = super::timing::ticks(super::HEARTBEAT);
        loop {
            let received = tokio::select! {
                message = inbound.message() => match message {
                    Ok(Some(message)) => message,
                    Ok(None) => return End::Disconnected("the node closed the stream".to_owned()),
                    Err(status) => return End::Disconnected(status.message().to_owned()),
                },
                numbered = self.reports.recv(), if sender.capacity() > 0 => {
                    let Some(SessionReport { session: of, report }) = numbered else { return End::Disconnected("the agent is shutting down".to_owned()) };
                    if of == session {
                        stream.acks.report(report.seq);
                        let _ = sender.try_send(from_agent(Outbound::Report(report)));
                    }
                    continue;
                }
                Some(pending) = self.requests.recv(), if sender.capacity() > OUTBOX_RESERVED => {
                    let _ = sender.try_send(from_agent(Outbound::Request(stream.register(pending))));
                    continue;
                }
                () = sleep_until(timing.quiet_at()), if replacement.is_terminated() => {
                    replacement = self.dialer().replace_quiet(timing.silent_at(), timing.round_trip()).boxed().fuse();
                    continue;
                }
                opened = &mut replacement => return opened.map_or_else(|status| End::Fatal(self.denied(&status)), End::Moved),
                // Heartbeats are rare on a metered line, so news brings the next heartbeat forward.
                _ = poll.tick(), if is_metered => {
                    if self.awaited(&stream) != stream.awaited {
                        timing.beat.reset_immediately();
                    }
                    continue;
                }
                _ = timing.beat.tick() => {
                    if self.refresh_address() {
                        return End::Disconnected("this machine's address has changed".to_owned());
                    }
                    let _ = sender.try_send(from_agent(Outbound::Heartbeat(self.heartbeat(&timing, &mut stream))));
                    continue;
                }
            };
            timing.received_at = Instant::now();
            replacement = Fuse::terminated();
            match &received.body {
                Some(Inbound::Heartbeat(reply)) => {
                    let sent_at = timing.record_reply(reply);
                    timing.follow_faults(self.renew_faults(reply), is_metered);
                    self.reconnect_spread = reconnect_spread(timing.beat.period());
                    let limit = timing.silence.max(WELCOME_WAIT);
                    if stream.acks.is_stuck(sent_at, limit) {
                        let why = "the node is not committing this agent's reports";
                        return End::Disconnected(why.to_owned());
                    }
                }
                Some(Inbound::Challenge(_)) => timing.beat.reset_immediately(),
                _ => {}
            }
            if let Some(end) = self.take(received, &mut stream).await {
                return end;
            }
        }
    }

    fn awaited(&self, stream: &InFlight) -> Awaited {
        let network = self.network.as_ref();
        let pulls = stream
            .pull_orders
            .as_ref()
            .map(|orders| (self.pulls)(orders));
        (
            network.and_then(|network| network.proxy_status()),
            network.and_then(|network| network.check()),
            pulls.unwrap_or_default(),
        )
    }

    fn heartbeat(&self, timing: &SessionTiming, stream: &mut InFlight) -> wire::Heartbeat {
        stream.awaited = self.awaited(stream);
        let (proxy, check, pull_reports) = stream.awaited.clone();
        let network = self.network.as_ref();
        let hook = self.hooks.as_ref().zip(stream.hook.as_ref());
        wire::Heartbeat {
            sent_ms: as_ms(timing.began.elapsed()),
            round_trip_ms: as_ms(timing.round_trip().max(timing.overdue())),
            challenges: std::mem::take(&mut stream.challenges),
            runtime_error: self
                .runtime_error
                .borrow()
                .clone()
                .or_else(|| self.stored.blocking_error())
                .unwrap_or_default(),
            check,
            proxy,
            pull_reports,
            host_paths: stream.paths.report(),
            fault_reports: self.faults.iter().flat_map(Faults::reports).collect(),
            routed_tasks: network.map(|it| it.routed_tasks()).unwrap_or_default(),
            silent_neighbours: network.map(|it| it.silent_neighbours()).unwrap_or_default(),
            peers_without_handshake: network
                .map(|it| it.peers_without_handshake())
                .unwrap_or_default(),
            hook_report: hook.map(|(hooks, request)| hooks(request)),
            machine: self.inspection.health(),
            volumes: self.inspection.volumes(),
            volume_step_reports: self.run_volume_steps(stream),
            ..wire::Heartbeat::default()
        }
    }

    /// Passes a node's orders on to the faults. Returns whether any fault is ordered.
    fn renew_faults(&mut self, heartbeat: &wire::Heartbeat) -> bool {
        if let Some((faults, ordered)) = self.faults.as_mut().zip(heartbeat.fault_orders.as_ref()) {
            faults.take_orders(&ordered.orders);
        }
        self.faults.as_ref().is_some_and(Faults::has_orders)
    }

    fn take_heartbeat(&mut self, heartbeat: wire::Heartbeat, stream: &mut InFlight) {
        if let Some(removals) = heartbeat.removals {
            self.identity.note_removals(removals);
        }
        if let Some(network) = &self.network {
            network.watch_neighbours(&heartbeat.neighbours);
        }
        stream.hook = heartbeat.hook;
        stream.paths.ask(heartbeat.wanted_paths);
        (self.pulls)(stream.pull_orders.insert(heartbeat.pull_orders));
        let before = stream.volume_steps.replace(heartbeat.volume_steps);
        let has_new_steps = before != stream.volume_steps;
        if has_new_steps && before.is_some() {
            self.inspection.note_start();
        }
        self.run_volume_steps(stream);
        // The stored time is never older than a backup of a volume here, unless the disk is rolled back.
        if self.inspection.take_orders(heartbeat.volume_orders) || has_new_steps {
            self.stored.set_cluster_time_ms(heartbeat.cluster_time_ms);
        }
    }

    fn run_volume_steps(&self, stream: &InFlight) -> Vec<wire::VolumeStepReport> {
        self.volumes
            .as_ref()
            .zip(stream.volume_steps.as_ref())
            .map(|(run, steps)| run(steps))
            .unwrap_or_default()
    }

    async fn take(&mut self, received: wire::ToAgent, stream: &mut InFlight) -> Option<End> {
        let event = match received.body {
            Some(Inbound::FullSet(mut set)) => {
                stream.receive(&mut set.assignments);
                stream.assignments.append(&mut set.assignments);
                if set.more {
                    return None;
                }
                set.assignments = std::mem::take(&mut stream.assignments);
                SessionEvent::FullSet(set)
            }
            Some(Inbound::Delta(mut delta)) => {
                stream.receive(&mut delta.assignments);
                SessionEvent::Delta(delta)
            }
            Some(Inbound::Network(mut update)) => {
                // Acknowledgements may be queued after the update, so reset their timer.
                stream.acks.since = Some(Instant::now());
                stream.table.replaces |= update.replaces;
                stream.table.entries.append(&mut update.entries);
                if !update.more {
                    let whole = std::mem::take(&mut stream.table);
                    self.network.as_ref()?.receive(whole);
                }
                return None;
            }
            Some(Inbound::Response(response)) => {
                let _ = stream.responses.remove(&response.id)?.send(response);
                return None;
            }
            Some(Inbound::Ack(ack)) => {
                stream.acks.acknowledge(ack.seq);
                SessionEvent::Ack(ack.seq)
            }
            Some(Inbound::Nodes(nodes)) => {
                self.learn(Some(&nodes), &stream.raft_cluster_id);
                return None;
            }
            Some(Inbound::Refused(refused)) => return Some(refusal(refused)),
            Some(Inbound::Heartbeat(heartbeat)) => {
                self.take_heartbeat(heartbeat, stream);
                return None;
            }
            Some(Inbound::Challenge(challenge)) => {
                stream.challenges = challenge.claim_ids;
                return None;
            }
            Some(Inbound::Welcome(_)) | None => return None,
        };
        self.events
            .send(event)
            .await
            .err()
            .map(|_| End::Disconnected("the agent is shutting down".to_owned()))
    }
}

/// Tracks unacknowledged reports. The agent leaves a node that cannot commit, as it leaves a silent node.
#[derive(Default)]
struct PendingAcks {
    reported: u64,
    acknowledged: u64,
    /// When the node last made progress, or when the current wait for an acknowledgement began.
    since: Option<Instant>,
}

impl PendingAcks {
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

    /// Whether an acknowledgement is overdue. `answered` is the send time of the last answered heartbeat, so network delay does not count.
    fn is_stuck(&self, answered: Instant, limit: Duration) -> bool {
        let waits = self.acknowledged < self.reported;
        waits && self.since.is_some_and(|since| answered > since + limit)
    }
}
