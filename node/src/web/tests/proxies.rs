//! Answers that pass a proxy, and the refusals of the terminal's WebSocket.

use super::*;
use futures::{SinkExt, StreamExt};
use identity::{Principal, RotatingCertificate};
use node_core::{WebConfig, testing::host};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{Error, Message, client::IntoClientRequest},
};

type Socket = WebSocketStream<TcpStream>;

/// Opens the node's web port without TLS.
async fn port(node: &TestNode, connections_max: usize) -> (SocketAddr, JoinHandle<()>) {
    port_of(node, node.web.clone(), connections_max).await
}

async fn port_of(
    node: &TestNode,
    service: Arc<dyn WebService>,
    connections_max: usize,
) -> (SocketAddr, JoinHandle<()>) {
    let config = WebConfig { tls: false, connections_max, ..WebConfig::default() };
    let parts = PortParts {
        service,
        certificate: RotatingCertificate::new(node.bundle(Principal::Node { id: 1 })),
        clock: node.context.clock.clone(),
        stop: node.context.stop.clone(),
        stop_ms: 60_000,
        upkeep: node.context.background("web"),
        vitals: node.context.vitals.clone(),
    };
    let settings = (&config, api::network::AcceptConfig::default());
    Box::pin(open(api::Tcp::default(), settings, "127.0.0.1:0", parts)).await.unwrap()
}

/// A terminal's socket, or the status of its refusal: 0 if the connection was closed.
async fn connect(addr: SocketAddr, headers: &[(&'static str, &str)]) -> Result<Socket, u16> {
    let mut request = format!("ws://{addr}/terminal").into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    match Box::pin(client_async(request, TcpStream::connect(addr).await.unwrap())).await {
        Ok((socket, _)) => Ok(socket),
        Err(Error::Http(response)) => Err(response.status().as_u16()),
        Err(_) => Err(0),
    }
}

async fn error_of(socket: &mut Socket) -> Value {
    let last = socket.next().await.unwrap().unwrap().into_data();
    assert!(socket.next().await.unwrap().unwrap().is_close());
    serde_json::from_slice::<Value>(&last).unwrap()["error"].take()
}

async fn refusal(addr: SocketAddr, headers: &[(&'static str, &str)], first: &Value) -> Value {
    let mut socket = connect(addr, headers).await.unwrap();
    socket.send(Message::text(first.to_string())).await.unwrap();
    error_of(&mut socket).await
}

async fn sign_in_with(node: &TestNode, token: &str, headers: &[(&str, &str)]) -> Answer {
    let body = json!({ "secret": token }).to_string();
    Client { node, password: None }.send(("POST", "/auth/sign-in"), headers, body).await
}

#[tokio::test]
async fn terminal_needs_an_upgrade_and_its_own_origin() {
    let mut config = node_core::Config::default();
    config.web.public_url = "https://muster.example.com/".to_owned();
    let node = TestNode::start_with(config).await;
    let plain = Client { node: &node, password: None }.get("/terminal").await;
    assert_eq!((plain.status, &plain.json()["error"]["field"]), (400, &json!("Upgrade")));
    let (addr, _port) = port(&node, 16).await;
    let own = format!("http://{addr}");
    for origin in [own.as_str(), "https://muster.example.com"] {
        assert!(connect(addr, &[("origin", origin)]).await.is_ok(), "{origin}");
    }
    for origin in ["https://other.example.com", "https://muster.example.com:8443", "null"] {
        assert_eq!(connect(addr, &[("origin", origin)]).await.err(), Some(403), "{origin}");
    }
    let forwarded = [("origin", "https://a.example.com"), ("x-forwarded-host", "a.example.com")];
    assert!(connect(addr, &forwarded).await.is_ok());
}

#[tokio::test]
async fn terminal_needs_both_halves_of_a_sign_in_and_the_role() {
    let node = start().await;
    let (addr, _port) = port(&node, 16).await;
    let token = client(&node, "ann", Role::Viewer).await.password.unwrap();
    let signed_in = sign_in_with(&node, &token, &[]).await;
    let cookie = [("cookie", signed_in.header("set-cookie").split(';').next().unwrap())];
    let job = json!({ "tenant": "acme", "deployment": "shop", "cluster": "north", "application": "web", "partition": 0 });
    let run = json!({ "job": job, "command": ["sh"] });
    let first = json!({ "sign_in": signed_in.json()["header"], "run": run });
    let unsigned = json!({ "run": run });
    assert_eq!(refusal(addr, &[], &first).await["code"], "UNAUTHENTICATED");
    assert_eq!(refusal(addr, &cookie, &unsigned).await["code"], "UNAUTHENTICATED");
    assert_eq!(refusal(addr, &cookie, &json!("sh")).await["field"], "message");
    assert_eq!(refusal(addr, &cookie, &first).await["code"], "PERMISSION_DENIED");
    node.bind("ann", Scope::Tenant(name("acme")), Role::Exec).await;
    assert_eq!(refusal(addr, &cookie, &first).await["code"], "NOT_FOUND", "there is no such job");
    let bearer = format!("Bearer {token}");
    let of_program = refusal(addr, &[("authorization", bearer.as_str())], &unsigned).await;
    assert_eq!(of_program["code"], "NOT_FOUND");
}

#[tokio::test]
async fn terminal_counts_as_a_connection_and_ends_with_the_node() {
    let node = start().await;
    let (addr, port) = port(&node, 1).await;
    let mut socket = connect(addr, &[]).await.unwrap();
    assert_eq!(connect(addr, &[]).await.err(), Some(0));
    node.context.stop.cancel();
    assert_eq!(error_of(&mut socket).await["reason"], api::reason::STOPPED);
    drop(socket);
    port.await.unwrap();
}

/// Sends `DOWNLOAD_BYTES` without a length. At `/broken` an error follows them.
struct Download;

const DOWNLOAD_BYTES: usize = 8 << 20;

impl WebService for Download {
    fn answer(self: Arc<Self>, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        type Part = Result<hyper::body::Frame<Bytes>, Box<dyn std::error::Error + Send + Sync>>;
        let data = Bytes::from(vec![b'x'; DOWNLOAD_BYTES]);
        let mut parts: Vec<Part> = vec![Ok(hyper::body::Frame::data(data))];
        if request.uri().path() == "/broken" {
            parts.push(Err("the host is gone".into()));
        }
        let body = Body::new(http_body_util::StreamBody::new(futures::stream::iter(parts)));
        Box::pin(std::future::ready(Response::new(body)))
    }

    fn tidy(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

#[tokio::test]
async fn broken_download_does_not_look_complete_in_http_1_0() {
    let node = start().await;
    let (addr, _port) = port_of(&node, Arc::new(Download), 16).await;
    let mut answers = Vec::new();
    for path in ["/whole", "/broken"] {
        let mut io = TcpStream::connect(addr).await.unwrap();
        io.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let read = io.read_to_end(&mut answer).await.map_err(|error| error.kind());
        answers.push(read.map(|_| answer.iter().rev().take_while(|byte| **byte == b'x').count()));
    }
    assert_eq!(answers, [Ok(DOWNLOAD_BYTES), Err(std::io::ErrorKind::ConnectionReset)]);
}

#[tokio::test]
async fn complete_download_ends_with_the_mark_that_was_asked_for() {
    let node = start().await;
    node.bind("ann", Scope::Cluster, Role::Admin).await;
    let reader = client(&node, "ann", Role::Admin).await;
    let path = "/v1/ControlPlane/Backup";
    let headers = [("accept", "application/octet-stream"), ("muster-end-mark", "the-end")];
    let plain = reader.send(("GET", path), &headers[..1], "").await;
    let marked = reader.send(("GET", path), &headers, "").await;
    assert_eq!((plain.status, marked.header("muster-end-mark")), (200, "the-end"));
    assert!(marked.body.ends_with(b"the-end") && !plain.body.ends_with(b"the-end"));
    let lines = reader.send(("GET", path), &headers[1..], "").await;
    assert!(lines.body.ends_with(b"}\nthe-end") && lines.header("muster-end-mark") == "the-end");
}

#[tokio::test]
async fn stream_is_not_buffered_and_never_silent() {
    let node = start().await;
    let token = client(&node, "ann", Role::Viewer).await.password.unwrap();
    let request = Request::get("/v1/Watch/Watch?tenant=acme")
        .header(AUTHORIZATION, format!("Bearer {token}"))
        .header("accept-encoding", "gzip");
    let response = node.web.clone().answer(request.body(full("")).unwrap()).await;
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let (mut body, mut line) = (response.into_body(), Vec::<u8>::new());
    tokio::time::pause();
    let began = tokio::time::Instant::now();
    line.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
    assert!(line == b" " && began.elapsed().as_secs() < 30);
    tokio::time::resume();
    node.decide(host("acme", "h1")).await;
    while !line.ends_with(b"\n") {
        line.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
    }
    assert_eq!(serde_json::from_slice::<Value>(&line).unwrap()["name"], "tenants/acme/hosts/h1");
}

#[tokio::test]
async fn sign_in_follows_the_address_that_the_browser_sees() {
    let mut config = node_core::Config::default();
    config.web.tls = false;
    let node = TestNode::start_with(config).await;
    node.decide(tenant("acme")).await;
    let token = client(&node, "ann", Role::Viewer).await.password.unwrap();
    for (origin, is_secure) in [("https://proxy", true), ("http://proxy", false)] {
        let headers = [("host", "127.0.0.1:7402"), ("origin", origin), ("muster-origin", origin)];
        let answer = sign_in_with(&node, &token, &headers).await;
        assert_eq!(answer.status, 200);
        assert_eq!(answer.header("set-cookie").ends_with("; Secure"), is_secure, "{origin}");
        assert_eq!(sign_in_with(&node, &token, &headers[..2]).await.status, 403);
    }
}
