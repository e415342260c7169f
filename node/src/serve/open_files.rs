//! Keeps open files in reserve, so that connections cannot use them up: a node that cannot open a file of its log
//! stops.

use node_core::Config;

/// Open files that connections leave free, if the system allows twice as many.
const RESERVE: u64 = 1_024;

/// Lowers the limits for connections to those that fit into `open_files_max`.
pub(super) fn limit_connections(mut config: Config, open_files_max: u64) -> Config {
    let free = open_files_max - RESERVE.min(open_files_max / 2);
    let free = usize::try_from(free).unwrap_or(usize::MAX);
    let server = &mut config.server;
    server.peer_connections_max = server.peer_connections_max.min(free / 4).max(1);
    let for_clients = free.saturating_sub(server.peer_connections_max).max(1);
    if server.client_connections_max > for_clients {
        tracing::warn!(
            open_files_max,
            connections_max = for_clients,
            remedy = "raise the limit, such as with LimitNOFILE in the systemd unit",
            "the open file limit is low, so this node accepts fewer connections"
        );
        server.client_connections_max = for_clients;
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_free() {
        let limits = |open_files_max| {
            let server = limit_connections(Config::default(), open_files_max).server;
            (server.client_connections_max, server.peer_connections_max)
        };
        assert_eq!(limits(1_024), (384, 128));
        assert_eq!(limits(4_096), (2_816, 256));
        assert_eq!(limits(u64::MAX), (16_384, 256));
    }
}
