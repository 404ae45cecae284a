//! An accepted session: what the agent sends and receives until the stream ends.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use quorate_proto::agent as wire;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tonic::Streaming;

use super::line::Line;
use super::{
    End, Hear, Heard, Numbered, OUTBOX_RESERVED, Say, Session, WELCOME_WAIT, as_ms, from_agent,
    reconnect_spread, refusal,
};
use crate::node_client::Pending;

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
    /// The rival claims that the next heartbeat answers.
    challenges: Vec<String>,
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

impl Session {
    pub(super) async fn listen(
        &mut self,
        session: u64,
        welcome: &wire::Welcome,
        round_trip: Duration,
        say: &mpsc::Sender<wire::FromAgent>,
        inbound: &mut Streaming<wire::ToAgent>,
    ) -> End {
        let mut line = Line::new(welcome, round_trip);
        let mut stream = InFlight {
            raft_cluster_id: welcome.raft_cluster_id.clone(),
            ..InFlight::default()
        };
        // The session is kept until its replacement has connected, because on a bad line no other node is any better.
        let mut replacement = Fuse::terminated();
        loop {
            let word = tokio::select! {
                message = inbound.message() => match message {
                    Ok(Some(message)) => message,
                    Ok(None) => return End::Parted("it closed the stream".to_owned()),
                    Err(status) => return End::Parted(status.message().to_owned()),
                },
                numbered = self.reports.recv(), if say.capacity() > 0 => {
                    let Some(Numbered { session: of, report }) = numbered else { return End::Parted("the agent is ending".to_owned()) };
                    if of == session {
                        stream.owed.report(report.seq);
                        let _ = say.try_send(from_agent(Say::Report(report)));
                    }
                    continue;
                }
                Some(pending) = self.requests.recv(), if say.capacity() > OUTBOX_RESERVED => {
                    let _ = say.try_send(from_agent(Say::Request(stream.register(pending))));
                    continue;
                }
                () = sleep_until(line.quiet_at()), if replacement.is_terminated() => {
                    replacement = self.dialer().replace_quiet(line.silent_at()).boxed().fuse();
                    continue;
                }
                opened = &mut replacement => return opened.map_or_else(|status| End::Fatal(self.denied(&status)), End::Moved),
                _ = line.beat.tick() => {
                    if self.refresh_address() {
                        return End::Parted("this machine's address has changed".to_owned());
                    }
                    let _ = say.try_send(from_agent(Say::Heartbeat(self.heartbeat(&line, &mut stream))));
                    continue;
                }
            };
            line.heard_at = Instant::now();
            replacement = Fuse::terminated();
            match &word.body {
                Some(Hear::Heartbeat(reply)) => {
                    let sent_at = line.take_reply(reply);
                    self.reconnect_spread = reconnect_spread(line.beat.period());
                    if stream
                        .owed
                        .is_stuck(sent_at, line.silence.max(WELCOME_WAIT))
                    {
                        return End::Parted("it does not commit what it is told".to_owned());
                    }
                }
                Some(Hear::Challenge(_)) => line.beat.reset_immediately(),
                _ => {}
            }
            if let Some(end) = self.take(word, &mut stream).await {
                return end;
            }
        }
    }

    fn heartbeat(&self, line: &Line, stream: &mut InFlight) -> wire::Heartbeat {
        let network = self.network.as_ref();
        let hook = self.hooks.as_ref().zip(stream.hook.as_ref());
        wire::Heartbeat {
            sent_ms: as_ms(line.began.elapsed()),
            round_trip_ms: as_ms(line.round_trip().max(line.overdue())),
            challenges: std::mem::take(&mut stream.challenges),
            runtime_error: self
                .runtime_error
                .borrow()
                .clone()
                .or_else(|| self.stored.blocking_error())
                .unwrap_or_default(),
            check: network.and_then(|network| network.check()),
            proxy: network.and_then(|network| network.proxy_status()),
            hook_report: hook.map(|(hooks, request)| hooks(request)),
            machine: self.inspection.health(),
            volumes: self.inspection.volumes(),
            volume_step_reports: self.run_volume_steps(stream),
            ..wire::Heartbeat::default()
        }
    }

    fn take_heartbeat(&self, heartbeat: wire::Heartbeat, stream: &mut InFlight) {
        stream.hook = heartbeat.hook;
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
                self.take_heartbeat(heartbeat, stream);
                return None;
            }
            Some(Hear::Challenge(challenge)) => {
                stream.challenges = challenge.claim_ids;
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

    /// `answered` is when the heartbeat was sent that the node has just answered, so the time on the line does not count.
    fn is_stuck(&self, answered: Instant, patience: Duration) -> bool {
        let waits = self.acknowledged < self.reported;
        waits && self.since.is_some_and(|since| answered > since + patience)
    }
}
