//! Changes of a cluster's pods, as a running `kubectl` prints them.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;

use futures::FutureExt;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::Instant;

use super::Kubernetes;

/// A program that prints the namespace of each pod that changes. It ends with this.
pub(super) struct PodWatch {
    _program: Child,
    lines: Lines<BufReader<ChildStdout>>,
    began: Instant,
    last: BTreeMap<String, Instant>,
}

impl PodWatch {
    /// Starts the program. Its start counts as a change.
    pub(super) fn follow(cluster: &Kubernetes) -> io::Result<Self> {
        let format = r#"jsonpath={.metadata.namespace}{"\n"}"#;
        let mut command =
            cluster.command("kubectl", &["get", "pods", "-A", "--watch-only", "-o", format]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut program = command.spawn()?;
        let output = program.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let lines = BufReader::new(output).lines();
        Ok(Self { _program: program, lines, began: Instant::now(), last: BTreeMap::new() })
    }

    /// When the last change in a namespace was read; `None` if the program has ended.
    pub(super) fn last(&mut self, namespace: &str) -> Option<Instant> {
        while let Some(line) = self.lines.next_line().now_or_never() {
            self.last.insert(line.ok().flatten()?, Instant::now());
        }
        Some(*self.last.get(namespace).unwrap_or(&self.began))
    }
}
