//! A fast thread-local random number generator. Do not use it for secrets.

use std::cell::RefCell;

use rand::SeedableRng as _;
use rand::rngs::{SmallRng, SysRng};

thread_local! {
    static GENERATOR: RefCell<SmallRng> = RefCell::new(SmallRng::try_from_rng(&mut SysRng).expect("the kernel has random numbers"));
}

pub(crate) fn draw<T>(from: impl FnOnce(&mut SmallRng) -> T) -> T {
    GENERATOR.with_borrow_mut(from)
}
