//! The parts of OTLP's messages that agents use. Each type has both encodings.

use std::collections::BTreeMap;

use model::LogSinkStreams;
use prost::Message;
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::logs::sinks::batch::{Batch, Origin, Record, Source};

/// `SEVERITY_NUMBER_WARN`.
const WARN: i32 = 13;

/// An `ExportLogsServiceRequest`.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::logs::sinks) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_logs: Vec<ResourceLogs>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceLogs {
    #[prost(message, required, tag = "1")]
    resource: Resource,
    #[prost(message, repeated, tag = "2")]
    scope_logs: Vec<ScopeLogs>,
}

#[derive(Message, Serialize)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Message, Serialize)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: Text,
}

/// An `AnyValue`. It has its field also if the text is empty.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct Text {
    #[prost(string, required, tag = "1")]
    string_value: String,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct ScopeLogs {
    #[prost(message, required, tag = "1")]
    scope: Scope,
    #[prost(message, repeated, tag = "2")]
    log_records: Vec<LogRecord>,
}

#[derive(Message, Serialize)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct LogRecord {
    #[prost(fixed64, tag = "1")]
    #[serde(serialize_with = "as_text")]
    time_unix_nano: u64,
    #[prost(int32, optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none")]
    severity_number: Option<i32>,
    #[prost(string, optional, tag = "3")]
    #[serde(skip_serializing_if = "Option::is_none")]
    severity_text: Option<String>,
    #[prost(message, required, tag = "5")]
    body: Text,
}

#[derive(Message)]
struct ExportResponse {
    #[prost(message, required, tag = "1")]
    partial_success: PartialSuccess,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(uint64, tag = "1")]
    rejected_log_records: u64,
}

fn as_text<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

impl ExportRequest {
    /// A request with one resource for each group of records, or for consecutive groups of one source.
    pub(super) fn of(batch: &Batch, origin: Origin<'_>, streams: LogSinkStreams) -> Self {
        let mut groups: BTreeMap<_, Vec<LogRecord>> = BTreeMap::new();
        for record in &batch.records {
            groups.entry(record.group()).or_default().push(log_record(record));
        }
        let mut runs: Vec<(Option<&Source>, Vec<LogRecord>)> = Vec::new();
        for ((_, source), records) in groups {
            match runs.last_mut() {
                Some((last, earlier)) if *last == source => earlier.extend(records),
                _ => runs.push((source, records)),
            }
        }
        let resources = runs.into_iter().map(|(source, log_records)| ResourceLogs {
            resource: Resource { attributes: attributes(source, origin, streams) },
            scope_logs: vec![ScopeLogs { scope: Scope { name: "muster".to_owned() }, log_records }],
        });
        Self { resource_logs: resources.collect() }
    }
}

fn log_record(record: &Record) -> LogRecord {
    // Loki takes equal lines with equal times for duplicates. With the offset, only lines that were sent twice are.
    let nanos = record.time_ms.saturating_mul(1_000_000).saturating_add(record.offset % 1_000_000);
    LogRecord {
        time_unix_nano: nanos,
        severity_number: record.is_notice.then_some(WARN),
        severity_text: record.is_notice.then(|| "WARN".to_owned()),
        body: Text { string_value: String::from_utf8_lossy(&record.text).into_owned() },
    }
}

fn attributes(
    source: Option<&Source>,
    origin: Origin<'_>,
    streams: LogSinkStreams,
) -> Vec<Attribute> {
    let (tenant, host) = (origin.tenant.to_string(), origin.host.to_string());
    // These name Loki's stream. Hosts share none, or the newer lines of one would shut out the backlog of another.
    // For the same reason the notices about a whole host have their own.
    let (service, namespace, instance) = match (source, streams) {
        (None, _) => ("muster-agent".to_owned(), tenant.clone(), host.clone()),
        (Some(_), LogSinkStreams::Host) => ("muster".to_owned(), tenant.clone(), host.clone()),
        (Some(Source { key, .. }), LogSinkStreams::Job) => {
            (key.application.to_string(), key.deployment.to_string(), format!("{key}@{host}"))
        }
    };
    let mut all = vec![
        ("muster.tenant", tenant),
        ("host.name", host),
        ("service.name", service),
        ("service.namespace", namespace),
        ("service.instance.id", instance),
    ];
    if let Some(Source { key, version, stream, container }) = source {
        all.extend([
            ("service.version", version.clone()),
            ("muster.deployment", key.deployment.to_string()),
            ("muster.cluster", key.cluster.to_string()),
            ("muster.application", key.application.to_string()),
            ("muster.job", key.to_string()),
            ("log.iostream", (*stream).to_owned()),
        ]);
        if let Some(container) = container {
            all.extend([
                ("k8s.namespace.name", container.namespace.clone()),
                ("k8s.pod.name", container.pod.clone()),
                ("k8s.container.name", container.name.clone()),
            ]);
        }
    }
    let known = all.into_iter().filter(|(_, value)| !value.is_empty());
    known
        .map(|(key, string_value)| Attribute { key: key.to_owned(), value: Text { string_value } })
        .collect()
}

/// The number in a partial success. JSON has 64-bit numbers as strings, but not all servers follow that.
pub(super) fn rejected_records(body: &[u8]) -> u64 {
    let Ok(answer) = serde_json::from_slice::<Value>(body) else {
        return ExportResponse::decode(body)
            .unwrap_or_default()
            .partial_success
            .rejected_log_records;
    };
    let number = &answer["partialSuccess"]["rejectedLogRecords"];
    number.as_u64().or_else(|| number.as_str()?.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes are from the Python package opentelemetry-proto.
    #[test]
    fn protobuf_has_the_fields_of_the_specification() {
        let (tenant, host) = (&model::Name::new("t").unwrap(), &model::Name::new("h").unwrap());
        let notice = Record::notice(None, 1, "x");
        let empty = Record { text: Vec::new(), is_notice: false, ..notice.clone() };
        let batch = Batch { records: vec![notice, empty], ..Batch::default() };
        let mut request = ExportRequest::of(&batch, Origin { tenant, host }, LogSinkStreams::Host);
        request.resource_logs[0].resource.attributes.truncate(1);
        assert_eq!(
            hex::encode(request.encode_to_vec()),
            "0a550a160a140a0d6d75737465722e74656e616e7412030a0174123b0a080a066d757374657212200940420f0000000000100d1a045741524e2a0d0a0b5b6d75737465723a20785d120d0940420f00000000002a020a00"
        );
        assert_eq!(rejected_records(&hex::decode("0a07080312036f6c64").unwrap()), 3);
    }
}
