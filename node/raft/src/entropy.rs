//! The only module that reads randomness from the operating system.

use quorate_core::IdGenerator;
use rand::rngs::{StdRng, SysRng};
use rand::{Rng as _, RngExt as _, SeedableRng as _};

/// An id generator with an unpredictable seed.
#[must_use]
pub fn mint() -> IdGenerator {
    IdGenerator::new(source().random())
}

/// An unpredictable number.
#[must_use]
pub fn number() -> u128 {
    source().random()
}

/// Unpredictable bytes.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    source().fill_bytes(&mut bytes);
    bytes
}

/// A generator with a new seed from the operating system.
#[must_use]
pub fn source() -> StdRng {
    StdRng::try_from_rng(&mut SysRng).expect("the kernel has random numbers")
}
