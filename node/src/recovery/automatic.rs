//! Makes a node's automatic backups, and deletes its old ones.
//!
//! The names of the files are the only record. So a restart does not delay the next backup, and nodes can share a folder.

use bytes::Bytes;
use consensus::backup;
use futures::StreamExt;
use model::Timestamp;
use node_core::{Config, NodeContext, config::BackupsConfig};
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

/// Time between two looks at the folder. The very first backup waits as long, so that a new cluster has something to keep.
const LOOK_EVERY: Duration = Duration::from_secs(600);
const TIME_FORMAT: &str = "%Y-%m-%dT%H%M%SZ";

/// The backups of one cluster in a folder. All methods block.
#[derive(Clone)]
struct Folder {
    path: PathBuf,
    cluster_id: String,
    config: BackupsConfig,
}

impl Folder {
    /// Its backups, oldest first. Other files, such as those of another cluster, are not its own.
    fn all(&self) -> Vec<(Timestamp, PathBuf)> {
        let own = fs::read_dir(&self.path).into_iter().flatten().flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let time = name.strip_suffix(&format!("-{}.backup", self.cluster_id))?;
            let time = jiff::civil::DateTime::strptime(TIME_FORMAT, time).ok()?;
            let ms = jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_millisecond();
            Some((Timestamp(u64::try_from(ms).ok()?), entry.path()))
        });
        let mut all: Vec<_> = own.collect();
        all.sort_unstable();
        all
    }

    /// The time of the newest backup. One that a wrong clock has dated in the future does not count.
    fn newest(&self, now: Timestamp) -> Option<Timestamp> {
        self.all().into_iter().map(|(at, _)| at).rfind(|at| *at <= now.plus_ms(60_000))
    }

    /// Writes a backup. Older ones are deleted only once it is complete.
    fn add(
        &self,
        (node, now): (u64, Timestamp),
        chunks: impl Iterator<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let time = jiff::Timestamp::from_millisecond(i64::try_from(now.0).unwrap_or_default());
        let time = time.map_err(io::Error::other)?.strftime(TIME_FORMAT).to_string();
        let whole = self.path.join(format!("{time}-{}.backup", self.cluster_id));
        let partial = self.path.join(format!("node-{node}.partial"));
        let new = storage::Replacement::via(partial, &whole, 0o600)?;
        write(&self.config, (&new.file, &self.path), chunks)?;
        new.commit()?;
        let others = self.all().into_iter().filter(|(at, path)| *path != whole && *at <= now);
        others
            .rev()
            .skip(self.config.keep.saturating_sub(1))
            .try_for_each(|(_, old)| fs::remove_file(old))
    }
}

fn write(
    config: &BackupsConfig,
    (mut file, folder): (&File, &Path),
    chunks: impl Iterator<Item = io::Result<Bytes>>,
) -> io::Result<()> {
    for chunk in chunks {
        let (chunk, disk) = (chunk?, rustix::fs::fstatvfs(file)?);
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free.saturating_sub(chunk.len() as u64) < config.free_bytes_min {
            let (path, free) = (folder.display(), free >> 20);
            return Err(io::Error::other(format!(
                "the disk of {path} is short of space: {free} MiB would be left, less than backups.free_bytes_min"
            )));
        }
        file.write_all(&chunk)?;
    }
    Ok(())
}

/// The time of the newest automatic backup of a node with these settings. The node need not run.
pub fn newest_backup(config: &Config, cluster_id: &str, now: Timestamp) -> Option<Timestamp> {
    let path = config.node.data.join(&config.backups.folder);
    Folder { path, cluster_id: cluster_id.to_owned(), config: config.backups.clone() }.newest(now)
}

#[expect(clippy::disallowed_methods, reason = "only a node on a real machine makes backups")]
async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Makes a backup whenever one is due, until the node stops.
pub(crate) fn start(context: &NodeContext) {
    if context.config.backups.every_ms > 0 {
        context.background("backups").start(context, run);
    }
}

async fn run(context: NodeContext) {
    let config = context.config.backups.clone();
    let (path, every_ms) = (context.folders.data().join(&config.folder), config.every_ms);
    let folder = Folder { path, cluster_id: context.cluster_id.to_string(), config };
    let pause = LOOK_EVERY.min(Duration::from_millis(every_ms));
    let mut is_first = true;
    loop {
        let (own, now) = (folder.clone(), context.clock.now());
        let mut last = aside(move || Ok(own.newest(now))).await.unwrap_or_default();
        let mut problem = String::new();
        if last.map_or(!is_first, |at| at.plus_ms(every_ms) <= now) {
            context.backups.lock().0 = last;
            while is_first && !context.has_leader() {
                sleep(Duration::from_secs(1)).await;
            }
            let now = if is_first { context.clock.now() } else { now };
            match make(&context, folder.clone(), now).await {
                Ok(()) => last = Some(now),
                Err(error) => problem = error.to_string(),
            }
        }
        if !problem.is_empty() {
            tracing::warn!(problem, "skipped an automatic backup");
        }
        *context.backups.lock() = (last, problem);
        is_first = false;
        sleep(pause).await;
    }
}

async fn make(context: &NodeContext, folder: Folder, now: Timestamp) -> io::Result<()> {
    let (all, runtime, node) = (current(context).await?, Handle::current(), context.node_id.0);
    aside(move || folder.add((node, now), chunks_of(all, runtime))).await
}

/// The state with every acknowledged write. A node that is cut off would replace good backups with an old state.
pub(super) async fn current(context: &NodeContext) -> io::Result<backup::Backup> {
    let deadline = Instant::now() + Duration::from_millis(context.config.server.call_timeout_ms);
    context
        .linearize(deadline)
        .await
        .map_err(|status| io::Error::other(status.message().to_owned()))?;
    Ok(backup::Backup { cluster_id: context.cluster_id.to_string(), state: context.fork().0 })
}

/// Reading them blocks.
fn chunks_of(all: backup::Backup, runtime: Handle) -> impl Iterator<Item = io::Result<Bytes>> {
    let mut chunks = Box::pin(backup::chunks(all));
    std::iter::from_fn(move || runtime.block_on(chunks.next()))
        .map(|chunk| chunk.map_err(io::Error::other))
}

/// Writes a temporary backup file.
pub(super) async fn write_file(
    config: &BackupsConfig,
    all: backup::Backup,
    path: PathBuf,
) -> io::Result<()> {
    let (config, runtime) = (config.clone(), Handle::current());
    aside(move || write(&config, (&File::create(&path)?, &path), chunks_of(all, runtime))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node::TestNode;
    use api::v1::{InspectRequest, inspect_client::InspectClient};
    use model::{Clock, Role, Scope};
    use node_core::testing::operator;
    use std::sync::Arc;
    use tokio::sync::watch;

    const DAY_MS: u64 = 86_400_000;

    fn add(folder: &Folder, day: u64) -> io::Result<()> {
        folder.add((1, Timestamp(day * DAY_MS)), [Ok(Bytes::from_static(b"state"))].into_iter())
    }

    fn days(folder: &Folder) -> Vec<u64> {
        folder.all().iter().map(|(at, _)| at.0 / DAY_MS).collect()
    }

    fn folder(root: &tempfile::TempDir, cluster_id: &str) -> Folder {
        let config = BackupsConfig { keep: 2, free_bytes_min: 0, ..BackupsConfig::default() };
        Folder { path: root.path().to_owned(), cluster_id: cluster_id.to_owned(), config }
    }

    /// Counts its readings, and panics at the second, when the first backup is due.
    struct PlantedClock(watch::Sender<u32>);

    impl Clock for PlantedClock {
        fn now(&self) -> Timestamp {
            self.0.send_modify(|readings| *readings += 1);
            let readings = *self.0.borrow();
            assert!(readings != 2, "planted panic");
            Timestamp(DAY_MS)
        }
    }

    #[tokio::test]
    async fn next_backup_is_made_after_a_planted_panic() {
        let backups = BackupsConfig { every_ms: 10, free_bytes_min: 0, ..BackupsConfig::default() };
        let node = TestNode::start_with(Config { backups, ..Config::default() }).await;
        let (clock, mut readings) = watch::channel(0);
        let context = NodeContext { clock: Arc::new(PlantedClock(clock)), ..node.context.clone() };
        start(&context);
        let made = readings.wait_for(|_| context.backups.last().is_some());
        drop(tokio::time::timeout(Duration::from_secs(30), made).await.unwrap());
        let folder = context.folders.data().join(&context.config.backups.folder);
        assert!(folder.join("1970-01-02T000000Z-c1.backup").exists());

        node.bind("ann", Scope::Cluster, Role::Viewer).await;
        let mut client = InspectClient::new(node.client(Some(operator("ann"))));
        let asked = InspectRequest { path: "actors/loops/backups".into(), ..Default::default() };
        let values = client.inspect(asked).await.unwrap().into_inner().values;
        let shown = ["up", "runs", "crashes", "last_error"].map(|name| values[name].as_str());
        assert_eq!(shown, ["true", "2", "1", "planted panic"]);
    }

    #[test]
    fn only_the_oldest_backups_of_the_cluster_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let (own, other) = (folder(&root, "own"), folder(&root, "other"));
        add(&other, 1).unwrap();
        fs::write(root.path().join("before-upgrade-own.backup"), "").unwrap();
        // The first is from a day on which the clock was wrong.
        [900, 2, 3, 4].into_iter().for_each(|day| add(&own, day).unwrap());
        assert_eq!((days(&own), days(&other)), (vec![3, 4, 900], vec![1]));
        assert_eq!(own.newest(Timestamp(5 * DAY_MS)), Some(Timestamp(4 * DAY_MS)));
        assert!(root.path().join("before-upgrade-own.backup").exists());
    }

    #[test]
    fn a_disk_that_is_short_of_space_keeps_its_backups_and_gets_no_new_one() {
        let root = tempfile::tempdir().unwrap();
        let mut own = folder(&root, "own");
        [1, 2].into_iter().for_each(|day| add(&own, day).unwrap());
        own.config.free_bytes_min = u64::MAX;
        assert!(add(&own, 3).unwrap_err().to_string().contains("short of space"));
        assert_eq!((days(&own), fs::read_dir(root.path()).unwrap().count()), (vec![1, 2], 2));
    }
}
