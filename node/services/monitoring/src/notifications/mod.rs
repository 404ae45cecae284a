//! What topics and alerts share: recipients, the queue of their messages, and the form in which each is sent.
//!
//! ```text
//! Publish, an alarm, a rule --> topic --+
//!                                       +--> a message, and a delivery for each recipient --> HTTP or SMTP
//! the attention list --> alerts --------+
//! ```
//!
//! Delivery is at least once. A delivery is deleted only after its recipient has responded, so a new leader may repeat it but
//! never loses it.

pub mod outgoing;
pub mod queue;
pub mod signing;

pub use quorate_services_base::shared_rows::notification_settings as settings;
pub use quorate_services_base::shared_rows::recipients;
