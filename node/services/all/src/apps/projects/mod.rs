//! Projects: groups of services that are deployed together from one specification, usually a Compose file.
//!
//! ```text
//! ApplyProject: validate -> look for risks -> rehearse on a copy of the state -> store a version
//! controller:   Prepare -> Remove -> Deploy -> Clean
//! ```
//!
//! The rehearsal and the controller run the same code, so the plan lists what the controller will do. Each pass of the controller
//! commits its changes together with the project's row, so a new leader continues where the old leader stopped.
//!
//! Start with `submit.rs`, and then read `pass.rs`.

mod blanked;
mod checkouts;
mod data_risks;
mod definition;
mod describe;
mod directories;
mod domains;
mod groups;
mod health;
mod host_paths;
mod images;
mod jobs;
mod merge;
mod mounts;
mod names;
mod network;
mod pass;
mod ports;
mod progress;
mod removal;
mod risks;
pub(crate) mod row;
mod schedules;
mod selection;
mod services;
mod submit;
mod unselected;
mod uploads;
mod validate;
mod versions;

use quorate_aws::exception::Exception;
use quorate_core::documents::Tag;
use quorate_operations::project::INVALID_PROJECT;
use quorate_services_base::request::error;

pub(crate) use self::describe::describe;
pub(crate) use self::health::problem;
pub use self::pass::{Decision, advance, maintain};
pub use self::row::Project;
pub(crate) use self::submit::{apply, needs, plan};

fn invalid(message: impl Into<String>) -> Exception {
    error(INVALID_PROJECT, message)
}

fn tag<'a>(tags: &'a [Tag], key: &str) -> Option<&'a str> {
    tags.iter()
        .find(|it| it.key == key)
        .map(|it| it.value.as_str())
}
