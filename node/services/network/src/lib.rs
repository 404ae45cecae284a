//! The handlers of EC2, Elastic Load Balancing, ACM, Cloud Map and Route 53.
//!
//! Each AWS service is a folder. Start with its `mod.rs`, which lists its operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod acm;
pub mod cloudmap;
pub mod ec2;
pub mod elbv2;
pub mod route53;
