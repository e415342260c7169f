//! Ports for tests that run side by side.
//!
//! All are below the default range for jobs and the range for outgoing connections, so that a port stays free while
//! its node or job is down.

use std::{
    net::TcpListener,
    ops::Range,
    sync::atomic::{AtomicU32, Ordering},
};

const NODE_PORTS: Range<u32> = 10_000..16_000;
const JOB_PORTS: Range<u32> = 16_000..20_000;
/// Ports for the jobs of one host.
const HOST_PORTS: u32 = 20;

/// An unused address. The next calls get others.
pub(crate) fn free_addr() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    format!("127.0.0.1:{}", take(&TAKEN, &NODE_PORTS, 1))
}

/// Flags that give an agent's jobs unused ports. The next 199 calls get others.
pub fn job_port_flags() -> [String; 2] {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let from = take(&TAKEN, &JOB_PORTS, HOST_PORTS);
    [("from", from), ("to", from + HOST_PORTS - 1)]
        .map(|(end, port)| format!("--set=network.port_{end}={port}"))
}

/// The first of the next `count` free ports. Each process begins at another place in the range.
fn take(taken: &AtomicU32, ports: &Range<u32>, count: u32) -> u32 {
    let blocks = (ports.end - ports.start) / count;
    let first = std::process::id() * 127;
    let next = |_| ports.start + (first + taken.fetch_add(1, Ordering::Relaxed)) % blocks * count;
    let is_free = |port: u32| TcpListener::bind(format!("127.0.0.1:{port}")).is_ok();
    (0..blocks).map(next).find(|from| (*from..from + count).all(is_free)).expect("a free port")
}
