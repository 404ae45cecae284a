//! The handlers of Amazon ECR, the API of the cluster's image registry.
//!
//! Start with `ecr/mod.rs`, which lists the operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod ecr;
