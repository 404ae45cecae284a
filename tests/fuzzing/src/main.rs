//! Runs the target that `QUORATE_FUZZ_TARGET` names under libFuzzer.
#![no_main]

use std::sync::LazyLock;

use quorate_fuzzing::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("QUORATE_FUZZ_TARGET").unwrap_or_default();
    TARGETS
        .iter()
        .find(|target| target.0 == name)
        .expect("QUORATE_FUZZ_TARGET names a target")
        .1
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    TARGET(bytes);
});
