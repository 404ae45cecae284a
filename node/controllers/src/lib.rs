//! What the leader does by itself. Each [`Controller`] is a pure function from the state, the time and observations to a [`Step`].
//!
//! The server has one runner for all of them. It waits for leadership, checks the clock, gathers observations, proposes commands, makes outside
//! calls, and sleeps until a change or the next due time. The simulation drives the same runner.
//!
//! A command expects the versions of what it was decided on, so a new leader continues where the old one stopped and repeats no step. What a
//! controller keeps in memory may be lost without harm.

pub mod alarms;
pub mod alerts;
pub mod autoscaling;
pub mod certificates;
pub mod defaults;
pub mod deliveries;
pub mod destinations;
pub mod images;
pub mod machines;
pub mod rolls;
pub mod rules;
pub mod schedules;
pub mod services;
pub mod volume_jobs;
pub mod volume_schedules;

pub(crate) mod fleet_change;
pub(crate) mod volume_findings;

use quorate_core::events::{Event, Point};
use quorate_core::{Command, IdGenerator, Liveness};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use quorate_services::Context;

/// One of the leader's loops.
pub trait Controller: Send + 'static {
    /// The label of its metrics.
    const NAME: &'static str;
    /// It does not run while the clock is trusted less.
    const CLOCK: ClockTrust;
    /// How long changes gather before they wake it.
    const GATHER_MS: u64;
    /// Outside calls in flight. It has to ask again for a call beyond that.
    const CALLS_MAX: usize = 0;
    /// Whether it runs in a drill, and in a restored cluster on standby. The runner makes no [outward](Call::is_outward) call there in any case.
    const RUNS_ON_STANDBY: bool = true;

    /// What it has to observe. [`reconcile`](Self::reconcile) follows, with the same state.
    fn query(&mut self, _cx: &Context<'_>, _uptime_ms: u64) -> Query {
        Query::default()
    }

    /// Decides. The context's caller has no rights.
    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> Step;
}

/// How far the leader's wall clock may decide what is due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClockTrust {
    /// It has just jumped, ahead or back.
    Jumped,
    /// This node has just become the leader.
    New,
    /// Neither, for ten seconds.
    #[default]
    Full,
}

/// What a controller needs to know that is not in the state.
#[derive(Default)]
pub struct Query {
    /// When each instance was last heard.
    pub liveness: bool,
    /// The list of `quorate status`.
    pub attention: bool,
    /// Samples of metrics, from every node.
    pub series: Vec<SeriesRange>,
    /// The events after this cursor.
    pub events_after: Option<Point>,
}

/// The answers to a [`Query`], and what the runner knows.
#[derive(Default)]
pub struct Observations {
    /// By the monotonic clock, since the runner started.
    pub uptime_ms: u64,
    /// At least [`Controller::CLOCK`].
    pub clock: ClockTrust,
    /// If it was asked for.
    pub liveness: Option<Liveness>,
    /// If it was asked for, and could be made.
    pub attention: Option<Vec<quorate_services::attention::Item>>,
    /// One from each node that answered.
    pub series: Vec<NodeReply>,
    /// If they were asked for. The error is the oldest cursor that this node can serve.
    pub events: Option<Result<EventBatch, Point>>,
    /// The calls that have ended since the last pass. If its commands are not committed, the next pass gets them again.
    pub finished: Vec<Finished>,
}

/// Some of the events after a cursor.
pub struct EventBatch {
    /// In order.
    pub events: Vec<(Point, Event)>,
    /// The cursor after these, and after later entries without events.
    pub next: Point,
}

/// What a controller has decided.
#[derive(Default)]
pub struct Step {
    /// Proposed in order.
    pub commands: Vec<Command>,
    /// Made once every command is committed, unless a call with the same key is in flight.
    pub calls: Vec<Call>,
    /// Written to the audit log once every command is committed.
    pub attempts: Vec<schedules::Attempt>,
    /// When it is due again, whatever changes.
    pub again_after_ms: Option<u64>,
    /// The changes that make it due earlier. A finished call always does.
    pub wake: Wake,
}

/// A kind of change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wake {
    /// None.
    #[default]
    Never,
    /// Of a service.
    Services,
    /// Of the generic table.
    Table,
    /// Any log entry.
    Always,
}

impl Step {
    fn waiting_for(wake: Wake) -> Self {
        Self {
            wake,
            ..Self::default()
        }
    }

    /// With `commands`, and due again after `ms`.
    fn periodic(commands: Vec<Command>, ms: u64) -> Self {
        Self {
            commands,
            again_after_ms: Some(ms),
            ..Self::default()
        }
    }
}

/// A request to something outside the cluster. A leader may repeat one that another leader has made.
pub enum Call {
    /// To an API destination.
    Http(schedules::HttpCall),
    /// To the operator's program or URL.
    Provider(machines::ProviderCall),
    /// Places an order at an ACME directory.
    PlaceOrder(certificates::Order),
    /// Has its challenges validated, and fetches the certificate. The text is the order's URL.
    FinishOrder(certificates::Order, String),
    /// Generates a key for a certificate of the cluster's CA, off the controllers' thread.
    GenerateKey(certificates::Order),
    /// Sends a message to a recipient.
    Deliver(Box<quorate_services::notifications::outgoing::Outgoing>),
    /// Generates the key that signs the messages of topics.
    GenerateSigningKey,
    /// Reads or writes a destination of backups.
    Destination(destinations::Work),
}

impl Call {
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

    /// The id of the row that it is made for.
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
            Self::PlaceOrder(order) | Self::FinishOrder(order, _) | Self::GenerateKey(order) => {
                &order.id
            }
        }
    }
}

/// The result of a [`Call`]. An error is a reason for the operator.
#[derive(Clone)]
pub enum Finished {
    /// The id of the run, and the status of the response.
    Http(String, Result<u16, String>),
    /// Success means that the provider has accepted the request.
    Provider(machines::ProviderCall, Result<(), String>),
    /// Of any of the calls for a certificate.
    Certificate(certificates::Order, certificates::Progress),
    /// With the id of the delivery.
    Delivery(String, deliveries::Outcome),
    /// `None` if the machine could not generate it.
    SigningKey(Option<quorate_pki::PrivateKey>),
    /// The work has committed its own results, because they can fill many log entries.
    Destination(destinations::Work),
}
