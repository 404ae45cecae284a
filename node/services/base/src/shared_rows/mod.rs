//! The rows of the generic table that several services read. A row that only one service reads belongs to that service.

pub mod account_aliases;
pub mod backup_destination;
pub mod blobs;
pub mod image_rows;
pub mod notification_settings;
pub mod recipients;
pub mod security_settings;
pub mod stable_addresses;
