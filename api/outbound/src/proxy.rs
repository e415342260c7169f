//! TCP through the HTTP proxy that the environment names, for sites without a direct connection.

use crate::{Error, Kind, ProxyFault};
use api::network::{BoxFuture, Incoming, Network, Tcp, connect_to_any};
use futures::future::{Either, TryFutureExt, select};
use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    time::timeout,
};

/// Time for a connection to a service, directly or through the proxy.
const CONNECT: Duration = Duration::from_secs(8);
/// Time after which the proxy is asked beside a direct attempt, which a firewall may drop in silence.
const HEAD_START: Duration = Duration::from_secs(1);
/// Time for the proxy's answer on a site's link.
const ANSWER_WITHIN: Duration = Duration::from_secs(25);
/// Most addresses of a name that the proxy is asked for.
const TUNNELS_MAX: usize = 8;
/// Longest answer of a proxy, in bytes.
const ANSWER_BYTES_MAX: usize = 16 << 10;

/// [`Tcp`] that honours `HTTPS_PROXY` and `NO_PROXY`. Loopback addresses are reached directly, as with Docker.
#[derive(Clone, Debug)]
pub struct ProxiedTcp {
    proxies: Arc<Matcher>,
}

impl ProxiedTcp {
    /// Reads the variables, in upper or lower case. The network asks the proxy first, and then connects directly.
    pub fn from_env() -> Self {
        Self { proxies: Arc::new(Matcher::from_env()) }
    }

    #[cfg(test)]
    pub(crate) fn with(proxy: &str, bypassed: &str) -> Self {
        Self { proxies: Arc::new(Matcher::builder().https(proxy).no(bypassed).build_lossy()) }
    }

    pub(crate) fn has_proxy_for(&self, url: &str) -> bool {
        reqwest::Url::parse(url)
            .is_ok_and(|url| self.proxy_for(url.scheme(), url.authority()).is_some())
    }

    /// The route on which the proxy looks up the name; `None` if the server has no proxy.
    pub fn route_by_proxy(&self, scheme: &str, host: &str, port: u16) -> Option<Route> {
        let addr =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Some(Route { direct: Vec::new(), tunnels: vec![(self.proxy_for(scheme, &addr)?, addr)] })
    }

    /// The route to checked addresses of a host. The proxy is never asked for the name, because a second lookup could
    /// give another address.
    pub fn route_to(&self, scheme: &str, host: &str, direct: Vec<SocketAddr>) -> Route {
        let tunnel = |address: &SocketAddr| {
            self.route_by_proxy(scheme, host, address.port())?;
            Some((self.proxy_for(scheme, &address.to_string())?, address.to_string()))
        };
        Route { tunnels: direct.iter().filter_map(tunnel).collect(), direct }
    }

    /// Connects to a server whose addresses need no check: directly, and then through the proxy.
    pub async fn dial_name(&self, host: &str, port: u16) -> Result<TcpStream, Error> {
        let direct = async {
            let found =
                lookup_host((host, port)).await.map_err(|error| Kind::Name.because(error))?;
            connect(found.collect(), CONNECT).await
        };
        match self.route_by_proxy("https", host, port) {
            Some(route) => fall_back(Box::pin(direct), route.dial(), last).await,
            None => direct.await,
        }
    }

    pub(crate) fn proxy_for(&self, scheme: &str, addr: &str) -> Option<Intercept> {
        let uri: Uri = format!("{scheme}://{addr}").parse().ok()?;
        self.proxies.intercept(&uri).filter(|_| !uri.host().is_some_and(is_loopback))
    }
}

/// Whether a host name or IP address means this machine.
pub fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The ways to one server.
pub struct Route {
    direct: Vec<SocketAddr>,
    /// Proxies, each with the `host:port` that it is asked for.
    tunnels: Vec<(Intercept, String)>,
}

impl Route {
    /// A route without a proxy.
    pub fn direct(direct: Vec<SocketAddr>) -> Self {
        Self { direct, tunnels: Vec::new() }
    }

    /// Connects directly, and then through the proxy. If both fail, the error is that of the proxy.
    pub fn dial(&self) -> BoxFuture<'_, Result<TcpStream, Error>> {
        self.dial_within(CONNECT)
    }

    /// As [`Self::dial`], with this time for each attempt.
    pub fn dial_within(&self, limit: Duration) -> BoxFuture<'_, Result<TcpStream, Error>> {
        let mut attempts: Vec<Attempt<'_>> = Vec::new();
        for (proxy, addr) in self.tunnels.iter().take(TUNNELS_MAX) {
            attempts.push(Box::pin(tunnel(proxy, addr, limit)));
        }
        let direct = Box::pin(connect(self.direct.clone(), limit));
        match attempts.into_iter().rev().reduce(|later, first| fall_back(first, later, last)) {
            Some(tunnels) => fall_back(direct, tunnels, last),
            None => direct,
        }
    }
}

type Attempt<'a> = BoxFuture<'a, Result<TcpStream, Error>>;

/// Starts the second attempt when the first has failed or is slow. A slow one continues, and may still win.
fn fall_back<'a>(
    mut first: Attempt<'a>,
    second: Attempt<'a>,
    report: fn(&Error, &Error) -> Error,
) -> Attempt<'a> {
    Box::pin(async move {
        let early = timeout(HEAD_START, &mut first).await;
        match early {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => second.await.map_err(|later| report(&error, &later)),
            Err(_) => match select(first, second).await {
                Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => Ok(stream),
                Either::Left((Err(error), second)) => {
                    second.await.map_err(|later| report(&error, &later))
                }
                Either::Right((Err(later), first)) => {
                    first.await.map_err(|error| report(&error, &later))
                }
            },
        }
    })
}

fn last(_first: &Error, second: &Error) -> Error {
    second.clone()
}

fn both(proxied: &Error, direct: &Error) -> Error {
    proxied.kind.because(format!("{proxied}; directly: {direct}"))
}

async fn connect(addresses: Vec<SocketAddr>, limit: Duration) -> Result<TcpStream, Error> {
    let made = timeout(limit, connect_to_any(addresses)).await;
    made.unwrap_or_else(|late| Err(late.into())).map_err(|error| Error::of(&error))
}

/// Asks a proxy for a connection to `addr`.
pub(crate) async fn tunnel(
    proxy: &Intercept,
    addr: &str,
    limit: Duration,
) -> Result<TcpStream, Error> {
    let made = timeout(limit, ask(proxy, addr)).await.unwrap_or_else(|late| Err(late.into()));
    let proxy = address_of(proxy);
    let (fault, detail) = match made {
        Ok((stream, 200..=299)) => return Ok(stream),
        Ok((_, code @ (401 | 407))) => {
            (ProxyFault::Login, format!("the login is wrong or missing: it answered {code}"))
        }
        Ok((_, code)) => (ProxyFault::Refused, format!("it answered {code}")),
        Err(error) => (ProxyFault::Unreachable, error.to_string()),
    };
    Err(Kind::Proxy(fault).because(format!("through the proxy {proxy}: {detail}")))
}

async fn ask(proxy: &Intercept, addr: &str) -> io::Result<(TcpStream, u16)> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err(io::Error::other("only proxies with http:// are supported"));
    }
    let mut stream = Tcp::default().patient().dial(address_of(proxy)).await?;
    let login = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let login = login.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
    let request = format!("CONNECT {addr} HTTP/1.1\r\nHost: {addr}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    // Byte by byte, because TLS follows on the same stream.
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") && answer.len() < ANSWER_BYTES_MAX {
        answer.push(stream.read_u8().await?);
    }
    let answer = String::from_utf8_lossy(&answer);
    match answer.split_whitespace().nth(1).and_then(|code| code.parse::<u16>().ok()) {
        Some(code) => Ok((stream, code)),
        None => Err(io::Error::other("its response is not HTTP")),
    }
}

/// Only host and port: after a password with an `@`, the rest of the URI still has a part of it.
fn address_of(proxy: &Intercept) -> String {
    format!("{}:{}", proxy.uri().host().unwrap_or_default(), proxy.uri().port_u16().unwrap_or(80))
}

impl Network for ProxiedTcp {
    type Io = TcpStream;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<TcpStream>> {
        let direct = Tcp::default().patient().dial(addr.clone());
        let Some(proxy) = self.proxy_for("https", &addr) else { return direct };
        let proxied = Box::pin(async move { tunnel(&proxy, &addr, ANSWER_WITHIN).await });
        // A host may have the variables for other programs, and the server in the local network.
        let direct = Box::pin(direct.map_err(|error| Error::of(&error)));
        Box::pin(fall_back(proxied, direct, both).map_err(io::Error::other))
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Incoming<TcpStream>>> {
        Tcp::default().listen(addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, Limits, Tls};
    use tokio::net::{TcpListener, TcpSocket};

    fn network(proxy: &str, bypassed: &str) -> ProxiedTcp {
        ProxiedTcp::with(proxy, bypassed)
    }

    #[test]
    fn loopback_and_listed_addresses_bypass_the_proxy() {
        let network = network("http://proxy.test:3128", ".lan.test,10.0.0.0/8");
        for direct in
            ["localhost:7400", "127.0.0.2:7400", "[::1]:7400", "a.lan.test:7400", "10.1.2.3:7400"]
        {
            assert!(network.proxy_for("https", direct).is_none(), "{direct}");
        }
        assert!(network.proxy_for("https", "control.test:7400").is_some());
    }

    #[test]
    fn address_of_a_proxy_has_no_part_of_its_password() {
        let proxy =
            network("http://ann:p@ss@proxy.test:3128", "").proxy_for("https", "control.test:7400");
        assert_eq!(address_of(&proxy.unwrap()), "proxy.test:3128");
    }

    #[test]
    fn proxy_is_asked_for_checked_addresses_but_not_for_its_own_loopback() {
        let network = network("http://proxy.test:3128", ".lan.test");
        let checked = vec!["127.0.0.1:443".parse().unwrap(), "192.0.2.1:443".parse().unwrap()];
        let tunnels = network.route_to("https", "chat.test", Vec::clone(&checked)).tunnels;
        assert_eq!((tunnels.len(), tunnels[0].1.as_str()), (1, "192.0.2.1:443"));
        assert!(network.route_to("https", "chat.lan.test", checked).tunnels.is_empty());
    }

    #[tokio::test]
    async fn failure_of_both_ways_names_both() {
        let fail = |error: Error| -> Attempt<'static> { Box::pin(std::future::ready(Err(error))) };
        let (direct, proxied) =
            (Kind::Name.because("no name"), Kind::Proxy(ProxyFault::Refused).because("403"));
        let error = fall_back(fail(proxied), fail(direct), both).await.unwrap_err();
        assert_eq!(error.to_string(), "403; directly: no name");
    }

    /// Answers a request, and returns its head.
    async fn answer(stream: &mut impl crate::Stream, status: &str) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        String::from_utf8(head).unwrap()
    }

    #[tokio::test]
    async fn redirect_is_followed_only_on_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let moved = "307 Moved\r\nLocation: /new\r\nConnection: close";
            for status in [moved, moved, "204 Done"] {
                answer(&mut listener.accept().await.unwrap().0, status).await;
            }
        });
        let (tls, limits) = (Tls::new("").unwrap(), Limits::Download);
        for (client, status) in
            [(Client::new(&tls, limits), 307), (Client::following(&tls, limits), 204)]
        {
            let request = client.unwrap().request(reqwest::Method::POST, &url);
            assert_eq!(request.send().await.unwrap().status().as_u16(), status);
        }
    }

    #[tokio::test]
    async fn route_uses_the_proxy_only_while_there_is_no_direct_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = network(&format!("http://ann:hu%73h@{}", listener.local_addr().unwrap()), "");
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut route = network.route_by_proxy("https", "chat.test", 443).unwrap();
        route.direct.push(closed.local_addr().unwrap());
        let through = reqwest::Proxy::all(format!("http://{}", listener.local_addr().unwrap()));
        let tls = identity::service_config("").unwrap();
        let plain = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .proxy(through.unwrap())
            .build()
            .unwrap();
        let (pem, server) = identity::self_signed_server("chat.test").unwrap();
        let proxy = tokio::spawn(async move {
            for status in ["401 No", "407 No", "403 No", "?", "407 No", "403 No"] {
                answer(&mut listener.accept().await.unwrap().0, status).await;
            }
            let mut stream = listener.accept().await.unwrap().0;
            let outer = answer(&mut stream, "200 OK").await;
            let mut stream = identity::accept(stream, server).await.unwrap().0;
            (outer, answer(&mut stream, "204 Done").await, stream)
        });
        for fault in
            [ProxyFault::Login, ProxyFault::Login, ProxyFault::Refused, ProxyFault::Unreachable]
        {
            let error = route.dial().await.unwrap_err();
            assert_eq!((error.kind, error.remedy), (Kind::Proxy(fault), Some(ProxyFault::REMEDY)));
        }
        for fault in [ProxyFault::Login, ProxyFault::LoginOrRefused] {
            let error = plain.get("https://chat.test").send().await.unwrap_err();
            assert_eq!(ProxyFault::of(&error), Some(fault));
        }

        let client = Client::new(&Tls::new(&pem).unwrap(), Limits::Download).unwrap();
        let request = client.request(reqwest::Method::GET, "https://bob:x@chat.test/a?b");
        assert_eq!(client.send_by(&route, request).await.unwrap().status().as_u16(), 204);
        let (outer, inner, _stream) = proxy.await.unwrap();
        assert!(outer.starts_with("CONNECT chat.test:443 HTTP/1.1\r\n"), "{outer}");
        assert!(outer.contains("Proxy-Authorization: Basic YW5uOmh1c2g=\r\n"), "{outer}");
        assert!(inner.starts_with("GET /a?b ") && inner.contains("host: chat.test\r"), "{inner}");
        assert!(inner.contains("Basic Ym9iOng=") && !inner.contains("YW5u"), "{inner}");

        let _open = closed.listen(1).unwrap();
        assert_eq!(route.dial().await.unwrap().peer_addr().unwrap(), route.direct[0]);
    }
}
