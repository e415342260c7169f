//! Waits for conditions, with a deadline.

use std::time::Duration;

/// Tests state the seconds that are ample on a fast machine. A slow one, shared with other tests, gets this many times
/// as long: a deadline ends a test that has failed, and measures nothing.
const SLACK: u64 = 3;

/// Checks `condition` again and again until it holds.
///
/// # Panics
/// It does not hold within `seconds` and their slack. `what` describes it in the message.
#[track_caller]
pub fn until(what: &str, seconds: u64, mut condition: impl FnMut() -> bool) {
    until_some(what, seconds, || condition().then_some(()));
}

/// Calls `look` again and again until it returns a value.
///
/// # Panics
/// It returns nothing within `seconds` and their slack. `what` describes the value in the message.
#[expect(
    clippy::disallowed_methods,
    reason = "real processes run on real time; the pause is between two looks, not instead of one"
)]
#[track_caller]
pub fn until_some<T>(what: &str, seconds: u64, mut look: impl FnMut() -> Option<T>) -> T {
    let seconds = seconds * SLACK;
    let deadline = std::time::Instant::now() + Duration::from_secs(seconds);
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(std::time::Instant::now() < deadline, "not within {seconds} s: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
