//! Gives out the addresses of [`quorate_resources::STABLE_RANGE`].

use std::net::Ipv4Addr;

use quorate_core::State;
use quorate_core::table::RowKey;

use crate::records::Changes;

/// Allocates a free address for the resource `name`. See [`State::free_stable_address`].
pub fn allocate(state: &State, name: &str, changes: &mut Changes) -> Option<Ipv4Addr> {
    changes.serialize_on(state, RowKey::new("quorate:stable-addresses", "all"));
    state.free_stable_address(name)
}
