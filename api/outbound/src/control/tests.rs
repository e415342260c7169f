//! The choice of a way, against servers on loopback.

use super::*;
use crate::find_cause;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::TcpListener,
};

/// This machine, in a form for which a proxy is asked.
const HOST: &str = "0.0.0.0";

/// A proxy that sends `answer` after `delay`. Returns a network that has it.
async fn behind_proxy(answer: &'static str, delay: Duration) -> ControlNetwork {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxies = ProxiedTcp::with(&format!("http://{}", listener.local_addr().unwrap()), "");
    tokio::spawn(async move {
        loop {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            sleep_until(Instant::now() + delay).await;
            stream.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).await.unwrap();
        }
    });
    ControlNetwork { proxies, ..ControlNetwork::for_agent() }
}

/// A port that refuses connections.
fn closed_port() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = format!("{HOST}:{}", socket.local_addr().unwrap().port());
    (socket, addr)
}

async fn connect(network: &ControlNetwork, addr: &str) -> Result<(), DialError> {
    let made =
        network.connect(addr.to_owned(), Arc::new(api::network::plain), Duration::ZERO).await;
    made.map(drop).map_err(|error| find_cause::<DialError>(&error).unwrap().clone())
}

#[tokio::test]
async fn error_names_the_refusal_of_the_proxy_beside_the_direct_fault() {
    let (network, (_held, addr)) = (behind_proxy("403 No", Duration::ZERO).await, closed_port());
    let error = connect(&network, &addr).await.unwrap_err();
    assert_eq!(error.step, Step::Proxy);
    let text = error.to_string();
    assert!(text.contains("it answered 403; directly: no connection: "), "{text}");
}

#[tokio::test]
async fn busy_node_is_not_asked_again_on_another_way() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = format!("{HOST}:{}", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        let mut hello = identity::Hello::read(listener.accept().await.unwrap().0).await.unwrap();
        hello.tell_busy().await;
    });
    let network =
        ControlNetwork { is_proxy_first: false, ..behind_proxy("403 No", Duration::ZERO).await };
    let wrap: Wrap<Box<dyn ByteStream>, ()> = Arc::new(|io| {
        Box::pin(async move {
            let made = identity::connect_pinned(io, [0; 32], Arc::new(|| 0_u64), "").await;
            made.map(drop).map_err(io::Error::other)
        })
    });
    let error = network.connect(addr, wrap, Duration::ZERO).await.unwrap_err();
    let error = find_cause::<DialError>(&error).unwrap();
    assert_eq!((error.step, error.to_string().as_str()), (Step::Busy, "the control node is busy"));
}

#[tokio::test]
async fn slow_way_is_not_cancelled_by_the_next_one() {
    let network = behind_proxy("200 OK", HEAD_START + Duration::from_millis(200)).await;
    let (_held, addr) = closed_port();
    connect(&network, &addr).await.unwrap();
    assert_eq!(network.way_to(&addr), Some("proxy"));
}

#[tokio::test]
async fn earlier_addresses_serve_while_the_name_has_none() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // A name with an empty label fails without a query.
    let (host, at) = ("control..test", listener.local_addr().unwrap());
    let network = ControlNetwork::for_agent();
    let first = network.connect_directly(host, at.port(), STEP_MAX).await;
    assert_eq!(first.err().map(|fault| fault.step), Some(Step::Name));
    lock(&network.memory).names.insert(host.to_owned(), vec![at.ip()]);
    assert!(network.connect_directly(host, at.port(), STEP_MAX).await.is_ok());
}

#[test]
fn tunnels_follow_the_client_port_unless_one_has_worked() {
    let network =
        ControlNetwork { proxies: ProxiedTcp::with("", ""), ..ControlNetwork::for_agent() };
    let ports = |addr, preferred| -> Vec<_> {
        let paths = network.paths(&ServerAddress::parse(addr).unwrap(), preferred);
        paths.iter().map(|path| path.web_port).collect()
    };
    assert_eq!(ports("a.test:7400", None), [None, Some(443), Some(7402)]);
    assert_eq!(ports("https://a.test:8443", None), [Some(8443)]);
    assert_eq!(ports("localhost:7400", None), [None]);
    let worked = Path { is_proxied: false, web_port: Some(443) };
    assert_eq!(ports("a.test:443", Some(worked)), [Some(443), None]);
}

#[tokio::test(start_paused = true)]
async fn limits_grow_with_timeouts_and_a_tunnel_is_compared_again_after_an_hour() {
    let mut memory = Memory::default();
    let plan = |memory: &mut Memory| memory.plan("a:1", STEP_FIRST, HEAD_START);
    let mut steps = Vec::new();
    for _ in 0..7 {
        steps.push(plan(&mut memory).step.as_secs());
        memory.note_timeout("a:1");
    }
    assert_eq!(steps, [2, 6, 10, 14, 18, 20, 20]);
    let tunnel = Path { is_proxied: false, web_port: Some(443) };
    for preferred in [Some(tunnel), None] {
        memory.note_success("a:1", tunnel, Duration::ZERO);
        tokio::time::advance(Duration::from_secs(2_000)).await;
        assert_eq!(plan(&mut memory).preferred, preferred);
    }
}

#[tokio::test]
async fn tunnel_carries_large_writes_in_both_directions() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    let (_, tls) = identity::self_signed_server("inspector.test").unwrap();
    tokio::spawn(async move {
        let (tls, _) = identity::accept(listener.accept().await.unwrap().0, tls).await.unwrap();
        assert_eq!(tls.get_ref().1.server_name(), Some("localhost"));
        let socket = Box::pin(tokio_tungstenite::accept_async(tls)).await.unwrap();
        let mut tunnel = Tunnel::accept(socket.into_inner()).await;
        let (mut near, far) = tokio::io::duplex(1_000);
        let (mut from, mut to) = tokio::io::split(far);
        drop(tokio::join!(
            copy_bidirectional(&mut tunnel, &mut near),
            tokio::io::copy(&mut from, &mut to)
        ));
    });
    let network = ControlNetwork::for_command();
    let io = network.connect(addr.clone(), Arc::new(api::network::plain), Duration::ZERO).await;
    let (mut reader, mut writer) = tokio::io::split(io.unwrap());
    let sent: Vec<u8> = (0..500_000_u32).map(|at| (at % 251) as u8).collect();
    let mut back = vec![0; sent.len()];
    let write = async { writer.write_all(&sent).await.and(writer.flush().await) };
    tokio::try_join!(write, reader.read_exact(&mut back)).unwrap();
    assert!(back == sent);
    assert_eq!(network.way_to(&addr), Some("tunnel"));
}

#[test]
fn client_port_with_a_scheme_is_not_blamed_on_a_proxy() {
    for (addr, step) in [("https://a.test:7400", Step::Scheme), ("https://a.test", Step::Tunnel)] {
        let server = api::network::ServerAddress::parse(addr).unwrap();
        let path = Path { web_port: Some(server.port), is_proxied: false };
        assert_eq!(
            DialError::new(&server, vec![(path, Step::Tunnel.because("closed"))]).step,
            step
        );
    }
}
