//! Bounds how deep batches may be nested when a command is decoded.
//!
//! The decoder recurses once per level, and a level costs its writer two bytes: without a bound a
//! short text could overflow the stack and end the process. `decide` rejects a nested batch, but
//! the decoder must still read it, because logs may hold such a command and its rejection.

use serde::{Deserialize, Deserializer, de::Error};
use std::cell::Cell;

/// Deepest nesting that is decoded.
const DEPTH_MAX: u32 = 8;

thread_local! {
    /// Current nesting of the decoder on this thread.
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

struct DepthGuard;

impl DepthGuard {
    fn enter() -> Option<Self> {
        DEPTH.with(|depth| {
            let inside = depth.get();
            (inside < DEPTH_MAX).then(|| {
                depth.set(inside + 1);
                Self
            })
        })
    }
}

impl Drop for DepthGuard {
    fn drop(&mut self) {
        DEPTH.with(|depth| depth.set(depth.get() - 1));
    }
}

/// Reads the items of a batch, which may be batches themselves.
pub(crate) fn items<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    inner(deserializer)
}

/// Reads a value one level further down.
pub(crate) fn inner<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let Some(_level) = DepthGuard::enter() else {
        return Err(D::Error::custom("batches lie in batches more deeply than is read"));
    };
    T::deserialize(deserializer)
}
