//! Measures writes and failover of muster and of etcd in turn, with the same clients, TLS and synced disks.

use super::{
    control::{ControlCluster, Cores, TENANT},
    etcd::Etcd,
    p99_ms, until,
};
use anyhow::{Context as _, Result, ensure};
use api::v1;
use futures::future::try_join_all;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    process::Child,
    time::{Instant, timeout},
};
use tonic::transport::Channel;

const START_MAX: Duration = Duration::from_secs(60);
/// During a failover a write is given up after this time, so that one sent to the old leader hides nothing.
const TRY_MAX: Duration = Duration::from_millis(100);

/// The figures of a round, in their order.
const TITLES: [&str; 3] =
    ["writes per second", "p99 of a write, ms", "leader killed, until the next write; median, ms"];

/// The shape of a comparison.
#[derive(clap::Args)]
pub(crate) struct WriteOptions {
    /// The program of etcd
    #[arg(long, default_value = "etcd", value_name = "FILE")]
    etcd: PathBuf,
    /// Clients, each with one write at a time, spread over the nodes
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    /// Seconds of writing
    #[arg(long, default_value_t = 20, value_parser = |text: &str| api::duration::seconds(text, 1, u64::MAX))]
    seconds: u64,
    /// Times that the leader is killed in each round; 0 measures no failover
    #[arg(long, default_value_t = 5)]
    kills: u16,
    /// Rounds, each with new nodes of muster and then of etcd. The table has the medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Do not run etcd, such as for a profile
    #[arg(long, conflicts_with = "etcd")]
    only_muster: bool,
}

/// A replicated store of three nodes.
pub(crate) trait ReplicatedStore {
    fn spawn(&self, index: usize) -> Result<Child>;
    fn connect(&self, index: usize) -> Result<Channel>;
    async fn leads(&self, index: usize) -> Result<bool>;
    /// Changes the client's own row.
    async fn write(&self, channel: Channel, client: usize, number: u64) -> Result<()>;
}

impl ReplicatedStore for ControlCluster {
    fn spawn(&self, index: usize) -> Result<Child> {
        Self::spawn(self, index, &[])
    }

    fn connect(&self, index: usize) -> Result<Channel> {
        self.channel(&self.addresses[index])
    }

    async fn leads(&self, index: usize) -> Result<bool> {
        Ok(self.status(index).await?.role == "leader")
    }

    async fn write(&self, channel: Channel, client: usize, number: u64) -> Result<()> {
        let (resource, cordoned) =
            (format!("tenants/{TENANT}/hosts/h{client}"), number.is_multiple_of(2));
        let asked = v1::CordonHostRequest { resource, cordoned, ..Default::default() };
        v1::hosts_client::HostsClient::new(channel).cordon(asked).await?;
        Ok(())
    }
}

pub(crate) async fn compare(program: &Path, options: &WriteOptions) -> Result<()> {
    let mut rounds = Vec::new();
    for number in 1..=options.rounds {
        let (muster, etcd) = Box::pin(round(program, options)).await?;
        eprintln!("round {number}: muster {muster:.0?}, etcd {etcd:.0?}");
        rounds.push((muster, etcd));
    }
    println!("| figure | muster | etcd | ratio | range of the ratios |\n|---|---|---|---|---|");
    for (index, title) in TITLES.into_iter().enumerate() {
        let (mut of_muster, mut of_etcd) = (Vec::new(), Vec::new());
        for (muster, etcd) in &rounds {
            of_muster.extend(muster.get(index).copied());
            of_etcd.extend(etcd.get(index).copied());
        }
        let ratios = of_muster.iter().zip(&of_etcd).map(|(muster, etcd)| muster / etcd).collect();
        let Some([_, muster, _]) = spread(of_muster) else { continue };
        match spread(of_etcd).zip(spread(ratios)) {
            Some(([_, etcd, _], [least, ratio, most])) => println!(
                "| {title} | {muster:.0} | {etcd:.0} | {ratio:.2} | {least:.2} to {most:.2} |"
            ),
            None => println!("| {title} | {muster:.0} | - | - | - |"),
        }
    }
    Ok(())
}

/// The smallest value, the median and the largest; `None` without values.
fn spread(mut values: Vec<f64>) -> Option<[f64; 3]> {
    values.sort_by(f64::total_cmp);
    let (least, most, count) = (*values.first()?, *values.last()?, values.len());
    Some([least, values[(count - 1) / 2].midpoint(values[count / 2]), most])
}

/// The figures of muster, and those of etcd if it runs.
async fn round(program: &Path, options: &WriteOptions) -> Result<(Vec<f64>, Vec<f64>)> {
    let mut control = ControlCluster::start(program, Cores::default(), &[]).await?;
    let host = |n| format!("apiVersion: muster/v1\nkind: Host\nmetadata: {{name: h{n}}}");
    control.apply(&(0..options.clients).map(host).collect::<Vec<_>>()).await?;
    let nodes = std::mem::take(&mut control.nodes);
    let muster = measure(&control, nodes, options).await.context("muster")?;
    if options.only_muster {
        return Ok((muster, Vec::new()));
    }
    let etcd = Etcd::new(options.etcd.clone(), &control)?;
    let nodes = (0..3).map(|index| etcd.spawn(index)).collect::<Result<_>>()?;
    Ok((muster, measure(&etcd, nodes, options).await.context("etcd")?))
}

/// Writes per second, their p99, and the median failover if there is one. It ends the nodes.
async fn measure(
    store: &impl ReplicatedStore,
    mut nodes: Vec<Child>,
    options: &WriteOptions,
) -> Result<Vec<f64>> {
    leader(store).await?;
    let channels = (0..3).map(|index| store.connect(index)).collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    let client = async |client: usize| {
        let mut times = Vec::new();
        while began.elapsed().as_secs() < options.seconds {
            let sent = Instant::now();
            store.write(channels[client % 3].clone(), client, times.len() as u64).await?;
            times.push(sent.elapsed());
        }
        anyhow::Ok(times)
    };
    let mut times = try_join_all((0..usize::from(options.clients)).map(client)).await?.concat();
    let per_second = times.len() as f64 / began.elapsed().as_secs_f64();
    let mut failovers = Vec::new();
    for _ in 0..options.kills {
        let index = leader(store).await?;
        let (other, began) = (&channels[(index + 1) % 3], Instant::now());
        nodes[index].kill().await?;
        while !matches!(timeout(TRY_MAX, store.write(other.clone(), 0, 0)).await, Ok(Ok(()))) {
            ensure!(began.elapsed() < START_MAX, "no write succeeds after the leader was killed");
        }
        failovers.push(began.elapsed().as_secs_f64() * 1e3);
        nodes[index] = store.spawn(index)?;
    }
    for node in &mut nodes {
        node.kill().await?;
    }
    let mut figures = vec![per_second, p99_ms(&mut times).context("nothing was written")?];
    figures.extend(spread(failovers).map(|[_, median, _]| median));
    Ok(figures)
}

/// The leader, once all nodes take writes.
async fn leader(store: &impl ReplicatedStore) -> Result<usize> {
    let mut found = None;
    until("all nodes take writes", START_MAX, async || {
        for index in 0..3 {
            timeout(TRY_MAX * 20, store.write(store.connect(index)?, 0, 1)).await??;
            found = store.leads(index).await?.then_some(index).or(found);
        }
        Ok(found.is_some())
    })
    .await?;
    found.context("no node leads")
}
