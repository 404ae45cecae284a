//! The life of a task on this machine: what is assigned, what is observed, the plan between them, and the reports.

pub(crate) mod assigned;
pub(crate) mod firelens;
pub(crate) mod launch;
pub(crate) mod metadata;
pub(crate) mod observe;
pub(crate) mod options;
pub(crate) mod plan;
pub(crate) mod report;
pub(crate) mod stored;
