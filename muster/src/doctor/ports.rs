//! Tries the way to the client ports and web ports of control nodes.

use super::{certificates, now_ms, report::Section};
use api::{BoxFuture, Network, Tcp, network::ServerAddress};
use cli::{Link, LinkError};
use futures::future::join_all;
use identity::{CertificateBundle, ClientConfig, Name, Principal, UnverifiedServer};
use outbound::{ControlNetwork, DialError, find_cause};
use std::{error::Error, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout},
};

/// The variables that choose the proxy of an agent.
pub(super) const PROXY_VARIABLES: [&str; 4] =
    ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

pub(super) const NEEDS_A_NODE: &str = "try again when a control node answers";
const OPEN_THE_WAY: &str = "check that the control node runs, that the name resolves, and that no \
    firewall blocks the port; behind a proxy, set HTTPS_PROXY";
const ONLY_THE_FRONT: &str = "ignore this if the machine uses only the address that answers";
const NOT_A_NODE: &str = "name the client port of a control node, usually 7400";

/// Connects like an agent, with a certificate or without.
pub(super) struct Dialer {
    network: ControlNetwork,
    own: Option<(Arc<ClientConfig>, Name)>,
    limit: Duration,
}

/// The result of trying one client port.
pub(super) struct Probe {
    pub(super) addr: String,
    /// The node, or a message with its remedy.
    pub(super) result: Result<Reached, (String, &'static str)>,
}

/// A control node that has answered.
pub(super) struct Reached {
    pub(super) id: u64,
    pub(super) server: UnverifiedServer,
    /// The lowest and the highest value that its clock can be ahead of this machine's, in ms.
    pub(super) ahead_ms: Option<(i64, i64)>,
    /// A verified connection, if this machine has a certificate.
    pub(super) link: Option<Link>,
    needs_proxy: bool,
    is_tunnelled: bool,
}

impl Dialer {
    /// With a certificate that has expired, the caller is anonymous.
    pub(super) fn new(certificate: Option<&CertificateBundle>, limit: Duration) -> Self {
        let own = certificate.filter(|own| !own.has_ended(now_ms())).and_then(|own| {
            let tls = identity::client_config(own.trust(), Some(own), Arc::new(now_ms)).ok()?;
            Some((tls, own.identity().cluster.clone()))
        });
        Self { network: ControlNetwork::for_agent().once(limit), own, limit }
    }

    /// A verified connection without a proxy, as control nodes make them; `None` for an anonymous caller.
    pub(super) fn direct_link(&self, addr: &str) -> Option<Link> {
        Link::open(&Tcp::default(), addr, Some(self.own.as_ref()?.0.clone()), self.limit).ok()
    }

    /// Tries each address once, all at the same time.
    pub(super) async fn probe_all(&self, addresses: &[String]) -> Vec<Probe> {
        let mut probes = Vec::new();
        self.probe_more(&mut probes, addresses.iter()).await;
        probes
    }

    /// Adds the addresses that have not been tried.
    pub(super) async fn probe_more(
        &self,
        probes: &mut Vec<Probe>,
        addresses: impl Iterator<Item = &String>,
    ) {
        let mut new: Vec<&String> = Vec::new();
        for addr in addresses.filter(|addr| is_address(addr)) {
            if !new.contains(&addr) && probes.iter().all(|probe| probe.addr != *addr) {
                new.push(addr);
            }
        }
        let probe = async |addr: &String| Probe {
            addr: addr.clone(),
            result: Box::pin(self.reach(addr)).await,
        };
        probes.extend(join_all(new.into_iter().map(probe)).await);
    }

    async fn reach(&self, addr: &str) -> Result<Reached, (String, &'static str)> {
        let began = Instant::now();
        let server = self.connect(addr).await?;
        // Each call below makes a connection first.
        let limit = self.limit + Duration::from_secs(began.elapsed().as_secs() * 2);
        let named = server.identity.as_ref().map(|named| (&named.principal, &named.cluster));
        let Some((&Principal::Node { id }, cluster)) = named else {
            return Err(("has a certificate that is not a control node's".to_owned(), NOT_A_NODE));
        };
        if self.own.as_ref().is_some_and(|(_, own)| own != cluster) {
            let remedy = "correct the address; to change the control plane, use a token of the \
                          new one";
            return Err((format!("belongs to another control plane, {cluster}"), remedy));
        }
        let no_port = |error: LinkError| {
            let why =
                format!("does not answer as a client port: {}", without_logins(&error.message));
            (why, NOT_A_NODE)
        };
        let open = |tls| Link::open(&self.network, addr, tls, limit).map_err(no_port);
        let before = now_ms().cast_signed();
        let seconds = open(None)?.clock_seconds().await.map_err(no_port)?;
        let after = now_ms().cast_signed();
        let ahead_ms = seconds.map(|at| (at * 1_000 - after, at * 1_000 + 1_000 - before));
        // A certificate that seems expired is a finding of its own, and so is the clock.
        let tls = self.own.as_ref().filter(|_| server.valid_ms.1 > now_ms());
        let link = tls.map(|(tls, _)| open(Some(tls.clone()))).transpose()?;
        if let Some(link) = &link {
            link.clock_seconds().await.map_err(|error| {
                let remedy = "check the clocks of both machines; if they are right, get a new \
                              certificate with a new token";
                let why = without_logins(&error.message);
                (format!("makes no verified connection: {why}"), remedy)
            })?;
        }
        let way = self.network.way_to(addr);
        let direct = timeout(limit, Tcp::default().patient().dial(addr.to_owned()));
        let needs_proxy = way == Some("proxy") && !matches!(direct.await, Ok(Ok(_)));
        Ok(Reached { id, server, ahead_ms, link, needs_proxy, is_tunnelled: way == Some("tunnel") })
    }

    /// Finds a way on which a client port answers, and returns the claims of its certificate.
    async fn connect(&self, addr: &str) -> Result<UnverifiedServer, (String, &'static str)> {
        let host = ServerAddress::host_of(addr);
        let wrap = move |io| -> BoxFuture<'static, io::Result<UnverifiedServer>> {
            let host = host.clone();
            Box::pin(async move {
                let secured = identity::connect_unverified(io, identity::HTTP2, &host).await;
                Ok(secured.map_err(io::Error::other)?.1)
            })
        };
        let made = self.network.connect(addr.to_owned(), Arc::new(wrap), self.limit).await;
        made.map_err(|error| {
            let remedy =
                find_cause::<DialError>(&error).map_or(OPEN_THE_WAY, |error| error.step.remedy());
            (format!("cannot be reached: {}", without_logins(&error.to_string())), remedy)
        })
    }

    async fn dial(
        &self,
        addr: &str,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + use<>, String> {
        let dialled = timeout(self.limit, self.network.dial(addr.to_owned())).await;
        let dialled = dialled.map_err(|_| self.silence())?;
        dialled
            .map_err(|error| format!("cannot be reached: {}", without_logins(&error.to_string())))
    }

    fn silence(&self) -> String {
        format!("does not answer within {} s", self.limit.as_secs())
    }

    /// Checks the web ports of nodes, which are given by id and address.
    pub(super) async fn check_web(
        &self,
        section: &mut Section,
        ports: &[(u64, String)],
        probes: &[Probe],
    ) {
        if ports.is_empty() {
            section.skipped("web port", "no control node has named it", NEEDS_A_NODE);
        }
        let answers = join_all(ports.iter().map(|(_, addr)| Box::pin(self.ask_web(addr)))).await;
        for ((id, addr), answer) in ports.iter().zip(answers) {
            match answer {
                _ if addr.is_empty() => section.warning(
                    "web port",
                    &format!("node {id} has no open web port"),
                    "the console, the registry and the install line need it: see the setting \
                     web.addr, and the node's log",
                ),
                Ok(server) => {
                    section.ok("web port", &format!("node {id} answers at {addr}"));
                    // The node's own certificate is checked at its client port.
                    if let Some(server) = server.filter(|server| server.identity.is_none()) {
                        certificates::of_web_port(section, addr, &server);
                    }
                }
                Err(why) if has_front(probes) => {
                    section.warning(
                        "web port",
                        &format!("{addr} of node {id} {why}"),
                        ONLY_THE_FRONT,
                    );
                }
                Err(why) => {
                    section.failed("web port", &format!("{addr} of node {id} {why}"), OPEN_THE_WAY);
                }
            }
        }
    }

    async fn ask_web(&self, addr: &str) -> Result<Option<UnverifiedServer>, String> {
        if !is_address(addr) {
            return Err("is not host:port".to_owned());
        }
        let io = self.dial(addr).await?;
        let asked = async {
            let answer = match identity::connect_unverified(
                io,
                identity::HTTP1,
                &ServerAddress::host_of(addr),
            )
            .await
            {
                Ok((stream, server)) => is_healthy(stream, addr).await.map(|()| Some(server)),
                // On loopback the port may have no TLS.
                Err(_) => is_healthy(self.dial(addr).await?, addr).await.map(|()| None),
            };
            answer.map_err(|error| format!("does not answer as a web port: {error}"))
        };
        timeout(self.limit, asked).await.unwrap_or_else(|_| Err(self.silence()))
    }
}

async fn is_healthy(mut io: impl AsyncRead + AsyncWrite + Unpin, addr: &str) -> io::Result<()> {
    let request = format!("HEAD /healthz HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    io.write_all(request.as_bytes()).await?;
    io.flush().await?;
    let mut status = [0; 12];
    io.read_exact(&mut status).await?;
    if status == *b"HTTP/1.1 200" { Ok(()) } else { Err(io::Error::other("/healthz is not 200")) }
}

/// Whether a balancer or a reverse proxy has answered. Behind one, a machine may reach no node at its own address.
fn has_front(probes: &[Probe]) -> bool {
    probes.iter().any(|Probe { addr, result }| {
        result.as_ref().is_ok_and(|node| node.is_tunnelled || addr.ends_with(":443"))
    })
}

/// The nodes that have answered, each once.
pub(super) fn reached(probes: &[Probe]) -> Vec<&Reached> {
    let mut all: Vec<_> = probes.iter().filter_map(|probe| probe.result.as_ref().ok()).collect();
    all.sort_by_key(|node| node.id);
    all.dedup_by_key(|node| node.id);
    all
}

/// Reports each client port. `named` are the addresses of `--server`, and `members` those of the control nodes, if they are
/// known. `without_proxy` is the remedy if the program that needs the way does not use this shell's proxy.
pub(super) fn judge(
    section: &mut Section,
    probes: &[Probe],
    (named, members): (&[String], &[(u64, String)]),
    without_proxy: Option<&str>,
) {
    const CHECK: &str = "client port";
    if probes.is_empty() {
        section.skipped(CHECK, "no control node is known", "name one with --server HOST:PORT");
    }
    let answering = reached(probes);
    let has_front = has_front(probes);
    let mut probes: Vec<_> = probes.iter().collect();
    probes.sort_by_key(|probe| probe.result.as_ref().map_or(u64::MAX, |node| node.id));
    for Probe { addr, result } in probes {
        let member = members.iter().find(|(_, own)| own == addr).map(|(id, _)| *id);
        let (why, remedy) = match result {
            Ok(Reached { id, needs_proxy, is_tunnelled, .. }) => {
                let way = match (is_tunnelled, needs_proxy) {
                    (true, _) => ", through a tunnel to the web port",
                    (_, true) => ", only through the proxy",
                    _ => "",
                };
                let message = format!("node {id} answers at {addr}{way}");
                match without_proxy.filter(|_| *needs_proxy) {
                    Some(remedy) => section.warning(CHECK, &message, remedy),
                    None => section.ok(CHECK, &message),
                }
                continue;
            }
            Err(problem) => problem,
        };
        let message = match member {
            Some(id) => format!("{addr} of node {id} {why}"),
            None => format!("{addr} {why}"),
        };
        let is_needed = member.is_some_and(|id| answering.iter().all(|node| node.id != id));
        if has_front && !named.contains(addr) {
            section.warning(CHECK, &message, ONLY_THE_FRONT);
        } else if is_needed || answering.is_empty() || named.contains(addr) {
            section.failed(CHECK, &message, remedy);
        } else if member.is_none() && !members.is_empty() {
            // Agents and logins remember former addresses.
            section.warning(CHECK, &message, "ignore this if no control node has that address now");
        } else {
            section.warning(CHECK, &message, remedy);
        }
    }
}

/// Whether a text is `host:port` or `https://host`, without a login or a path.
pub(super) fn is_address(text: &str) -> bool {
    ServerAddress::parse(text).is_ok()
}

/// An `@` in a proxy's password makes the rest of the password a part of the proxy's name in errors.
pub(super) fn without_logins(text: &str) -> String {
    let words = text.split(' ').filter_map(|word| word.rsplit('@').next());
    words.collect::<Vec<_>>().join(" ")
}

/// The innermost cause of an error.
pub(super) fn cause(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::doctor::report::Status;

    /// A node whose clock is ahead by a value in this range.
    pub(crate) fn answering(id: u64, ahead_ms: (i64, i64)) -> Probe {
        let server = UnverifiedServer { identity: None, valid_ms: (0, 0), authority_ends_ms: None };
        let node = Reached {
            id,
            server,
            ahead_ms: Some(ahead_ms),
            link: None,
            needs_proxy: false,
            is_tunnelled: false,
        };
        Probe { addr: format!("node-{id}:1"), result: Ok(node) }
    }

    #[test]
    fn silent_address_fails_only_if_it_is_needed() {
        let silent = || Probe { addr: "old:1".into(), result: Err(("is silent".into(), "look")) };
        let last = |probes: &[Probe], named: &[String], member: u64, addr: &str| {
            let mut section = Section::new("");
            judge(&mut section, probes, (named, &[(member, addr.to_owned())]), None);
            section.findings.last().unwrap().status
        };
        let both = [answering(1, (0, 0)), silent()];
        assert_eq!(last(&both, &[], 1, "node-1:1"), Status::Warning, "a former address");
        assert_eq!(last(&both, &[], 1, "old:1"), Status::Warning, "a second way to the node");
        assert_eq!(last(&both, &[], 2, "old:1"), Status::Failed, "the only way to a node");
        assert_eq!(last(&both, &["old:1".into()], 1, "node-1:1"), Status::Failed);
        assert_eq!(last(&[silent()], &[], 1, "node-1:1"), Status::Failed);
    }
}
