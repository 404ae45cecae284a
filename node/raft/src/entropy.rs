//! The only module that reads randomness from the operating system.

use quorate_core::IdGenerator;
use rand::rngs::StdRng;
use rand::{Rng as _, RngCore as _, SeedableRng as _};

/// An id generator with an unpredictable seed.
#[must_use]
pub fn mint() -> IdGenerator {
    IdGenerator::new(StdRng::from_os_rng().random())
}

/// An unpredictable number.
#[must_use]
pub fn number() -> u128 {
    StdRng::from_os_rng().random()
}

/// Unpredictable bytes.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    StdRng::from_os_rng().fill_bytes(&mut bytes);
    bytes
}

/// A source of random numbers for jitter and the like.
#[must_use]
pub fn source() -> StdRng {
    StdRng::from_os_rng()
}
