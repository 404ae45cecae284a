//! The decisions of Quorate, as plain functions over values: no clock, no entropy, no I/O, no await, no hash order.
//!
//! [`apply`] is the replicated state machine, [`place`] the placement engine, and [`reconcile`] returns the commands that the leader should propose.
//! The shell (`quorate-server`) supplies time, ids and events, and carries decisions out.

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
mod released;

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

// Names of the first release.

#[doc(hidden)]
pub use crate::released::root::*;
