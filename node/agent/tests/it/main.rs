//! An agent as a real process against scripted nodes, with real processes and a real Docker engine; and once where nothing is real.
#![allow(clippy::unwrap_used)]

mod agent;
mod docker;
mod environment;
mod gateway;
mod offline;
mod process;
mod session;
