//! What all AWS services have in common: models, wire formats, Signature Version 4, errors, ARNs and paging.
//!
//! Requests and responses cross the rest of Quorate as JSON with the model's member names. [`codec`] converts other protocols to and from that form.

pub mod arn;
pub mod codec;
pub mod exception;
pub mod input;
pub mod model;
pub mod paging;
pub mod policy;
pub mod sigv4;
pub mod time;
