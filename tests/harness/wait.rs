//! Waits for conditions, with a deadline.

use std::time::Duration;

/// Tests state the seconds that are ample on a fast machine. A slow one, shared with other tests, gets this many times
/// as long: a deadline ends a test that has failed, and measures nothing.
const SLACK: u64 = 3;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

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
    let began = std::time::Instant::now();
    loop {
        let before = began.elapsed();
        if let Some(found) = look() {
            return found;
        }
        let waited = began.elapsed();
        assert!(waited < Duration::from_secs(seconds), "not within {seconds} s: {what}");
        // Most looks start a process, so long waits and slow looks get longer pauses.
        let pause = (waited / 8).max((waited - before) * 2);
        std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
