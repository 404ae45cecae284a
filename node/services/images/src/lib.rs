//! The handlers of ECR.
//!
//! Each AWS service is a folder. Start with its `mod.rs`, which lists its operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod ecr;
