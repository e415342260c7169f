//! Converts log sinks.

use super::field::{self, FieldResult};
use crate::{reason::bad_field, v1};
use model::{LogSink, LogSinkStreams, LogSinkType, Name, Rejection};

/// The message with the fields of a sink.
pub fn to_proto(sink: &LogSink) -> v1::LogSinkSpec {
    let LogSink {
        kind,
        address,
        credentials,
        ca,
        selector,
        metered,
        deployments,
        headers,
        secret_headers,
        streams,
        pods,
    } = sink;
    let streams = match streams.0 {
        None => v1::LogSinkStreams::Unspecified,
        Some(LogSinkStreams::Host) => v1::LogSinkStreams::Host,
        Some(LogSinkStreams::Job) => v1::LogSinkStreams::Job,
    };
    let kind = match kind {
        LogSinkType::Otlp => v1::LogSinkType::Otlp,
        LogSinkType::Syslog => v1::LogSinkType::Syslog,
    };
    v1::LogSinkSpec {
        r#type: kind.into(),
        address: address.clone(),
        credentials: credentials.as_ref().map(Name::to_string),
        ca: ca.clone(),
        selector: selector.clone(),
        metered: *metered,
        deployments: deployments.iter().map(Name::to_string).collect(),
        headers: headers.0.clone(),
        secret_headers: secret_headers.0.clone(),
        streams: streams.into(),
        pods: pods.0,
    }
}

/// Reads the fields of a sink.
///
/// # Errors
/// The type is missing or unknown, or a name is invalid.
pub fn from_proto(spec: v1::LogSinkSpec) -> Result<LogSink, Rejection> {
    Ok(LogSink {
        kind: type_from_proto(spec.r#type)?,
        credentials: field::optional_name("credentials", spec.credentials.as_deref())?,
        deployments: field::name_set("deployments", &spec.deployments)?,
        address: spec.address,
        ca: spec.ca,
        selector: spec.selector,
        metered: spec.metered,
        headers: spec.headers.into(),
        secret_headers: spec.secret_headers.into(),
        streams: streams_from_proto(spec.streams)?.into(),
        pods: spec.pods.into(),
    })
}

fn streams_from_proto(number: i32) -> FieldResult<Option<LogSinkStreams>> {
    match v1::LogSinkStreams::try_from(number) {
        Ok(v1::LogSinkStreams::Unspecified) => Ok(None),
        Ok(v1::LogSinkStreams::Host) => Ok(Some(LogSinkStreams::Host)),
        Ok(v1::LogSinkStreams::Job) => Ok(Some(LogSinkStreams::Job)),
        Err(_unknown) => field::unknown_word("streams", "host, job"),
    }
}

fn type_from_proto(number: i32) -> FieldResult<LogSinkType> {
    match v1::LogSinkType::try_from(number) {
        Ok(v1::LogSinkType::Otlp) => Ok(LogSinkType::Otlp),
        Ok(v1::LogSinkType::Syslog) => Ok(LogSinkType::Syslog),
        Ok(v1::LogSinkType::Unspecified) => {
            Err(bad_field("type", "type is missing", "write otlp or syslog"))
        }
        Err(_unknown) => field::unknown_word("type", "otlp, syslog"),
    }
}
