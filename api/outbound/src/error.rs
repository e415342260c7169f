//! Classifies failures by the types of their causes.

use reqwest::StatusCode;
use std::{error::Error as StdError, fmt::Display, io};

/// The step at which a call has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The server's name has no address.
    Name,
    /// The connection was not made, or broke.
    Connection(io::ErrorKind),
    /// The proxy cannot be reached, or made no connection.
    Proxy(ProxyFault),
    /// The server's certificate is not trusted, or the trusted ones cannot be read.
    Certificate,
    /// The server rejects the credentials, or requires some.
    Login,
    /// The server asks for fewer requests.
    RateLimit,
    /// The server answered with another status.
    Refused(u16),
}

/// The reason why a proxy made no connection. The text has neither its address nor its login, so tenants may read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyFault {
    /// There is no connection to it, or no answer in HTTP.
    #[error("the proxy cannot be reached, or does not answer")]
    Unreachable,
    /// It answered 401 or 407.
    #[error("the proxy rejects the login, or requires one")]
    Login,
    /// It answered with another status.
    #[error("the proxy refuses to connect to the server, or cannot reach it")]
    Refused,
    /// It answered with a status that reqwest hides, which is any but 407.
    #[error("the proxy rejects the login, or does not connect to the server")]
    LoginOrRefused,
}

impl ProxyFault {
    /// The remedy of all faults.
    pub const REMEDY: &str = "check the address and login in HTTPS_PROXY or HTTP_PROXY, and that the proxy runs and permits the server's name and port";

    /// Classifies a failure of reqwest's connector by its texts, because hyper-util does not export their types.
    pub(crate) fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        causes(error).find_map(|cause| match cause.to_string().as_str() {
            "tunnel error: proxy authorization required" => Some(Self::Login),
            "tunnel error: unsuccessful" => Some(Self::LoginOrRefused),
            "tcp connect error" | "dns error" => Some(Self::Unreachable),
            other => other.starts_with("tunnel error").then_some(Self::Unreachable),
        })
    }
}

impl Kind {
    /// Classifies an answer that is not a success.
    pub fn of_status(status: StatusCode) -> Self {
        match status.as_u16() {
            401 | 403 => Self::Login,
            407 => Self::Proxy(ProxyFault::Login),
            429 => Self::RateLimit,
            other => Self::Refused(other),
        }
    }

    /// An error of this kind.
    pub fn because(self, detail: impl Display) -> Error {
        let remedy = matches!(self, Self::Proxy(_)).then_some(ProxyFault::REMEDY);
        Error { kind: self, remedy, detail: detail.to_string() }
    }
}

/// A failed call. Its text may name a host, but has no URL and no credential.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct Error {
    /// The step that failed.
    pub kind: Kind,
    /// The remedy, if it is the same for every caller.
    pub remedy: Option<&'static str>,
    detail: String,
}

impl Error {
    /// Classifies the error of a client. Only the innermost cause is quoted, because a URL may have a token.
    pub fn of(error: &(dyn StdError + 'static)) -> Self {
        if let Some(known) = find_cause::<Self>(error) {
            return known.clone();
        }
        let last = causes(error).last().unwrap_or(error);
        let io_kind =
            last.downcast_ref::<io::Error>().map_or(io::ErrorKind::Other, io::Error::kind);
        if let Some((detail, remedy)) = causes(error).find_map(identity::certificate_fault) {
            Self { kind: Kind::Certificate, remedy, detail }
        } else if last.is::<reqwest::Error>() {
            Kind::Connection(io_kind).because("it did not answer")
        } else {
            Kind::Connection(io_kind).because(last)
        }
    }
}

/// The first cause of this type.
pub fn find_cause<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    causes(error).find_map(|cause| cause.downcast_ref::<T>())
}

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    // The method `source` of an `io::Error` skips the error that it wraps.
    std::iter::successors(Some(error), |&cause| match cause.downcast_ref::<io::Error>() {
        Some(outer) => outer.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => cause.source(),
    })
}
