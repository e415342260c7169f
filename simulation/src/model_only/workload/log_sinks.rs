//! Log sinks: users apply and delete them, and rotate the secret of their login.

use super::features::{Feature, TENANT, apply_object};
use crate::{names::name, rng::Rng};
use model::{
    Command, Digest, LogSink, LogSinkType, ObjectKind, ObjectSpec, SealedValue, Secret, State,
    Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "log sinks", found, request, unfinished, ..Feature::EMPTY };

const LOGIN: &str = "logs-login";

fn found() -> Vec<Command> {
    vec![login(0)]
}

fn login(value: u8) -> Command {
    let token = SealedValue { key: 1, digest: Digest([value; 32]), sealed: vec![value] };
    let values = [("token".to_owned(), token)].into();
    apply_object(LOGIN, ObjectSpec::Secret(Secret { values, memory_only: false }))
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, sink) = (name(TENANT), format!("sink-{}", rng.below(2)));
    let has_login = state.secret(&tenant, &name(LOGIN)).is_some();
    Some(match rng.below(6) {
        0 => login(rng.below(4) as u8),
        1 | 2 => Command::DeleteObject { tenant, kind: ObjectKind::LogSink, name: name(&sink) },
        _ => {
            let spec = LogSink {
                kind: LogSinkType::Otlp,
                address: "https://logs.example.com/v1/logs".to_owned(),
                credentials: has_login.then(|| name(LOGIN)),
                ca: String::new(),
                selector: Default::default(),
                metered: rng.permille(500),
                deployments: Default::default(),
                headers: Default::default(),
                secret_headers: Default::default(),
                streams: Default::default(),
                pods: Default::default(),
            };
            apply_object(&sink, ObjectSpec::LogSink(spec))
        }
    })
}

fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    let tenant = name(TENANT);
    let (meta, _) = state.log_sinks(&tenant).find(|(_, sink)| {
        sink.credentials.is_some() && state.login_keys_of(&tenant, sink).is_empty()
    })?;
    Some(format!("log sink {} has lost its secret", meta.name))
}
