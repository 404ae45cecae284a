//! The responses of Quorate's own operations. Times are seconds since 1970. Nothing derives `Debug`, because some members are secret.

/// Structs whose members are in camel case, and have defaults.
macro_rules! responses {
    ($($item:item)*) => {
        $(
            #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
            #[serde(default, rename_all = "camelCase")]
            $item
        )*
    };
}

mod access;
mod alerts;
mod chaos_reports;
mod experiments;
mod fleet;
mod health;
mod images;
mod network;
mod nodes;
mod placement;
mod routes;
mod schedules;
mod tasks;
mod volumes;

pub use self::access::*;
pub use self::alerts::*;
pub use self::chaos_reports::*;
pub use self::experiments::*;
pub use self::fleet::*;
pub use self::health::*;
pub use self::images::*;
pub use self::network::*;
pub use self::nodes::*;
pub use self::placement::*;
pub use self::routes::*;
pub use self::schedules::*;
pub use self::tasks::*;
pub use self::volumes::*;
