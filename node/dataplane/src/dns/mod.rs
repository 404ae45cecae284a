//! The DNS server: the names of services from the endpoint table, and every other name from the machine's resolver.

mod aliases;
mod backlog;
mod forward;
mod hosted;
mod mute;
mod names;
pub(crate) mod outside;
mod respond;
mod server;
mod tcp;
#[cfg(test)]
mod tests;

pub use forward::name_servers;
pub use names::Names;
pub(crate) use server::Server;
