//! TCP connections that operators open through this host, to its jobs and to devices at its site.
//!
//! Each has a call of its own, like a command. Only this host's settings say which devices may be reached (`forward.allow`).

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::forward::{PART_BYTES, close_in_order, failed, prepare};
use api::{limits::PODS_WAIT_MAX, reason, v1};
use model::{Class, Rejection};
use storage::with_causes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::process::Child;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tonic::Streaming;

use crate::config::ForwardConfig;
use crate::driver::{Driver, DriverError};
use crate::host::naming;
use crate::logs::unknown_job;

type Output = mpsc::Sender<v1::ExecOutput>;

/// Opens connections within the limits of the settings.
pub(crate) struct PortForwarder {
    config: ForwardConfig,
    slots: Semaphore,
}

impl PortForwarder {
    pub(crate) fn new(config: ForwardConfig) -> Self {
        Self { slots: Semaphore::new(config.connections_max.min(Semaphore::MAX_PERMITS)), config }
    }

    /// Opens a connection, and passes its data on until both directions have ended.
    pub(crate) async fn run(
        &self,
        driver: &dyn Driver,
        target: v1::PortForwardTarget,
        input: &mut Streaming<v1::ExecInput>,
        output: &Output,
    ) -> Result<(), Rejection> {
        let _slot = self.slots.try_acquire().map_err(|_| self.too_many())?;
        let for_pod = if target.pod.is_empty() { Duration::ZERO } else { PODS_WAIT_MAX };
        let limit = Duration::from_millis(self.config.connect_ms) + for_pod;
        let opened = timeout(limit, Box::pin(self.open(driver, &target))).await;
        let socket = opened.map_err(|_| not_reached(&target, "it did not answer in time"))??;
        let opened = v1::ExecOutput { opened: true, ..v1::ExecOutput::default() };
        // If the operator has gone, the exchange notices it.
        drop(output.send(opened).await);
        let Some((mut socket, _carrier)) = socket else { return Ok(()) };
        let exchanged = tokio::select! {
            biased;
            exchanged = exchange(&mut socket, input, output) => exchanged,
            () = output.closed() => Err(operator_gone()),
        };
        exchanged.map_err(|error| {
            failed(
                format!("the connection to {} broke: {error}", name_of(&target)),
                "connect again",
            )
        })
    }

    /// The connection, with the process that carries it to a pod; `None` after a mere check.
    async fn open(
        &self,
        driver: &dyn Driver,
        target: &v1::PortForwardTarget,
    ) -> Result<Option<(TcpStream, Option<Child>)>, Rejection> {
        let port = u16::try_from(target.port).map_err(|_| not_reached(target, "no such port"))?;
        if target.job.is_some() {
            let key = api::convert::job::key_from_proto("job", target.job.clone())?;
            let job = naming::job_id(&key).ok_or_else(unknown_job)?;
            if target.check_only {
                return Ok(None);
            }
            let connected = async {
                if target.pod.is_empty() {
                    return Ok((driver.connect(&job, port).await?, None));
                }
                let (socket, carrier) =
                    driver.pods_or_error()?.forward(&job, &target.pod, port).await?;
                Ok::<_, DriverError>((socket, Some(carrier)))
            };
            let connected = connected.await;
            return connected.map(Some).map_err(|error| not_reached(target, &with_causes(&error)));
        }
        let addresses = self.allowed_addresses(target, port).await?;
        if target.check_only {
            return Ok(None);
        }
        // An address that stays silent leaves time for the others.
        let limit = Duration::from_millis(self.config.connect_ms / addresses.len() as u64);
        let mut why = "it did not answer in time".to_owned();
        for address in addresses {
            match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return Ok(Some((socket, None))),
                Ok(Err(error)) => why = error.to_string(),
                Err(_) => {}
            }
        }
        Err(not_reached(target, &why))
    }

    /// The allowed addresses of a device; at least one. The caller connects to these, so that no second answer of a
    /// name server leads elsewhere.
    async fn allowed_addresses(
        &self,
        target: &v1::PortForwardTarget,
        port: u16,
    ) -> Result<Vec<SocketAddr>, Rejection> {
        let entries = &self.config.allow;
        let mut addresses: Vec<SocketAddr> = Vec::new();
        // A host that allows nothing does not answer questions about the names of its site either.
        if entries.iter().any(|entry| entry.has_port(port)) {
            let found = lookup_host((target.device.clone(), port)).await;
            addresses.extend(found.map_err(|error| not_reached(target, &error.to_string()))?);
        }
        addresses.retain(|address| entries.iter().any(|entry| entry.allows(*address)));
        if !addresses.is_empty() {
            return Ok(addresses);
        }
        let message =
            format!("the host's setting forward.allow does not allow {}", name_of(target));
        let remedy = "add its IP address and port to forward.allow, with a HostConfig or on the host; \
            a loopback or link-local address needs an entry of its own";
        let (class, code) = (Class::PermissionDenied, reason::FORWARD_NOT_ALLOWED.to_owned());
        Err(Rejection { class, code, ..failed(message, remedy).at("address") })
    }

    fn too_many(&self) -> Rejection {
        let max = self.config.connections_max;
        let message =
            format!("the host's setting forward.connections_max allows {max} connections");
        let (class, code) = (Class::ResourceExhausted, reason::TOO_MANY_FORWARDS.to_owned());
        Rejection { class, code, ..failed(message, "close some, or raise the setting on the host") }
    }
}

fn name_of(target: &v1::PortForwardTarget) -> String {
    let v1::PortForwardTarget { job, device, port, .. } = target;
    match job {
        Some(_) if !target.pod.is_empty() => format!("port {port} of pod {}", target.pod),
        Some(job) => format!("port {port} of {}", job.application),
        None => model::socket_address(device, port),
    }
}

fn not_reached(target: &v1::PortForwardTarget, why: &str) -> Rejection {
    let message = format!("the host cannot connect to {}: {why}", name_of(target));
    failed(message, "check that a program runs there, and listens at this port")
}

fn operator_gone() -> io::Error {
    io::Error::other("the operator disconnected")
}

/// Passes on the data of both directions, and the end of each by itself. Neither reads more than the other side takes.
async fn exchange(
    socket: &mut TcpStream,
    input: &mut Streaming<v1::ExecInput>,
    output: &Output,
) -> io::Result<()> {
    prepare(socket)?;
    let (mut from, mut to) = socket.split();
    let is_reset = AtomicBool::new(false);
    // A failed write is returned as a value. It must not end the other direction, which may have an answer that explains it.
    let upload = async {
        loop {
            let Ok(Some(part)) = input.message().await else { return Err(operator_gone()) };
            if let Err(error) = to.write_all(&part.data).await {
                is_reset.store(error.kind() == io::ErrorKind::ConnectionReset, Ordering::Relaxed);
                return Ok(Some(error));
            }
            if part.end {
                close_in_order(to.as_ref());
                // Fails after a reset, which the other direction reports.
                drop(to.shutdown().await);
                let written = v1::ExecOutput { written: true, ..v1::ExecOutput::default() };
                output.send(written).await.map_err(|_| operator_gone())?;
                return Ok::<_, io::Error>(None);
            }
        }
    };
    let download = async {
        let mut buffer = vec![0; PART_BYTES];
        loop {
            let count = from.read(&mut buffer).await?;
            let end = count == 0;
            // A socket reports a reset once. After the other direction has got that error, it looks like an orderly end.
            if end && is_reset.load(Ordering::Relaxed) {
                return Err(io::Error::from(io::ErrorKind::ConnectionReset));
            }
            let data = buffer[..count].to_vec().into();
            let part = v1::ExecOutput { data, end, ..v1::ExecOutput::default() };
            output.send(part).await.map_err(|_| operator_gone())?;
            if end {
                return Ok::<_, io::Error>(());
            }
        }
    };
    let (unwritten, ()) = futures::future::try_join(upload, download).await?;
    unwritten.map_or(Ok(()), Err)
}
