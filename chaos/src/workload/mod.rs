//! The client load during a run. Clients call the public API on all nodes at a steady rate, and every call is recorded in the history.
//!
//! Clients run tasks, and write and read tags, which are the best way to detect stale reads. A few services are redeployed
//! continuously. A request with an unknown outcome is retried on another node. Requests carry a unique id in `startedBy` and
//! `clientToken`, so that the invariants can check that each took effect only once.

mod caller;
mod client;
mod deployer;
mod final_read;
mod fixtures;
mod request;
mod sweep;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

pub use caller::{Caller, Outcome};
pub use final_read::{final_read, wait_for_convergence};
pub(crate) use fixtures::{call_until_success, revision};
pub use sweep::sweep;

use fixtures::Fixtures;

/// The workload's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed for the clients' random requests.
    pub seed: u64,
    /// The number of concurrent clients.
    pub clients: u32,
    /// The total number of requests per second. The actual rate is lower when responses are slow.
    pub rate: u32,
    /// The number of services, each of which is redeployed repeatedly.
    pub services: u32,
    /// The pause between two deployments of a service.
    pub deploy_every: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            seed: 0,
            clients: 12,
            rate: 100,
            services: 2,
            deploy_every: Duration::from_secs(15),
        }
    }
}

/// A handle to the running clients. Dropping it cancels them, even in the middle of a call.
pub struct Workload {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

/// The workload could not be set up in time.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up the workload: {operation} did not succeed within {within:?}: {why}")]
pub struct NotReady {
    pub(crate) operation: &'static str,
    pub(crate) within: Duration,
    pub(crate) why: String,
}

/// Creates the shared resources and starts the clients.
///
/// # Errors
/// If a resource cannot be created in time.
pub async fn start(caller: Caller, options: &Options) -> Result<Workload, NotReady> {
    let fixtures = Fixtures::prepare(&caller, options).await?;
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for number in 1..=options.clients {
        let client = client::Client::new(number, options, caller.clone(), fixtures.clone());
        clients.spawn(client.run(stopped.clone()));
    }
    for (number, service) in (0..).zip(fixtures.services.iter().cloned()) {
        let deployer = deployer::Deployer::new(number, service, options, caller.clone());
        clients.spawn(deployer.run(stopped.clone()));
    }
    Ok(Workload { stop, clients })
}

impl Workload {
    /// Stops the clients, letting each finish its current call.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            if let Err(error) = ended
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }
}

/// The client number recorded for setup calls, deployments and the final read.
const SETUP_CLIENT: u32 = 0;
