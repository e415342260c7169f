//! Measures a fleet in which nothing changes: its traffic, and the CPU and memory of the control nodes.

use super::Trial;
use crate::{control::TENANT, table::Measurement, until};
use anyhow::{Result, ensure};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const SECONDS_PER_MONTH: f64 = 30.0 * 86_400.0;
/// A whole number of a metered host's renewals, which come every 42 s, or every 30 s with nodes of release 0.17.
const METERED_REST_S: u64 = 210;

/// The cost of a time of rest.
struct Cost {
    /// Percent of a core for all nodes.
    cpu_percent: f64,
    /// MB from each host in a month.
    up_mb: f64,
    /// MB to each host in a month.
    down_mb: f64,
}

impl Trial<'_> {
    pub(super) async fn note_rest(&mut self) -> Result<()> {
        let Cost { cpu_percent, up_mb, down_mb } = self.rest(self.options.rest_s).await?;
        self.figures.note(Measurement::RestCpu, cpu_percent);
        self.figures.note(Measurement::RestMemory, self.control.resident_mib()?);
        self.figures.note(Measurement::Traffic, up_mb + down_mb);
        self.figures.note(Measurement::TrafficUp, up_mb);
        self.figures.note(Measurement::TrafficDown, down_mb);
        // It comes last, because the answer takes memory of the nodes.
        let wanted = if self.options.no_summaries { 0 } else { self.sites };
        until("the nodes have the summaries that the hosts send", self.limit(), async || {
            let measured = self.measured_hosts().await?;
            ensure!(measured == wanted, "they know the usage of {measured} hosts");
            Ok(true)
        })
        .await?;
        self.figures.note(Measurement::Measured, f64::from(wanted));
        Ok(())
    }

    /// The number of hosts of which a node has a summary.
    async fn measured_hosts(&self) -> Result<u32> {
        let listed = self.control.cli(&["-t", TENANT, "top", "hosts", "-o", "json"]).await?;
        let listed: serde_json::Value = serde_json::from_str(&listed)?;
        let rows = listed["items"].as_array().into_iter().flatten();
        Ok(u32::try_from(rows.filter(|row| row["usage"].is_object()).count())?)
    }

    async fn rest(&self, seconds: u64) -> Result<Cost> {
        let sessions = self.control.logged("session open")?;
        // `ss` reads the connections at the same pace both times, so it counts from its start.
        let began = Instant::now();
        let (before, cpu_s) = (self.control.link_bytes(self.sites).await?, self.control.cpu_s()?);
        sleep_until(began + Duration::from_secs(seconds)).await;
        let cpu_percent = (self.control.cpu_s()? - cpu_s) / seconds as f64 * 100.0;
        let after = self.control.link_bytes(self.sites).await?;
        // A closed connection would take its bytes with it.
        ensure!(self.control.logged("session open")? == sessions, "hosts connected again at rest");
        let [up_mb, down_mb] = [0_usize, 1].map(|direction| {
            let bytes = after[direction].saturating_sub(before[direction]) as f64;
            bytes / f64::from(self.sites) / seconds as f64 * SECONDS_PER_MONTH / 1e6
        });
        Ok(Cost { cpu_percent, up_mb, down_mb })
    }

    pub(super) async fn rest_metered(&mut self) -> Result<()> {
        let sessions = self.control.logged("session open")?;
        self.control.cli(&["site", "label", "shops", "muster/metered=true"]).await?;
        self.until_sessions(sessions).await?;
        // The first orders of the new sessions are no traffic at rest.
        sleep(Duration::from_secs(5)).await;
        let losses = self.control.losses()?;
        let seconds = if self.options.no_summaries {
            METERED_REST_S
        } else {
            let summary_s = agent::config::UsageConfig::default().metered_summary_every_ms / 1_000;
            summary_s.next_multiple_of(METERED_REST_S)
        };
        let cost = self.rest(seconds).await?;
        self.figures.note(Measurement::MeteredTraffic, cost.up_mb + cost.down_mb);
        ensure!(self.control.losses()? == losses, "metered hosts were declared lost");
        Ok(())
    }
}
