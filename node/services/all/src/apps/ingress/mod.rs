//! Routes on the load balancer that all clusters share. Express Mode, ExposeService and projects all use this module.
//!
//! ```text
//! URL -> listener (with a certificate) -> host rule -> target group -> security group rule -> tasks
//! ```
//!
//! Every function is idempotent, and writes nothing if nothing differs. [`Steps`] lets a caller with `ManageServiceNetwork` make any
//! network write, so this module decides what such a caller may have; see `claims.rs`.

mod address;
mod backends;
pub(crate) mod certificates;
mod claims;
mod listeners;
pub(crate) mod operations;
mod routes;
mod status;

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::balancing::rows;
use quorate_operations::project::ADDRESS_IN_USE;
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::request::error;

pub(crate) use self::address::{Address, label, unique_name};
pub(crate) use self::backends::balancer_group;
pub(crate) use self::backends::{
    Backend, create_group, expose, group_settings, groups_named_for, set_attributes, set_proxying,
};
pub(crate) use self::claims::{HostName, check_new_port};
pub(crate) use self::listeners::{balancer, listen};
pub(crate) use self::routes::{Route, release, remove_route, urls_of};
pub(crate) use self::status::{certificate_problem, listen_problem};
use crate::apps::steps::Steps;

fn in_use(message: impl Into<String>) -> Exception {
    error(ADDRESS_IN_USE, message)
}

/// The error for a row that an earlier step wrote and that cannot be read.
fn unreadable(what: &str) -> Exception {
    Exception::server(format!("The new {what} cannot be read."))
}

pub(crate) fn by_arn<T: Resource>(state: &State, arn: &str) -> Option<Record<T>> {
    Record::at(state, &rows::key(arn).filter(|it| it.kind == T::KIND)?)
}

/// Runs steps that create resources which belong to no cluster.
pub(crate) fn shared<'a, T>(steps: &mut Steps<'a>, run: impl FnOnce(&mut Steps<'a>) -> T) -> T {
    let owner = steps.owner.take();
    let result = run(steps);
    steps.owner = owner;
    result
}
