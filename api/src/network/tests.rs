//! The real network under real gRPC: a service that returns its caller.

use super::*;
use crate::v1::{self, enrol_client::EnrolClient, enrol_server};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split},
    sync::mpsc,
    time::{Instant, sleep},
};
use tonic::{Request, Response, Status};

/// The caller from the handshake.
#[derive(Clone, Debug)]
struct Caller(String);

struct Mirror;

#[tonic::async_trait]
impl enrol_server::Enrol for Mirror {
    async fn get_authority(
        &self,
        request: Request<v1::GetAuthorityRequest>,
    ) -> Result<Response<v1::Authority>, Status> {
        let caller = request.extensions().get::<Caller>().map(|caller| caller.0.clone());
        let cluster_id = caller.unwrap_or_default();
        let ca_pem = if cluster_id == "slow" { "x".repeat(1 << 20) } else { String::new() };
        Ok(Response::new(v1::Authority { ca_pem, cluster_id, ..Default::default() }))
    }

    async fn enrol(
        &self,
        _request: Request<v1::EnrolRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        let field = crate::reason::bad_field("token", "the token is wrong", "make another");
        Err(crate::status::rejected(&field))
    }

    async fn renew(
        &self,
        _request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        Err(Status::unimplemented("nobody is renewed here"))
    }

    async fn readmit(
        &self,
        _request: Request<v1::ReadmitRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        Err(Status::unimplemented("nobody is readmitted here"))
    }
}

/// Serves [`Mirror`] on a free port; rejects callers that do not begin with HTTP/2's preface.
async fn serve(tcp: Tcp, config: AcceptConfig) -> String {
    let (address, incoming) = tcp.bind("127.0.0.1:0").await.unwrap();
    let handshake = |io: tokio::net::TcpStream| -> BoxFuture<'static, _> {
        Box::pin(async move {
            let mut first = [0];
            io.peek(&mut first).await?;
            match first {
                [b'P'] => Ok((io, Caller("ann".to_owned()))),
                _ => Err(io::ErrorKind::InvalidData.into()),
            }
        })
    };
    let incoming = accept(incoming, handshake, config);
    let service = enrol_server::EnrolServer::new(Mirror);
    let serving = server(GrpcConfig::default()).add_service(service).serve_with_incoming(incoming);
    tokio::spawn(serving);
    address.to_string()
}

#[tokio::test]
async fn a_service_learns_who_calls() {
    let tcp = Tcp::default();
    let address = serve(tcp, AcceptConfig::default()).await;
    let channel = channel(&tcp, &address, plain, GrpcConfig::default()).unwrap();
    let mut client = EnrolClient::new(channel);
    let answer = client.get_authority(v1::GetAuthorityRequest::default()).await.unwrap();
    assert_eq!(answer.into_inner().cluster_id, "ann");
}

#[tokio::test]
async fn an_error_crosses_the_wire_with_its_details() {
    let tcp = Tcp::default();
    let address = serve(tcp, AcceptConfig::default()).await;
    let channel = channel(&tcp, &address, plain, GrpcConfig::default()).unwrap();
    let status = EnrolClient::new(channel).enrol(v1::EnrolRequest::default()).await.unwrap_err();
    let error = crate::status::ClientError::from(status);
    assert_eq!((error.reason.as_str(), error.field.as_str()), (crate::reason::FIELD, "token"));
    assert_eq!((error.remedy.as_str(), error.certainly_not_done), ("make another", true));
}

#[tokio::test]
async fn callers_that_say_nothing_or_nonsense_keep_nobody_out() {
    let tcp = Tcp::default();
    let config = AcceptConfig { handshakes_max: 2, handshake_timeout_ms: 200 };
    let address = serve(tcp, config).await;
    let mut silent = Vec::new();
    for _ in 0..4 {
        silent.push(tcp.dial(address.clone()).await.unwrap());
    }
    let mut nonsense = tcp.dial(address.clone()).await.unwrap();
    nonsense.write_all(b"x").await.unwrap();
    let wire = GrpcConfig { connect_timeout_ms: 10_000, ..GrpcConfig::default() };
    let channel = channel(&tcp, &address, plain, wire).unwrap();
    let answer = EnrolClient::new(channel).get_authority(v1::GetAuthorityRequest::default()).await;
    assert_eq!(answer.unwrap().into_inner().cluster_id, "ann");
}

#[tokio::test]
async fn a_channel_outlives_its_server() {
    let tcp = Tcp::default();
    let (address, first) = tcp.bind("127.0.0.1:0").await.unwrap();
    drop(first);
    let address = address.to_string();
    let channel = channel(&tcp, &address, plain, GrpcConfig::default()).unwrap();
    let mut client = EnrolClient::new(channel);
    let refused = client.get_authority(v1::GetAuthorityRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unavailable);
    let incoming = tcp.listen(address).await.unwrap();
    let handshake = |io| -> BoxFuture<'static, _> {
        Box::pin(std::future::ready(Ok((io, Caller("bob".to_owned())))))
    };
    let incoming = accept(incoming, handshake, AcceptConfig::default());
    let service = enrol_server::EnrolServer::new(Mirror);
    tokio::spawn(server(GrpcConfig::default()).add_service(service).serve_with_incoming(incoming));
    let answer = client.get_authority(v1::GetAuthorityRequest::default()).await.unwrap();
    assert_eq!(answer.into_inner().cluster_id, "bob");
}

#[tokio::test(start_paused = true)]
async fn a_dial_that_hangs_ends_at_its_timeout() {
    #[derive(Clone)]
    struct Void;
    impl Network for Void {
        type Io = tokio::io::DuplexStream;
        fn dial(&self, _addr: String) -> BoxFuture<'static, io::Result<Self::Io>> {
            Box::pin(std::future::pending())
        }
        fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Incoming<Self::Io>>> {
            Box::pin(async { Ok(stream::pending().boxed()) })
        }
    }
    let began = tokio::time::Instant::now();
    let channel = channel(&Void, "void:1", plain, GrpcConfig::default()).unwrap();
    let error = EnrolClient::new(channel).get_authority(v1::GetAuthorityRequest::default()).await;
    assert_eq!(error.unwrap_err().code(), tonic::Code::Unavailable);
    assert!(began.elapsed() < Duration::from_millis(2_100), "{:?}", began.elapsed());
}

/// A network that brings 1 Mbit/s to its clients. All that the server sends waits in the network's buffers,
/// HTTP/2's pings too.
#[derive(Clone)]
struct SlowNetwork(mpsc::Sender<DuplexStream>);

impl Network for SlowNetwork {
    type Io = DuplexStream;

    fn dial(&self, _addr: String) -> BoxFuture<'static, io::Result<DuplexStream>> {
        let (client, near) = duplex(64 << 10);
        let (far, server) = duplex(8 << 20);
        let (mut from_client, mut to_client) = split(near);
        let (mut from_server, mut to_server) = split(far);
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
        tokio::spawn(async move {
            let mut bytes = vec![0; 12_500];
            while let Ok(read @ 1..) = from_server.read(&mut bytes).await {
                sleep(Duration::from_millis(100)).await;
                if to_client.write_all(&bytes[..read]).await.is_err() {
                    return;
                }
            }
        });
        self.0.try_send(server).unwrap();
        Box::pin(std::future::ready(Ok(client)))
    }

    fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Incoming<Self::Io>>> {
        Box::pin(async { Ok(stream::pending().boxed()) })
    }
}

#[tokio::test(start_paused = true)]
async fn large_answer_arrives_over_a_slow_link() {
    let (dialled, connections) = mpsc::channel(1);
    let incoming = stream::unfold(connections, |mut connections| async {
        Some((Ok(connections.recv().await?), connections))
    });
    let handshake = |io| -> BoxFuture<'static, _> {
        Box::pin(std::future::ready(Ok((io, Caller("slow".to_owned())))))
    };
    let incoming = accept(incoming.boxed(), handshake, AcceptConfig::default());
    let service = enrol_server::EnrolServer::new(Mirror);
    tokio::spawn(server(GrpcConfig::default()).add_service(service).serve_with_incoming(incoming));
    let channel = channel(&SlowNetwork(dialled), "slow:1", plain, GrpcConfig::default()).unwrap();
    let began = Instant::now();
    let answer = EnrolClient::new(channel).get_authority(v1::GetAuthorityRequest::default()).await;
    assert_eq!(answer.unwrap().into_inner().ca_pem.len(), 1 << 20);
    assert!(began.elapsed() > Duration::from_secs(8), "{:?}", began.elapsed());
}

#[test]
fn what_is_no_address_is_refused() {
    for text in ["not an address", "127.0.1.1", "127.0.1.1:", "[::1]", "node-1", ""] {
        assert!(endpoint(text, GrpcConfig::default()).is_err(), "{text}");
    }
    assert!(endpoint("[::1]:7000", GrpcConfig::default()).is_ok());
}
