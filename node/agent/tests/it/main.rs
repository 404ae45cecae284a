//! Integration tests of the agent against scripted nodes. Most use real processes or a real Docker engine; `environment` uses only fakes.
#![allow(clippy::unwrap_used)]

mod agent;
mod docker;
mod environment;
mod gateway;
mod offline;
mod process;
mod session;
