//! The HTTP client.

use crate::{Error, Kind, ProxiedTcp, ProxyFault, Route, Stream, Tls, is_loopback};
use hyper_util::rt::TokioIo;
use reqwest::{
    Body, Method, RequestBuilder, Response,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{ACCEPT, HOST, USER_AGENT},
    redirect::Policy,
};
use std::{sync::Arc, time::Duration};
use tokio::net::lookup_host;
use tower::{BoxError, util::MapErrLayer};

const PRODUCT: &str = concat!("muster/", env!("CARGO_PKG_VERSION"));
const SILENCE: Duration = Duration::from_secs(60);

/// The time limits of a client.
#[derive(Clone, Copy, Debug)]
pub enum Limits {
    /// Only silence ends a request.
    Download,
    /// As for a download, but another server is ready if this one does not connect.
    Failover,
    /// A request has this time unless it sets its own.
    Total(Duration),
    /// As `Total`, but connecting ends after half the time, so that [`Client::send_or_bypass`] notices a silent proxy.
    Bypass(Duration),
}

/// An HTTP client. By default it follows no redirect, so that its caller chooses who gets credentials.
#[derive(Clone)]
pub struct Client {
    tls: Tls,
    network: ProxiedTcp,
    direct: reqwest::Client,
    proxied: reqwest::Client,
    /// For a remote server without a proxy, whose redirect may lead to one that has a proxy.
    redirected: Option<reqwest::Client>,
}

impl Client {
    /// A client that may call any address.
    pub fn new(tls: &Tls, limits: Limits) -> Result<Self, Error> {
        Self::resolving(tls, limits, SystemResolver)
    }

    /// A client that follows redirects. Another host or port does not get the header `Authorization`.
    pub fn following(tls: &Tls, limits: Limits) -> Result<Self, Error> {
        Self::build(tls, limits, SystemResolver, true)
    }

    /// A client whose direct connections get their addresses from `resolver`. A proxy looks up names itself.
    pub fn resolving(
        tls: &Tls,
        limits: Limits,
        resolver: impl Resolve + 'static,
    ) -> Result<Self, Error> {
        Self::build(tls, limits, resolver, false)
    }

    fn build(
        tls: &Tls,
        limits: Limits,
        resolver: impl Resolve + 'static,
        follows: bool,
    ) -> Result<Self, Error> {
        let builder = || {
            let builder = reqwest::Client::builder()
                .tls_backend_preconfigured(identity::ClientConfig::clone(&tls.0))
                .redirect(if follows { Policy::default() } else { Policy::none() })
                .user_agent(PRODUCT);
            let (builder, connect) = match limits {
                Limits::Download => (builder.read_timeout(SILENCE), Duration::from_secs(10)),
                Limits::Failover => (builder.read_timeout(SILENCE), Duration::from_secs(5)),
                Limits::Total(total) => (builder.timeout(total), total),
                Limits::Bypass(total) => (builder.timeout(total), total / 2),
            };
            builder.connect_timeout(connect)
        };
        let direct = builder().no_proxy().dns_resolver(Arc::new(resolver)).build();
        let proxied = builder().connector_layer(MapErrLayer::new(of_proxy)).build();
        let redirected = follows.then(|| builder().build()).transpose();
        Ok(Self {
            tls: tls.clone(),
            network: ProxiedTcp::from_env(),
            direct: direct.map_err(|error| Error::of(&error))?,
            proxied: proxied.map_err(|error| Error::of(&error))?,
            redirected: redirected.map_err(|error| Error::of(&error))?,
        })
    }

    /// A request, which goes through the proxy if its URL has one.
    pub fn request(&self, method: Method, url: impl AsRef<str>) -> RequestBuilder {
        let url = url.as_ref();
        let is_local =
            || reqwest::Url::parse(url).is_ok_and(|url| url.host_str().is_some_and(is_loopback));
        let client = match &self.redirected {
            _ if self.network.has_proxy_for(url) => &self.proxied,
            Some(redirected) if !is_local() => redirected,
            _ => &self.direct,
        };
        client.request(method, url)
    }

    /// Sends a request, and repeats it directly if its proxy makes no connection. The proxy of a host may be meant for
    /// other programs, and the server be in the local network.
    pub async fn send_or_bypass(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let again = request.try_clone().and_then(|again| again.build().ok());
        let again = again.filter(|again| self.network.has_proxy_for(again.url().as_str()));
        match (request.send().await, again) {
            (Err(error), Some(again)) if error.is_connect() => {
                self.direct.execute(again).await.map_err(|_| error)
            }
            (answer, _) => answer,
        }
    }

    /// Sends a request on a new connection of a route: reqwest cannot ask a proxy for an address while TLS uses the
    /// name. The caller sets the deadline.
    pub async fn send_by(&self, route: &Route, request: RequestBuilder) -> Result<Response, Error> {
        Box::pin(self.exchange(route, request)).await.map_err(|error| Error::of(&*error))
    }

    async fn exchange(&self, route: &Route, request: RequestBuilder) -> Result<Response, BoxError> {
        let request = request.header(USER_AGENT, PRODUCT).header(ACCEPT, "*/*").build()?;
        let url = request.url().clone();
        let mut request = hyper::Request::<Body>::try_from(request)?;
        let target = request.uri().path_and_query().cloned();
        *request.uri_mut() = target.map(hyper::Uri::from).unwrap_or_default();
        request.headers_mut().insert(HOST, url.authority().parse()?);
        let stream = route.dial().await?;
        let stream: Box<dyn Stream> = match url.scheme() {
            "http" => Box::new(stream),
            _ => self.tls.connect(stream, url.host_str().unwrap_or_default()).await?,
        };
        Ok(send_on(stream, request).await?)
    }
}

fn send_on<S: Stream + 'static>(
    stream: S,
    request: hyper::Request<Body>,
) -> api::BoxFuture<'static, hyper::Result<Response>> {
    Box::pin(async move {
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake::<_, Body>(TokioIo::new(stream)).await?;
        // The task ends when the answer has been read or dropped.
        tokio::spawn(connection);
        sender.send_request(request).await.map(|answer| Response::from(answer.map(Body::wrap)))
    })
}

fn of_proxy(error: BoxError) -> BoxError {
    let Some(fault) = ProxyFault::of(&*error) else { return error };
    Box::new(Kind::Proxy(fault).because(fault))
}

struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(addresses_of(name.as_str().to_owned()))
    }
}

async fn addresses_of(name: String) -> Result<Addrs, BoxError> {
    let found = lookup_host((name, 0_u16)).await.map_err(|error| Kind::Name.because(error))?;
    let addresses: Addrs = Box::new(found.collect::<Vec<_>>().into_iter());
    Ok(addresses)
}
