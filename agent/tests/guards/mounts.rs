//! Shipped files, host paths, devices, tmpfs, limits and capabilities in real containers.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use agent::driver::conformance::{must, name, until};
use agent::driver::{Driver, ExitReason, JobSpec, LogPosition, LogStream, SecretVariable};
use model::{Added, Digest, Name, Probe, ProbeCheck, Ulimit, Volume};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::statvfs::{FsFlags, statvfs};
use serde_json::json;

use crate::container::{self, open};
use crate::fixture::{GuardedFixture, is_root};

/// A step of the job `try`, such as `read /a`. Returns a line with its result or its error.
pub(crate) fn attempt(step: &str) -> String {
    let (verb, path) = step.split_once(' ').unwrap_or((step, ""));
    let done = |()| "ok".to_owned();
    let result = match verb {
        "read" => fs::read_to_string(path),
        "write" => fs::write(path, "written").map(done),
        "list" => fs::read_dir(path).map(|entries| {
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            Vec::from_iter(names.collect::<std::collections::BTreeSet<_>>()).join(" ")
        }),
        "stat" => fs::metadata(path).map(|at| format!("{} {:o}", at.uid(), at.mode() & 0o7777)),
        "run" => fs::copy("/job", path).and_then(|_| {
            let mut program = std::process::Command::new(path);
            program.args(["job", "end", "0"]).status().map(drop).map(done)
        }),
        "become" => nix::unistd::setuid(path.parse::<u32>().unwrap().into())
            .map(done)
            .map_err(io::Error::from),
        "variable" => Ok(std::env::var(path).unwrap_or_default()),
        "nofile" => Ok(format!("{:?}", getrlimit(Resource::RLIMIT_NOFILE).unwrap())),
        "status" => fs::read_to_string("/proc/self/status")
            .map(|all| all.lines().find_map(|line| line.strip_prefix(path)).unwrap().to_owned()),
        "is-read-only" => Ok((!is_writable(path)).to_string()),
        "writable" => fs::read_to_string("/proc/self/mounts").map(|all| {
            let points = all.lines().map(|line| line.split(' ').nth(1).unwrap());
            let points = points.filter(|at| at.starts_with(path) && is_writable(at));
            format!("{:?}", Vec::from_iter(points))
        }),
        other => panic!("no step {other}"),
    };
    format!("{}\n", result.unwrap_or_else(|error| format!("{:?}", error.kind())).trim())
}

fn is_writable(path: &str) -> bool {
    statvfs(path).is_ok_and(|found| !found.flags().contains(FsFlags::ST_RDONLY))
}

/// A job that runs until it is stopped. Named volumes lie in `data/+named`.
pub(crate) fn job(fixture: &GuardedFixture, user: &str, volumes: Vec<Volume>) -> JobSpec {
    let mut spec = container::job(fixture, &[], json!({}));
    spec.modules[0].args = vec!["run".into()];
    spec.data_dir = fixture.path("data/app/0");
    (spec.process.user, spec.process.volumes.0) = (user.into(), volumes);
    spec
}

/// Runs steps, each with its expected result.
pub(crate) async fn check(fixture: &GuardedFixture, mut spec: JobSpec, steps: &[(&str, &str)]) {
    let words = std::iter::once("try-files").chain(steps.iter().map(|(step, _)| *step));
    spec.modules[0].args = words.map(str::to_owned).collect();
    let said = container::said(fixture, spec, &[]).await;
    assert_eq!(Vec::from_iter(steps.iter().map(|(step, _)| *step).zip(said.lines())), steps);
    must(fixture.driver.remove(&name("said")).await, "remove");
}

async fn refusal(fixture: &GuardedFixture, spec: JobSpec) -> String {
    must(fixture.driver.prepare(&name("refused"), spec).await, "prepare");
    fixture.driver.start(&name("refused"), &[]).await.unwrap_err().to_string()
}

/// A content as the agent has unpacked it. Only their owner can read its files.
fn content(fixture: &GuardedFixture, number: u8, files: &[(&str, &str)]) -> Digest {
    let (layer, digest) = (format!("content-{number}"), Digest([number; 32]));
    for (path, text) in files {
        let path = fixture.path("layers").join(&layer).join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
    }
    let folder = fixture.path("unpacked").join(hex::encode(digest.0));
    fs::create_dir_all(&folder).unwrap();
    let description = json!({"layers": [layer], "process": {}});
    fs::write(folder.join("container.json"), description.to_string()).unwrap();
    digest
}

fn shipped(path: &str, content: Digest, part: &str) -> Volume {
    let (content, sub_path) = (Added(Some(content)), Added(part.to_owned()));
    Volume { path: path.into(), content, sub_path, read_only: true, ..Volume::default() }
}

fn named(path: &str, content: Option<Digest>, part: &str) -> Volume {
    let (content, sub_path) = (Added(content), Added(part.to_owned()));
    let name = Added(Name::new("conf").ok());
    Volume { path: path.into(), name, content, sub_path, ..Volume::default() }
}

fn of_host(host_path: impl AsRef<Path>, path: &str, read_only: bool) -> Volume {
    let host_path = host_path.as_ref().display().to_string();
    Volume { path: path.into(), host_path, read_only, ..Volume::default() }
}

pub(crate) async fn shipped_files_are_read_only_and_readable_and_take_nested_mounts() {
    let Some(fixture) = open().await else { return };
    let digest = content(&fixture, 1, &[("a.conf", "a"), ("sub/b.conf", "b")]);
    let volumes = vec![
        shipped("/data", digest, ""),
        named("/data/state/deep", None, ""),
        shipped("/data/sub/c.conf", digest, "a.conf"),
        shipped("/etc/b.conf", digest, "sub/b.conf"),
    ];
    let steps = [
        ("list /data", "a.conf state sub"),
        ("stat /data/a.conf", "33 600"),
        ("write /data/a.conf", "ReadOnlyFilesystem"),
        ("write /data/state/deep/file", "ok"),
        ("read /data/sub/c.conf", "a"),
        ("read /etc/b.conf", "b"),
    ];
    check(&fixture, job(&fixture, "web", volumes.clone()), &steps).await;
    if is_root() {
        let steps =
            [("become 33", "ok"), ("read /data/sub/b.conf", "b"), ("read /etc/b.conf", "b")];
        check(&fixture, job(&fixture, "", volumes), &steps).await;
    }
    assert!(!fixture.path("layers/content-1/state").exists());
    let missing = job(&fixture, "", vec![shipped("/data", digest, "other")]);
    assert!(refusal(&fixture, missing).await.contains("cannot find other in the content"));
}

pub(crate) async fn update_of_shipped_files_reaches_a_running_container_and_keeps_its_work() {
    let Some(fixture) = open().await else { return };
    let first = content(&fixture, 1, &[("a.conf", "1"), ("old", "1")]);
    let second = content(&fixture, 2, &[("a.conf", "2")]);
    let old = name("old");
    fixture.up(&old, job(&fixture, "", vec![named("/etc/a.conf", Some(first), "a.conf")])).await;
    let in_old =
        async |step| fixture.command(&old, &["/job", "job", "try-files", step], None).await.0;
    assert_eq!(in_old("write /etc/a.conf").await, "ok\n");

    let steps = [("read /data/a.conf", "written")];
    check(&fixture, job(&fixture, "web", vec![named("/data", Some(second), "")]), &steps).await;
    guard::layout::take_shipped(&fixture.path("data/+named/conf"), |_| true).unwrap();
    let new = name("new");
    fixture.up(&new, job(&fixture, "web", vec![named("/data", Some(second), "")])).await;
    let steps = ["/job", "job", "try-files", "list /data", "stat /data/a.conf", "write /data/own"];
    assert_eq!(fixture.command(&new, &steps, None).await.0, ".a.conf.~1~ a.conf\n33 600\nok\n");
    assert_eq!(in_old("read /etc/a.conf").await, "2\n");
    must(fixture.driver.stop(&new, 0).await, "stop");
    let log = fixture.driver.logs(&new, LogStream::Stderr, LogPosition::default(), 1_000).await;
    assert!(String::from_utf8(must(log, "logs").bytes).unwrap().contains(".a.conf.~1~"));

    let steps = [
        ("list /data", ".a.conf.~1~ a.conf old own"),
        ("read /data/a.conf", "written"),
        ("read /data/.a.conf.~1~", "written"),
        ("write /data/old", "ok"),
    ];
    check(&fixture, job(&fixture, "web", vec![named("/data", Some(first), "")]), &steps).await;
}

pub(crate) async fn secrets_fill_shipped_files_and_probes_and_get_their_permissions() {
    let Some(fixture) = open().await else { return };
    let digest = content(&fixture, 1, &[("tls/key", "")]);
    let filled = |volume: Volume| Volume {
        secret_files: Added([("tls/key".to_owned(), "KEY".to_owned())].into()),
        ..volume
    };
    let secret = |name: &str, value: &str, file| SecretVariable {
        name: name.into(),
        value: value.into(),
        file,
        path: String::new(),
    };
    let volumes = [
        shipped("/www", digest, ""),
        shipped("/etc/key", digest, "tls/key"),
        named("/data", Some(digest), ""),
    ];
    let mut spec = job(&fixture, "web", volumes.map(filled).into());
    let permissions = &mut spec.process.container.file_permissions;
    permissions.insert("/run/secrets/OWN".into(), "mode=400".into());
    let command = ["/job", "job", "end", "${env.PASSWORD_OF_CHECK_1}"].map(str::to_owned).into();
    spec.probes.readiness = Some(Probe::new(ProbeCheck::Exec { command }));
    // The last key does not replace what the container has written.
    for (key, in_volume, step) in [
        ("one", "one", "list /data"),
        ("two", "two", "write /data/tls/key"),
        ("3", "written", "list /data"),
    ] {
        let id = name(&format!("key-{key}"));
        let secrets = [
            secret("KEY", key, true),
            secret("OWN", "own", true),
            secret("PASSWORD_OF_CHECK_1", "0", false),
        ];
        must(fixture.driver.prepare(&id, spec.clone()).await, "prepare");
        must(fixture.driver.start(&id, &secrets).await, "start");
        fixture.until_stdout(&id, "ready").await;
        until(&*fixture.driver, &id, "a filled probe", |state| state.unready.is_none()).await;
        let steps = [
            "/job",
            "job",
            "try-files",
            "read /www/tls/key",
            "read /etc/key",
            "read /data/tls/key",
            "stat /etc/key",
            "list /run/secrets",
            "stat /run/secrets/OWN",
            step,
        ];
        let (said, _) = fixture.command(&id, &steps, None).await;
        let expected = format!("{key}\n{key}\n{in_volume}\n33 600\nOWN\n33 400\n");
        assert!(said.starts_with(&expected), "{said}");
        must(fixture.driver.stop(&id, 0).await, "stop");
    }
    assert_eq!(fs::read(fixture.path("layers/content-1/tls/key")).unwrap(), b"");
}

pub(crate) async fn shared_tmpfs_keeps_its_files_while_a_container_has_it() {
    let Some(fixture) = open().await else { return };
    let mut spec = job(&fixture, "web", Vec::new());
    spec.process.container.tmpfs.insert("/cache".into(), 0);
    spec.process.container.tmpfs_options.insert("/cache".into(), vec!["shared=cache".into()]);
    let holder = name("holder");
    fixture.up(&holder, spec.clone()).await;
    fixture.until_stdout(&holder, "ready").await;
    check(&fixture, spec.clone(), &[("write /cache/a", "ok")]).await;
    check(&fixture, spec.clone(), &[("read /cache/a", "written")]).await;
    must(fixture.driver.stop(&holder, 0).await, "stop");
    check(&fixture, spec, &[("read /cache/a", "NotFound")]).await;
}

pub(crate) async fn part_of_a_volume_is_created_and_never_found_through_a_link() {
    let Some(fixture) = open().await else { return };
    let empty = Volume { path: "/data".into(), no_copy: Added(true), ..Volume::default() };
    let spec = job(&fixture, "web", vec![empty, named("/www", None, "a/b")]);
    check(&fixture, spec, &[("list /data", ""), ("write /www/file", "ok")]).await;
    assert!(fixture.path("data/+named/conf/a/b/file").is_file());
    symlink("a", fixture.path("data/+named/conf/link")).unwrap();
    let through_link = job(&fixture, "web", vec![named("/www", None, "link/b")]);
    assert!(refusal(&fixture, through_link).await.contains("link is a link"));
}

pub(crate) async fn root_of_the_host_is_read_only_with_its_submounts() {
    let Some(mut fixture) = open().await else { return };
    fixture.offer_all().await;
    fs::write(fixture.path("mark"), "of the host").unwrap();
    let read = format!("read /host{}", fixture.path("mark").display());
    let spec = job(&fixture, "", vec![of_host("/", "/host", true), of_host("/sys", "/sys", true)]);
    let steps = [(&*read, "of the host"), ("writable /host", "[]"), ("writable /sys", "[]")];
    check(&fixture, spec, &steps).await;
}

pub(crate) async fn missing_host_folder_is_created_only_below_an_offered_one() {
    let Some(fixture) = open().await else { return };
    let alone = |path: &str| job(&fixture, "", vec![of_host(fixture.path(path), "/data", false)]);
    let below = |path: &str| {
        let mut spec = alone(path);
        *spec.process.group = model::Name::new("stack").ok();
        spec
    };
    assert!(refusal(&fixture, below("shared/new")).await.contains("No such file"));
    for folder in ["shared", "private"] {
        fs::create_dir(fixture.path(folder)).unwrap();
    }
    symlink("../private", fixture.path("shared/link")).unwrap();
    refusal(&fixture, below("shared/link/new")).await;
    assert!(!fixture.path("private/new").exists());
    assert!(refusal(&fixture, alone("shared/new")).await.contains("No such file"));

    let mut spec = below("shared/new/deep");
    spec.process.volumes.extend(model::ALWAYS_OFFERED.map(|path| of_host(path, path, true)));
    let zone = attempt("read /etc/timezone");
    check(&fixture, spec, &[("write /data/file", "ok"), ("read /etc/timezone", zone.trim())]).await;
    assert!(fixture.path("shared/new/deep/file").is_file());

    // As if its disk were not mounted yet.
    fs::remove_dir_all(fixture.path("shared/new")).unwrap();
    assert!(refusal(&fixture, below("shared/new/deep")).await.contains("No such file"));
}

pub(crate) async fn devices_work_and_the_hosts_dev_stays_as_it_is() {
    let Some(mut fixture) = open().await else { return };
    fixture.offer_all().await;
    let with_device = |volumes, privileged| {
        let mut spec = job(&fixture, "", volumes);
        spec.process.devices.0 = vec!["/dev/full".into()];
        spec.process.container.device_paths.insert("/dev/muster-test".into(), "/dev/full".into());
        spec.process.container.privileged = privileged;
        spec
    };
    for privileged in [false, true] {
        let steps = [("write /dev/muster-test", "StorageFull"), ("write /dev/null", "ok")];
        check(&fixture, with_device(Vec::new(), privileged), &steps).await;
    }
    let dev = || vec![of_host("/dev", "/dev", false)];
    let steps =
        [("write /dev/full", "StorageFull"), ("is-read-only /dev", "true"), ("list /dev/shm", "")];
    check(&fixture, job(&fixture, "", dev()), &steps).await;
    let refused = refusal(&fixture, with_device(dev(), false)).await;
    assert!(refused.contains("cannot be created in the host's /dev"), "{refused}");
    refusal(&fixture, job(&fixture, "", vec![of_host("/dev/muster-test", "/data", false)])).await;
    assert!(!Path::new("/dev/muster-test").exists());
}

pub(crate) async fn tmpfs_has_its_options_and_limits_are_visible() {
    let Some(fixture) = open().await else { return };
    let mut spec = job(&fixture, "web", Vec::new());
    let options = &mut spec.process.container;
    for (path, list) in [("/a", ""), ("/b", "noexec exec mode=700 uid=33"), ("/c", "ro noatime")] {
        options.tmpfs.insert(path.into(), 0);
        options
            .tmpfs_options
            .insert(path.into(), list.split_whitespace().map(Into::into).collect());
    }
    let mut steps = vec![
        ("run /a/program", "PermissionDenied"),
        ("run /b/program", "ok"),
        ("stat /b", "33 700"),
        ("write /c/file", "ReadOnlyFilesystem"),
    ];
    (spec.limits.memory_bytes, spec.limits.cpu_millis) = (Some(1 << 30), Some(1_500));
    let isolation = &fixture.driver.capabilities()[0].isolation;
    if isolation.memory_limited && isolation.cpu_limited {
        steps.extend(if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            [
                ("read /sys/fs/cgroup/memory.max", "1073741824"),
                ("read /sys/fs/cgroup/cpu.max", "150000 100000"),
            ]
        } else {
            [
                ("read /sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824"),
                ("read /sys/fs/cgroup/cpu/cpu.cfs_quota_us", "150000"),
            ]
        });
    }
    check(&fixture, spec, &steps).await;
}

pub(crate) async fn ulimits_and_dropped_capabilities_hold_for_program_commands_and_probes() {
    let Some(fixture) = open().await else { return };
    let limited = |user, (name, soft, hard): (&str, i64, i64)| {
        let mut spec = job(&fixture, user, Vec::new());
        let options = &mut spec.process.container;
        options.ulimits.insert(name.into(), Ulimit { soft, hard });
        options.cap_drop.insert("ALL".into());
        options.cap_add.insert("CHOWN".into());
        spec
    };
    let only_chown = "0000000000000001";
    let steps =
        [("nofile", "(100, 200)"), ("status CapEff:", only_chown), ("status CapBnd:", only_chown)];
    check(&fixture, limited("", ("nofile", 100, 200)), &steps).await;
    assert!(refusal(&fixture, limited("", ("rtprio", 1, 1))).await.contains("SYS_NICE"));

    // No kernel grants unlimited files.
    let (mut spec, id) = (limited("web", ("nofile", 100, -1)), name("limited"));
    let command = ["/job", "job", "end", "0"].map(str::to_owned).into();
    spec.probes.readiness = Some(Probe::new(ProbeCheck::Exec { command }));
    fixture.up(&id, spec).await;
    fixture.until_stdout(&id, "ready").await;
    until(&*fixture.driver, &id, "a probe that succeeds", |state| state.unready.is_none()).await;
    let (said, _) =
        fixture.command(&id, &["/job", "job", "try-files", "status CapEff:", "nofile"], None).await;
    assert!(said.starts_with(&format!("{only_chown}\n(100, ")), "{said}");
    let exit = must(fixture.driver.stop(&id, 20_000).await, "stop").exit.unwrap();
    assert_eq!((exit.reason, exit.killed), (ExitReason::Stopped, false));
    let log = fixture.driver.logs(&id, LogStream::Stderr, LogPosition::default(), 1_000).await;
    assert!(String::from_utf8(must(log, "logs").bytes).unwrap().contains("ulimit nofile is"));
}
