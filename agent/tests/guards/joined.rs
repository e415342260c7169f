//! Commands that operators run in jobs.

use agent::driver::conformance::{must, name};
use agent::driver::{Driver, DriverKind, Winsize};
use serde_json::json;

use crate::container;
use crate::fixture::{GuardedFixture, marked, wait};

/// The size of the commands' terminals.
const SIZE: Winsize = Winsize { ws_row: 40, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };

pub(crate) async fn command_runs_in_a_container_as_its_program_does() {
    let Some(fixture) = container::open().await else { return };
    let job_name = name("joined");
    let more = json!({"User": "web", "WorkingDir": "/www"});
    fixture.up(&job_name, container::job(&fixture, &["run"], more)).await;
    let (said, code) = fixture.command(&job_name, &["/job", "job", "look"], None).await;
    for line in [
        "COLOUR=green",
        "HOME=/www",
        "cwd=/www",
        "/: .dockerenv data dev etc job lib lib64 muster muster-routes proc sys www",
        "capabilities=0000000000000400",
        "mount: EPERM",
    ] {
        assert!(said.lines().any(|printed| printed == line), "no {line} in {said}");
    }
    assert!(said.contains("uid=33 gid=33") && code == Some(0), "{said}");
    let (said, code) = fixture.command(&job_name, &["/job", "job", "terminal"], Some(SIZE)).await;
    assert_eq!((said.as_str(), code), ("/dev/pts/0 40x120\r\n", Some(0)));
    let (said, code) = fixture.command(&job_name, &["missing"], None).await;
    assert!(said.contains("the image has no program missing") && code == Some(127), "{said}");
    assert_eq!(fixture.command(&job_name, &["/job", "job", "end", "7"], None).await.1, Some(7));
}

pub(crate) async fn command_runs_in_a_job_as_its_program_does() {
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    let job = name("joined");
    let state = fixture.up(&job, fixture.exec(&["run"])).await;
    let own = std::env::current_exe().unwrap().display().to_string();
    let (said, code) = fixture.command(&job, &[&own, "job", "env"], None).await;
    let data = fixture.path("data").display().to_string();
    for line in ["COLOUR=green", "MUSTER_PARTITION=2", &format!("cwd={data}")] {
        assert!(said.lines().any(|printed| printed == line), "no {line} in {said}");
    }
    assert_eq!(code, Some(0));
    let agents_files = format!("ls {}", fixture.path("jobs").display());
    let (said, code) = fixture.command(&job, &["sh", "-c", &agents_files], None).await;
    assert!(code != Some(0), "the command sees the agent's files: {said}");
    let (said, _) = fixture.command(&job, &[&own, "job", "terminal"], Some(SIZE)).await;
    assert!(said.starts_with("/dev/pts/") && said.ends_with(" 40x120\r\n"), "{said}");
    // It ends with its operator, and with its job.
    let mark = format!("mark-{}", state.guard_pid);
    let command = vec![own, "job".into(), "member".into(), mark.clone()];
    let words = agent::driver::CommandSpec { command, user: String::new() };
    let command = must(fixture.driver.exec(&job, &words, None).await, "exec");
    wait("the command", || !marked(&mark).is_empty()).await;
    drop(command);
    wait("its end", || marked(&mark).is_empty()).await;
    let mut command = must(fixture.driver.exec(&job, &words, None).await, "exec");
    wait("the command", || !marked(&mark).is_empty()).await;
    must(fixture.driver.stop(&job, 0).await, "stop");
    assert_eq!(command.process.wait().await.unwrap().code(), Some(137));
}
