//! What all AWS services have in common: models, wire formats, Signature Version 4, errors, ARNs and paging.
//!
//! Inside Quorate, requests and responses are JSON with the model's member names. [`codec`] converts other protocols to and from that form.
//!
//! The terms are botocore's. A *model* describes one service's operations. A *shape* is a type in a model, and a *member* is a
//! field of a shape.
//!
//! Start reading at [`model`]. A request is authenticated by [`sigv4`], decoded by [`codec`], validated by [`model`], and
//! authorized with [`policy`].

pub mod arn;
pub mod codec;
pub mod exception;
pub mod input;
pub mod model;
pub mod paging;
pub mod policy;
pub mod sigv4;
pub mod time;
