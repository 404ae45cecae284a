//! The requests and responses of Quorate's own operations. Times are seconds since 1970. Nothing derives `Debug`, because some members are secret.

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

/// Declares requests whose members are in camel case. A struct with `=> Response` is the request of the operation with its name.
/// An optional member that has its default value is not sent, so a node of the previous release refuses only what it cannot do.
macro_rules! requests {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident $(=> $response:ty)? { $($(#[$field_attribute:meta])* $field:ident: $type:ty,)* }
        $(optional { $($(#[$optional_attribute:meta])* $optional:ident: $optional_type:ty,)* })?
    )*) => {$(
        #[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$field_attribute])* pub $field: $type,)*
            $($(
                $(#[$optional_attribute])*
                #[serde(default, skip_serializing_if = "quorate_resources::is_default")]
                pub $optional: $optional_type,
            )*)?
        }
        $(request!($name, "quorate", $response);)?
    )*};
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
mod requests;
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
pub use self::requests::*;
pub use self::routes::*;
pub use self::schedules::*;
pub use self::tasks::*;
pub use self::volumes::*;
