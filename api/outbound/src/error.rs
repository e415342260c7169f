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
    Proxy,
    /// The server's certificate is not trusted, or the trusted ones cannot be read.
    Certificate,
    /// The server rejects the credentials, or requires some.
    Login,
    /// The server asks for fewer requests.
    RateLimit,
    /// The server answered with another status.
    Refused(u16),
}

impl Kind {
    /// Classifies an answer that is not a success.
    pub fn of_status(status: StatusCode) -> Self {
        match status.as_u16() {
            401 | 403 => Self::Login,
            407 => Self::Proxy,
            429 => Self::RateLimit,
            other => Self::Refused(other),
        }
    }

    /// An error of this kind.
    pub fn because(self, detail: impl Display) -> Error {
        Error { kind: self, detail: detail.to_string() }
    }
}

/// A failed call. Its text may name a host, but has no URL and no credential.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct Error {
    /// The step that failed.
    pub kind: Kind,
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
        if causes(error).any(identity::is_untrusted) {
            Kind::Certificate.because(last)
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
