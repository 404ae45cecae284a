//! The one place in this crate that draws entropy.

use rand::rngs::{StdRng, SysRng};
use rand::{Rng as _, SeedableRng as _};

/// Unpredictable bytes.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    source().fill_bytes(&mut bytes);
    bytes
}

/// A cryptographic generator, seeded by the operating system.
pub fn source() -> StdRng {
    StdRng::try_from_rng(&mut SysRng).expect("the kernel has random numbers")
}
