//! The connection for logs, metrics and requests for sessions. It goes to the node that has the agent's session, and moves with it.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::monitoring::agent_monitoring_client::AgentMonitoringClient;
use quorate_proto::monitoring::{ListenRequest, Shipment, UsageReport};
use quorate_resources::backoff::Backoff;
use quorate_resources::sites::METERED_USAGE_EVERY_S;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tonic::{Code, Status};

use super::sessions::Sessions;
use super::usage::{self, Readings};
use super::{Contact, Monitor};
use crate::clock;
use crate::connection::channel::Wire;

const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// Timeout for a shipment. It allows for a full shipment at about 30 kbit/s.
const SHIP_WAIT: Duration = Duration::from_secs(300);
const REPORT_WAIT: Duration = Duration::from_secs(30);
/// Lets the blocks of quiet containers gather into one call.
const SHIP_PAUSE: Duration = Duration::from_millis(50);
const RETRY: Backoff = Backoff::new(250, 5_000);
/// Consecutive failed shipments before a warning is logged. They take a few seconds.
const WARN_AFTER_FAILURES: u32 = 4;

type Client = AgentMonitoringClient<Wire>;

/// Counts the failures in a row, and waits after each.
#[derive(Default)]
struct Retries {
    failures: u32,
}

impl Retries {
    async fn wait(&mut self) {
        let pause = RETRY.pause(self.failures.into());
        self.failures = self.failures.saturating_add(1);
        sleep(clock::jittered(pause)).await;
    }
}

pub(super) async fn run(monitor: &Arc<Monitor>) -> ! {
    let (mut contacts, mut sessions, mut readings, mut backoff) = (
        monitor.contact.subscribe(),
        Sessions::default(),
        Readings::new(),
        Retries::default(),
    );
    loop {
        let contact = contacts.borrow_and_update().clone();
        let attempt = async {
            let Some(contact) = &contact else {
                return std::future::pending().await;
            };
            let began = Instant::now();
            let Err(status) = Box::pin(serve(monitor, contact, &mut sessions, &mut readings)).await;
            tracing::debug!(
                node = contact.address,
                why = status.message(),
                "the connection for logs and metrics ended"
            );
            if began.elapsed() > RETRY.pause(u64::MAX) {
                backoff = Retries::default();
            }
            backoff.wait().await;
        };
        tokio::select! {
            () = attempt => {}
            _ = contacts.changed() => backoff = Retries::default(),
        }
    }
}

async fn serve(
    monitor: &Arc<Monitor>,
    contact: &Contact,
    sessions: &mut Sessions,
    readings: &mut Readings,
) -> Result<!, Status> {
    let client = Client::new(monitor.connect.open(&contact.address).await?);
    let mut requests = client
        .clone()
        .listen(ListenRequest {
            token: contact.token.clone(),
        })
        .await?
        .into_inner();
    let listen = async {
        while let Some(request) = requests.message().await? {
            sessions.open(monitor, &contact.token, request);
        }
        Err(Status::unavailable("the node closed the stream"))
    };
    tokio::select! {
        ended = listen => ended,
        never = ship(monitor, client.clone(), &contact.token) => match never {},
        never = report(monitor, client.clone(), &contact.token, readings) => match never {},
    }
}

async fn ship(monitor: &Arc<Monitor>, mut client: Client, token: &str) -> ! {
    let (mut last, mut backoff) = (String::new(), Retries::default());
    loop {
        match ship_batch(monitor, &mut client, token, &mut last).await {
            Ok(()) => backoff = Retries::default(),
            Err(status) => {
                if backoff.failures == WARN_AFTER_FAILURES {
                    tracing::warn!(
                        why = status.message(),
                        "cannot send logs to the nodes; buffering them on this machine"
                    );
                }
                backoff.wait().await;
            }
        }
    }
}

/// Ships one batch, or waits for new output. `last` is the id of the spool that the previous batch ended with.
async fn ship_batch(
    monitor: &Arc<Monitor>,
    client: &mut Client,
    token: &str,
    last: &mut String,
) -> Result<(), Status> {
    let (own, after) = (Arc::clone(monitor), last.clone());
    let batch = tokio::task::spawn_blocking(move || own.spools.batch(&after))
        .await
        .map_err(|error| Status::internal(error.to_string()))??;
    let Some((id, _)) = batch.ends.last() else {
        monitor.spools.appended.notified().await;
        return Ok(());
    };
    last.clone_from(id);
    let shipped = timeout(
        SHIP_WAIT,
        client.ship(Shipment {
            token: token.to_owned(),
            blocks: batch.blocks,
        }),
    )
    .await;
    match shipped.map_err(|_| Status::deadline_exceeded("the node did not answer"))? {
        // Retrying a rejected batch would block all later output.
        Err(status) if status.code() == Code::InvalidArgument => tracing::error!(
            why = status.message(),
            "a node refused log blocks; they are dropped"
        ),
        other => drop(other?),
    }
    let own = Arc::clone(monitor);
    let _ = tokio::task::spawn_blocking(move || own.spools.confirm(&batch.ends)).await;
    if !batch.is_full {
        sleep(SHIP_PAUSE).await;
    }
    Ok(())
}

/// Samples and reports resource usage periodically. A failed report is not retried.
async fn report(monitor: &Monitor, mut client: Client, token: &str, readings: &mut Readings) -> ! {
    let mut ticks = interval(if monitor.is_metered {
        Duration::from_secs(METERED_USAGE_EVERY_S)
    } else {
        SAMPLE_EVERY
    });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let running = monitor.running();
        let counters = monitor.access.counters(&running).await;
        let new: Readings = running
            .into_iter()
            .zip(counters)
            .filter_map(|(container, reading)| Some((container.tag.key, reading?)))
            .collect();
        let report = UsageReport {
            token: token.to_owned(),
            tasks: usage::between(readings, &new),
            traffic: quorate_dataplane::take_traffic(&monitor.traffic_directory),
        };
        *readings = new;
        let _ = timeout(REPORT_WAIT, client.report(report)).await;
    }
}
