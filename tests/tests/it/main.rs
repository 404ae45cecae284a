//! All integration tests, in one binary so that they are linked only once. Each module tests one feature or guarantee.
#![expect(
    clippy::too_many_lines,
    reason = "a scenario reads best as one function"
)]

mod agent;
mod automation;
mod bad_input;
mod balancer;
mod capacity;
mod chaos;
mod chaos_test;
mod compatibility;
mod compose;
mod conformance;
mod corpus;
mod costly_input;
mod defaults;
mod delivery;
mod deploy;
mod dev;
mod disaster;
mod ecs_clients;
mod emptied_founder;
mod events;
mod failover;
mod fis;
mod fleet;
mod keys;
mod load;
mod machines;
mod membership;
mod monitoring;
mod network;
mod notifications;
mod observability;
mod overload;
mod packaging;
mod restart;
mod runbook;
mod security;
mod services;
mod sites;
mod slow_fsync;
mod startup;
mod stateful;
mod terraform;
mod tidy;
mod traefik;
mod upgrade;
mod volume_backups;
mod why_and_plan;
mod workloads;
