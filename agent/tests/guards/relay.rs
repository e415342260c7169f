//! Traffic between the containers of a private network and the machines of the site.
//!
//! The host is that of `network`, with the address 198.51.100.1 on a link to one machine, 198.51.100.2. The tests make
//! their sockets in that machine's namespace and in the containers'.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::time::Duration;

use agent::driver::Driver;
use agent::driver::conformance::{must, name};
use guard::network::{HOST, HostPort, Member};
use model::{Name, Network, PublishedPort};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{setsockopt, sockopt};
use serde_json::json;

use crate::fixture::{GuardedFixture, wait};
use crate::network::{open, publishing, server, up};
use crate::network_jobs::{PATIENCE, outcome};

const GATEWAY: &str = "10.237.84.1";

pub(crate) fn sh(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}

fn on_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join().unwrap())
}

/// A network namespace.
pub(crate) struct Place(pub(crate) File);

impl Place {
    /// The machine. Its link also gets the packets for .3 to .5, which it ignores, and nobody has .99.
    pub(crate) fn site() -> Self {
        let site = Self(on_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let host = std::process::id();
            sh(&format!(
                "echo 0 >/proc/sys/net/ipv4/ip_forward
                ip link add eth0 address 02:00:00:00:00:02 type veth peer name site netns {host}
                ip link set lo up; ip link set eth0 up; ip address add 198.51.100.2/24 dev eth0"
            ));
            File::open("/proc/thread-self/ns/net").unwrap()
        }));
        sh("ip link set site up; ip address add 198.51.100.1/24 dev site
            for last in 3 4 5; do ip neighbour add 198.51.100.$last lladdr 02:00:00:00:00:02 dev site; done
            echo 50 >/proc/sys/net/ipv4/neigh/site/retrans_time_ms
            echo 1 >/proc/sys/net/ipv4/conf/site/promote_secondaries");
        site
    }

    /// A container that publishes its port 80 and 81 with the numbers `number` and the next.
    async fn container(fixture: &GuardedFixture, app: &str, internal: bool, number: u16) -> Self {
        let mut spec =
            publishing(server(fixture, app, Network { internal, ..Network::default() }), number);
        let next =
            spec.published.iter().map(|port| HostPort { number: number + 1, target: 81, ..*port });
        spec.published = spec.published.iter().copied().chain(next).collect();
        let guard = up(fixture, app, spec).await.guard_pid;
        Self(File::open(format!("/proc/{guard}/ns/net")).unwrap())
    }

    /// A container that shares the host's loopback. Its port 80 has the number `number` for the cluster.
    async fn sharing_loopback(fixture: &GuardedFixture, app: &str, number: u16) -> Self {
        let network = Network { host_loopback: true.into(), ..Network::default() };
        let (mut spec, protocol) = (server(fixture, app, network), model::Protocol::Tcp);
        // Two of them cannot both listen on port 53.
        spec.modules =
            crate::container::job(fixture, &["serve-http"], json!({"User": "web"})).modules;
        spec.published =
            vec![HostPort { address: None, number, target: 80, protocol, cluster_only: true }];
        let guard = up(fixture, app, spec).await.guard_pid;
        Self(File::open(format!("/proc/{guard}/ns/net")).unwrap())
    }

    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        on_thread(|| setns(&self.0, CloneFlags::CLONE_NEWNET).map(|()| work()).unwrap())
    }

    fn listen(&self, at: &str) -> TcpListener {
        self.run(|| TcpListener::bind(at).unwrap())
    }

    fn connect(&self, to: &str) -> io::Result<TcpStream> {
        self.run(|| TcpStream::connect_timeout(&to.parse().unwrap(), PATIENCE))
    }

    fn udp(&self, at: &str) -> UdpSocket {
        let socket = self.run(|| UdpSocket::bind(at).unwrap());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    }
}

/// Sends a datagram and an answer. Returns the sender as the receiver saw it.
fn exchange(sender: &UdpSocket, to: &str, receiver: &UdpSocket) -> String {
    sender.send_to(b"?", to).unwrap();
    let (_, seen) = receiver.recv_from(&mut [0]).unwrap();
    receiver.send_to(b"!", seen).unwrap();
    assert_eq!(sender.recv_from(&mut [0]).unwrap().1, to.parse::<SocketAddr>().unwrap());
    seen.to_string()
}

/// The host's connections that wait for the answer to a SYN, each with whether it was retransmitted.
fn attempts() -> Vec<bool> {
    let table = fs::read_to_string("/proc/self/net/tcp").unwrap();
    let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[3] == "02").map(|row| row[6] != "00000000").collect()
}

pub(crate) async fn unpublished_port_accepts_only_the_hosts_of_the_cluster() {
    let Some(fixture) = open(&[]).await else { return };
    let (site, mut spec) = (Place::site(), server(&fixture, "cache", Network::default()));
    spec.process.group.0 = None;
    let protocol = model::Protocol::Tcp;
    spec.published =
        vec![HostPort { address: None, number: 8080, target: 80, protocol, cluster_only: true }];
    up(&fixture, "cache", spec).await;
    let ask = || crate::network_jobs::outcome("tcp 198.51.100.1:8080");
    assert_eq!((ask().as_str(), site.run(ask).as_str()), ("cache", "ConnectionReset"));
    for (listed, expected) in [
        (json!(["198.51.100.2"]), "cache"),
        // The host has got another address from DHCP since.
        (json!(["198.51.100.9", "02:00:00:00:00:02"]), "cache"),
        (json!(["198.51.100.9", "02:00:00:00:00:09"]), "ConnectionReset"),
    ] {
        fs::write(fixture.path(guard::network::CLUSTER_ADDRESSES), listed.to_string()).unwrap();
        assert_eq!(site.run(ask), expected, "{listed}");
    }
}

pub(crate) async fn earlier_network_guard_is_replaced_for_an_unpublished_port() {
    let Some(fixture) = open(&[]).await else { return };
    // These two stand for the process and the socket of a network guard of 0.17.
    let mut earlier = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    let folder = fixture.path("networks/acme+shop+all");
    fs::create_dir_all(&folder).unwrap();
    let folder = File::open(folder).unwrap();
    let socket = tokio::net::UnixListener::bind(guard::control::short_path(&folder)).unwrap();
    let greeting = json!({ "Ok": { "pid": earlier.id(), "is_rootless": false, "revision": 1 } });
    let greeter = tokio::spawn(async move {
        while let Ok((stream, _)) = socket.accept().await {
            drop(writeln!(stream.into_std().unwrap(), "{greeting}"));
        }
    });

    let mut spec = server(&fixture, "cache", Network::default());
    let port = PublishedPort { cluster_only: true.into(), ..PublishedPort::default() };
    spec.process.network.0.as_mut().unwrap().publish.insert(Name::new("http").unwrap(), port);
    let protocol = model::Protocol::Tcp;
    spec.published =
        vec![HostPort { address: None, number: 8080, target: 80, protocol, cluster_only: true }];
    up(&fixture, "cache", spec).await;
    assert!(!earlier.wait().unwrap().success(), "the earlier guard was killed");
    assert_eq!(outcome("tcp 127.0.0.1:8080"), "cache");
    greeter.abort();
}

pub(crate) async fn shared_loopback_joins_containers_and_host_but_not_the_site() {
    let Some(fixture) = open(&[]).await else { return };
    let (site, of_host) = (Place::site(), TcpListener::bind("127.0.0.1:5432").unwrap());
    let lead = Place::sharing_loopback(&fixture, "api", 8080).await;
    let sidecar = Place::sharing_loopback(&fixture, "cache", 8081).await;
    lead.connect("127.0.0.1:5432").unwrap().write_all(b"?").unwrap();
    of_host.accept().unwrap().0.read_exact(&mut [0]).unwrap();

    let cache = sidecar.listen("0.0.0.0:6379");
    wait("the sidecar's port", || lead.connect("127.0.0.1:6379").is_ok()).await;
    assert!(cache.accept().unwrap().1.ip().is_loopback());
    TcpListener::bind("0.0.0.0:80")
        .expect("a port with another number on the host leaves its own free");
    let refused = site.connect("198.51.100.1:6379").unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    drop(cache);
    wait("the end of the sidecar's port", || lead.connect("127.0.0.1:6379").is_err()).await;
}

pub(crate) async fn outward_connection_fails_as_the_real_one() {
    let Some(fixture) = open(&[]).await else { return };
    let (site, till) = (Place::site(), Place::container(&fixture, "till", false, 8080).await);
    let internal = Place::container(&fixture, "db", true, 8090).await;
    let printer = site.listen("0.0.0.0:9100");
    for (place, to, error) in [
        (&till, "198.51.100.2:9101", "ConnectionRefused"),
        (&till, "198.51.100.99:9100", "HostUnreachable"),
        (&till, "203.0.113.1:9100", "NetworkUnreachable"),
        (&internal, "198.51.100.2:9100", "NetworkUnreachable"),
    ] {
        assert_eq!(format!("{:?}", place.connect(to).unwrap_err().kind()), error, "{to}");
    }
    let silent = "198.51.100.4:9100".parse().unwrap();
    for _ in 0..50 {
        let given_up = till.run(|| TcpStream::connect_timeout(&silent, Duration::from_millis(2)));
        assert_eq!(given_up.unwrap_err().kind(), ErrorKind::TimedOut);
    }
    wait("the end of abandoned attempts", || attempts().is_empty()).await;

    let slow = tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let slow = scope.spawn(|| till.connect("198.51.100.3:9100").unwrap());
            let retransmitted = wait("a retransmission", || attempts().contains(&true));
            tokio::runtime::Handle::current().block_on(retransmitted);
            assert!(!slow.is_finished());
            site.run(|| sh("ip address add 198.51.100.3/24 dev eth0"));
            slow.join().unwrap()
        })
    });
    (&slow).write_all(b"receipt").unwrap();
    drop(slow);
    assert_eq!(io::read_to_string(printer.accept().unwrap().0).unwrap(), "receipt");
    printer.set_nonblocking(true).unwrap();
    assert!(printer.accept().is_err() && attempts().is_empty(), "one connection for all its SYNs");

    // The host's first socket is raw, because no group may use ping sockets.
    for groups in ["1 0", "0 0"] {
        fs::write("/proc/sys/net/ipv4/ping_group_range", groups).unwrap();
        let pings = ["198.51.100.2", "198.51.100.99", "203.0.113.1"];
        let pings = pings.map(|to| till.run(|| outcome(&format!("ping {to}"))));
        assert_eq!(pings, ["pong", "HostUnreachable", "NetworkUnreachable"]);
    }
    assert_eq!(internal.run(|| outcome("ping 198.51.100.2")), "NetworkUnreachable");
}

pub(crate) async fn server_sees_its_client() {
    let Some(fixture) = open(&[]).await else { return };
    let site = Place::site();
    sh("ip address add 198.51.100.10/24 dev site; ip route add 10.237.85.0/24 dev site");
    site.run(|| sh("ip address add 10.237.85.5/32 dev eth0"));
    for (app, internal, number) in [("web", false, 8080), ("db", true, 8090)] {
        let inside = Place::container(&fixture, app, internal, number).await;
        let (listener, socket) = (inside.listen("0.0.0.0:81"), inside.udp("0.0.0.0:81"));
        let at = |host: &str| format!("{host}:{}", number + 1);
        let client = site.connect(&at("198.51.100.1")).unwrap();
        assert_eq!(listener.accept().unwrap().1, client.local_addr().unwrap());
        let client = site.udp("198.51.100.2:5000");
        assert_eq!(exchange(&client, &at("198.51.100.1"), &socket), "198.51.100.2:5000");
        let second = exchange(&client, &at("198.51.100.10"), &socket);
        assert!(second.starts_with("198.51.100.2:") && second != "198.51.100.2:5000", "{second}");
        assert_eq!(exchange(&client, &at("198.51.100.1"), &socket), "198.51.100.2:5000");
        if !internal {
            // Its own datagrams leave from the published port, whether the other has asked before or not.
            assert_eq!(exchange(&socket, "198.51.100.2:5000", &client), at("198.51.100.1"));
            let other = site.udp("198.51.100.2:5001");
            assert_eq!(exchange(&socket, "198.51.100.2:5001", &other), at("198.51.100.1"));
        }

        for host in ["127.0.0.1", "[::1]"] {
            let _client = TcpStream::connect(at(host)).unwrap();
            assert_eq!(listener.accept().unwrap().1.ip().to_string(), GATEWAY);
        }
        let hidden = site.udp("10.237.85.5:0");
        assert!(exchange(&hidden, &at("198.51.100.1"), &socket).starts_with(GATEWAY));
        let log = fixture.job_dir(&name(app));
        wait("the note", || {
            let files =
                fs::read_dir(&log).unwrap().flatten().filter_map(|file| fs::read(file.path()).ok());
            let note = "such as 10.237.85.5, appear as the gateway 10.237.84.1";
            files.into_iter().any(|bytes| String::from_utf8_lossy(&bytes).contains(note))
        })
        .await;
        assert_eq!(site.run(|| outcome(&format!("tcp 198.51.100.1:{number}"))), app);
    }
}

pub(crate) async fn datagrams_keep_their_port_and_outlive_an_address() {
    let Some(fixture) = open(&[]).await else { return };
    let ordered = [(HOST.to_owned(), vec![Member::of_host([6001].into())])].into();
    must(fixture.driver.write_network_members(ordered).await, "write the members");
    let (site, uplink) = (Place::site(), Place::container(&fixture, "uplink", false, 8080).await);
    let (first, second) = (site.udp("0.0.0.0:1700"), site.udp("0.0.0.0:1701"));
    let sender = uplink.udp("0.0.0.0:6000");
    assert_eq!(exchange(&sender, "198.51.100.2:1700", &first), "198.51.100.1:6000");
    second.send_to(b"unasked", "198.51.100.1:6000").unwrap();
    assert_eq!(exchange(&sender, "198.51.100.2:1700", &first), "198.51.100.1:6000");
    assert_eq!(exchange(&sender, "198.51.100.2:1701", &second), "198.51.100.1:6000");
    let _of_host = UdpSocket::bind("0.0.0.0:6002").unwrap();
    fs::write("/proc/sys/net/ipv4/ip_local_reserved_ports", "5000,6004-6005").unwrap();
    for port in [123, 6001, 6002, 6005] {
        let seen = exchange(&uplink.udp(&format!("0.0.0.0:{port}")), "198.51.100.2:1700", &first);
        assert_ne!(seen, format!("198.51.100.1:{port}"));
    }
    assert_eq!(uplink.run(|| outcome("udp 198.51.100.2:9")), "ConnectionRefused");

    let published = uplink.udp("0.0.0.0:81");
    assert_eq!(exchange(&published, "198.51.100.2:1701", &second), "198.51.100.1:8081");
    let collector = UdpSocket::bind("0.0.0.0:514").unwrap();
    collector.set_read_timeout(Some(PATIENCE)).unwrap();
    exchange(&sender, &format!("{GATEWAY}:514"), &collector);
    sh("ip address del 198.51.100.1/24 dev site; ip address add 198.51.100.50/24 dev site
        ip address del 192.0.2.1/32 dev lo");
    assert_eq!(exchange(&sender, "198.51.100.2:1700", &first), "198.51.100.50:6000");
    assert_eq!(exchange(&published, "198.51.100.2:1701", &second), "198.51.100.50:8081");
    collector.set_nonblocking(true).unwrap();
    wait("a datagram for the host", || {
        sender.send_to(b"?", (GATEWAY, 514)).is_ok() && collector.recv(&mut [0]).is_ok()
    })
    .await;

    exchange(&uplink.udp("0.0.0.0:6003"), "198.51.100.2:1700", &first);
    let ordered = [(HOST.to_owned(), vec![Member::of_host([6003].into())])].into();
    must(fixture.driver.write_network_members(ordered).await, "write the members");
    wait("the port of a new job", || UdpSocket::bind("0.0.0.0:6003").is_ok()).await;
}

pub(crate) async fn dead_peer_is_noticed_and_a_busy_one_is_not() {
    let Some(fixture) = open(&[]).await else { return };
    let (site, till) = (Place::site(), Place::container(&fixture, "till", false, 8080).await);
    site.run(|| sh("for last in 3 4 5; do ip address add 198.51.100.$last/24 dev eth0; done"));
    sh(
        "ip address add 198.51.100.10/24 dev site; ip route add 198.51.100.4 dev site src 198.51.100.10",
    );
    let listener = site.listen("0.0.0.0:9100");
    let pair = |last: u8| {
        let stream = till.connect(&format!("198.51.100.{last}:9100")).unwrap();
        stream.set_read_timeout(Some(PATIENCE * 2)).unwrap();
        (stream, listener.accept().unwrap().0)
    };
    let [busy, probing, writing, patient, moved] = [2, 3, 3, 5, 4].map(pair);
    for stream in [&busy.0, &probing.0] {
        setsockopt(stream, sockopt::TcpKeepIdle, &1).unwrap();
        setsockopt(stream, sockopt::KeepAlive, &true).unwrap();
    }
    setsockopt(&writing.0, sockopt::TcpUserTimeout, &1_000).unwrap();
    site.run(|| sh("for last in 3 5; do ip address del 198.51.100.$last/24 dev eth0; done"));
    sh("ip address del 198.51.100.10/24 dev site");
    let waiting = vec![7; 1 << 20];
    (&busy.0).write_all(&waiting).unwrap();
    for mut stream in [&patient.0, &moved.0] {
        stream.write_all(b"late").unwrap();
    }

    wait("a failed write", || (&writing.0).write(b"beat").is_err()).await;
    // A program without a timeout of its own outlasts the outage.
    site.run(|| sh("ip address add 198.51.100.5/24 dev eth0"));
    assert_eq!((&moved.0).read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!((&probing.0).read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    drop(busy.0);
    assert_eq!(io::copy(&mut &busy.1, &mut io::sink()).unwrap(), 1 << 20);
    (&patient.1).write_all(b"back").unwrap();
    (&patient.0).write_all(b"r").and_then(|()| (&patient.0).read_exact(&mut [0; 4])).unwrap();
    drop(patient.0);
    assert_eq!(io::read_to_string(patient.1).unwrap(), "later");
}

pub(crate) async fn relay_without_raw_sockets_works_as_before_and_says_so() {
    let Some(fixture) = open(&["setpriv", "--bounding-set=-net_raw"]).await else { return };
    let all = fixture.driver.capabilities().into_iter().flat_map(|own| own.isolation.shortfalls);
    assert_eq!(all.filter(|text| text.ends_with("lacks the capability NET_RAW")).count(), 1);
    let web = Place::container(&fixture, "web", false, 8080).await;
    let steps = ["tcp 192.0.2.1:8080", "tcp 192.0.2.1:9", "ping 10.237.84.1", "ping 192.0.2.9"];
    assert_eq!(
        steps.map(|step| web.run(|| outcome(step))),
        ["web", "ConnectionReset", "pong", "WouldBlock"]
    );
}
