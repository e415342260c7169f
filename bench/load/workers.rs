//! The processes that run the agents of a fleet.

use super::{
    agents::HostTotals,
    control::{ControlCluster, command, cpu_s},
};
use anyhow::{Context as _, Result};
use std::process::Stdio;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};

/// Processes get equal shares of a busy core, so the agents of a larger one would starve first.
const AGENTS_PER_PROCESS: u32 = 1_000;

/// The number of sites that have a `stop` job when the fleet is disrupted. They are the first ones.
pub(crate) fn tills(sites: u32) -> u32 {
    sites.div_ceil(10)
}

pub(crate) struct Workers(Vec<(Child, Lines<BufReader<ChildStdout>>)>);

impl Workers {
    /// Starts the agents of the hosts `h0` and following. With 0 for `summary_every_s` they measure no usage.
    pub(crate) async fn start(
        control: &ControlCluster,
        sites: u32,
        summary_every_s: u64,
    ) -> Result<Self> {
        let start = |((first, end), token): ((u32, u32), String)| {
            let mut agents = command(std::env::current_exe()?, control.cores.others.as_ref());
            agents
                .args(["agents", &first.to_string(), &end.to_string()])
                .args([summary_every_s.to_string().as_str(), token.trim()])
                .args(&control.addresses);
            let mut child = agents.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            let answers = BufReader::new(child.stdout.take().context("no output")?).lines();
            Ok((child, answers))
        };
        // A real agent does not wait behind the work of a crowd, so those with `stop` jobs share no process with it.
        let parts =
            [(0, tills(sites)), (tills(sites), sites)].into_iter().flat_map(|(from, to)| {
                let firsts = (from..to).step_by(AGENTS_PER_PROCESS as usize);
                firsts.map(move |first| (first, to.min(first + AGENTS_PER_PROCESS)))
            });
        // One token admits too few hosts for the largest fleets.
        let (uses, mut tokens) = (AGENTS_PER_PROCESS.to_string(), Vec::new());
        for _ in parts.clone() {
            tokens
                .push(control.cli(&["token", "create", "--kind", "agent", "--uses", &uses]).await?);
        }
        parts.zip(tokens).map(start).collect::<Result<_>>().map(Self)
    }

    /// Sends a line to all processes, and adds up their answers.
    pub(crate) async fn tell(&mut self, line: &str) -> Result<HostTotals> {
        for (child, _) in &mut self.0 {
            let input = child.stdin.as_mut().context("no input")?;
            input.write_all(format!("{line}\n").as_bytes()).await?;
        }
        let mut sum = HostTotals::default();
        for (_, answers) in &mut self.0 {
            let own: HostTotals = serde_json::from_str(
                &answers.next_line().await?.context("the agents have ended")?,
            )?;
            sum.running += own.running;
            sum.starts += own.starts;
            sum.stop_starts += own.stop_starts;
            sum.leased += own.leased;
            sum.lapses += own.lapses;
            sum.image_bytes += own.image_bytes;
            sum.downloaded_bytes += own.downloaded_bytes;
        }
        Ok(sum)
    }

    /// Processor time of all agents so far, in seconds.
    pub(crate) fn cpu_s(&self) -> Result<f64> {
        cpu_s(self.0.iter().map(|(child, _)| child))
    }

    pub(crate) async fn count(&mut self) -> Result<HostTotals> {
        self.tell("").await
    }
}
