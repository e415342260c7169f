//! Fits the limits of sessions and connections to the machine's memory, and keeps open files in reserve: a node that
//! cannot open a file of its log stops.

use node_core::Config;
use std::{fs, path::Path};

/// Open files that connections leave free, if the system allows twice as many.
const RESERVE: u64 = 1_024;
/// The memory that a node needs for each session, with the host's share of the state.
const SESSION_BYTES: u64 = 128 << 10;
/// The least default for sessions. A lower one would lock out hosts that a small node has served before its upgrade,
/// and their state takes its memory anyway. An open file limit that allows fewer connections is low.
const SESSIONS_MIN: usize = 16_384;

/// The memory of the machine, or the lowest limit of this process's cgroups. `root` is `/`.
pub(super) fn memory_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let (info, groups) = (read(Path::new("proc/meminfo")), read(Path::new("proc/self/cgroup")));
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let total_kib = total.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    let mut limits = Vec::from_iter(total_kib.map(|kib| kib.saturating_mul(1_024)));
    for line in groups.lines() {
        let (mount, file, own) = match line.split_once(':').and_then(|own| own.1.split_once(":/")) {
            Some(("", own)) => ("sys/fs/cgroup", "memory.max", own),
            Some(("memory", own)) => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", own),
            _ => continue,
        };
        let files = Path::new(own).ancestors().map(|group| Path::new(mount).join(group).join(file));
        limits.extend(files.filter_map(|file| read(&file).trim().parse::<u64>().ok()));
    }
    limits.into_iter().min()
}

/// Sets the limits that are 0 from the memory, and lowers those for connections to fit into `open_files_max`.
pub(super) fn limit_connections(
    mut config: Config,
    open_files_max: u64,
    memory_bytes: Option<u64>,
) -> Config {
    let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let (server, sessions_max) = (&mut config.server, &mut config.sessions.sessions_max);
    if *sessions_max == 0 {
        *sessions_max = count(memory_bytes.unwrap_or(0) / SESSION_BYTES).max(SESSIONS_MIN);
    }
    let mut expected = server.client_connections_max;
    if expected == 0 {
        // Operators, downloads and handshakes need connections too.
        server.client_connections_max = sessions_max.saturating_add((*sessions_max / 4).max(1_024));
        expected = server.client_connections_max.min(SESSIONS_MIN);
    }
    let free = count(open_files_max - RESERVE.min(open_files_max / 2));
    server.peer_connections_max = server.peer_connections_max.min(free / 4).max(1);
    let for_clients = free.saturating_sub(server.peer_connections_max).max(1);
    if expected > for_clients {
        tracing::warn!(
            open_files_max,
            connections_max = for_clients,
            remedy = "raise the limit, such as with LimitNOFILE in the systemd unit",
            "the open file limit is low, so this node accepts fewer connections"
        );
    }
    server.client_connections_max = server.client_connections_max.min(for_clients);
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_free() {
        let limits = |open_files_max| {
            let server = limit_connections(Config::default(), open_files_max, None).server;
            (server.client_connections_max, server.peer_connections_max)
        };
        assert_eq!(limits(1_024), (384, 128));
        assert_eq!(limits(4_096), (2_816, 256));
        assert_eq!(limits(u64::MAX), (20_480, 256));
    }

    #[test]
    fn limits_follow_the_memory_unless_they_are_set() {
        let limits = |sessions_max, connections_max, gib: u64| {
            let mut config = Config::default();
            config.sessions.sessions_max = sessions_max;
            config.server.client_connections_max = connections_max;
            let config = limit_connections(config, u64::MAX, Some(gib << 30));
            (config.sessions.sessions_max, config.server.client_connections_max)
        };
        assert_eq!(limits(0, 0, 1), (16_384, 20_480));
        assert_eq!(limits(0, 0, 16), (131_072, 163_840));
        assert_eq!(limits(40_000, 0, 1), (40_000, 50_000));
        assert_eq!(limits(0, 100, 3), (24_576, 100));
    }

    #[test]
    fn lowest_limit_of_the_machine_and_the_enclosing_cgroups_counts() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(memory_bytes(root.path()), None);
        for (path, text, bytes) in [
            ("proc/meminfo", "MemTotal:   8 kB\nMemFree: 1 kB\n", 8_192),
            ("proc/self/cgroup", "4:memory:/old\n1:cpu:/\n0::/slice/unit\n", 8_192),
            ("sys/fs/cgroup/slice/unit/memory.max", "max\n", 8_192),
            ("sys/fs/cgroup/slice/memory.max", "4096\n", 4_096),
            ("sys/fs/cgroup/memory/old/memory.limit_in_bytes", "2048\n", 2_048),
            ("sys/fs/cgroup/memory.max", "1024\n", 1_024),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            assert_eq!(memory_bytes(root.path()), Some(bytes), "{}", path.display());
        }
    }
}
