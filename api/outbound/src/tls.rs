//! The certificates that a connection trusts.

use crate::{Error, Kind};
use std::{fmt::Debug, fs, path::Path, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Stream for T {}

/// Trust in the system's certificates and in further ones. Creating it reads files, which blocks.
#[derive(Clone)]
pub struct Tls(pub(crate) Arc<identity::ClientConfig>);

impl Tls {
    /// Also trusts the authorities and self-signed certificates in `pem`, which may be empty.
    pub fn new(pem: &str) -> Result<Self, Error> {
        let config = identity::service_config(pem).map_err(|why| Kind::Certificate.because(why))?;
        Ok(Self(Arc::new(config)))
    }

    /// Also trusts the certificates of a file, if there is one.
    pub fn from_file(path: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = path else { return Self::new("") };
        let problem = match fs::read(path).as_deref().map(String::from_utf8_lossy) {
            Ok(pem) if pem.contains("-----BEGIN CERTIFICATE-----") => return Self::new(&pem),
            Ok(_) => format!("{} contains no certificate", path.display()),
            Err(error) => format!("{}: {error}", path.display()),
        };
        Err(Kind::Certificate.because(problem))
    }

    /// Begins TLS with the server of this name or IP address. The caller sets the deadline.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> Result<Box<dyn Stream>, Error> {
        let host = host.trim_matches(['[', ']']);
        let stream = Box::pin(identity::connect_by_name(stream, self.0.clone(), host)).await;
        let stream: Box<dyn Stream> = Box::new(stream.map_err(|error| Error::of(&error))?);
        Ok(stream)
    }
}
