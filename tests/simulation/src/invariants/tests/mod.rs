//! Helpers for testing the invariants against hand-written histories, both valid and invalid.

pub(super) mod forge;
pub(super) mod harness;
