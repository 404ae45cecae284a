//! The registry of all API operations, and the operations that span services: launches, Express Mode, the attention list and administration.
//!
//! A handler is a synchronous function of the state and a request, without Raft or sockets. A read returns its response. A write returns an
//! [`Intent`], which the server commits, and then renders the [`Outcome`]. Start with `registry.rs`.

pub mod admin;
pub mod apps;
pub mod check;
mod ecs_operations;
#[expect(
    missing_docs,
    reason = "items are public for the controller and the dispatcher"
)]
pub mod fis;
pub mod health;
pub mod launch;
pub mod lifecycle;
mod registry;

pub use apps::express::secrets::launch_secrets_prefix;
pub use quorate_services_automation::{automation, events, scheduler};
pub use quorate_services_base::context::{Caller, Context, Failure, Intent, Outcome, json_body};
pub use quorate_services_base::operation::{
    Handler, MonitoringFn, Operation, OperationKind, ReadFn,
};
pub use quorate_services_base::shared_rows::{account_aliases, blobs};
pub use quorate_services_base::{
    access, identity, keychain, monitoring, outbound, quotas, records, request,
};
pub use quorate_services_ecs::{auto_scaling, ecs, fleet};
pub use quorate_services_identity::iam::task_roles::TaskRoles;
pub use quorate_services_identity::task_secrets::resolve as resolve_secret;
pub use quorate_services_identity::{iam, security, sts, task_access};
pub use quorate_services_images::ecr;
pub use quorate_services_monitoring::{autoscaling, cloudwatch, logs, notifications, sns};
pub use quorate_services_network::{acm, elbv2};
pub use quorate_services_volumes::volumes;

pub use self::registry::{ENDPOINT_NAMES, Service, find};
