//! Operations that deploy a whole application, by running the handlers of several services in `steps`.

pub(crate) mod express;
pub(crate) mod image_pins;
pub(crate) mod ingress;
pub mod projects;
pub(crate) mod steps;
pub(crate) mod task_schedules;
