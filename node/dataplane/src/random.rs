//! A fast thread-local random number generator. Do not use it for secrets.

use std::cell::RefCell;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;

thread_local! {
    static GENERATOR: RefCell<SmallRng> = RefCell::new(SmallRng::from_os_rng());
}

pub(crate) fn draw<T>(from: impl FnOnce(&mut SmallRng) -> T) -> T {
    GENERATOR.with_borrow_mut(from)
}
