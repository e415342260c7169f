//! The ends of sessions and of attempts to open one.

/// How a session ended.
pub(super) enum SessionEnd {
    /// The node did not answer, or the connection broke. Holds the reason.
    Broken(String),
    /// The node's state is older than the agent's orders: a recovery or restore left the node out,
    /// or its disk was set back.
    Behind,
    /// The lease has not advanced for too long.
    Silent,
    /// The node stops, or wants the host to connect again.
    SentAway,
    /// The host has a newer session.
    Superseded,
    /// Control rejects the host.
    Rejected,
    /// The attempt sent no Hello, because the session has recovered.
    Needless,
    /// The agent's main loop has ended.
    Stopped,
}

impl SessionEnd {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Broken(why) => why,
            Self::Behind => "the node's state is older than this agent's orders",
            Self::Silent => "the node did not grant a lease",
            Self::Superseded => "another agent has the session of this host",
            Self::SentAway | Self::Rejected | Self::Needless | Self::Stopped => {
                "the session was closed"
            }
        }
    }
}
