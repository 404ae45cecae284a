//! The code that the handlers of all services share: the request context, operation definitions, authorization, records, tags and
//! quotas. The crate also has the types of the stored rows that several services read.
//!
//! A *member* is a field of a request or response, as in AWS's API *models*. The *registry* lists every operation with its
//! handler. The *generic table* is the key-value part of the replicated state, and a *record* is a typed row of it. A *part* is a
//! child row that is deleted with its record. A *need* is an IAM permission that a call requires.
//!
//! Start with [`context`], then read [`typed`] and [`records`].
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod access;
pub mod condition;
pub mod context;
pub mod ecs_state;
pub mod entropy;
pub mod event;
pub mod identity;
pub mod json;
pub mod keychain;
pub mod monitoring;
pub mod operation;
pub mod outbound;
pub mod ownership;
pub mod quotas;
pub mod records;
pub mod request;
pub mod schedule_expression;
pub mod shared_rows;
pub mod tags;
pub mod typed;
