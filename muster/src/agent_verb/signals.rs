//! The signals that the agent has inherited.

use tokio::signal::unix::{SignalKind, signal};

/// Handles the signals that this process ignores, as under `nohup`: otherwise all jobs would ignore them too.
pub(super) fn handle_ignored() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:\t"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or(0);
    let kinds = [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit()];
    let more = [SignalKind::user_defined1(), SignalKind::user_defined2()];
    for kind in kinds.into_iter().chain(more) {
        if (ignored >> (kind.as_raw_value() - 1)) & 1 == 1 {
            // The handler stays.
            drop(signal(kind));
        }
    }
}
