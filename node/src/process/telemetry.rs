//! Writes logs to stderr, as text or JSON.
//!
//! `MUSTER_LOG` filters the logs, in the syntax of `tracing`: `info`, `warn,consensus=debug`. Text
//! is coloured on a terminal only.

use std::io::{self, IsTerminal};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _, util::SubscriberInitExt as _};

mod repeats;

/// Environment variable with the log filter.
pub const LOG_VARIABLE: &str = "MUSTER_LOG";
/// The default filter. openraft logs several lines at each election step and for each message to an
/// unreachable node, dozens per second. `consensus` logs the important ones once.
const FILTER_DEFAULT: &str = "info,openraft=error";

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// One line of text per event.
    #[default]
    Text,
    /// One JSON object per event.
    Json,
}

/// An error while starting logs.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is invalid.
    #[error("could not parse {LOG_VARIABLE}: {0}")]
    Filter(String),
    /// The process has already started logs.
    #[error("could not start logs: the process has already started them")]
    Started,
}

/// Starts logs for the whole process, once. `filter` is the value of [`LOG_VARIABLE`], if set.
///
/// # Errors
/// See [`TelemetryError`].
pub fn start_logs(format: LogFormat, filter: Option<&str>) -> Result<(), TelemetryError> {
    let repeats = repeats::RepeatFilter::new(filter.is_none());
    let filter = EnvFilter::try_new(filter.unwrap_or(FILTER_DEFAULT))
        .map_err(|bad| TelemetryError::Filter(bad.to_string()))?;
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    // The report of a failed write would fail too, with a panic.
    let logs = logs.log_internal_errors(false);
    // On a terminal the variable NO_COLOR still applies.
    let logs = if io::stderr().is_terminal() { logs } else { logs.with_ansi(false) };
    let started = match format {
        LogFormat::Text => logs.finish().with(repeats).try_init(),
        LogFormat::Json => logs.json().flatten_event(true).finish().with(repeats).try_init(),
    };
    started.map_err(|_| TelemetryError::Started)
}
