//! Backups, restores and losses of a chart's claim.

use std::os::unix::fs::MetadataExt;

use super::*;
use crate::volumes::claims::{Claims, job_of, testing::FakeClaims};
use crate::volumes::{register::Scan, tests::key};

const CLAIM: &str = "db/north/db/0/claim:shop/data-db-0";

struct Site {
    _host: Host,
    local: DiskBackups,
    claims: Arc<FakeClaims>,
}

impl Site {
    fn empty() -> Self {
        let host = Host::with(&[]);
        let local = backups(&host);
        Self { claims: FakeClaims::of(&local.store), local, _host: host }
    }

    fn with_rows(rows: &str) -> Self {
        let site = Self::empty();
        site.claims.create(&key(CLAIM), FakeClaims::DEFINITION).unwrap();
        fs::write(site.folder().join("rows"), rows).unwrap();
        site
    }

    fn folder(&self) -> PathBuf {
        self.claims.cluster().claims[0].folder.clone().unwrap()
    }

    fn rows(&self) -> String {
        fs::read_to_string(self.folder().join("rows")).unwrap()
    }

    fn scan(&self) -> Scan {
        self.local.store.scan(&key(CLAIM).tenant, &BTreeMap::new())
    }
}

fn of_claim(set: &str) -> CaptureRequest {
    CaptureRequest { required: vec![CLAIM.to_owned()], ..request(set) }
}

#[tokio::test]
async fn claim_is_filled_in_place_only_without_pods_and_its_data_can_return() {
    let site = Site::with_rows("good");
    let captured = site.local.capture(&of_claim("1")).await.unwrap();
    let staged = site.local.stage("2", 0).await.unwrap().join("0");
    site.local.duplicate(&captured.archives[0], &staged).await.unwrap();
    let mut request = restore(&captured, 9);
    request.archives[0].path = staged;
    fs::write(site.folder().join("rows"), "ruined").unwrap();
    let inode = site.folder().metadata().unwrap().ino();

    site.claims.cluster().pod = Some("db-0".to_owned());
    assert_eq!(site.local.place(&request).await.unwrap_err().cause, BackupCause::InUse);
    site.claims.cluster().pod = None;
    let careful = PlaceRequest { overwrite: false, ..request.clone() };
    assert_eq!(site.local.place(&careful).await.unwrap_err().cause, BackupCause::NotEmpty);
    site.local.place(&request).await.unwrap();
    assert_eq!((site.rows().as_str(), site.folder().metadata().unwrap().ino()), ("good", inode));
    assert_eq!(
        Vec::from_iter(site.scan().found),
        ["db/north/replaced-9-db-0-claim-shop-data-db-0"]
    );

    let PlaceRequest { owner, revision, emptied, .. } = request;
    let (volumes, data) = (vec![CLAIM.to_owned()], KeptData::Undo(None));
    site.local.put_back(&PutBackRequest { owner, revision, volumes, emptied, data }).await.unwrap();
    assert_eq!(site.rows(), "ruined");
}

#[tokio::test]
async fn new_machine_gets_the_claim_from_its_files_or_from_a_dump() {
    let (old, new) = (Site::with_rows("good"), Site::empty());
    let captured = old.local.capture(&of_claim("1")).await.unwrap();
    new.local.place(&PlaceRequest { overwrite: false, ..restore(&captured, 9) }).await.unwrap();
    assert_eq!(new.rows(), "good");

    let shell = |script: &str| JobProgram {
        application: Name::new("db").ok(),
        command: vec![script.to_owned()],
        pod: String::new(),
    };
    old.claims.cluster().pod = Some("db-0".to_owned());
    let method = CaptureMethod::Dump(shell("cat rows"), DumpFiles::Omitted);
    let dumped = old.local.capture(&CaptureRequest { method, ..of_claim("2") }).await.unwrap();
    assert!(dumped.needs_dump && dumped.dumped == [CLAIM] && dumped.archives.len() == 1);
    let new = Site::empty();
    let request = PlaceRequest { emptied: dumped.dumped.clone(), ..restore(&dumped, 9) };
    new.local.place(&request).await.unwrap();
    let (load, dump) = (shell("cat >rows"), &dumped.archives[0].path);
    new.claims.cluster().has_clients = true;
    let early = new.local.load(&request.owner, &load, dump).await;
    assert_eq!(early.unwrap_err().cause, BackupCause::NotRunning);
    new.claims.cluster().has_clients = false;
    new.local.load(&request.owner, &load, dump).await.unwrap();
    assert_eq!(new.rows(), "good");

    // No restore could empty this claim.
    old.claims.cluster().claims[0].folder = None;
    let method = CaptureMethod::Dump(shell("echo rows"), DumpFiles::Omitted);
    let useless = CaptureRequest { method, required: Vec::new(), ..of_claim("3") };
    assert_eq!(old.local.capture(&useless).await.unwrap_err().cause, BackupCause::Command);
}

#[tokio::test]
async fn backup_never_succeeds_without_a_required_claim_from_one_instant() {
    let site = Site::with_rows("good");
    let cause = async || site.local.capture(&of_claim("1")).await.unwrap_err().cause;
    site.claims.cluster().breaks_pauses = true;
    assert_eq!(cause().await, BackupCause::Interrupted);
    site.claims.cluster().breaks_pauses = false;
    site.claims.cluster().is_down = true;
    assert_eq!(cause().await, BackupCause::Interrupted);
    site.claims.cluster().is_down = false;
    assert!(site.scan().missing.is_empty());
    site.claims.cluster().claims[0].uid = "empty".to_owned();
    assert_eq!(cause().await, BackupCause::VolumeMissing);
}

#[test]
fn claim_is_lost_only_if_nobody_has_deleted_or_released_it() {
    let (site, claim) = (Site::with_rows("good"), key(CLAIM));
    let (store, job) = (&site.local.store, job_of(&claim).unwrap());
    assert!(site.scan().claims.unwrap().contains_key(CLAIM) && site.scan().found.is_empty());
    site.claims.cluster().is_down = true;
    assert_eq!(site.scan(), Scan::default());
    site.claims.cluster().is_down = false;

    site.claims.cluster().claims[0].uid = "empty".to_owned();
    assert!(site.scan().missing == [CLAIM] && site.scan().claims.unwrap().is_empty());
    assert_eq!(store.missing_claim(&job).unwrap(), Some(claim.clone()));
    assert_eq!(site.scan().lost_claims, [key(CLAIM)]);
    assert_eq!(store.lost_claims(&claim.tenant).unwrap(), [key(CLAIM)]);
    store.give_up(&claim).unwrap();
    assert!(site.scan().lost_claims.is_empty());
    assert!(site.scan().missing.is_empty() && site.scan().claims.unwrap().contains_key(CLAIM));

    site.claims.cluster().claims.clear();
    site.claims.cluster().released.push(claim.clone());
    let scan = site.scan();
    assert!(scan.missing.is_empty() && scan.released.contains(CLAIM));

    let site = Site::with_rows("good");
    assert!(site.scan().missing.is_empty());
    VolumeStore::delete(&site.local.store, &claim).unwrap();
    assert_eq!(site.scan(), Scan { claims: Some(BTreeMap::new()), ..Scan::default() });
}

#[test]
fn successor_of_a_released_claim_is_no_loss_without_a_scan() {
    for is_released in [true, false] {
        let (site, claim) = (Site::with_rows("good"), key(CLAIM));
        let is_lost = || !site.local.store.check_claims(&claim.tenant).unwrap().unwrap().is_empty();
        assert!(!is_lost());
        site.claims.cluster().claims.clear();
        site.claims.cluster().released.extend(is_released.then(|| claim.clone()));
        assert_eq!(is_lost(), !is_released);
        site.claims.cluster().released.clear();
        site.claims.create(&claim, FakeClaims::DEFINITION).unwrap();
        assert_eq!(is_lost(), !is_released);
    }
}

#[tokio::test]
async fn deleted_claim_stays_missing_until_it_is_restored() {
    let (site, job) = (Site::with_rows("good"), job_of(&key(CLAIM)).unwrap());
    let captured = site.local.capture(&of_claim("1")).await.unwrap();
    assert!(site.scan().missing.is_empty());
    site.claims.cluster().claims.clear();
    for _ in 0..2 {
        assert_eq!(site.scan().missing, [CLAIM]);
        assert_eq!(site.local.store.missing_claim(&job).unwrap(), Some(key(CLAIM)));
    }
    site.local.place(&restore(&captured, 9)).await.unwrap();
    assert!(site.scan().missing.is_empty() && site.rows() == "good");
    assert!(site.scan().lost_claims.is_empty());
}
