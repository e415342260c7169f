//! Executables that do not run as root, and the permission for those that do.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use agent::driver::conformance::{must, name, until};
use agent::driver::{Driver, DriverKind, JobSpec, SecretVariable};
use agent::drivers::guarded::{GuardedConfig, GuardedDriver};
use model::{Probe, ProbeCheck};

use crate::fixture::{GuardedFixture, is_root};

/// It prints its user and its capabilities, and each action that succeeds.
const TRIES: &str = r#"
can() { if (eval "$2") > /dev/null 2>&1; then echo "can $1"; fi; }
echo "$(id -u):$(id -G) $(grep CapEff /proc/self/status | cut -f2)" > /dev/stdout
can "change earlier data" 'echo x >> "$HOME/old/rows"'
can "change its files" 'echo x >> conf/main && echo x > conf/more'
can "read its secret" 'grep marker "$KEY"'
can "read root's file" 'cat "$OUTER/private"'
can "read the agent's key" 'cat "$OUTER/agent/identity/key"'
can "read another job's data" 'cat "$OUTER/agent/data/other/rows"'
can "read the memory of its init process" 'cat /proc/1/environ'
can "see the host's temporary files" 'test -e "$SHARED"'
can "use the host's IPC" 'test "$(readlink /proc/self/ns/ipc)" = "$IPC"'
can "keep temporary files" 'mktemp -p /tmp && mktemp -p /var/tmp && mktemp -p /dev/shm'
echo end
"#;

pub(crate) async fn job_and_its_commands_get_only_their_own_files() {
    if !prerequisites::require(is_root(), "run as root") {
        return;
    }
    // The agent's folder lies below one that only root can enter.
    let outer = tempfile::tempdir().unwrap();
    fs::set_permissions(outer.path(), PermissionsExt::from_mode(0o700)).unwrap();
    let (fixture, job) = (GuardedFixture::open_in(outer.path(), "agent").await, name("plain"));
    for file in ["../private", "identity/key", "data/other/rows", "data/own/old/rows"]
        .map(|own| fixture.path(own))
    {
        fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(&file, "x")).unwrap();
    }
    symlink(outer.path().join("private"), fixture.path("data/own/link")).unwrap();
    let mut spec = fixture.plain(DriverKind::Exec, "/bin/sh".into());
    spec.modules[0].args = vec!["-c".to_owned(), format!("{TRIES} exec sleep 1000")];
    spec.modules[0].env.push(("OUTER".into(), outer.path().display().to_string()));
    let shared = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    let ipc = fs::read_link("/proc/self/ns/ipc").unwrap();
    for (variable, path) in [("SHARED", shared.path()), ("IPC", ipc.as_path())] {
        spec.modules[0].env.push((variable.into(), path.display().to_string()));
    }
    (spec.process.user, spec.data_dir) = (model::UNPRIVILEGED.into(), fixture.path("data/own"));
    spec.process.files.insert("conf/main".into(), "text".into());
    let command = ["/bin/sh", "-c", "test $(id -u) = 65534"].map(str::to_owned).into();
    spec.probes.readiness = Some(Probe::new(ProbeCheck::Exec { command }));
    let (value, path) = (b"marker".to_vec(), String::new());
    let secret = SecretVariable { name: "KEY".into(), value, file: true, path };
    must(fixture.driver.prepare(&job, spec).await, "prepare");
    must(fixture.driver.start(&job, &[secret]).await, "start");
    fixture.until_stdout(&job, "end").await;

    // 400 is the capability for ports below 1024.
    let able = "65534:65534 0000000000000400\ncan change earlier data\ncan change its files\n";
    let end = "can keep temporary files\nend\n";
    assert_eq!(fixture.stdout(&job).await, format!("{able}can read its secret\n{end}"));
    let of_command = fixture.command(&job, &["/bin/sh", "-c", TRIES], None).await;
    assert_eq!(of_command, (format!("{able}{end}"), Some(0)));
    until(&*fixture.driver, &job, "its probe", |state| state.unready.is_none()).await;
    assert_eq!(
        fs::metadata(outer.path().join("private")).unwrap().uid(),
        0,
        "a link is not followed"
    );
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn job_of_an_earlier_agent_stays_root_until_its_next_version() {
    if !prerequisites::require(is_root(), "run as root") {
        return;
    }
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("earlier"));
    let mut spec = fixture.plain(DriverKind::Exec, "/bin/sh".into());
    spec.modules[0].args = ["-c", "echo user $(id -u); exec sleep 1000"].map(str::to_owned).into();
    spec.process.user = model::UNPRIVILEGED.into();
    must(fixture.driver.prepare(&job, spec.clone()).await, "prepare");
    let file = fixture.job_dir(&job).join(guard::files::SPEC);
    let mut stored: JobSpec = guard::files::read_json(&file).unwrap();
    stored.account.clear();
    guard::files::write_json(&file, &stored).unwrap();
    for (workload_id, user) in [(spec.workload_id.clone(), "user 0"), ("next".into(), "user 65534")]
    {
        fixture.up(&job, JobSpec { workload_id, ..spec.clone() }).await;
        fixture.until_stdout(&job, user).await;
        must(fixture.driver.stop(&job, 0).await, "stop");
    }
}

pub(crate) async fn migration_gets_the_files_of_root() {
    if !prerequisites::require(is_root(), "run as root") {
        return;
    }
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    let mut spec = fixture.plain(DriverKind::Exec, "/bin/sh".into());
    (spec.slot, spec.process.user) = (model::Slot::Run(1).to_string(), model::UNPRIVILEGED.into());
    let files = ["imported", "in-use"].map(|file| spec.data_dir.join(file));
    fs::create_dir_all(&spec.data_dir).unwrap();
    for (file, owner) in files.iter().zip([0, 999]) {
        fs::write(file, "x").and_then(|()| chown(file, Some(owner), None)).unwrap();
    }
    must(fixture.driver.prepare(&name("migration"), spec).await, "prepare");
    assert_eq!(files.map(|file| fs::metadata(file).unwrap().uid()), [65_534, 999]);
}

pub(crate) async fn root_needs_the_permission_of_the_host() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("asks"));
    let strict = must(GuardedDriver::open(GuardedConfig::new(fixture.path(""))).await, "open");
    must(strict.prepare(&job, fixture.exec(&["run"])).await, "prepare");
    let error = strict.start(&job, &[]).await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("muster-agent/allow-root"),
        "{error}"
    );
    must(fixture.driver.start(&job, &[]).await, "start with the permission");
    must(fixture.driver.stop(&job, 0).await, "stop");
}
