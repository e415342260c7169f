//! `muster port-forward`: listens on this machine, and carries each connection to a job or a device.
//!
//! `mapping` reads the ports, `connection` carries one connection, and `stdio` the standard streams.

mod connection;
mod mapping;
mod stdio;

use crate::{
    command::{Session, logs::JobSelection, pods::PodFlags},
    failure::{Failure, exit},
};
use api::v1;
use connection::Connection;
use futures::{
    StreamExt,
    stream::{self, FuturesUnordered},
};
use mapping::Mapping;
use serde_json::json;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use tokio_stream::wrappers::TcpListenerStream;

/// Concurrent connections. Further ones wait in the kernel.
const CONNECTIONS_MAX: usize = 256;
/// Pause after a failed accept, such as one for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time between two looks at the end of the certificate.
const CERTIFICATE_CHECK: Duration = Duration::from_secs(1);

/// Flags of `muster port-forward`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster port-forward shop/north/web/0 8080:http          a port of a job, by its name\n  \
    muster port-forward shop/north 5432 :http               the same number here; any free one\n  \
    muster port-forward store/north --pod db-0 5432         a port of a chart's pod\n  \
    muster port-forward --host till-17 8443:10.0.4.20:443   a device that the host allows\n  \
    ssh -o ProxyCommand='muster port-forward --host %h --stdio 127.0.0.1:22' till-17\n\
    \n\
    Runs until it is interrupted. A job needs the role exec, and a device the role tunnel.")]
pub struct Arguments {
    /// A job as for `muster exec`, followed by [LOCAL:]PORT; or with --host only [LOCAL:]ADDRESS:PORT; one or more ports
    #[arg(value_name = "JOB_OR_PORT", required = true)]
    words: Vec<String>,
    /// Host that connects to a device, or the host of a job's replica
    #[arg(long)]
    host: Option<String>,
    /// Pod of a chart, or the beginning of its name, such as that of its workload
    #[arg(long, conflicts_with = "host")]
    pod: Option<String>,
    /// Addresses of this machine to listen on, as IP addresses or localhost, separated by commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', default_value = "localhost")]
    address: Vec<String>,
    /// Carry one connection over standard input and output, as ssh's ProxyCommand
    #[arg(long, conflicts_with = "address")]
    stdio: bool,
}

/// A forward that has passed its check.
struct Forward {
    /// The first message of each connection.
    request: v1::PortForwardInput,
    opened: v1::PortForwardOpened,
    listeners: Vec<TcpListener>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let (job, mappings) = mapping::parse(&arguments.words, arguments.host.is_some())?;
    let addresses = mapping::local_addresses(&arguments.address)?;
    if arguments.stdio && !matches!(mappings[..], [Mapping { local: None, .. }]) {
        let message = "--stdio carries one connection, and has no local port".to_owned();
        return Err(Failure::usage(message, "name one port, without LOCAL:").at("stdio"));
    }
    let tenant = session.client.tenant().await?;
    let jobs = job.map(|job| JobSelection::parse(tenant.clone(), job, None)).transpose()?;
    let (jobs, pod) = match jobs {
        Some(selection) if arguments.pod.is_some() => {
            let flags = PodFlags { pod: arguments.pod.clone(), container: None };
            let jobs = selection.jobs(session).await?;
            let (copy, place) = flags.find(session, (&selection, &jobs), true).await?;
            (Some(copy.job), place.pod)
        }
        jobs => (jobs.map(|jobs| jobs.name()), String::new()),
    };
    let host = arguments.host.clone().unwrap_or_default();
    let mut forwards = Vec::new();
    for Mapping { local, remote } in mappings {
        let (tenant, host) = (tenant.clone(), host.clone());
        let base = v1::PortForwardInput { tenant, host, pod: pod.clone(), ..Default::default() };
        let request = match &jobs {
            Some(jobs) => v1::PortForwardInput { jobs: jobs.clone(), port: remote, ..base },
            None => v1::PortForwardInput { address: remote, ..base },
        };
        if arguments.stdio {
            return stdio::carry(Connection::open(session, &request).await?).await;
        }
        let check = v1::PortForwardInput { check_only: true, ..request.clone() };
        let opened = Connection::open(session, &check).await?.opened;
        let port = local.unwrap_or(u16::try_from(opened.port).unwrap_or(0));
        let listeners = listen(&addresses, port).await?;
        // The job may move, but a forward must never turn to another job, such as the database of another site.
        let request = v1::PortForwardInput { jobs: opened.job.clone(), continues: true, ..request };
        forwards.push(Forward { request, opened, listeners });
    }
    serve(session, forwards).await
}

/// Listens at one port of all addresses. `None` stands for both loopback addresses, and port 0 for a free one.
async fn listen(addresses: &[Option<IpAddr>], mut port: u16) -> Result<Vec<TcpListener>, Failure> {
    let mut listeners = Vec::new();
    for address in addresses {
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        for ip in address.map_or(loopback.to_vec(), |ip| vec![ip]) {
            let at = SocketAddr::new(ip, port);
            match TcpListener::bind(at).await {
                Ok(listener) => {
                    port = listener.local_addr().map_or(port, |bound| bound.port());
                    listeners.push(listener);
                }
                // This machine has no IPv6. If another program had the port, it would get clients of `localhost`.
                Err(error)
                    if address.is_none()
                        && ip.is_ipv6()
                        && error.kind() != io::ErrorKind::AddrInUse => {}
                Err(error) => {
                    let remedy =
                        "write another local port before a colon, or only the colon for a free one";
                    let message = format!("cannot listen on {at}: {error}");
                    return Err(Failure::of(exit::ERROR, "LISTEN", message, remedy));
                }
            }
        }
    }
    Ok(listeners)
}

fn announce(session: &Session, forward: &Forward) -> Result<(), Failure> {
    let Forward { request, opened: v1::PortForwardOpened { host, job, port }, listeners } = forward;
    let local: Vec<_> = listeners.iter().filter_map(|socket| socket.local_addr().ok()).collect();
    for open in local.iter().filter(|address| !address.ip().is_loopback()) {
        session.printer.say(&format!("warning: everybody who reaches {open} can use this forward"));
    }
    if session.printer.is_structured() {
        return session.printer.next(&json!({
            "listen": local.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "host": host, "job": job, "address": request.address, "port": port,
        }));
    }
    let own = if request.pod.is_empty() { job } else { &request.pod };
    let remote = if job.is_empty() { request.address.clone() } else { format!("{own}:{port}") };
    let line = |local: &SocketAddr| format!("Forwarding from {local} -> {remote} on {host}\n");
    session.printer.text(&local.iter().map(line).collect::<String>())
}

/// Carries connections until a signal comes, or until the operator loses the right to.
async fn serve(session: &Session, forwards: Vec<Forward>) -> Result<(), Failure> {
    let no_signals =
        |error: io::Error| Failure::usage(format!("cannot handle signals: {error}"), "");
    let mut interrupt = signal(SignalKind::interrupt()).map_err(no_signals)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(no_signals)?;
    let mut sources = Vec::new();
    for forward in forwards {
        announce(session, &forward)?;
        for listener in forward.listeners {
            let request = forward.request.clone();
            sources.push(TcpListenerStream::new(listener).map(move |next| (next, request.clone())));
        }
    }
    let (mut clients, mut open) = (stream::select_all(sources), FuturesUnordered::new());
    let mut expired = Box::pin(keep_certificate(session));
    loop {
        tokio::select! {
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
            failure = &mut expired => return Err(failure),
            Some((client, request)) = clients.next(), if open.len() < CONNECTIONS_MAX => match client {
                Ok(client) => open.push(carry(session, client, request)),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            Some(ended) = open.next() => report(session, ended)?,
        }
    }
}

/// Renews the certificate, which a forward may outlive. Returns when it has expired nevertheless.
async fn keep_certificate(session: &Session) -> Failure {
    loop {
        session.client.renew().await;
        if let Err(failure) = session.client.check_certificate() {
            return failure;
        }
        sleep(CERTIFICATE_CHECK).await;
    }
}

async fn carry(
    session: &Session,
    client: TcpStream,
    request: v1::PortForwardInput,
) -> Result<(), Failure> {
    if api::forward::prepare(&client).is_err() {
        return Ok(());
    }
    Connection::open(session, &request).await?.carry(client).await
}

/// Whether the operator has lost the right to forward, so that no further connection can succeed.
fn is_final(failure: &Failure) -> bool {
    let reasons = ["ROLE", "NO_BINDING", "UNKNOWN_TENANT"];
    failure.code == "UNAUTHENTICATED" || reasons.contains(&failure.reason.as_str())
}

/// Shows the failure of one connection. It ends the others only if they have to end anyway.
fn report(session: &Session, ended: Result<(), Failure>) -> Result<(), Failure> {
    let Err(failure) = ended else { return Ok(()) };
    if is_final(&failure) {
        return Err(failure);
    }
    if session.printer.is_structured() {
        return session.printer.next(&failure.to_json());
    }
    let _ = failure.show(session.printer.output);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Status;

    #[test]
    fn only_lost_access_ends_the_command() {
        let of = |reason: &str| Failure::of(exit::ERROR, reason, String::new(), "");
        assert!(is_final(&Failure::from_status(&Status::unauthenticated("the sign-in has ended"))));
        assert!(is_final(&of("ROLE")) && is_final(&of("UNKNOWN_TENANT")));
        assert!(!is_final(&of("UNREACHABLE")) && !is_final(&of("UNKNOWN_JOB")));
    }
}
