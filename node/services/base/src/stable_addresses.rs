//! Gives out the addresses of [`STABLE_RANGE`].

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{State, StateVersion, version};
use quorate_resources::elbv2::LoadBalancer;
use quorate_resources::{STABLE_RANGE, cloudmap};
use sha2::{Digest as _, Sha256};

use crate::records::{Changes, Record};

/// Allocates a free address. The search starts at a hash of `name`, so a resource that is deleted and recreated gets the address
/// that its clients have cached.
pub fn allocate(state: &State, name: &str, changes: &mut Changes) -> Option<Ipv4Addr> {
    changes.serialize_on(state, RowKey::new("quorate:stable-addresses", "all"));
    let of_services =
        Record::<cloudmap::Service>::list(state, "").map(|one| one.data.stable_address);
    let of_balancers = Record::<LoadBalancer>::list(state, "").map(|one| one.data.stable_address);
    let taken = BTreeSet::from_iter(of_services.chain(of_balancers).flatten());
    let (hash, mask) = (Sha256::digest(name), STABLE_RANGE.hostmask().to_bits());
    let first = u32::from_be_bytes([0, hash[0], hash[1], hash[2]]);
    (first..=first + mask)
        .map(|number| STABLE_RANGE.network() | Ipv4Addr::from_bits(number & mask))
        .find(|address| !taken.contains(address))
}

/// Rejects a setting that a node from before stable addresses would ignore.
pub fn check_version(state: &State) -> Result<(), Exception> {
    version::admit(state, StateVersion::ADDRESSES)
        .map_err(|early| Exception::invalid_parameter(early.to_string()))
}
