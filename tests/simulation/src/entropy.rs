//! Derives every random number in a run from the run's seed.
//!
//! The standard library, tokio, openraft and the product all get their entropy from the C function `getrandom`. This module
//! overrides that symbol, so product code needs no knowledge of the simulation.
//!
//! A thread that has called [`begin`] gets seeded numbers. All other threads get the kernel's random numbers.

#![expect(
    unsafe_code,
    reason = "safe Rust can neither override a C symbol nor write through its raw pointer argument"
)]

use std::cell::Cell;

use rustix::rand::GetRandomFlags;

thread_local! {
    /// The state of this thread's generator, or `None` outside a run.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds this thread's generator. Call it once per thread, before anything uses randomness, because the standard library caches
/// its first random number for all hash maps.
pub fn begin(seed: u64) {
    STATE.set(Some(seed));
}

/// One step of `SplitMix64`. Returns the new state and the output.
fn next(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (state, mixed ^ (mixed >> 31))
}

fn fill(bytes: &mut [u8], mut state: u64) -> u64 {
    for chunk in bytes.chunks_mut(8) {
        let number;
        (state, number) = next(state);
        chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
    }
    state
}

/// Replaces the C library's `getrandom` in the whole program.
///
/// # Safety
/// `buffer` must point to `length` writable bytes, as for the C function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the contract of `getrandom` requires the caller to pass `length` writable bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    if let Some(state) = STATE.get() {
        STATE.set(Some(fill(bytes, state)));
        return isize::try_from(length).unwrap_or(isize::MAX);
    }
    // rustix makes the system call directly, without the C library, so this does not recurse.
    match rustix::rand::getrandom(bytes, GetRandomFlags::from_bits_retain(flags)) {
        Ok(filled) => isize::try_from(filled).unwrap_or(isize::MAX),
        // This function does not set `errno`, which callers read next. All callers then fall back to other sources of entropy.
        Err(_) => -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::{BuildHasher, RandomState};

    fn drawn(seed: Option<u64>) -> (u64, u128) {
        let draw = move || {
            if let Some(seed) = seed {
                begin(seed);
            }
            (
                RandomState::new().hash_one(7),
                quorate_server::entropy::number(),
            )
        };
        std::thread::spawn(draw)
            .join()
            .expect("drawing does not panic")
    }

    #[test]
    fn a_seed_decides_all_that_is_drawn_and_only_on_its_thread() {
        assert_eq!(drawn(Some(1)), drawn(Some(1)));
        assert_ne!(drawn(Some(1)), drawn(Some(2)));
        assert_ne!(drawn(Some(1)).0, drawn(Some(2)).0);
        assert_ne!(drawn(None), drawn(None));
    }
}
