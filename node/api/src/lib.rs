//! The handlers of every API operation: synchronous functions of the state and a request, without Raft or sockets.
//!
//! Each service is a folder and a line in `registry.rs`. A read returns its response. A write returns an [`Intent`], which the server commits,
//! and then renders the [`Outcome`].

pub mod access;
pub mod acm;
pub mod admin;
pub mod attention;
pub mod automation;
pub mod autoscaling;
pub mod blobs;
pub mod check;
pub mod cloudwatch;
pub mod defaults;
pub mod ecr;
pub mod ecs;
pub mod events;
pub mod fleet;
pub mod keychain;
pub mod logs;
pub mod monitoring;
pub mod notifications;
pub mod outbound;
pub mod quotas;
pub mod restoration;
pub mod security;
pub mod sns;
pub mod sts;
pub mod volumes;

mod cloudmap;
mod context;
mod ec2;
mod efs;
pub mod elbv2;
mod entropy;
pub mod iam;
pub mod identity;
mod json;
mod kms;
pub mod launch;
mod machines;
mod operation;
pub mod records;
mod registry;
#[cfg(all(feature = "released-controllers", not(test)))]
mod released;
pub mod request;
mod route53;
pub mod scheduler;
mod secrets;
mod ssm;
mod stable_addresses;
mod tags;
mod task_interface;
mod task_secrets;
mod typed;

// The sources that `released` includes name both.
#[cfg(all(feature = "released-controllers", not(test)))]
extern crate self as quorate_api;
#[cfg(all(feature = "released-controllers", not(test)))]
use self::released::controllers::*;

pub use self::context::{Caller, Context, Failure, Intent, Outcome, json_body};
pub use self::iam::task_roles::TaskRoles;
pub use self::operation::{Handler, Kind, MonitoringFn, Operation, ReadFn};
pub use self::registry::{ENDPOINT_NAMES, Service, find};
pub use self::task_secrets::resolve as resolve_secret;
