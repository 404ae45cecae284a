# shellcheck shell=bash
# Cargo's settings for the gate and the test scripts, so that each reuses what the others compiled. Source it in the checkout's root.

cache="${XDG_CACHE_HOME:-$HOME/.cache}/quorate"
mkdir -p "$cache/checkout"
# Outside the checkout, so that it outlives a clone.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$cache/target}"
# A panic names its line without debug information too.
export CARGO_PROFILE_DEV_DEBUG="${CARGO_PROFILE_DEV_DEBUG:-false}"
# Cargo does not build incrementally if CI is set. That is faster from cold, but would compile the whole workspace again beside an incremental cache.
[ -z "$(ls -A "$CARGO_TARGET_DIR/debug/incremental" 2>/dev/null)" ] || unset CI

if [ -z "${RUSTC_WRAPPER:-}" ] && unshare --mount mount --bind . "$cache/checkout" 2>/dev/null; then
    QUORATE_CHECKOUT=$(pwd -P)
    export QUORATE_CHECKOUT QUORATE_BUILD_PATH="$cache/checkout" RUSTC_WRAPPER="$QUORATE_CHECKOUT/tests/rustc-wrapper"
fi

last_checkout=$(cat "$CARGO_TARGET_DIR/last-checkout" 2>/dev/null || true)
if [ "$last_checkout" != "$(pwd -P)" ]; then
    # Cargo compares modification times, and a new clone has new times. A file that the last checkout has too gets the time that it has there.
    git ls-files -z 2>/dev/null | while IFS= read -r -d '' file; do
        if [ -d "$last_checkout" ] && cmp -s "$last_checkout/$file" "$file"; then
            touch -r "$last_checkout/$file" "$file"
        else
            touch -c "$file"
        fi
    done || true
    # Cargo does not rebuild when CARGO_MANIFEST_DIR changes, so tests that another checkout compiled would read that checkout's files.
    grep -rlZ --include='*.rs' --exclude-dir=target CARGO_MANIFEST_DIR node tests | xargs -0 touch
    mkdir -p "$CARGO_TARGET_DIR"
    pwd -P >"$CARGO_TARGET_DIR/last-checkout"
fi
