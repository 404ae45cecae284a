//! The commands that show what runs, and why: logs, shells, events, previews, alerts and chaos tests.

pub(crate) mod alerts;
pub(crate) mod chaos;
pub(crate) mod diff;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod logs;
pub(crate) mod plan;
pub(crate) mod port_forward;
pub(crate) mod top;
pub(crate) mod why;
