//! The handlers of EventBridge and EventBridge Scheduler.
//!
//! Each AWS service is a folder. Start with its `mod.rs`, which lists its operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod automation;
pub mod events;
pub mod scheduler;
