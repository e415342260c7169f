//! Request ids, and the clock that they begin with.

use crate::failure::Failure;
use identity::{Entropy as _, SystemEntropy};

/// Returns this machine's time in Unix milliseconds, for certificates and request ids.
#[expect(clippy::disallowed_methods, reason = "a CLI is where wall-clock time enters")]
pub(crate) fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Makes a request id. Every try of one change carries the same id.
///
/// # Errors
/// If this machine provides no random numbers.
pub fn request_id() -> Result<String, Failure> {
    let mut random = [0; 16];
    SystemEntropy::new().fill(&mut random).map_err(|_| {
        Failure::usage(
            "cannot get random numbers from the operating system".into(),
            "check that /dev/urandom can be read",
        )
    })?;
    Ok(format!("{}-{}", now_ms(), hex::encode(random)))
}
