//! The handlers of IAM, STS, Secrets Manager, Parameter Store and KMS, and those for access keys and join tokens.
//!
//! Each AWS service is a folder. Start with its `mod.rs`, which lists its operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod access_keys;
pub mod iam;
pub mod key_times;
pub mod kms;
pub mod secrets;
pub mod security;
pub mod ssm;
pub mod sts;
pub mod task_access;
pub mod task_secrets;
