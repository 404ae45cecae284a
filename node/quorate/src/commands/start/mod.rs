//! The commands for a first look: a cluster on this machine, an application from an image, the status and the console.

pub(crate) mod console;
pub(crate) mod dev;
pub(crate) mod launch;
pub(crate) mod status;
