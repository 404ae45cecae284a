//! The values that the core, the API and the data plane share: ids, ARNs, time, and the types of the generic table's rows.
//!
//! The *generic table* is the key-value part of the replicated state. Each kind of row has one type, which its writer and all its
//! readers use. Never rename a serde name: the names are the stored format and, for load balancers, the format that proxies
//! receive.
//!
//! The names are AWS's member names, which AWS's API reference documents. A member that AWS lacks is left out of responses.
//!
//! Start with `ids.rs` and the trait [`Resource`].

/// An enumeration that is stored and shown as one of AWS's names.
macro_rules! named_enum {
    ($(#[$meta:meta])* $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $text:literal),* $(,)? }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        $(#[$meta])*
        pub enum $name {
            $($(#[$variant_meta])* #[serde(rename = $text)] $variant),*
        }

        impl $name {
            /// The value with this name.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($text => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The value's name.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text),*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

/// Structs with AWS's member names in Pascal case.
macro_rules! pascal_case {
    ($($item:item)*) => {
        $(
            #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
            #[serde(rename_all = "PascalCase")]
            $item
        )*
    };
}

/// Gives row types their kinds.
macro_rules! kinds {
    ($($row:ty = $kind:literal),* $(,)?) => {
        $(impl $crate::Resource for $row {
            const KIND: &'static str = $kind;
        })*
    };
}

pub mod arn;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod autoscaling;
pub mod backoff;
pub mod blobs;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod cloudmap;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod cloudwatch;
pub mod copy_mark;
mod document;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod ec2;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod elbv2;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod events;
pub mod experiment;
pub mod extensions;
pub mod fault;
pub mod host_paths;
pub mod ids;
pub mod images;
pub mod profile;
pub mod reason;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod route53;
pub mod shared_ports;
pub mod sites;
pub mod span;
pub mod stateful;
#[expect(missing_docs, reason = "AWS documents the members")]
pub mod task_definition;
pub mod time;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::arn::ArnScope;
pub use self::document::{Document, drop_nulls, object, without_nulls};
pub use self::time::Millis;

/// The type of the rows of one kind.
pub trait Resource: Serialize + DeserializeOwned {
    /// Stored in every key; never rename it.
    const KIND: &'static str;
}

/// An object without members: a row that only has to exist, or the item of a list that is always empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Empty {}

/// Starts a round of `quorate network check`.
#[derive(Default, Serialize, Deserialize)]
pub struct NetworkCheck {
    /// The round's number, which is a log index.
    pub round: u64,
}

kinds!(NetworkCheck = "quorate:network-check");

/// The stable addresses of services and internal balancers. No network routes them: each instance translates them for its own clients.
pub const STABLE_RANGE: ipnet::Ipv4Net =
    ipnet::Ipv4Net::new_assert(std::net::Ipv4Addr::new(248, 0, 0, 0), 12);

/// The start of the names of the console's cookies. Load balancers do not pass such cookies on to applications.
pub const CONSOLE_COOKIE_PREFIX: &str = "quorate-";

/// Whether a member has its default value, and so need not be serialized.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
