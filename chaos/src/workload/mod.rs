//! What clients do while a cluster is hurt: calls of the public API at every node, at a steady rate, each written down with what came of it.
//!
//! Wishes are marked (`startedBy`, client tokens), tried again at another node when their outcome is unknown, and as far as anybody can tell carried
//! out once. Besides tasks of their own, clients write and read tags, which show best whether an answer is of its time, and a few services are
//! deployed anew all the while.

mod caller;
mod client;
mod deployer;
mod ground;
mod last_look;
mod sweep;
mod wish;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

pub use caller::{Caller, Outcome};
pub(crate) use ground::{insist, revision};
pub use last_look::{come_to_rest, last_look};
pub use sweep::sweep;

use ground::Ground;

/// What clients do.
#[derive(Clone, Debug)]
pub struct Options {
    /// What they wish for is drawn from it.
    pub seed: u64,
    /// Clients that call at the same time.
    pub clients: u32,
    /// Calls a second of all of them together. Fewer are made where answers take long.
    pub rate: u32,
    /// Services, each of which is deployed again and again.
    pub services: u32,
    /// How long after one deployment the next begins.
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

/// Clients at work. They end with it, in the middle of their calls if it is dropped.
pub struct Workload {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

/// What clients need was not to be had.
#[derive(Debug, thiserror::Error)]
#[error("clients cannot begin: {operation} came to nothing within {within:?}: {why}")]
pub struct NotReady {
    pub(crate) operation: &'static str,
    pub(crate) within: Duration,
    pub(crate) why: String,
}

/// Makes what clients need (clusters to tag, definitions, services) and lets them begin.
///
/// # Errors
/// If the cluster does not serve.
pub async fn start(caller: Caller, options: &Options) -> Result<Workload, NotReady> {
    let ground = Ground::prepare(&caller, options).await?;
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for number in 1..=options.clients {
        let client = client::Client::new(number, options, caller.clone(), ground.clone());
        clients.spawn(client.run(stopped.clone()));
    }
    for (number, service) in (0..).zip(ground.services.iter().cloned()) {
        let deployer = deployer::Deployer::new(number, service, options, caller.clone());
        clients.spawn(deployer.run(stopped.clone()));
    }
    Ok(Workload { stop, clients })
}

impl Workload {
    /// Lets every client finish its call, and ends.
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

/// Whoever calls beside the clients: who prepares, deploys, and looks last.
const HOUSEKEEPER: u32 = 0;
