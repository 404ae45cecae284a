//! Quorate's decision logic: the replicated state machine, task placement and the service scheduler.
//!
//! The crate is deterministic. It uses no clock, randomness, I/O, async code or hash ordering. The shell (`quorate-server`)
//! supplies time, ids and events, and executes the decisions.
//!
//! # Where to start reading
//!
//! 1. [`State`] holds all replicated data, and [`Command`] lists the ways to change it.
//! 2. [`apply`] validates and applies a Raft log entry on every replica.
//! 3. [`reconcile()`] compares desired and actual state, and returns the commands that the leader should propose.
//! 4. [`place`] chooses instances for tasks.
//!
//! The golden scripts in `scripts/` show the behaviour by example.
//!
//! # Terms
//!
//! - A *node* is a member of the Raft group. An *instance* is an ECS container instance, on which an *agent* runs tasks.
//! - A *document* is a user's JSON, stored verbatim. A *spec* holds the fields of a document that Quorate uses.
//! - A *step* is the scheduler's decision about one service or queue, applied atomically.
//! - A service is *due* when reconciliation must examine it again.
//! - A *live* task is not STOPPED. A *waiting* task has no instance yet. A *lost* task is on an instance that has stopped
//!   reporting. To *give up* a task is to mark it STOPPED without its agent's confirmation.
//! - A *sticky volume* is stored on one instance, its *holder*, and ties its tasks to that instance.
//! - The *generic table* ([`table`]) stores the resources of AWS services other than ECS.
//! - The *state version* ([`StateVersion`]) determines which commands a cluster may use during a rolling upgrade.

pub mod agreement;
pub mod balancing;
pub mod codec;
pub mod command;
pub mod documents;
pub mod events;
pub mod explain;
pub mod forecast;
pub mod history;
pub mod image_use;
pub mod members;
pub mod migrate;
pub mod mint;
pub mod monitoring;
pub mod network;
pub mod node_health;
pub mod placement;
pub mod reconcile;
pub mod restoration;
pub mod run_request;
#[doc(hidden)]
pub mod samples;
pub mod snapshot;
pub mod state;
pub mod superseded;
pub mod table;
pub mod upgrade;
pub mod version;

mod apply;

pub use apply::{apply, apply_each};
pub use arn::ArnScope;
pub use command::{Applied, Change, Command, Entry, Item, Outcome, Rejection, Reply};
pub use explain::Explained;
pub use forecast::{Forecast, forecast};
pub use mint::IdGenerator;
pub use placement::{Plan, Problem, place};
pub use quorate_resources::{arn, ids, time};
pub use reconcile::{Liveness, MassSilence, Policy, reconcile};
pub use state::State;
pub use time::Millis;
pub use version::StateVersion;
