//! The leader's background control loops. Each [`Controller`] is a pure function from the state, the time and observations to a
//! [`ControllerStep`]. Start reading at that trait; [`defaults`] is its smallest implementation.
//!
//! The server's **runner** drives every controller. It waits for leadership, checks the clock, gathers observations, proposes
//! commands, makes external calls, and sleeps until a change or the next due time. The simulation uses the same runner.
//!
//! Each command is conditional on the versions of the rows that it was based on. A new leader therefore continues without
//! repeating a step. A controller's in-memory state can be lost safely.
//!
//! # Terms
//! - A **pass** is one call of [`Controller::reconcile`].
//! - The **table** is the generic part of the replicated state, which stores resources as rows.
//! - A **drill** and a **standby** are modes of a restored cluster in which it must not interfere with the original cluster.
//! - A **seeded bug** (`is_seeded`) is a deliberate fault that a test enables, to prove that the checkers detect it.

pub mod alarms;
pub mod alerts;
pub mod autoscaling;
pub mod certificates;
pub mod defaults;
pub mod deliveries;
pub mod destinations;
pub mod experiments;
pub mod images;
pub mod machines;
pub mod projects;
pub mod renewal_advice;
pub mod rolls;
pub mod rules;
pub mod schedules;
pub mod services;
mod turns;
pub mod volume_jobs;
pub mod volume_schedules;

pub(crate) mod fleet_change;
pub(crate) use quorate_core::events::{Event, Point};
use quorate_core::{Command, IdGenerator, Liveness};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use quorate_services::Context;

/// A control loop that runs on the leader.
pub trait Controller: Send + 'static {
    /// The controller's name in metric labels.
    const NAME: &'static str;
    /// The minimum trust in the wall clock that the controller needs in order to run.
    const CLOCK: ClockTrust;
    /// How long the runner batches changes before it wakes the controller.
    const GATHER_MS: u64;
    /// The maximum number of external calls in flight. Further calls are dropped, and the controller must request them again.
    const CALLS_MAX: usize = 0;
    /// Whether the controller runs in a drill or on standby. The runner never makes [outward](Call::is_outward) calls in those modes.
    const RUNS_ON_STANDBY: bool = true;
    /// Whether a pass evaluates users' expressions. Such a pass runs on a blocking thread, so that it delays no API call.
    const EVALUATES_EXPRESSIONS: bool = false;

    /// Returns the observations that the controller needs. The runner then calls [`reconcile`](Self::reconcile) with the same state.
    fn query(&mut self, _cx: &Context<'_>, _uptime_ms: u64) -> Query {
        Query::default()
    }

    /// Decides what to do next. The caller in `cx` has no permissions.
    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep;
}

/// How much the leader's wall clock can be trusted to decide what is due, from least to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClockTrust {
    /// The clock has just jumped forward or back.
    Jumped,
    /// This node has just become the leader.
    New,
    /// There has been no clock jump and no leader change for ten seconds.
    #[default]
    Full,
}

/// What a controller needs to know that is not in the state.
#[derive(Default)]
pub struct Query {
    /// Requests the age of each instance's last heartbeat.
    pub liveness: bool,
    /// Requests the list of problems that `quorate status` shows.
    pub attention: bool,
    /// Samples of metrics, from every node.
    pub series: Vec<SeriesRange>,
    /// The events after this cursor.
    pub events_after: Option<Point>,
}

/// The answers to a [`Query`], and what the runner knows.
#[derive(Default)]
pub struct Observations {
    /// The time since the runner started, by the monotonic clock.
    pub uptime_ms: u64,
    /// The current trust in the wall clock, which is at least [`Controller::CLOCK`].
    pub clock: ClockTrust,
    /// The instances' heartbeat ages, if requested.
    pub liveness: Option<Liveness>,
    /// The list of problems, if it was requested and could be built.
    pub attention: Option<Vec<quorate_services::health::attention::Item>>,
    /// The metric samples from each node that answered.
    pub series: Vec<NodeReply>,
    /// The events, if requested. If some are no longer retained, the error is the oldest cursor that this node can serve.
    pub events: Option<Result<EventBatch, Point>>,
    /// The calls that have finished since the last pass. If this pass's commands are not committed, the next pass receives these results again.
    pub finished: Vec<Finished>,
}

/// Some of the events after a cursor.
pub struct EventBatch {
    /// The events with their cursors, in order.
    pub events: Vec<(Point, Event)>,
    /// The cursor for the next read. It also skips later entries that have no events.
    pub next: Point,
}

/// What a controller has decided.
#[derive(Default)]
pub struct ControllerStep {
    /// The commands to propose, in order.
    pub commands: Vec<Command>,
    /// The external calls to make once every command is committed. A call is skipped if another with the same key is in flight.
    pub calls: Vec<OutsideCall>,
    /// The audit log records to write once every command is committed.
    pub attempts: Vec<schedules::Attempt>,
    /// The delay after which the controller runs again, even if nothing changes.
    pub again_after_ms: Option<u64>,
    /// The changes that wake the controller earlier. A finished call always wakes it.
    pub wake: Wake,
}

/// Which state changes wake a controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wake {
    /// No change wakes the controller.
    #[default]
    Never,
    /// A change to a service.
    Services,
    /// A change to the generic table.
    Table,
    /// Any log entry.
    Always,
}

impl ControllerStep {
    fn waiting_for(wake: Wake) -> Self {
        Self {
            wake,
            ..Self::default()
        }
    }

    /// A step that proposes `commands` and runs the controller again after `ms`.
    fn periodic(commands: Vec<Command>, ms: u64) -> Self {
        Self {
            commands,
            again_after_ms: Some(ms),
            ..Self::default()
        }
    }
}

/// A request to something outside the cluster. A new leader may repeat a call that the previous leader made.
pub enum OutsideCall {
    /// Sends an HTTP request to an API destination.
    Http(schedules::HttpCall),
    /// Asks the operator's program or URL to create or destroy a machine.
    Provider(machines::ProviderCall),
    /// Places an order at an ACME directory.
    PlaceOrder(certificates::CertificateOrder),
    /// Has an order's challenges validated, and fetches the certificate. The string is the order's URL.
    FinishOrder(certificates::CertificateOrder, String),
    /// Asks an ACME directory when a certificate should be renewed.
    AskAdvice(certificates::CertificateOrder),
    /// Generates a key for a certificate of the cluster's CA, off the controllers' thread.
    GenerateKey(certificates::CertificateOrder),
    /// Sends a message to a recipient.
    Deliver(Box<quorate_services::notifications::outgoing::Outgoing>),
    /// Generates the key that signs the messages of topics.
    GenerateSigningKey,
    /// Reads or writes a destination of backups.
    Destination(destinations::Work),
}

impl OutsideCall {
    /// Whether the call changes something outside the cluster, which the original of a restored cluster may be using.
    #[must_use]
    pub fn is_outward(&self) -> bool {
        !matches!(
            self,
            Self::GenerateKey(_)
                | Self::GenerateSigningKey
                | Self::Destination(destinations::Work::List(_))
        )
    }

    /// The key that deduplicates calls in flight. It is usually the id of the row that the call is for.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Http(call) => &call.run,
            // A recipient gets one message at a time.
            Self::Deliver(outgoing) => {
                quorate_services::notifications::queue::recipient_of(&outgoing.id)
            }
            Self::GenerateSigningKey => "signing key",
            Self::Destination(work) => work.key(),
            Self::Provider(call) => &call.key,
            Self::PlaceOrder(order)
            | Self::AskAdvice(order)
            | Self::FinishOrder(order, _)
            | Self::GenerateKey(order) => &order.id,
        }
    }
}

/// The result of a [`OutsideCall`]. An error is a reason for the operator.
#[derive(Clone)]
pub enum Finished {
    /// The id of the run, and the status of the response.
    Http(String, Result<u16, String>),
    /// Success means that the provider has accepted the request.
    Provider(machines::ProviderCall, Result<(), String>),
    /// The result of `PlaceOrder`, `FinishOrder`, `AskAdvice` or `GenerateKey`.
    Certificate(certificates::CertificateOrder, certificates::Progress),
    /// The delivery's id and outcome.
    Delivery(String, deliveries::DeliveryOutcome),
    /// The new signing key, or `None` if it could not be generated.
    SigningKey(Option<quorate_pki::PrivateKey>),
    /// The work has committed its own results, because they can fill many log entries.
    Destination(destinations::Work),
}
