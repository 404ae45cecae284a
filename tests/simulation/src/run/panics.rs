//! Records panics, so that any panic in the product fails the run. Otherwise tokio would catch it, and the node would continue
//! without the task.

use std::sync::Once;

use parking_lot::Mutex;

static FIRST_PANIC: Mutex<Option<String>> = Mutex::new(None);
static LISTENING: Once = Once::new();

/// Installs a hook that records the first panic instead of printing it. A process runs only one seed, so the panic belongs to that seed.
pub fn listen_for_panics() {
    LISTENING.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            FIRST_PANIC.lock().get_or_insert_with(|| panic.to_string());
        }));
    });
}

/// The first panic, if there was one.
pub(super) fn first_panic() -> Option<String> {
    FIRST_PANIC.lock().clone()
}
