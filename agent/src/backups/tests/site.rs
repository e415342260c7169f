//! A runner with one volume and one repository in memory, on paused time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::v1::{self, agent_message::Message};
use futures::future::{BoxFuture, ready};
use identity::Secret;
use model::{BackupOrder, BackupReport, Clock, Digest, Name, Revision, Timestamp};
use storage::disk::simulated::SimulatedDisk;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::backups::*;

/// 2027-01-04 00:00.
pub(super) const START: Timestamp = Timestamp(1_799_020_800_000);
pub(super) const PASSWORD: &str = "q7XvPassword";
const VOLUME: &str = "shop/north/data";

#[derive(Default)]
pub(super) struct World {
    /// The content of the volume.
    pub(super) data: String,
    pub(super) origin: u32,
    pub(super) files: BTreeMap<PathBuf, String>,
    pub(super) repository: Vec<(StoredSet, String)>,
    /// The operations that have begun.
    pub(super) calls: Vec<&'static str>,
    pub(super) failures: BTreeMap<&'static str, BackupCause>,
    pub(super) minutes: BTreeMap<&'static str, u64>,
    /// That of the last first pass.
    pub(super) request: Option<CaptureRequest>,
    pub(super) clock_error_ms: i64,
    /// The packs with wrong content, and whether a repair removes them.
    pub(super) corrupt: (Packs, bool),
    /// The volumes that the last restore has left empty.
    pub(super) emptied: Vec<String>,
    placed: Revision,
    /// The data that the last restore has set aside.
    kept: String,
}

pub(super) struct Fake(Mutex<World>, Instant);

fn digest(text: &str) -> Digest {
    Digest(*artifact::Digest::of(text.as_bytes()).as_bytes())
}

impl Fake {
    fn call<'a, T: Send + 'a>(
        &'a self,
        name: &'static str,
        work: impl FnOnce(&mut World) -> T + Send + 'a,
    ) -> Outcome<'a, T> {
        Box::pin(async move {
            storage::lock(&self.0).calls.push(name);
            let minutes = storage::lock(&self.0).minutes.get(name).copied().unwrap_or(0);
            sleep(Duration::from_millis(minutes * 60_000 + 1)).await;
            let mut world = storage::lock(&self.0);
            match world.failures.get(name) {
                Some(cause) => Err(BackupError::new(*cause, format!("{name} with {PASSWORD}"))),
                None => Ok(work(&mut world)),
            }
        })
    }
}

impl Clock for Fake {
    fn now(&self) -> Timestamp {
        let right = START.0 + u64::try_from(self.1.elapsed().as_millis()).unwrap();
        Timestamp(right.saturating_add_signed(storage::lock(&self.0).clock_error_ms))
    }
}

impl BackupSecrets for Fake {
    fn value<'a>(&'a self, _: &'a Name, _: &'a str) -> BoxFuture<'a, Option<Secret<Vec<u8>>>> {
        Box::pin(ready(self.values().pop()))
    }

    fn values(&self) -> Vec<Secret<Vec<u8>>> {
        vec![Secret::new(PASSWORD.into())]
    }
}

impl LocalBackups for Fake {
    fn capture<'a>(&'a self, request: &'a CaptureRequest) -> Outcome<'a, Captured> {
        self.call("capture", |world| {
            let archive = Archive {
                volume: (request.method == CaptureMethod::Pause).then(|| VOLUME.to_owned()),
                bytes: world.data.len() as u64,
                is_empty: world.data.is_empty(),
                digest: digest(&world.data),
                mark: Default::default(),
                driver: None,
                is_folder: false.into(),
            };
            if request.pass == CapturePass::First {
                world.request = Some(request.clone());
            }
            let path = Path::new(&request.set).join("data.tar");
            world.files.insert(path.clone(), world.data.clone());
            let origins = [(VOLUME.to_owned(), world.origin.to_string())].into();
            let (needs_dump, dumped) = (true, vec![VOLUME.to_owned()]);
            let archives = vec![LocalArchive { archive, path, live: None.into() }];
            Captured { archives, origins, paused_ms: 1, dumped, needs_dump, omission: None }
        })
    }

    fn stage<'a>(&'a self, set: &'a str, _: u64) -> Outcome<'a, PathBuf> {
        self.call("stage", move |_| set.into())
    }

    fn duplicate<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()> {
        self.call("duplicate", move |world| {
            let data = world.files[&local.path].clone();
            world.files.insert(to.to_owned(), data);
        })
    }

    fn is_intact<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, bool> {
        Box::pin(ready(digest(&storage::lock(&self.0).files[&local.path]) == local.archive.digest))
    }

    fn in_place<'a>(&'a self, _: &'a LocalArchive) -> BoxFuture<'a, Option<InPlace>> {
        Box::pin(ready(None))
    }

    fn sets(&self) -> BoxFuture<'_, Vec<String>> {
        let world = storage::lock(&self.0);
        let sets = world.files.keys().map(|path| path.parent().unwrap().display().to_string());
        Box::pin(ready(sets.collect::<Vec<_>>()))
    }

    fn discard<'a>(&'a self, set: &'a str) -> BoxFuture<'a, ()> {
        storage::lock(&self.0).files.retain(|path, _| !path.starts_with(set));
        Box::pin(ready(()))
    }

    fn remove<'a>(&'a self, local: &'a LocalArchive) -> Outcome<'a, ()> {
        self.call("remove", |world| drop(world.files.remove(&local.path)))
    }

    fn place<'a>(&'a self, request: &'a PlaceRequest) -> Outcome<'a, ()> {
        self.call("place", |world| {
            if world.placed != request.revision {
                let new = request.archives.first().map(|local| world.files[&local.path].clone());
                world.kept = std::mem::replace(&mut world.data, new.unwrap_or_default());
                (world.placed, world.origin) = (request.revision, world.origin + 1);
                world.emptied.clone_from(&request.emptied);
            }
        })
    }

    fn put_back<'a>(&'a self, request: &'a PutBackRequest) -> Outcome<'a, ()> {
        self.call("put_back", |world| {
            if std::mem::take(&mut world.placed) == request.revision {
                world.data = world.kept.clone();
            }
        })
    }

    fn has_files<'a>(&'a self, _: &'a DataOwner, _: &'a [String]) -> Outcome<'a, bool> {
        self.call("has_files", |world| !world.data.is_empty())
    }

    fn is_ready<'a>(&'a self, _: &'a DataOwner, _: &'a JobProgram) -> BoxFuture<'a, bool> {
        Box::pin(async { self.call("is_ready", |_| ()).await.is_ok() })
    }

    fn load<'a>(&'a self, _: &'a DataOwner, _: &'a JobProgram, dump: &'a Path) -> Outcome<'a, ()> {
        self.call("load", move |world| world.data += &world.files[dump])
    }
}

impl BackupRepositories for Fake {
    fn save<'a>(&'a self, access: &'a RepositoryAccess, new: &'a NewSet) -> Outcome<'a, Uploaded> {
        self.call("save", |world| {
            let (id, host) = (format!("b{}", world.calls.len()), access.host.to_string());
            let (tags, record) = (new.tags.clone(), None);
            let set = StoredSet { id: id.clone(), host, tags, record };
            world.repository.push((set, world.files[&new.files[0]].clone()));
            Uploaded { id, added_bytes: 1 }
        })
    }

    fn close<'a>(
        &'a self,
        _: &'a RepositoryAccess,
        id: &'a str,
        record: &'a str,
    ) -> Outcome<'a, ()> {
        self.call("close", move |world| {
            let set = world.repository.iter_mut().find(|(set, _)| set.id == id).unwrap();
            set.0.record = Some(record.to_owned());
        })
    }

    fn check<'a>(&'a self, _: &'a RepositoryAccess, depth: Depth) -> Outcome<'a, Option<Damage>> {
        self.call(if depth == Depth::Structure { "check" } else { "read" }, move |world| {
            let (corrupt, detail) = (world.corrupt.0.clone(), "a pack is damaged".to_owned());
            (depth != Depth::Structure && !corrupt.is_empty()).then(|| Damage {
                detail,
                needs_repair: true,
                corrupt,
                ..Damage::default()
            })
        })
    }

    fn repair<'a>(&'a self, _: &'a RepositoryAccess, _: &'a Packs) -> Outcome<'a, Packs> {
        self.call("repair", |World { corrupt: (packs, can_repair), .. }| {
            packs.retain(|_| !*can_repair);
            packs.clone()
        })
    }

    fn needs_packs<'a>(
        &'a self,
        _: &'a RepositoryAccess,
        _: &'a str,
        _: &'a Packs,
    ) -> Outcome<'a, bool> {
        self.call("needs_packs", |_| true)
    }

    fn list<'a>(&'a self, _: &'a RepositoryAccess) -> Outcome<'a, Vec<StoredSet>> {
        self.call("list", |world| world.repository.iter().map(|(set, _)| set.clone()).collect())
    }

    fn download<'a>(
        &'a self,
        _: &'a RepositoryAccess,
        id: &'a str,
        _: (&'a str, &'a Archive),
        to: Option<&'a Path>,
    ) -> Outcome<'a, Option<Digest>> {
        let found = self.call("download", move |world| {
            let (_, data) = world.repository.iter().find(|(set, _)| set.id == id)?;
            world.files.extend(to.map(|path| (path.to_owned(), data.clone())));
            Some(Some(digest(data)))
        });
        Box::pin(async { found.await?.ok_or_else(|| BackupError::new(BackupCause::NotFound, "")) })
    }

    fn forget<'a>(&'a self, _: &'a RepositoryAccess, ids: &'a [String]) -> Outcome<'a, ()> {
        self.call("forget", |world| world.repository.retain(|(set, _)| !ids.contains(&set.id)))
    }

    fn prune<'a>(&'a self, _: &'a RepositoryAccess) -> Outcome<'a, ()> {
        self.call("prune", |_| ())
    }
}

pub(super) struct Site {
    fake: Arc<Fake>,
    disk: SimulatedDisk,
    pub(super) runner: BackupRunner<SimulatedDisk>,
    pub(super) order: BackupOrder,
    pub(super) restore: Option<v1::RestoreOrder>,
    /// The jobs, which follow the runner at once.
    pub(super) users: crate::reconcile::DataUsers,
    /// The last reports that control got.
    pub(super) report: BackupReport,
    pub(super) restore_report: v1::RestoreReport,
}

async fn new_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(Default::default());
    disk.create_dir(Path::new("/agent")).await.unwrap();
    disk
}

async fn open(fake: &Arc<Fake>, disk: &SimulatedDisk) -> BackupRunner<SimulatedDisk> {
    let host = BackupHost {
        parts: BackupParts {
            local: fake.clone(),
            repositories: fake.clone(),
            host_key: "key".into(),
        },
        tenant: Name::new("acme").unwrap(),
        name: Name::new("h1").unwrap(),
        clock: fake.clone(),
        secrets: fake.clone(),
    };
    BackupRunner::open(host, disk.clone(), Path::new("/agent")).await.unwrap()
}

impl Site {
    /// A host that has just got this order.
    pub(super) async fn new(order: BackupOrder) -> Self {
        let world = World { data: "rows 1".to_owned(), ..World::default() };
        let (fake, disk) = (Arc::new(Fake(Mutex::new(world), Instant::now())), new_disk().await);
        let runner = open(&fake, &disk).await;
        let (users, report, restore_report) = Default::default();
        let mut site =
            Self { fake, disk, runner, order, restore: None, users, report, restore_report };
        site.send_orders();
        site
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        storage::lock(&self.fake.0)
    }

    pub(super) fn count(&self, call: &str) -> usize {
        self.world().calls.iter().filter(|own| **own == call).count()
    }

    /// The data of the backups in the repository, oldest first.
    pub(super) fn stored(&self) -> Vec<String> {
        let world = self.world();
        let complete = world.repository.iter().filter(|(set, _)| set.record.is_some());
        complete.map(|(_, data)| data.clone()).collect()
    }

    pub(super) fn send_orders(&mut self) {
        let restores = self.restore.iter().cloned().collect();
        self.runner.order(Some(std::slice::from_ref(&self.order)), restores);
    }

    /// Kills the agent, and starts one that has no session.
    pub(super) async fn restart(&mut self) {
        self.runner = open(&self.fake, &self.disk).await;
        (self.report, self.restore_report) = Default::default();
    }

    /// Takes a machine with an empty disk.
    pub(super) async fn replace_machine(&mut self) {
        self.disk = new_disk().await;
        self.world().data.clear();
        self.restart().await;
    }

    fn plan(&mut self) {
        let suspended = self.runner.suspended();
        let all = self.runner.copy_rules().into_iter().map(|(place, rule)| {
            let mut users = self.users.clone();
            users.due.take_if(|due| due.revision == rule.cleared);
            users.up =
                users.jobs.iter().filter(|job| !suspended.contains_key(*job)).cloned().collect();
            (place, users)
        });
        let all = all.collect();
        self.runner.observe(all);
    }

    /// Does the work of the agent's loop.
    pub(super) async fn pass_minutes(&mut self, minutes: u64) {
        let end = Instant::now() + Duration::from_secs(minutes * 60);
        let (urgent, mut sent) = mpsc::channel(8);
        let out = OutboundQueues { bulk: urgent.clone(), urgent };
        while Instant::now() < end {
            self.plan();
            let wake_at = self.runner.advance().await.map_or(end, |at| at.min(end));
            self.runner.report(&out);
            while let Ok(said) = sent.try_recv() {
                match said.message.unwrap() {
                    Message::BackupReport(report) => {
                        self.report = api::convert::backup::report_from_proto(*report).unwrap().2
                    }
                    Message::RestoreReport(report) => self.restore_report = report,
                    other => panic!("{other:?}"),
                }
            }
            tokio::select! {
                biased;
                Some(done) = self.runner.finished() => self.runner.take(done),
                () = sleep_until(wake_at) => {}
            }
        }
    }
}
