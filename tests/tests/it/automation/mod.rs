//! Schedules, event rules and autoscaling on real clusters.
#![allow(clippy::unwrap_used)]

mod scaling;
mod schedules;
