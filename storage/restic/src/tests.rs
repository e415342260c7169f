//! Tests with the real restic, and with rclone as its REST server.

mod folders;

use super::*;
use crate::process::Call;
use std::{fs, process::Stdio};
use tokio::io::{AsyncBufReadExt, BufReader};

pub(crate) fn settings(root: &Path, address: &str, writer: &str) -> Settings {
    Settings {
        program: "restic".into(),
        work_folder: root.join(writer),
        address: RepositoryAddress::parse(address).unwrap(),
        password: Secret::new("sesame\n".into()),
        login: BTreeMap::new(),
        writer: writer.into(),
        bytes_per_second: 1 << 20,
    }
}

async fn save(repository: &Repository, root: &Path, record: &str) -> Result<Saved, Error> {
    let name = format!("-{}", repository.settings.writer);
    fs::write(root.join(&name), record).unwrap();
    repository.save(NewSet { folder: root, names: &[name], tags: &["a=b".into()], record }).await
}

#[tokio::test]
async fn link_in_a_repository_does_not_lead_a_confined_restic_outside() {
    use landlock::{AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr};
    let rules = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    let has_landlock = rules.handle_access(AccessFs::MakeReg).is_ok();
    if !prerequisites::require_programs(&["restic"])
        || !prerequisites::require(has_landlock, "Landlock")
    {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let [disk, index, outside] =
        ["disk", "disk/site/index", "outside"].map(|at| root.path().join(at));
    [&disk, &outside].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    let settings = settings(root.path(), disk.join("site").to_str().unwrap(), "one");
    let repository = Repository::new(settings).unwrap().confined_to(Some(disk));
    save(&repository, root.path(), "1").await.unwrap();
    fs::remove_dir_all(&index).unwrap();
    std::os::unix::fs::symlink(&outside, &index).unwrap();
    save(&repository, root.path(), "2").await.unwrap_err();
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[tokio::test]
async fn machines_that_create_a_repository_at_once_share_it() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let (root, folder) = (root.path(), root.path().join("disk/site"));
    let of = |writer| settings(root, folder.to_str().unwrap(), writer);
    let [one, two] = ["one", "two"].map(|writer| Repository::new(of(writer)).unwrap());
    assert_eq!(save(&one, root, "1").await.unwrap_err().kind, Kind::Missing, "no disk");
    fs::create_dir(root.join("disk")).unwrap();
    let (first, second) =
        tokio::try_join!(save(&one, root, "{\"a\": \"b,c\"}"), save(&two, root, "2")).unwrap();
    // As after a crash between the files and the closing record.
    let data = Call { input: "part", ..Call::of(&["backup", "--stdin", "--tag=muster"]) };
    one.run(data).await.unwrap();
    let sets = two.list().await.unwrap();
    let own = sets.iter().find(|set| set.id == first.id).unwrap();
    assert_eq!((&*own.writer, &*own.tags), ("one", &["a=b".to_owned()][..]));
    assert_eq!(own.record.as_deref(), Some("{\"a\": \"b,c\"}"));
    assert_eq!((sets.len(), &sets[2].record), (3, &None));

    two.forget(&[first.id.clone(), sets[2].id.clone()]).await.unwrap();
    two.prune().await.unwrap();
    assert_eq!(fs::read_dir(folder.join("snapshots")).unwrap().count(), 2);
    let mut bytes = Vec::new();
    assert_eq!(one.read(&second.id, "-two", &mut bytes).await, Ok(1));
    assert_eq!(one.read(&first.id, "-one", &mut bytes).await.unwrap_err().kind, Kind::NotFound);
    assert_eq!(bytes, b"2");
    let stranger = Repository::new(Settings { password: Secret::new("other".into()), ..of("one") });
    assert_eq!(stranger.unwrap().list().await.unwrap_err().kind, Kind::WrongPassword);
    fs::remove_dir_all(folder.join("data")).unwrap();
    assert_eq!(two.read(&second.id, "-two", &mut bytes).await.unwrap_err().kind, Kind::Damaged);
    // With an unreadable closing record, the set must not look like one that retention may remove.
    let snapshots = fs::read_dir(folder.join("snapshots")).unwrap().map(|file| file.unwrap());
    for record in
        snapshots.filter(|file| !file.file_name().to_str().unwrap().starts_with(&second.id))
    {
        fs::remove_file(record.path()).unwrap();
        fs::write(record.path(), [0; 300]).unwrap();
    }
    let fresh = Repository::new(of("three")).unwrap();
    assert_eq!(fresh.list_with_damage().await, Ok((Vec::new(), true)));
}

#[tokio::test]
async fn key_that_another_machine_replaces_is_no_damage() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let (root, folder) = (root.path(), root.path().join("site"));
    let settings = settings(root, folder.to_str().unwrap(), "one");
    let plain = Repository::new(settings.clone()).unwrap();
    plain.run(Call::of(&["init"])).await.unwrap();
    // restic lists a broken link and cannot open it, like a key that is removed in between.
    fs::rename(folder.join("keys"), root.join("new-keys")).unwrap();
    fs::create_dir(folder.join("keys")).unwrap();
    std::os::unix::fs::symlink("gone", folder.join("keys").join("a".repeat(64))).unwrap();
    assert_eq!(plain.list().await.unwrap_err().kind, Kind::Damaged, "it stays unreadable");

    let program = root.join("restic-beside-a-rival");
    let rival = "[ -e tried ] && rm site/keys/* && mv new-keys/* site/keys; touch tried";
    let script = format!("#!/bin/sh\n(cd '{}'; {rival})\nexec restic \"$@\"\n", root.display());
    // A file that this process has written is busy while another test's child has not yet closed it.
    fs::write(root.join("script"), script).unwrap();
    let mut install = std::process::Command::new("install");
    assert!(install.arg(root.join("script")).arg(&program).status().unwrap().success());
    let repository = Repository::new(Settings { program, ..settings }).unwrap();
    assert_eq!(repository.list().await, Ok(Vec::new()));
}

#[tokio::test]
async fn append_only_server_takes_backups_and_its_errors_come_at_once() {
    if !prerequisites::require_programs(&["restic", "rclone"]) {
        return;
    }
    let (root, password) = (tempfile::tempdir().unwrap(), "p@ss/w:rd");
    let mut server = tokio::process::Command::new("rclone");
    server.args(["--config=/dev/null", "serve", "restic", "--append-only", "--addr=127.0.0.1:0"]);
    server.args(["--user=ann", "--pass", password]).arg(root.path().join("server"));
    let mut server = server.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut log = BufReader::new(server.stderr.take().unwrap()).lines();
    let port = loop {
        if let Some((_, rest)) = log.next_line().await.unwrap().unwrap().split_once("127.0.0.1:") {
            break rest.split('/').next().unwrap().to_owned();
        }
    };
    let with = |password: &str| {
        let login = [("username", "ann"), ("password", password)];
        let login = login.map(|(key, value)| (key.to_owned(), Secret::new(value.to_owned())));
        let settings = settings(root.path(), &format!("rest:http://127.0.0.1:{port}/site"), "one");
        Repository::new(Settings { login: login.into(), ..settings }).unwrap()
    };
    let repository = with(password);
    assert_eq!(repository.list().await.unwrap_err().kind, Kind::Missing);
    assert_eq!(save(&with("wrong"), root.path(), "1").await.unwrap_err().kind, Kind::Login);
    let saved = save(&repository, root.path(), "1").await.unwrap();
    assert_eq!(repository.forget(&[saved.id]).await.unwrap_err().kind, Kind::AppendOnly);
    server.kill().await.unwrap();
    let error = tokio::time::timeout(Duration::from_secs(60), repository.list()).await;
    let error = error.unwrap().unwrap_err();
    assert_eq!(error.kind, Kind::Unreachable);
    assert!(!error.to_string().contains("p%40"), "{error}");
}

#[tokio::test]
async fn silent_server_is_given_up() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let (root, server) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0"));
    let address = format!("rest:http://{}", server.as_ref().unwrap().local_addr().unwrap());
    let repository = Repository::new(settings(root.path(), &address, "one")).unwrap();
    let call = Call { silence: Duration::from_secs(2), ..Call::of(&["snapshots"]) };
    let error = repository.run(call).await.unwrap_err();
    assert_eq!(error.to_string(), "the repository is unreachable: no progress for 2 s.");
}

#[test]
fn s3_needs_keys_because_restic_would_use_those_of_the_machine() {
    let settings = settings(Path::new("/"), "s3:http://127.0.0.1:1/bucket", "one");
    assert_eq!(Repository::new(settings).unwrap_err().kind, Kind::Login);
}

#[test]
fn messages_of_other_storages_have_their_causes() {
    for (kind, line) in [
        (Kind::Missing, "unable to open config file: Stat: The specified bucket does not exist"),
        (Kind::Login, "Stat: The Access Key Id you provided does not exist in our records."),
        (Kind::Login, "ann@nas: Permission denied (publickey)."),
        (Kind::Untrusted, "Host key verification failed."),
        (Kind::Untrusted, "Head \"https://nas/config\": x509: certificate has expired"),
        (Kind::Unreachable, "ssh: connect to host nas port 22: Connection refused"),
        (Kind::Full, "Save(<data/a0>) returned error, retrying after 1s: Internal Error"),
        (Kind::Full, "Save(<data/63>) failed: sftp: no space left on device"),
        (Kind::Damaged, "Load(<data/2b>, 9, 0) returned error, retrying after 1s: unexpected EOF"),
        (Kind::Locked, "unable to create lock in backend: repository is already locked by PID 7"),
    ] {
        assert_eq!(Kind::of_line(line), kind, "{line}");
    }
}
