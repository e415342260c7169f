//! Breaks the connections of all agents and restarts all control nodes, while some sites also have a `stop` job.

use super::{READ_PAUSE, Trial, announce};
use crate::{agents::DISCONNECT, table::Measurement, workers::tills};
use anyhow::Result;
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl Trial<'_> {
    pub(super) async fn disrupt(&mut self, jobs: u64, first_term: u64) -> Result<()> {
        announce("deploy `stop` jobs");
        let flags = ["--selector", "till=yes", "--on-disconnect", "stop", "--cpu", "0"];
        self.control.cli(&[&["deploy", "./image", "--name", "till"], &flags[..]].concat()).await?;
        let all = jobs + u64::from(tills(self.sites));
        self.until_steady(all).await?;
        for round in 0..self.options.rounds {
            announce("all agents reconnect");
            self.reconnect(all).await?;
            // A restart elects a leader, and forgets the peak of the memory.
            if round == 0 {
                self.note_stability(first_term).await?;
            }
            announce("all control nodes restart");
            self.restart(all).await?;
        }
        self.control.cli(&["delete", "deployment", "till", "--yes"]).await?;
        self.until_steady(jobs).await
    }

    async fn reconnect(&mut self, jobs: u64) -> Result<()> {
        let (before, sessions) =
            (self.workers.count().await?, self.control.logged("session open")?);
        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        self.workers.tell(DISCONNECT).await?;
        while self.control.logged("session open")? < sessions + self.sites as usize {
            anyhow::ensure!(began.elapsed() < self.limit(), "not all hosts connect again");
            let asked = Instant::now();
            let is_answered = self.control.try_cli(&["get", "deployments"]).await?.status.success();
            slowest = slowest.max(super::read_time(asked, is_answered));
            sleep(READ_PAUSE).await;
        }
        self.until_steady(jobs).await?;
        self.figures.note(Measurement::Reconnect, began.elapsed().as_secs_f64());
        self.figures.note(Measurement::ReconnectRead, slowest.as_secs_f64());
        let after = self.workers.count().await?;
        self.figures.note(Measurement::ReconnectLapses, (after.lapses - before.lapses) as f64);
        self.figures.note(Measurement::Stopped, (after.stop_starts - before.stop_starts) as f64);
        Ok(())
    }

    async fn restart(&mut self, jobs: u64) -> Result<()> {
        let (before, losses) = (self.workers.count().await?, self.control.losses()?);
        let began = Instant::now();
        self.control.restart().await?;
        self.until_steady(jobs).await?;
        self.figures.note(Measurement::Restart, began.elapsed().as_secs_f64());
        self.figures.note(Measurement::RestartLosses, (self.control.losses()? - losses) as f64);
        let after = self.workers.count().await?;
        self.figures.note(Measurement::RestartLapses, (after.lapses - before.lapses) as f64);
        let stopped = after.stop_starts - before.stop_starts;
        self.figures.note(Measurement::RestartStopped, stopped as f64);
        Ok(())
    }
}
