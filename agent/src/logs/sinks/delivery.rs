//! The results of an attempt to send a batch.

use std::fmt::Display;
use std::time::Duration;

/// The answer of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// It has the batch, except for this many records.
    Accepted { rejected: u64 },
    /// It objects to the batch, or to a line in it.
    Rejected,
    /// It takes only smaller batches.
    TooLarge,
}

/// The reason why a sink gets no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SinkFailure {
    Unreachable,
    NoAnswer,
    Certificate,
    NoSecret,
    Login,
    Overloaded,
    WrongAddress,
    Rejected,
    RejectsAll,
    Unreadable,
}

impl SinkFailure {
    /// The cause and its remedy. They are fixed texts: each change enters the log of the control nodes.
    pub(super) fn explained(self) -> (&'static str, &'static str) {
        match self {
            Self::Unreachable => (
                "the server cannot be reached",
                "check its address, the firewall, and HTTPS_PROXY of the agent",
            ),
            Self::NoAnswer => (
                "the server does not confirm the lines",
                "check the server, or raise log_forwarding.timeout_ms for a slow link",
            ),
            Self::Certificate => (
                "its certificate is not trusted",
                "set ca of the sink, and check the name in its address and the host's clock",
            ),
            Self::NoSecret => (
                "its secret is missing or invalid",
                "set the key token, the keys username and password, or a key for each of secretHeaders",
            ),
            Self::Login => (
                "the server refuses the login",
                "check the credentials and headers of the sink; Loki needs the header X-Scope-OrgID",
            ),
            Self::Overloaded => {
                ("the server is overloaded or broken", "check the server and its rate limits")
            }
            Self::WrongAddress => (
                "its address leads to another service",
                "check the type, the port and the path; redirects are not followed",
            ),
            Self::Rejected => (
                "lines are rejected and dropped",
                "check the server's limits for the age and the size of lines, and the host's clock",
            ),
            Self::RejectsAll => (
                "the server rejects every batch",
                "check the server's log, the headers of the sink and the host's clock; the lines wait",
            ),
            Self::Unreadable => ("the host cannot read its logs", "check the disk of the host"),
        }
    }

    /// An error of this kind.
    pub(super) fn because(self, detail: impl Display) -> SendError {
        SendError { cause: self, detail: detail.to_string(), retry_after: Duration::ZERO }
    }
}

/// A failure after which the same lines are sent again.
#[derive(Debug)]
pub(super) struct SendError {
    pub(super) cause: SinkFailure,
    /// For the agent's own log. It has no text from the server.
    pub(super) detail: String,
    /// The pause that the server asks for.
    pub(super) retry_after: Duration,
}

impl From<outbound::Error> for SendError {
    fn from(error: outbound::Error) -> Self {
        let is_untrusted = error.kind == outbound::Kind::Certificate;
        let cause = if is_untrusted { SinkFailure::Certificate } else { SinkFailure::Unreachable };
        cause.because(error)
    }
}
