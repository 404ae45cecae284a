//! The commands that deploy and change services and tasks, with their secrets, images, volumes and load balancers.

pub(crate) mod check;
pub(crate) mod deploy;
pub(crate) mod image;
pub(crate) mod lb;
pub(crate) mod owner;
pub(crate) mod schedule;
pub(crate) mod secret;
pub(crate) mod service;
pub(crate) mod task;
pub(crate) mod volume;
