//! Decides when the leader lists the backups at each destination, and when it sends the off-site backup.

use std::collections::BTreeMap;

use quorate_core::IdGenerator;
use quorate_core::restoration::Mode;
use quorate_services::Context;
use quorate_services::records::Record;
use quorate_services::volumes::destinations::Destination;
use quorate_services::volumes::off_site::OffSite;

use crate::{ClockTrust, Controller, ControllerStep, Finished, Observations, OutsideCall, Wake};

/// The interval between passes, and the shortest pause before any work is repeated.
const AGAIN_MS: u64 = 3000;
const DIRECTORY_EVERY_MS: u64 = 30_000;
/// Buckets are listed rarely, because providers charge for each request.
const BUCKET_EVERY_MS: u64 = 600_000;

/// What the leader does at a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Lists the named destination, and compares its content with the recorded backups.
    List(String),
    /// Sends the off-site backup.
    SendOffSite,
}

impl Work {
    pub(crate) fn key(&self) -> &str {
        match self {
            Self::List(name) => name,
            Self::SendOffSite => "the off-site backup",
        }
    }
}

/// The controller that schedules work at backup destinations.
#[derive(Default)]
pub struct Destinations {
    /// The uptime at which each kind of work last finished, by [`Work::key`].
    ended_at_ms: BTreeMap<String, u64>,
}

impl Controller for Destinations {
    const NAME: &'static str = "destinations";
    /// A restored cluster lists its destinations at once. Only the off-site backup waits for [`ClockTrust::Full`].
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 1000;
    const CALLS_MAX: usize = 8;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        for finished in &observed.finished {
            if let Finished::Destination(work) = finished {
                self.ended_at_ms
                    .insert(work.key().to_owned(), observed.uptime_ms);
            }
        }
        let all = Vec::from_iter(Record::<Destination>::list(cx.state, ""));
        if all.is_empty() {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let is_sending = observed.clock == ClockTrust::Full && cx.state.mode() == Mode::Active;
        let off_site =
            OffSite::of(cx.state).filter(|it| is_sending && it.data.is_due(cx.state, cx.wall));
        let listings = all.into_iter().map(|Record { key, data, .. }| {
            let pause_ms = match data.is_listed(cx.state) {
                false => AGAIN_MS,
                true if data.is_listed_often() => DIRECTORY_EVERY_MS,
                true => BUCKET_EVERY_MS,
            };
            (Work::List(key.id), pause_ms)
        });
        let due = off_site
            .map(|_| (Work::SendOffSite, AGAIN_MS))
            .into_iter()
            .chain(listings)
            .filter(|(work, pause_ms)| {
                self.ended_at_ms
                    .get(work.key())
                    .is_none_or(|at| observed.uptime_ms >= at + pause_ms)
            });
        ControllerStep {
            calls: due
                .map(|(work, _)| OutsideCall::Destination(work))
                .collect(),
            ..ControllerStep::periodic(Vec::new(), AGAIN_MS)
        }
    }
}
