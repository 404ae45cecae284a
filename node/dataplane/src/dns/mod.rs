//! The DNS server: the names of services from the endpoint table, and every other name from the machine's resolver.

mod forward;
mod names;
mod respond;
mod server;
#[cfg(test)]
mod tests;

pub use forward::name_servers;
pub use names::Names;
pub(crate) use respond::answer_outsider;
pub(crate) use server::Server;
