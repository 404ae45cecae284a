//! The cluster's security settings, its CA, join tokens and the keys of agents, as rows of the generic table.

pub mod key_file;
pub mod machines;
pub mod operations;
pub mod tokens;

pub use quorate_services_base::shared_rows::security_settings::SecuritySettings;

pub use self::machines::{INGRESS_REFUSED, Machine, has_key};
pub use self::tokens::is_authentic;
