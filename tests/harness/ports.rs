//! Ports for tests that run side by side.
//!
//! All are below the default range for jobs and the range for outgoing connections, so that a port stays free while
//! its node or job is down.

use std::{fs::File, net::TcpListener, ops::Range, os::unix::fs::FileExt as _};

/// They begin after 10080, to which browsers do not connect.
const NODE_PORTS: Range<u32> = 10_100..16_000;
const JOB_PORTS: Range<u32> = 16_000..20_000;
/// Ports for the jobs of one host.
const HOST_PORTS: u32 = 20;
/// The stack in `tests/fixtures/157b343` publishes this port, so no host gets its block. The backup server of
/// `84a561e` is in that block too.
pub const FIXTURE_PORT: u32 = 18_080;
/// A test node listens on these, so it could not reach a server that has one.
const KUBERNETES_PORTS: Range<u32> = 10_248..10_260;

/// An unused address. The next calls get others.
pub fn free_addr() -> String {
    format!("127.0.0.1:{}", take(&NODE_PORTS, 1))
}

/// Flags that give an agent's jobs unused ports. The next 198 calls get others.
pub fn job_port_flags() -> [String; 2] {
    let from = take(&JOB_PORTS, HOST_PORTS);
    [("from", from), ("to", from + HOST_PORTS - 1)]
        .map(|(end, port)| format!("--set=network.port_{end}={port}"))
}

/// The first of the next `count` free ports. Tests may be processes of their own, so the position is kept in a file.
fn take(ports: &Range<u32>, count: u32) -> u32 {
    let name = format!("muster-test-ports-{}-{}", nix::unistd::getuid(), ports.start);
    let mut options = File::options();
    let file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(std::env::temp_dir().join(name));
    let file = file.expect("the temporary folder is writable");
    file.lock().expect("the file can be locked");
    // A new file is empty.
    let mut position = [0; 4];
    file.read_at(&mut position, 0).expect("the file can be read");
    let blocks = (ports.end - ports.start) / count;
    let first = u32::from_le_bytes(position) % blocks;
    let start_of = |block: u32| ports.start + block % blocks * count;
    let is_free = |port: u32| {
        port != FIXTURE_PORT
            && !KUBERNETES_PORTS.contains(&port)
            && TcpListener::bind(format!("127.0.0.1:{port}")).is_ok()
    };
    let found = (first..first + blocks)
        .find(|block| (start_of(*block)..start_of(*block) + count).all(is_free));
    let block = found.expect("a free port");
    file.write_all_at(&(block + 1).to_le_bytes(), 0).expect("the file can be written");
    start_of(block)
}
