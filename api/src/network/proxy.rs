//! TCP through the HTTP proxy that the environment names, for sites without a direct connection.

use super::{BoxFuture, Incoming, Network, Tcp};
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::{io, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// Longest wait for the proxy's answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Longest answer of a proxy, in bytes.
const ANSWER_BYTES_MAX: usize = 16 << 10;

/// [`Tcp`] that honours `HTTPS_PROXY` and `NO_PROXY`. Loopback addresses are reached directly, as with Docker.
#[derive(Clone, Debug)]
pub struct ProxiedTcp {
    tcp: Tcp,
    proxies: Arc<Matcher>,
}

impl ProxiedTcp {
    /// Reads the variables, in upper or lower case.
    pub fn from_env() -> Self {
        Self { tcp: Tcp::default(), proxies: Arc::new(Matcher::from_env()) }
    }

    /// Whether an HTTP client has to use a proxy for this URL. `HTTP_PROXY` applies to those with `http://`.
    pub fn has_proxy_for(&self, url: &str) -> bool {
        self.proxy_for_url(url).is_some()
    }

    /// Connects to `host:port` through its proxy, and never directly.
    ///
    /// # Errors
    /// When the address has no proxy, or the proxy makes no connection.
    pub async fn dial_by_proxy(&self, addr: &str) -> io::Result<TcpStream> {
        let proxy = self.proxy_for(addr).ok_or(io::ErrorKind::NotFound)?;
        self.tunnel(&proxy, addr).await
    }

    fn proxy_for(&self, addr: &str) -> Option<Intercept> {
        self.proxy_for_url(&format!("https://{addr}"))
    }

    fn proxy_for_url(&self, url: &str) -> Option<Intercept> {
        let uri: Uri = url.parse().ok()?;
        let host = uri.host()?.trim_matches(['[', ']']);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        self.proxies.intercept(&uri).filter(|_| !is_local)
    }

    async fn tunnel(&self, proxy: &Intercept, addr: &str) -> io::Result<TcpStream> {
        let uri = proxy.uri();
        if uri.scheme_str() != Some("http") {
            return Err(io::Error::other("only proxies with http:// are supported"));
        }
        let mut stream = self.tcp.dial(address_of(proxy)).await?;
        let login = proxy.basic_auth().and_then(|value| value.to_str().ok());
        let login =
            login.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
        let request = format!("CONNECT {addr} HTTP/1.1\r\nHost: {addr}\r\n{login}\r\n");
        stream.write_all(request.as_bytes()).await?;
        // Byte by byte, because TLS follows on the same stream.
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") && answer.len() < ANSWER_BYTES_MAX {
            answer.push(stream.read_u8().await?);
        }
        let answer = String::from_utf8_lossy(&answer);
        match answer.split_whitespace().nth(1).and_then(|code| code.parse::<u16>().ok()) {
            Some(200..=299) => Ok(stream),
            Some(code) => Err(io::Error::other(format!("it answered {code}"))),
            None => Err(io::Error::other("its response is not HTTP")),
        }
    }
}

/// Only host and port: after a password with an `@`, the rest of the URI still has a part of it.
fn address_of(proxy: &Intercept) -> String {
    format!("{}:{}", proxy.uri().host().unwrap_or_default(), proxy.uri().port_u16().unwrap_or(80))
}

impl Network for ProxiedTcp {
    type Io = TcpStream;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<TcpStream>> {
        let Some(proxy) = self.proxy_for(&addr) else { return self.tcp.dial(addr) };
        let network = self.clone();
        Box::pin(async move {
            let tunnel = timeout(ANSWER_WITHIN, network.tunnel(&proxy, &addr)).await;
            let refused = match tunnel.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            // A host may have the variables for other programs, and its control nodes in the local network.
            network.tcp.dial(addr).await.map_err(|direct| {
                let proxy = address_of(&proxy);
                io::Error::new(
                    direct.kind(),
                    format!("through the proxy {proxy}: {refused}; directly: {direct}"),
                )
            })
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Incoming<TcpStream>>> {
        self.tcp.listen(addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    fn network(proxy: &str, bypassed: &str) -> ProxiedTcp {
        let proxies = Arc::new(Matcher::builder().https(proxy).no(bypassed).build());
        ProxiedTcp { tcp: Tcp::default(), proxies }
    }

    #[test]
    fn loopback_and_listed_addresses_bypass_the_proxy() {
        let network = network("http://proxy.test:3128", ".lan.test,10.0.0.0/8");
        for direct in
            ["localhost:7400", "127.0.0.2:7400", "[::1]:7400", "a.lan.test:7400", "10.1.2.3:7400"]
        {
            assert!(network.proxy_for(direct).is_none(), "{direct}");
        }
        assert!(network.proxy_for("control.test:7400").is_some());
    }

    #[test]
    fn address_of_a_proxy_has_no_part_of_its_password() {
        let proxy = network("http://ann:p@ss@proxy.test:3128", "").proxy_for("control.test:7400");
        assert_eq!(address_of(&proxy.unwrap()), "proxy.test:3128");
    }

    #[tokio::test]
    async fn tunnel_sends_the_login_and_keeps_the_bytes_after_the_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = network(&format!("http://ann:hush@{}", listener.local_addr().unwrap()), "");
        let proxy = async |answer: &str| {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let (stream, request) = tokio::join!(
            network.dial("control.test:7400".into()),
            proxy("HTTP/1.1 200 OK\r\n\r\nT")
        );
        assert!(request.starts_with("CONNECT control.test:7400 HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("Proxy-Authorization: Basic YW5uOmh1c2g=\r\n"), "{request}");
        assert_eq!(stream.unwrap().read_u8().await.unwrap(), b'T');

        let intercept = network.proxy_for("control.test:7400").unwrap();
        let (refused, _) = tokio::join!(
            network.tunnel(&intercept, "control.test:7400"),
            proxy("HTTP/1.1 407 No\r\n\r\n")
        );
        assert_eq!(refused.unwrap_err().to_string(), "it answered 407");
    }
}
