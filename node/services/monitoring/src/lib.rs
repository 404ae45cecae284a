//! The handlers of CloudWatch, CloudWatch Logs, SNS and Application Auto Scaling.
//!
//! Each AWS service is a folder. Start with its `mod.rs`, which lists its operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod autoscaling;
pub mod cloudwatch;
pub mod logs;
pub mod notifications;
pub mod sns;
