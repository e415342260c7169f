//! Private networks with real containers.
//!
//! Each test runs in network and mount namespaces of its own, which stand for the host. That has the addresses 192.0.2.1
//! and 192.0.2.2, its own `/etc/resolv.conf`, and no link to anywhere.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use agent::driver::conformance::{DriverFixture, must, name, until};
use agent::driver::{Cause, Driver, ExitReason, GuardPhase, JobSpec, JobState};
use guard::network::dns::{Answer, Query};
use guard::network::{HostPort, Member, OrderedMembers};
use model::{Name, Network, Probe, ProbeCheck, ProbePort, Protocol};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{MsgFlags, send};
use nix::unistd::Pid;
use serde_json::json;

use crate::container;
use crate::fixture::{GuardedFixture, gone, is_root, marked, own_memory_kib, wait};
use crate::network_jobs::{echo, greet_datagrams, greeted, outcome, read_message, write_message};

/// Set in the process that runs inside the namespaces.
const INSIDE: &str = "MUSTER_TEST_OWN_NETWORK";
const SETUP: &str = "ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip address add 192.0.2.2/32 dev lo \
    && mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";

/// The fixture inside the namespaces. Outside, runs the calling test there, behind the program `wrapper`.
pub(crate) async fn open(wrapper: &[&str]) -> Option<GuardedFixture> {
    if std::env::var_os(INSIDE).is_some() {
        return container::open().await;
    }
    let has_ip = Command::new("ip").arg("-V").output().is_ok();
    if !prerequisites::require(is_root() && has_ip, "run as root, with iproute2") {
        return None;
    }
    let resolv_conf = tempfile::NamedTempFile::new().unwrap();
    fs::write(&resolv_conf, "nameserver 127.0.0.53\n").unwrap();
    // The wrapper may change to a user who cannot read the build folder.
    let copy = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let mut program = std::env::current_exe().unwrap();
    if !wrapper.is_empty() {
        fs::copy(&program, &copy).unwrap();
        fs::set_permissions(&copy, PermissionsExt::from_mode(0o755)).unwrap();
        program = copy.to_path_buf();
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", "-c", SETUP]).arg(resolv_conf.path()).args(wrapper);
    command.arg(program).arg(std::thread::current().name().unwrap());
    assert!(command.env(INSIDE, "1").status().unwrap().success());
    None
}

/// A server of the deployment `shop`, with the network of the group `all`.
pub(crate) fn server(fixture: &GuardedFixture, app: &str, network: Network) -> JobSpec {
    let mut spec = container::job(fixture, &["serve"], json!({"User": "web"}));
    spec.app = app.into();
    spec.process.group.0 = Some(Name::new("all").unwrap());
    spec.process.network.0 = Some(network);
    spec
}

pub(crate) fn publishing(mut spec: JobSpec, number: u16) -> JobSpec {
    let port =
        |protocol| HostPort { address: None, number, target: 80, protocol, cluster_only: false };
    spec.published = vec![port(Protocol::Tcp), port(Protocol::Udp)];
    spec
}

/// Starts a server and waits until it listens.
pub(crate) async fn up(fixture: &GuardedFixture, job: &str, mut spec: JobSpec) -> JobState {
    let is_known = fixture.driver.probe(&name(job)).await.is_ok();
    let before = if is_known { fixture.stdout(&name(job)).await } else { String::new() };
    (spec.stop_grace_ms, spec.data_dir) = (0, fixture.path(&format!("data-{job}")));
    let state = fixture.up(&name(job), spec).await;
    fixture.until_stdout(&name(job), &format!("{before}ready")).await;
    state
}

/// Runs steps in a container, and compares the result of each.
pub(crate) async fn expect(fixture: &GuardedFixture, job: &str, steps: &[(&str, &str)]) {
    let words = ["/job", "job", "try"].into_iter().chain(steps.iter().map(|(step, _)| *step));
    let (said, _) = fixture.command(&name(job), &words.collect::<Vec<_>>(), None).await;
    let results: Vec<_> = steps.iter().map(|(step, _)| *step).zip(said.lines()).collect();
    assert_eq!(results, steps, "in {job}: {said}");
}

async fn order(fixture: &GuardedFixture, specs: &[&JobSpec]) {
    let mut members = OrderedMembers::new();
    for spec in specs {
        let (of, job) = ((&*spec.tenant, &*spec.deployment), (&*spec.app, &*spec.slot));
        let (network, member) = Member::of(of, job, &spec.process).unwrap();
        members.entry(network).or_default().push(member);
    }
    must(fixture.driver.write_network_members(members).await, "write the members");
}

fn network_guards(fixture: &GuardedFixture) -> Vec<u32> {
    marked(&fixture.path("networks/acme+shop+all").display().to_string())
}

pub(crate) fn assert_echoes(mut stream: &TcpStream) {
    let mut answer = [0; 5];
    stream.write_all(b"again").and_then(|()| stream.read_exact(&mut answer)).unwrap();
    assert_eq!(&answer, b"again");
}

#[expect(clippy::disallowed_methods, reason = "the servers end with the test's process")]
fn in_background(work: impl FnOnce() + Send + 'static) {
    std::thread::spawn(work);
}

/// A program of the host that greets with its address.
pub(crate) fn serve_on_host(address: &'static str) {
    let (listener, socket) =
        (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap());
    in_background(move || {
        listener.incoming().for_each(|stream| drop(echo(stream.unwrap(), address)))
    });
    in_background(move || greet_datagrams(&socket, address));
}

/// A name server that gives every name the address 198.51.100.`last`.
pub(crate) fn serve_names(address: &str, last: u8) {
    let (listener, socket) =
        (TcpListener::bind((address, 53)).unwrap(), UdpSocket::bind((address, 53)).unwrap());
    let respond = move |query: &[u8]| {
        let answer = Answer::Addresses(vec![Ipv4Addr::new(198, 51, 100, last)]);
        Query::parse(query).unwrap().response(&answer, 512)
    };
    in_background(move || {
        for mut stream in listener.incoming().flatten() {
            let query = read_message(&mut stream).unwrap();
            write_message(&mut stream, &respond(&query)).unwrap();
        }
    });
    in_background(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            socket.send_to(&respond(&query[..length]), from).unwrap();
        }
    });
}

pub(crate) async fn members_reach_each_other_by_name() {
    let Some(fixture) = open(&[]).await else { return };
    let mut web = server(&fixture, "web", Network::default());
    let check = ProbeCheck::TcpSocket { port: ProbePort::Number(80) };
    let probe = Probe {
        check,
        initial_delay_seconds: 0,
        period_seconds: 1,
        timeout_seconds: 1,
        success_threshold: 1,
        failure_threshold: 1,
        start_period_seconds: 0.into(),
    };
    web.probes.readiness = Some(probe);
    let replica = JobSpec { slot: "partition 3".into(), ..web.clone() };
    let (aliases, addresses) = (["My_SQL".into()].into(), ["10.9.0.1/24".into()].into());
    let mut db = server(&fixture, "db", Network { aliases, addresses, ..Network::default() });
    db.process.container.0.hostname.0 = "store".into();
    order(&fixture, &[&web, &replica, &db]).await;
    // They race for the start of the network's guard.
    tokio::join!(up(&fixture, "web", web.clone()), up(&fixture, "replica", replica.clone()));
    assert_eq!(network_guards(&fixture).len(), 1);
    expect(&fixture, "web", &[("lookup db", "10.9.0.1"), ("env HOSTNAME", "web")]).await;

    up(&fixture, "db", db.clone()).await;
    let steps = [
        ("tcp db:80", "store"),
        ("tcp my_sql:53", "store"),
        ("udp STORE:53", "store"),
        ("lookup-tcp dB", "10.9.0.1"),
        ("ping db", "pong"),
    ];
    expect(&fixture, "web", &steps).await;
    expect(&fixture, "db", &[("lookup web", "10.237.87.253 10.237.87.254"), ("tcp web:80", "web")])
        .await;

    // A migration has its application's settings, but neither its address nor its names.
    up(&fixture, "task.1", JobSpec { slot: model::Slot::Run(1).to_string(), ..db.clone() }).await;
    expect(
        &fixture,
        "task.1",
        &[
            ("lookup db", "10.9.0.1"),
            ("lookup store", "10.9.0.1"),
            ("lookup task-1", "10.9.0.254"),
            ("tcp db:80", "store"),
        ],
    )
    .await;

    let late = Network { subnet: "10.8.0.0/24".into(), ..Network::default() };
    up(&fixture, "late", server(&fixture, "late", late)).await;
    must(fixture.driver.stop(&name("db"), 0).await, "stop");
    up(&fixture, "db", db).await;
    expect(&fixture, "web", &[("tcp db:80", "store"), ("tcp late:80", "late")]).await;
    must(fixture.driver.stop(&name("db"), 0).await, "stop");
    order(&fixture, &[&web, &replica]).await;
    expect(&fixture, "web", &[("lookup db", "unknown")]).await;
    until(&*fixture.driver, &name("web"), "its probe", |state| state.unready.is_none()).await;
}

pub(crate) async fn networks_separate_by_name_and_address() {
    let Some(fixture) = open(&[]).await else { return };
    let member = |app, address: &str, networks: &[&str]| {
        let networks = model::Added(networks.iter().map(|name| (*name).to_owned()).collect());
        let addresses = [format!("{address}/24")].into();
        server(&fixture, app, Network { addresses, networks, internal: true, ..Network::default() })
    };
    up(&fixture, "web", member("web", "10.9.0.2", &["front"])).await;
    up(&fixture, "api", member("api", "10.9.0.3", &["front", "back"])).await;
    up(&fixture, "db", member("db", "10.9.0.4", &["back"])).await;
    expect(&fixture, "api", &[("tcp web:80", "web"), ("tcp db:80", "db")]).await;
    expect(&fixture, "web", &[("lookup db", "unknown"), ("tcp 10.9.0.4:80", "HostUnreachable")])
        .await;
    expect(&fixture, "db", &[("lookup web", "unknown"), ("tcp 10.9.0.2:80", "HostUnreachable")])
        .await;

    must(fixture.driver.stop(&name("db"), 0).await, "stop");
    up(&fixture, "db", member("db", "10.9.0.4", &["front"])).await;
    expect(&fixture, "web", &[("tcp db:80", "db")]).await;

    let none = Network { disabled: true.into(), ..Network::default() };
    up(&fixture, "alone", server(&fixture, "alone", none)).await;
    let steps = [
        ("tcp 127.0.0.1:80", "alone"),
        ("lookup web", "unknown"),
        ("tcp 10.9.0.2:80", "NetworkUnreachable"),
    ];
    expect(&fixture, "alone", &steps).await;
}

pub(crate) async fn published_ports_lead_inside() {
    let Some(fixture) = open(&[]).await else { return };
    let mut web = publishing(server(&fixture, "web", Network::default()), 8080);
    let address = Some([192, 0, 2, 2].into());
    let many = (9000..10_022).map(|number| HostPort { address, number, ..web.published[0] });
    web.published = [web.published.clone(), many.collect()].concat();
    let taken = UdpSocket::bind("127.0.0.1:8080").unwrap();
    must(fixture.driver.prepare(&name("web"), web.clone()).await, "prepare");
    let error = fixture.driver.start(&name("web"), &[]).await.unwrap_err();
    assert!(error.cause() == Cause::Port && error.is_transient(), "{error:?}");
    assert!(error.to_string().starts_with("host port 8080/udp is not available"), "{error}");
    assert!(fixture.driver.recheck(vec![name("web")]).await.due.is_empty());
    drop(taken);
    assert_eq!(fixture.driver.recheck(vec![name("web")]).await.due, [name("web")]);
    let mut elsewhere = web.clone();
    elsewhere.published[0].address = Some([192, 0, 2, 99].into());
    must(fixture.driver.prepare(&name("web"), elsewhere).await, "prepare");
    assert_eq!(fixture.driver.start(&name("web"), &[]).await.unwrap_err().cause(), Cause::Address);
    up(&fixture, "web", web.clone()).await;
    for step in [
        "tcp 127.0.0.1:8080",
        "tcp [::1]:8080",
        "tcp 192.0.2.2:10021",
        "udp 127.0.0.7:8080",
        "udp [::1]:8080",
    ] {
        assert_eq!(outcome(step), "web", "{step}");
    }
    assert_eq!(outcome("tcp 192.0.2.1:9000"), "ConnectionRefused");

    let (stream, mut echoed) = (greeted("192.0.2.1:8080").unwrap().0, Vec::new());
    let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(40_000);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (&stream).write_all(&sent).unwrap();
            send(stream.as_raw_fd(), b"u", MsgFlags::MSG_OOB).unwrap();
            (&stream).write_all(b"rest").and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        });
        (&stream).read_to_end(&mut echoed).unwrap();
    });
    assert!(
        echoed == [&sent, &b"urestbye"[..]].concat(),
        "all data, also past urgent data and a half-close"
    );
    let (mut stream, _) = greeted("192.0.2.1:8080").unwrap();
    stream.write_all(b"!").unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);

    up(&fixture, "other", publishing(server(&fixture, "other", Network::default()), 8081)).await;
    let ((kept, _), (mut cut, _)) =
        (greeted("127.0.0.1:8081").unwrap(), greeted("127.0.0.1:8080").unwrap());
    must(fixture.driver.stop(&name("web"), 0).await, "stop");
    assert_eq!(
        [outcome("tcp 127.0.0.1:8080"), outcome("udp 127.0.0.1:8080")],
        ["ConnectionRefused"; 2]
    );
    assert_eq!(cut.read(&mut [0]).unwrap(), 0);
    let state = up(&fixture, "web", web.clone()).await;
    fixture.kill_guard(&name("web"), &state).await;
    up(&fixture, "web", web).await;
    assert_eq!([outcome("tcp 127.0.0.1:8080"), outcome("udp 127.0.0.1:8080")], ["web"; 2]);
    assert_echoes(&kept);
}

pub(crate) async fn containers_reach_the_outside_but_not_the_hosts_loopback() {
    let Some(fixture) = open(&[]).await else { return };
    ["192.0.2.2:7000", "127.0.0.1:7001", "0.0.0.0:7002"].into_iter().for_each(serve_on_host);
    [("127.0.0.53", 1), ("127.0.0.54", 2), ("192.0.2.2", 3)]
        .into_iter()
        .for_each(|(at, last)| serve_names(at, last));
    let mut web = publishing(server(&fixture, "web", Network::default()), 8080);
    web.process.container.0.extra_hosts.0 = vec!["edge:host-gateway".into()];
    up(&fixture, "web", web).await;
    up(&fixture, "db", server(&fixture, "db", Network { internal: true, ..Network::default() }))
        .await;
    let mut foreign =
        JobSpec { deployment: "other".into(), ..server(&fixture, "foreign", Network::default()) };
    foreign.process.container.0.dns.0.servers = vec!["192.0.2.2".into()];
    up(&fixture, "foreign", foreign).await;
    let steps = [
        ("tcp 192.0.2.2:7000", "192.0.2.2:7000"),
        ("udp 192.0.2.2:7000", "192.0.2.2:7000"),
        ("tcp edge:7000", "192.0.2.2:7000"),
        ("tcp edge:7001", "ConnectionRefused"),
        ("tcp edge:7002", "0.0.0.0:7002"),
        ("udp edge:7002", "0.0.0.0:7002"),
        ("tcp 127.0.0.1:7001", "ConnectionRefused"),
        ("tcp 192.0.2.1:8080", "web"),
        ("udp 192.0.2.1:8080", "web"),
        ("tcp [2001:db8::1]:80", "NetworkUnreachable"),
        ("ping edge", "pong"),
        ("lookup example.test", "198.51.100.1"),
        ("lookup-tcp example.test", "198.51.100.1"),
    ];
    expect(&fixture, "web", &steps).await;
    fs::write("/etc/resolv.conf", "nameserver 127.0.0.99\nnameserver 127.0.0.54\n").unwrap();
    expect(&fixture, "web", &[("lookup example.test", "198.51.100.2")]).await;
    let steps = [
        ("tcp web:80", "web"),
        ("tcp 192.0.2.2:7000", "NetworkUnreachable"),
        ("tcp 10.237.84.1:7002", "NetworkUnreachable"),
        ("lookup example.test", "unknown"),
    ];
    expect(&fixture, "db", &steps).await;
    // It has the same subnet, and in it the address of `web`.
    let steps = [
        ("tcp 10.237.87.254:80", "foreign"),
        ("lookup web", "198.51.100.3"),
        ("tcp 192.0.2.1:8080", "web"),
    ];
    expect(&fixture, "foreign", &steps).await;
    let links = fs::read_to_string("/proc/self/net/dev").unwrap();
    assert!(!["bridge", "gateway", "port"].iter().any(|link| links.contains(link)), "{links}");
}

pub(crate) async fn network_outlives_the_agent_and_ends_with_its_containers() {
    let Some(mut fixture) = open(&[]).await else { return };
    let (web, job) = (publishing(server(&fixture, "web", Network::default()), 8080), name("web"));
    up(&fixture, "web", web.clone()).await;
    let (stream, _) = greeted("127.0.0.1:8080").unwrap();
    fixture.restart_agent().await;
    assert_echoes(&stream);
    let [guard] = network_guards(&fixture)[..] else { panic!("not one guard") };
    assert!(own_memory_kib(guard) < 4_096, "{} KiB", own_memory_kib(guard));

    for restarts_agent in [false, true] {
        kill(Pid::from_raw(network_guards(&fixture)[0].cast_signed()), Signal::SIGKILL).unwrap();
        let ended =
            until(&*fixture.driver, &job, "its end", |state| state.phase == GuardPhase::Exited);
        assert_eq!(ended.await.exit.unwrap().reason, ExitReason::GuardLost);
        if restarts_agent {
            fixture.restart_agent().await;
            assert_eq!(fs::read_dir(fixture.path("networks")).unwrap().count(), 0);
        }
        wait("its guard's end", || !guard::is_up(&fixture.job_dir(&job)).unwrap()).await;
        up(&fixture, "web", web.clone()).await;
        assert_eq!(outcome("tcp 127.0.0.1:8080"), "web");
    }
    assert_eq!((&stream).read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    let guards = network_guards(&fixture);
    must(fixture.driver.stop(&job, 0).await, "stop");
    gone(&guards).await;
    assert_eq!(fs::read_dir(fixture.path("networks")).unwrap().count(), 0);
}

pub(crate) async fn network_works_without_root() {
    let nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];
    let allow =
        ["sh", "-ec", "echo 65534 65534 >/proc/sys/net/ipv4/ping_group_range; exec \"$@\"", "-"];
    let Some(fixture) = open(&[allow, nobody].concat()).await else { return };
    serve_on_host("192.0.2.2:7000");
    let mut web = publishing(server(&fixture, "web", Network::default()), 8080);
    web.process.container.0.sysctls.0 = [("net.core.somaxconn".into(), "77".into())].into();
    up(&fixture, "web", web).await;
    up(&fixture, "db", server(&fixture, "db", Network::default())).await;
    assert_eq!([outcome("tcp 127.0.0.1:8080"), outcome("udp 127.0.0.1:8080")], ["web"; 2]);
    let steps = [
        ("tcp db:80", "db"),
        ("ping db", "pong"),
        ("ping 192.0.2.2", "pong"),
        ("tcp 192.0.2.2:9", "ConnectionRefused"),
        ("tcp 192.0.2.2:7000", "192.0.2.2:7000"),
        ("udp 192.0.2.2:7000", "192.0.2.2:7000"),
        ("read /proc/sys/net/core/somaxconn", "77"),
    ];
    expect(&fixture, "web", &steps).await;
}

pub(crate) async fn settings_of_a_container_leave_the_host_alone() {
    let Some(fixture) = open(&[]).await else { return };
    let files = ["kernel/hostname", "kernel/shmmni", "net/core/somaxconn"];
    let of_host = || files.map(|file| outcome(&format!("read /proc/sys/{file}")));
    let before = of_host();
    let mut plain = container::job(&fixture, &["run"], json!({}));
    up(&fixture, "plain", plain.clone()).await;
    expect(
        &fixture,
        "plain",
        &[("env HOSTNAME", &before[0]), ("read /etc/resolv.conf", "nameserver 127.0.0.53")],
    )
    .await;

    let options = &mut plain.process.container.0;
    (options.hostname.0, options.dns.0.servers) = ("till-7".into(), vec!["192.0.2.2".into()]);
    options.sysctls.0 = [("kernel.shmmni".into(), "77".into())].into();
    up(&fixture, "tuned", plain).await;
    let steps = [
        ("env HOSTNAME", "till-7"),
        ("read /proc/sys/kernel/hostname", "till-7"),
        ("read /etc/hostname", "till-7"),
        ("lookup till-7", "127.0.1.1"),
        ("read /etc/resolv.conf", "nameserver 192.0.2.2"),
        ("read /proc/sys/kernel/shmmni", "77"),
    ];
    expect(&fixture, "tuned", &steps).await;

    let mut web = server(&fixture, "web", Network::default());
    web.process.container.0.sysctls.0 = [("net.core.somaxconn".into(), "78".into())].into();
    up(&fixture, "web", web.clone()).await;
    let steps = [
        ("read /proc/sys/net/core/somaxconn", "78"),
        ("read /proc/sys/net/ipv4/ip_unprivileged_port_start", "0"),
    ];
    expect(&fixture, "web", &steps).await;
    assert_eq!(of_host(), before);

    web.slot = "partition 3".into();
    web.process.container.0.sysctls.0 = [("net.core.missing".into(), "1".into())].into();
    must(fixture.driver.prepare(&name("wrong"), web).await, "prepare");
    let error = fixture.driver.start(&name("wrong"), &[]).await.unwrap_err();
    assert!(
        !error.is_transient() && error.to_string().contains("sysctl net.core.missing"),
        "{error:?}"
    );
}
