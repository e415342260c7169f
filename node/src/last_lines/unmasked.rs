//! Masks the last lines that an agent of 0.17 has sent, with the values in the state.

use api::{log_search::without_sequences, v1};
use identity::Mask;
use model::{Name, ObjectKind, State, named_secrets};
use node_core::NodeContext;
use node_sessions::last_lines::FailureKey;

/// Masks the lines of a failure, or removes them if that is not possible.
pub(super) fn mask(
    context: &NodeContext,
    state: &State,
    tenant: &Name,
    failure: &mut v1::LastLines,
) {
    match mask_of(context, state, tenant, failure) {
        Some(mask) if mask.reach() == 0 => {}
        Some(mask) => apply(&mask, &mut failure.lines),
        None => failure.lines.clear(),
    }
}

fn apply(mask: &Mask, lines: &mut Vec<v1::LogLine>) {
    // The agent may have cut off the beginning of a line within a secret.
    lines.retain(|line| !line.text.starts_with('…'));
    for line in lines {
        let masked = mask.part(without_sequences(&line.text).as_bytes(), 0);
        line.text = String::from_utf8_lossy(&masked).into_owned();
    }
}

/// The mask for the secrets that a failed job could read. `None` if the state may no longer have one of their values.
fn mask_of(
    context: &NodeContext,
    state: &State,
    tenant: &Name,
    failure: &v1::LastLines,
) -> Option<Mask> {
    let key = FailureKey::of(failure).job_in(tenant)?;
    let row = state.deployment(tenant, &key.deployment)?;
    let spec = row.specs().map(|(at, ..)| at).find(|at| at.0 == failure.spec_revision);
    let revision = spec.unwrap_or(row.workload_revision);
    let failed_ms =
        failure.time.map(|time| time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000);
    let failed_ms = u64::try_from(failed_ms?).ok()?;
    let mut named = state.secrets_of(tenant, row);
    let of_site = state.site_secrets_at((tenant, row), revision, (None, Some(&key.cluster)));
    named.extend(of_site.into_iter().map(|(_, value)| value));
    let Some(job) = spec.and(state.jobs.get(&key)) else {
        return named.is_empty().then(|| Mask::of(&[]));
    };
    // The logins of databases are only in the job.
    let own = named_secrets(job.workload.env.values());
    named.extend(own.map(|(name, key)| (name.clone(), key.to_owned())));
    let mut values = Vec::new();
    for (name, part) in &named {
        let at = (tenant.clone(), ObjectKind::Secret, name.clone());
        if state.objects.get(&at).is_some_and(|secret| secret.meta.updated_at.0 > failed_ms) {
            return None;
        }
        let previous = state.previous_values(tenant, name).iter();
        let previous = previous.filter(|old| old.key == *part).map(|old| &old.value);
        let current = state.secret(tenant, name).and_then(|secret| secret.values.get(part));
        for sealed in previous.chain(current) {
            let value = context.open((tenant, name, part), sealed)?;
            values.extend(Mask::is_due(part, &value).then_some(value));
        }
        if let Some((connection, field)) = state.database_secret(tenant, &key.cluster, part) {
            let value = context.database_value(tenant, &key.cluster, &connection, field)?;
            values.extend(Mask::is_due(part, &value).then_some(value));
        }
    }
    Some(Mask::of(&values))
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Secret;

    #[test]
    fn no_colour_or_cut_reveals_a_secret() {
        let texts = ["…sesame was wrong", "\u{1b}[31mopen-\u{1b}[0msesame!", "login open-ses"];
        let line = |text: &str| v1::LogLine { text: text.to_owned(), ..Default::default() };
        let mut lines = Vec::from(texts.map(line));
        apply(&Mask::of(&[Secret::new(b"open-sesame".to_vec())]), &mut lines);
        assert_eq!(lines, ["***!", "login ***"].map(line));
    }
}
