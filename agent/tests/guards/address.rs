//! The lasting address of a job, on the link between the host and the machine of `relay`.

use std::process::Command;

use agent::driver::conformance::{must, name, until};
use agent::driver::{Driver, DriverKind, ExitReason, JobSpec};
use model::Network;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::{GuardedFixture, marked, wait};
use crate::network::{expect, open, publishing, server, up};
use crate::network_jobs::outcome;
use crate::relay::{Place, sh};

const ADDRESS: &str = "198.51.100.50";

/// The host's line about an address; empty if it does not have it.
fn listed(ip: &str) -> String {
    let output = Command::new("ip").args(["-o", "address", "show", "to", ip]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn with_address(fixture: &GuardedFixture, app: &str, ip: &str) -> JobSpec {
    let mut spec = server(fixture, app, Network::default());
    spec.process.address.0 = ip.to_owned();
    spec
}

async fn until_trouble(fixture: &GuardedFixture, job: &str, trouble: Option<&str>) {
    until(&*fixture.driver, &name(job), "its address", |state| state.unready.as_deref() == trouble)
        .await;
}

fn kill_now(pid: u32) {
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
}

pub(crate) async fn address_serves_the_site_and_ends_with_its_job() {
    let Some(fixture) = open(&[]).await else { return };
    let site = Place::site();
    let web = publishing(with_address(&fixture, "web", ADDRESS), 8080);
    let guard = up(&fixture, "web", web).await.guard_pid;
    until_trouble(&fixture, "web", None).await;
    assert!(listed(ADDRESS).contains("dynamic"), "it has a lifetime: {}", listed(ADDRESS));
    for protocol in ["tcp", "udp"] {
        assert_eq!(site.run(|| outcome(&format!("{protocol} {ADDRESS}:8080"))), "web");
    }

    // The second job leaves the first one's address alone, also at its end.
    up(&fixture, "twin", with_address(&fixture, "twin", ADDRESS)).await;
    let trouble = "another job of the host has the address 198.51.100.50";
    until_trouble(&fixture, "twin", Some(trouble)).await;
    must(fixture.driver.stop(&name("twin"), 0).await, "stop");
    assert_ne!(listed(ADDRESS), "");

    let parent = |pid: u32| guard::process_stat(pid).ok().map(|stat| stat.ppid.cast_unsigned());
    kill_now(marked(ADDRESS).into_iter().find(|pid| parent(*pid) == Some(guard)).unwrap());
    let ended =
        until(&*fixture.driver, &name("web"), "its end", |state| state.exit.is_some()).await;
    assert_eq!(ended.exit.unwrap().reason, ExitReason::GuardLost);

    assert_eq!(up(&fixture, "next", with_address(&fixture, "next", ADDRESS)).await.unready, None);
    must(fixture.driver.stop(&name("next"), 0).await, "stop");
    assert_eq!(listed(ADDRESS), "");

    let guard = up(&fixture, "last", with_address(&fixture, "last", ADDRESS)).await.guard_pid;
    assert_ne!(listed(ADDRESS), "");
    let killed_at = tokio::time::Instant::now();
    kill_now(guard);
    wait("the address to go", || listed(ADDRESS).is_empty()).await;
    assert!(killed_at.elapsed().as_secs() < 10, "it goes before the end of its lifetime");
}

fn await_dumps(fixture: &GuardedFixture, specs: &[&JobSpec]) {
    let jobs = specs.iter().map(|spec| format!("{}/{}/{}", spec.deployment, spec.app, spec.slot));
    let text = serde_json::to_string(&Vec::from_iter(jobs)).unwrap();
    std::fs::write(fixture.path("awaiting"), text).unwrap();
    std::fs::rename(fixture.path("awaiting"), fixture.path(guard::network::AWAITING_DUMPS))
        .unwrap();
}

pub(crate) async fn site_reaches_a_server_only_after_the_load_of_its_dump() {
    let Some(fixture) = open(&[]).await else { return };
    let (site, second) = (Place::site(), "198.51.100.51");
    let db = publishing(with_address(&fixture, "db", ADDRESS), 8080);
    let mut on_host = fixture.plain(DriverKind::Exec, "/bin/sleep".into());
    on_host.modules[0].args = vec!["600".to_owned()];
    (on_host.app, on_host.process.address.0) = ("cache".to_owned(), second.to_owned());
    on_host.stop_grace_ms = 0;
    await_dumps(&fixture, &[&db, &on_host]);
    up(&fixture, "db", db).await;
    fixture.up(&name("cache"), on_host).await;
    for job in ["db", "cache"] {
        until_trouble(&fixture, job, None).await;
    }
    assert_eq!(listed(second), "");
    for ip in [ADDRESS, "198.51.100.1"] {
        assert_ne!(site.run(|| outcome(&format!("tcp {ip}:8080"))), "db");
    }
    expect(&fixture, "db", &[("tcp 127.0.0.1:80", "db")]).await;

    await_dumps(&fixture, &[]);
    assert_eq!(site.run(|| outcome(&format!("tcp {ADDRESS}:8080"))), "db");
    wait("the address of the job in the host's network", || !listed(second).is_empty()).await;
}

pub(crate) async fn address_is_held_only_while_it_is_free_and_connected() {
    let Some(fixture) = open(&[]).await else { return };
    let site = Place::site();
    let before = listed("198.51.100.1");
    up(&fixture, "host", with_address(&fixture, "host", "198.51.100.1")).await;
    until_trouble(&fixture, "host", Some("the address 198.51.100.1 is the host's own")).await;
    must(fixture.driver.stop(&name("host"), 0).await, "stop");
    assert_eq!(listed("198.51.100.1"), before);

    site.run(|| sh("ip address add 198.51.100.50/24 dev eth0"));
    let state = up(&fixture, "web", with_address(&fixture, "web", ADDRESS)).await;
    assert!(state.unready.is_some());
    let in_use = "the address 198.51.100.50 is in use by the machine 02:00:00:00:00:02";
    until_trouble(&fixture, "web", Some(in_use)).await;
    assert_eq!(listed(ADDRESS), "");
    site.run(|| sh("ip address del 198.51.100.50/24 dev eth0"));
    until_trouble(&fixture, "web", None).await;

    sh("ip address del 198.51.100.50/32 dev site");
    wait("the address to return", || !listed(ADDRESS).is_empty()).await;

    // The machine takes the address while the cable is out.
    site.run(|| sh("ip link set eth0 down; ip address add 198.51.100.50/24 dev eth0"));
    let no_link = "no connected interface of the host has a subnet with the address 198.51.100.50";
    until_trouble(&fixture, "web", Some(no_link)).await;
    assert_eq!(listed(ADDRESS), "");
    site.run(|| sh("ip link set eth0 up"));
    until_trouble(&fixture, "web", Some(in_use)).await;
    assert_eq!(listed(ADDRESS), "");
}
