//! Tests of forwarded connections, to servers of the test on loopback. Real sockets need real time.

use super::{fixture::RunningAgent, *};
use agent::config::ForwardConfig;
use api::{reason, status::ClientError, v1::exec_client::ExecClient};
use std::io::ErrorKind;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::Status;

/// Timeout for something that has to happen.
const PATIENCE: Duration = Duration::from_secs(60);

/// A node at which `ann` may reach devices, and `bob` is an operator.
pub(super) async fn node() -> SessionFixture {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    for (who, role) in [("ann", Role::Tunnel), ("bob", Role::Operator)] {
        fixture.as_node(Command::bind_role(name(who), Scope::Tenant(name("acme")), role)).await;
    }
    fixture
}

pub(super) async fn until_connected(fixture: &SessionFixture) {
    until("the host connects", 30_000, || fixture.is_connected()).await;
}

/// The first message of a further connection to an address.
fn request(address: &str) -> v1::PortForwardInput {
    let (tenant, host, address) = ("acme".to_owned(), "edge".to_owned(), address.to_owned());
    v1::PortForwardInput { tenant, host, address, continues: true, ..Default::default() }
}

fn reason_of<T>(result: Result<T, Status>) -> String {
    ClientError::from(result.err().expect("it fails")).reason
}

/// An operator's end of a connection.
struct Tunnel {
    input: mpsc::Sender<v1::PortForwardInput>,
    output: Streaming<v1::PortForwardOutput>,
}

impl Tunnel {
    async fn open(
        fixture: &SessionFixture,
        who: &str,
        first: v1::PortForwardInput,
    ) -> Result<Self, Status> {
        let (input, messages) = mpsc::channel(4);
        input.send(first).await.unwrap();
        let mut client = ExecClient::new(fixture.channel(operator(who)));
        let mut output = client.tunnel(ReceiverStream::new(messages)).await?.into_inner();
        assert_eq!(output.message().await?.unwrap().opened.unwrap().host, "edge");
        Ok(Self { input, output })
    }
}

/// Sends data, and then the end of it.
async fn send_all(input: &mpsc::Sender<v1::PortForwardInput>, data: &[u8]) {
    for part in data.chunks(api::forward::PART_BYTES).chain([&b""[..]]) {
        let (data, end) = (part.to_vec().into(), part.is_empty());
        input.send(v1::PortForwardInput { data, end, ..Default::default() }).await.unwrap();
    }
}

/// The data up to the first message that `is_last`.
async fn read_until(
    output: &mut Streaming<v1::PortForwardOutput>,
    is_last: fn(&v1::PortForwardOutput) -> bool,
) -> Result<Vec<u8>, Status> {
    let mut all = Vec::new();
    loop {
        let message = timeout(PATIENCE, output.message()).await.unwrap()?.unwrap();
        all.extend_from_slice(&message.data);
        if is_last(&message) {
            return Ok(all);
        }
    }
}

async fn assert_reset(mut socket: TcpStream) {
    let read = timeout(PATIENCE, socket.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

async fn assert_no_client(server: &TcpListener) {
    assert!(timeout(Duration::from_millis(50), server.accept()).await.is_err());
}

/// A node, and a host that allows one device.
struct Site {
    fixture: SessionFixture,
    device: TcpListener,
    address: String,
    agent: RunningAgent,
}

impl Site {
    async fn start(connections_max: usize) -> Self {
        let (fixture, device) = (node().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = device.local_addr().unwrap().to_string();
        let allow = vec![agent::AllowEntry::try_from(address.clone()).unwrap()];
        let config = ForwardConfig { allow, connections_max, ..ForwardConfig::default() };
        let agent = fixture.agent_with(&TestMachine::new(), config).await;
        until_connected(&fixture).await;
        Self { fixture, device, address, agent }
    }

    /// Both ends of a new connection.
    async fn connect(&self) -> (Tunnel, TcpStream) {
        let tunnel = Tunnel::open(&self.fixture, "ann", request(&self.address)).await.unwrap();
        (tunnel, self.device.accept().await.unwrap().0)
    }

    fn records(&self) -> Vec<model::ForwardRecord> {
        let (tenant, host) = (name("acme"), name("edge"));
        self.fixture
            .context
            .ledger
            .read(|state| state.host(&tenant, &host).unwrap().forwards.0.clone())
    }
}

#[tokio::test]
async fn each_direction_delivers_all_data_after_the_other_has_ended() {
    let site = Site::start(8).await;
    let large = (0..=250).collect::<Vec<u8>>().repeat(32 << 10);

    let (Tunnel { input, mut output }, mut socket) = site.connect().await;
    send_all(&input, b"get").await;
    // The end of the request is harmless after the end of the data.
    drop(input);
    let device = async {
        let mut asked = Vec::new();
        socket.read_to_end(&mut asked).await.unwrap();
        socket.write_all(&large).await.unwrap();
        socket.shutdown().await.unwrap();
        asked
    };
    let (asked, answer) = tokio::join!(device, read_until(&mut output, |part| part.complete));
    assert!(asked == b"get" && answer.unwrap() == large);

    let (Tunnel { input, mut output }, mut socket) = site.connect().await;
    socket.write_all(b"send").await.unwrap();
    socket.shutdown().await.unwrap();
    assert_eq!(read_until(&mut output, |part| part.end).await.unwrap(), b"send");
    let mut received = Vec::new();
    let operator = async move {
        send_all(&input, &large).await;
        read_until(&mut output, |part| part.written).await.unwrap();
        // The operator leaves as early as it may.
        large
    };
    let (sent, read) = tokio::join!(operator, socket.read_to_end(&mut received));
    assert!(read.is_ok() && received == sent, "{read:?}");
}

#[tokio::test]
async fn operator_that_reads_nothing_stops_its_device_and_no_other_connection() {
    let site = Site::start(8).await;
    let (_stalled, mut socket) = site.connect().await;
    let (part, mut written) = (vec![7; 64 << 10], 0);
    while let Ok(count) = timeout(Duration::from_secs(1), socket.write(&part)).await {
        written += count.unwrap();
        assert!(written < 64 << 20, "something buffers without a bound");
    }
    let (mut other, mut socket) = site.connect().await;
    socket.write_all(b"hello").await.unwrap();
    drop(socket);
    assert_eq!(read_until(&mut other.output, |part| part.end).await.unwrap(), b"hello");
    assert!(site.fixture.is_connected());
}

#[tokio::test]
async fn broken_connection_never_looks_like_the_end_of_its_data() {
    let site = Site::start(8).await;
    let (mut tunnel, socket) = site.connect().await;
    socket.set_zero_linger().unwrap();
    drop(socket);
    let read = read_until(&mut tunnel.output, |part| part.end).await;
    assert_eq!(reason_of(read), reason::FORWARD_FAILED);

    let (Tunnel { input, output: _output }, socket) = site.connect().await;
    drop(input);
    assert_reset(socket).await;

    let (mut tunnel, socket) = site.connect().await;
    site.agent.stop().await;
    assert_reset(socket).await;
    let read = read_until(&mut tunnel.output, |part| part.end).await;
    assert_eq!(reason_of(read), reason::FORWARD_FAILED);
}

#[tokio::test]
async fn connection_outlives_the_session_of_its_host() {
    let site = Site::start(8).await;
    let (mut tunnel, mut socket) = site.connect().await;
    let session = site.fixture.contact().session();
    // The node ends the session of a host that becomes metered, and the agent opens another.
    super::metered::set_label(&site.fixture, "true").await;
    until("the next session begins", 30_000, || site.fixture.contact().session() > session).await;
    socket.write_all(b"hello").await.unwrap();
    drop(socket);
    assert_eq!(read_until(&mut tunnel.output, |part| part.end).await.unwrap(), b"hello");
}

#[tokio::test]
async fn connections_of_a_browser_have_one_record_and_the_limit_of_their_host() {
    let site = Site::start(20).await;
    assert!(site.records().is_empty());
    let mut open = futures::future::join_all((0..20).map(|_| site.connect())).await;
    let records = site.records();
    let [record] = &records[..] else { panic!("{records:?}") };
    assert_eq!((record.by.as_str(), &record.target), ("operator:ann", &site.address));

    let further = || Tunnel::open(&site.fixture, "ann", request(&site.address));
    assert_eq!(reason_of(further().await), reason::TOO_MANY_FORWARDS);
    let sockets: Vec<TcpStream> = open.drain(..).map(|(_, socket)| socket).collect();
    futures::future::join_all(sockets.into_iter().map(assert_reset)).await;
    further().await.unwrap();
    assert_eq!(site.records(), records, "further connections write nothing");

    let anew =
        v1::PortForwardInput { continues: false, check_only: true, ..request(&site.address) };
    Tunnel::open(&site.fixture, "ann", anew).await.unwrap();
    assert!(site.records()[0].revision > record.revision, "another forward has its own record");
}

#[tokio::test]
async fn device_needs_the_role_and_the_setting() {
    let site = Site::start(8).await;
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = other.local_addr().unwrap().to_string();
    for check_only in [true, false] {
        let asked = v1::PortForwardInput { check_only, ..request(&address) };
        let refused = Tunnel::open(&site.fixture, "ann", asked).await.err().unwrap();
        assert!(refused.message().contains("forward.allow"), "{refused}");
        assert_eq!(ClientError::from(refused).reason, reason::FORWARD_NOT_ALLOWED);
    }
    assert_no_client(&other).await;

    assert_eq!(reason_of(Tunnel::open(&site.fixture, "bob", request(&site.address)).await), "ROLE");
    // The calls that an operator may make lead to no device either.
    let mut client = ExecClient::new(site.fixture.channel(operator("bob")));
    let as_job = client.forward(tokio_stream::once(request(&site.address))).await;
    assert_eq!(reason_of(as_job), reason::FIELD);
    let key = site.fixture.deploy().await;
    until("the job runs", 30_000, || site.fixture.phase(&key) == Some(Phase::Running)).await;
    let (device, port) = ("127.0.0.1".to_owned(), site.device.local_addr().unwrap().port().into());
    let command = v1::ExecInput {
        job: Some(api::convert::job::key_to_proto(&key)),
        command: vec!["true".to_owned()],
        forward: Some(v1::PortForwardTarget { device, port, ..Default::default() }),
        ..Default::default()
    };
    let mut output = client.run(tokio_stream::once(command)).await.unwrap().into_inner();
    assert!(!output.message().await.is_ok_and(|first| first.is_some_and(|first| first.opened)));
    assert_no_client(&site.device).await;
}

#[tokio::test]
async fn connection_ends_with_the_role_of_its_caller() {
    let site = Site::start(8).await;
    let (mut tunnel, socket) = site.connect().await;
    let viewer = Command::bind_role(name("ann"), Scope::Tenant(name("acme")), Role::Viewer);
    site.fixture.as_node(viewer).await;
    assert_reset(socket).await;
    assert_eq!(reason_of(read_until(&mut tunnel.output, |part| part.end).await), "ROLE");
}

#[tokio::test]
async fn limited_tunnel_ends_when_a_label_hides_its_host() {
    let site = Site::start(8).await;
    limited::bind(&site.fixture, "meyer", Role::Tunnel).await;
    let open = || Tunnel::open(&site.fixture, "meyer", request(&site.address));
    assert_eq!(reason_of(open().await), "UNKNOWN_HOST");
    limited::give(&site.fixture, "north", "meyer").await;
    let mut tunnel = open().await.unwrap();
    let socket = site.device.accept().await.unwrap().0;
    limited::give(&site.fixture, "north", "lee").await;
    assert_eq!(reason_of(read_until(&mut tunnel.output, |_| false).await), "UNKNOWN_HOST");
    assert_reset(socket).await;
}
