//! The record of a run: API calls and their outcomes, faults, and state changes of containers, nodes and agents. Simulated and
//! real runs use the same format.
//!
//! A [`Recorder`] writes a history to a file, one event per line, and [`read`] loads it. A run that does not need a file can keep
//! its events in memory in a [`History`].

mod calls;
mod event;
mod lines;
mod memory;
mod recorder;
mod trim;

pub use calls::{Call, Outcome, calls, last_part};
pub use event::{ContainerNow, Event, NodeSaid, Phase, What};
pub use lines::{Events, HistoryError, read, write};
pub use memory::History;
pub use recorder::{HISTORY_FILE, Recorder};
pub use trim::trim_response;
