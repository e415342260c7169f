//! Shared checks: envelopes, existence of referenced resources, ranges, syntax.

use super::Decision;
use crate::{
    Application, Context, Draft, DriverKind, Labels, Meta, Name, Rejection, Resources, Value,
    catalog::container::{MOUNT_POINT_RULE, is_mount_point},
    event::WrittenMeta,
    limits::{
        ANNOTATIONS_MAX_BYTES, CPU_MAX_MILLIS, ENV_MAX, ENV_MAX_BYTES, LABELS_MAX,
        MEMORY_MAX_BYTES, PARTITIONS_MAX, VERSION_MAX_BYTES,
    },
    rejection::Code,
    replay,
};
use std::{collections::BTreeMap, fmt::Display};

pub(crate) type CheckResult = Result<(), Rejection>;

impl Decision<'_> {
    /// The tenant must exist.
    pub(super) fn need_tenant(&self, tenant: &Name) -> CheckResult {
        if self.state.tenants.contains(tenant) {
            Ok(())
        } else {
            Err(Code::UnknownTenant.reject(format!("there is no tenant {tenant}")).at("tenant"))
        }
    }

    /// The tenant must exist and not be in deletion, because a resource in it is created or
    /// changed.
    pub(super) fn need_live_tenant(&self, tenant: &Name) -> CheckResult {
        self.need_tenant(tenant)?;
        let meta = self.state.tenants.get(tenant).map(|row| &row.meta);
        need_live(meta, &format!("tenant {tenant}")).map_err(|rejection| rejection.at("tenant"))
    }

    /// The user's envelope fields; `None` if neither they nor the spec (`respecified`) change.
    pub(super) fn written(
        &mut self,
        before: Option<&Meta>,
        draft: &Draft,
        respecified: bool,
    ) -> Option<WrittenMeta> {
        let created = match before {
            None => Some(self.next_uid()),
            Some(meta)
                if !respecified
                    && meta.labels == draft.labels
                    && meta.annotations == draft.annotations =>
            {
                return None;
            }
            Some(_) => None,
        };
        Some(WrittenMeta {
            name: draft.name.clone(),
            created,
            respecified,
            labels: draft.labels.clone(),
            annotations: draft.annotations.clone(),
        })
    }
}

/// Rejects a change of a resource in deletion.
pub(super) fn need_live(meta: Option<&Meta>, what: &str) -> CheckResult {
    if meta.is_some_and(|meta| meta.deletion.is_some()) {
        Err(Code::Deleting.reject(format!("{what} is being deleted")))
    } else {
        Ok(())
    }
}

/// The envelope's syntax, and the guard against lost updates.
pub(super) fn envelope(
    context: &Context,
    before: Option<&Meta>,
    draft: &Draft,
    what: &str,
) -> CheckResult {
    guard(context, before, draft, what)?;
    need_live(before, &format!("{what} {}", draft.name))
        .map_err(|rejection| rejection.at("metadata.name"))?;
    labels(&draft.labels, "metadata.labels", LABELS_MAX)?;
    let bytes: usize = draft.annotations.iter().map(|(key, text)| key.len() + text.len()).sum();
    if bytes > ANNOTATIONS_MAX_BYTES {
        return Err(too_large("metadata.annotations", bytes, ANNOTATIONS_MAX_BYTES));
    }
    for key in draft.annotations.keys() {
        label_key(key, "metadata.annotations")?;
    }
    Ok(())
}

fn guard(context: &Context, before: Option<&Meta>, draft: &Draft, what: &str) -> CheckResult {
    let Some(asked) = draft.if_revision else { return Ok(()) };
    let name = &draft.name;
    match before {
        Some(_) if asked.0 == 0 => {
            Err(Code::Exists.reject(format!("{what} {name} exists already")).at("metadata.name"))
        }
        Some(meta) if context.is_before(5) => replay::v4::guard(meta, asked, what, name),
        // A later revision than that of the last write is one of another cluster.
        Some(meta) if !(meta.changed_by_user()..=meta.revision).contains(&asked) => {
            Err(conflict(what, name, meta))
        }
        None if asked.0 != 0 => Err(Code::Conflict
            .reject(format!("{what} {name} does not exist any more"))
            .at("if_revision")
            .with("current_revision", 0)),
        Some(_) | None => Ok(()),
    }
}

/// The rejection of a change by a user who has not seen the last change.
pub(super) fn conflict(what: &str, name: &Name, meta: &Meta) -> Rejection {
    let changed = meta.changed_by_user();
    Code::Conflict
        .reject(format!("{what} {name} was changed at revision {changed}"))
        .at("if_revision")
        .with("current_revision", meta.revision)
}

/// Labels: number, keys and values.
pub(crate) fn labels(labels: &Labels, field: &str, max: usize) -> CheckResult {
    if labels.len() > max {
        return Err(too_many(field, labels.len(), max));
    }
    for (key, value) in labels {
        label_key(key, field)?;
        if !(value.is_empty() || label_word(value)) {
            return Err(Code::LabelSyntax
                .reject("a label's value breaks the rules")
                .at(format!("{field}[{}]", shown(key))));
        }
    }
    Ok(())
}

pub(crate) fn label_key(key: &str, field: &str) -> CheckResult {
    let fits = match key.split_once('/') {
        None => label_word(key),
        Some((prefix, name)) => {
            let part = |part: &str| Name::new(part).is_ok();
            prefix.len() <= 253 && prefix.split('.').all(part) && label_word(name)
        }
    };
    if fits {
        Ok(())
    } else {
        Err(Code::LabelSyntax
            .reject("a key breaks the rules")
            .at(format!("{field}[{}]", shown(key))))
    }
}

/// A label's value, or a name without a prefix.
pub(crate) fn label_word(text: &str) -> bool {
    let outer = |c: u8| c.is_ascii_alphanumeric();
    let bytes = text.as_bytes();
    let ends = (bytes.first().copied(), bytes.last().copied());
    let inner = |c: u8| outer(c) || matches!(c, b'.' | b'_' | b'-');
    matches!(ends, (Some(first), Some(last)) if outer(first) && outer(last))
        && bytes.len() <= 63
        && bytes.iter().copied().all(inner)
}

/// A user's text, shortened and made printable for a message.
pub(crate) fn shown(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(40).collect()
}

/// A version text.
pub(super) fn version(text: &str, field: &str) -> CheckResult {
    let first = text.bytes().next().is_some_and(|c| c.is_ascii_alphanumeric());
    let inner = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'+' | b'-');
    if first && text.len() <= VERSION_MAX_BYTES && text.bytes().all(inner) {
        Ok(())
    } else {
        Err(Code::VersionSyntax.reject("a version breaks the rules").at(field))
    }
}

/// Environment variables: number, size, names.
pub(crate) fn env(env: &BTreeMap<String, Value>, field: &str, level: u32) -> CheckResult {
    if env.len() > ENV_MAX {
        return Err(too_many(field, env.len(), ENV_MAX));
    }
    let size = |value: &Value| match value {
        Value::Literal(text) => text.len(),
        Value::SecretRef { name, key, .. } => name.as_str().len() + key.len(),
        Value::DatabaseRef { name, .. } => name.as_str().len(),
        Value::Joined(parts) => parts.iter().map(crate::ValuePart::size).sum(),
    };
    let bytes: usize = env.iter().map(|(name, value)| name.len() + size(value)).sum();
    if bytes > ENV_MAX_BYTES {
        return Err(too_large(field, bytes, ENV_MAX_BYTES));
    }
    for (name, value) in env {
        let digit = name.bytes().next().is_none_or(|c| c.is_ascii_digit());
        let marks: &[u8] = if level >= 15 { b"_.-" } else { b"_" };
        let inner = |c: u8| c.is_ascii_alphanumeric() || marks.contains(&c);
        let reserved = name.starts_with("MUSTER_");
        let literal = match value {
            Value::Literal(text) => !text.contains('\0'),
            Value::SecretRef { key, .. } => label_word(key),
            Value::DatabaseRef { .. } => true,
            Value::Joined(parts) => {
                !parts.is_empty() && parts.iter().all(crate::ValuePart::is_valid)
            }
        };
        if digit || reserved || name.len() > 128 || !name.bytes().all(inner) || !literal {
            return Err(Code::EnvSyntax
                .reject("an environment variable breaks the rules")
                .at(format!("{field}[{}]", shown(name))));
        }
        if let Value::SecretRef { file, path, .. } = value
            && !path.is_empty()
            && !(**file && is_mount_point(path))
        {
            let rule = if **file { MOUNT_POINT_RULE } else { "needs file: true" };
            let message = format!("the path {} of a secret {rule}", shown(path));
            return Err(Code::ProcessInvalid.reject(message).at(format!("{field}[{name}]")));
        }
    }
    Ok(())
}

/// A number of partitions.
pub(super) fn partitions(number: u32, field: &str) -> CheckResult {
    range(u64::from(number), 1, u64::from(PARTITIONS_MAX), field)
}

/// Limits or capacity.
pub(crate) fn resources(resources: Resources, field: &str) -> CheckResult {
    range(resources.cpu_millis, 0, CPU_MAX_MILLIS, &format!("{field}.cpu_millis"))?;
    range(resources.memory_bytes, 0, MEMORY_MAX_BYTES, &format!("{field}.memory_bytes"))
}

/// A number within bounds.
pub(crate) fn range(number: u64, min: u64, max: u64, field: &str) -> CheckResult {
    if (min..=max).contains(&number) {
        Ok(())
    } else {
        Err(Code::Range
            .reject(format!("{number} is not between {min} and {max}"))
            .at(field)
            .with("min", min)
            .with("max", max))
    }
}

/// Hex SHA-256.
pub(super) fn hash(text: &str, field: &str) -> CheckResult {
    let digit = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
    if text.len() == 64 && text.bytes().all(digit) {
        Ok(())
    } else {
        Err(Code::HashSyntax.reject("it is not a hash in hexadecimal").at(field))
    }
}

/// The fields of an application. References to other resources are not checked here.
pub(super) fn application(application: &Application, field: &str, level: u32) -> CheckResult {
    use crate::{OnDisconnect, limits};
    let at = |part: &str| format!("{field}.{part}");
    version(&application.version, &at("version"))?;
    partitions(application.num_partitions, &at("num_partitions"))?;
    resources(application.limits, &at("limits"))?;
    application.process.reservations.check(application.limits, &at(""))?;
    env(&application.env, &at("env"), level)?;
    if application.artifacts.len() > limits::ARTIFACTS_MAX {
        return Err(too_many(&at("artifacts"), application.artifacts.len(), limits::ARTIFACTS_MAX));
    }
    if !application.artifacts.keys().any(|role| role.as_str() == "main") {
        return Err(Code::ArtifactMain
            .reject(format!("application {} has no artifact main", application.name))
            .at(at("artifacts")));
    }
    let longest = match application.on_disconnect {
        OnDisconnect::Stop => limits::FENCED_STOP_GRACE_MAX_MS,
        OnDisconnect::KeepRunning | OnDisconnect::Replace => limits::STOP_GRACE_MAX_MS,
    };
    if application.stop_grace_ms > longest {
        return Err(Code::StopGrace
            .reject(format!(
                "a graceful stop under {} takes at most {longest} ms",
                application.on_disconnect.as_str()
            ))
            .at(at("stop_grace_ms"))
            .with("max", longest));
    }
    if application.driver == DriverKind::Helm {
        range(application.num_partitions.into(), 1, 1, &at("num_partitions"))?;
        if application.on_disconnect != OnDisconnect::KeepRunning {
            let message = "a chart keeps running while its cluster is out of contact";
            return Err(Code::ProcessInvalid.reject(message).at(at("on_disconnect")));
        }
    }
    if application.process.container.privileged && application.on_disconnect == OnDisconnect::Stop {
        let message =
            "a privileged container can outlive its lease, so it cannot have onDisconnect: stop";
        return Err(Code::ProcessInvalid.reject(message).at(at("privileged")));
    }
    crate::fleet::stop_after::check(application, &at("stop_after"))?;
    application.serving.check(application.driver, &application.process, &format!("{field}."))?;
    application.process.check(application.driver, &format!("{field}."), level)?;
    crate::catalog::group::check_application(application, &format!("{field}."), level)?;
    crate::catalog::lasting_address::check(application, &at("address"))?;
    crate::catalog::volume::check_contents(application, &at("volumes"))?;
    crate::catalog::chart::check(application, &format!("{field}."))?;
    crate::task::spec::check_migrations(application, field, level)?;
    if application.zones.len() > limits::ZONES_MAX {
        return Err(too_many(&at("zones"), application.zones.len(), limits::ZONES_MAX));
    }
    distinct(&application.zones, |zone| zone, &at("zones"))
}

/// No two of `items` have the same name.
pub(crate) fn distinct<T>(items: &[T], name: impl Fn(&T) -> &Name, field: &str) -> CheckResult {
    for (position, item) in items.iter().enumerate() {
        if items[..position].iter().any(|other| name(other) == name(item)) {
            return Err(Code::Duplicate
                .reject(format!("{} is named twice", name(item)))
                .at(format!("{field}[{position}]")));
        }
    }
    Ok(())
}

/// A list that is too long.
pub(crate) fn too_many(field: &str, number: usize, max: usize) -> Rejection {
    Code::TooMany.reject(format!("{number} entries are more than {max}")).at(field).with("max", max)
}

/// A text that is too long.
pub(crate) fn too_large(field: &str, bytes: usize, max: usize) -> Rejection {
    Code::TooLarge.reject(format!("{bytes} bytes are more than {max}")).at(field).with("max", max)
}

/// Something that does not exist.
pub(super) fn unknown(code: Code, what: &str, name: impl Display, field: &str) -> Rejection {
    code.reject(format!("there is no {what} {name}")).at(field)
}

/// Text cut to `max` bytes at a character's end.
pub(super) fn cut(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}
