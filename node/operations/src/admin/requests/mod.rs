//! The requests of Quorate's own operations.

mod access;
mod cluster;
mod storage;
mod workloads;

pub use self::access::*;
pub use self::cluster::*;
pub use self::storage::*;
pub use self::workloads::*;
