//! Derives the stream of changes from the journal.
//!
//! The caller and the changed rows of a revision rule out nearly all of them.

use crate::audit_log::{
    commands::describe,
    entry::{Entry, Position},
};
use consensus::{AnyLedger, JournalRow, Ledger, WatchError, WatchEvent};
use model::{
    Caller, Command, ContentName, ContentValue, Event, Key, Name, ObjectKind, ObjectSpec,
    PersonUse, Reply, Revision, Row, RowChange, SealedValue, State, Timestamp, Token, TokenKind,
    VolumeCommand,
};
use std::collections::BTreeMap;

/// Revisions that one call reads. It returns early once it has as many records.
const REVISIONS_MAX: usize = 4_096;
/// Other tasks get a turn after this many revisions.
const TURN_REVISIONS: usize = 64;

/// The reason why a read of the journal has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// There is no further revision.
    Current,
    /// Further revisions follow.
    More,
    /// The journal lacks the next revisions, and continues with this one.
    Missing(Revision),
}

/// The records of the revisions up to `through`.
pub(super) struct Tail {
    pub(super) entries: Vec<Entry>,
    pub(super) through: u64,
    pub(super) end: End,
}

pub(super) async fn tail(ledger: &AnyLedger, after: u64) -> Tail {
    let mut tail = Tail { entries: Vec::new(), through: after, end: End::More };
    let mut events = ledger.watch(Revision(after));
    for read in 1..=REVISIONS_MAX {
        let next = match &mut events {
            Ok(events) => events.try_next(),
            Err(error) => Some(Err(*error)),
        };
        let event = match next {
            Some(Ok(event)) => event,
            Some(Err(WatchError::Compacted { oldest })) => {
                tail.end = End::Missing(oldest);
                break;
            }
            Some(Err(WatchError::Lagged { .. })) => break,
            None | Some(Err(WatchError::Stopped)) => {
                tail.end = End::Current;
                break;
            }
        };
        if may_have_records(&event) {
            tail.entries.extend(ledger.read(|state| entries_of(&event, state)));
        }
        tail.through = event.revision.0;
        if tail.entries.len() >= REVISIONS_MAX {
            break;
        }
        if read.is_multiple_of(TURN_REVISIONS) {
            tokio::task::yield_now().await;
        }
    }
    tail
}

/// The time of a revision, or of the last one if the journal does not have it.
pub(super) fn time_of(ledger: &AnyLedger, revision: Revision) -> Timestamp {
    let last = ledger.read(|state| state.globals.time);
    let events = ledger.watch(Revision(revision.0.saturating_sub(1))).ok();
    events.and_then(|mut events| events.try_next()?.ok()).map_or(last, |event| event.time)
}

/// Nodes propose joins, sign-ins, membership and automatic certifications in their own name.
fn may_have_records(event: &WatchEvent) -> bool {
    match &event.caller {
        Caller::Operator(_) | Caller::Person { .. } | Caller::Source { .. } => true,
        Caller::Agent { .. } => false,
        Caller::System | Caller::Node(_) => event.changes.iter().any(|change| match change.key {
            Key::Token(_) | Key::Binding(..) | Key::Release(_) => true,
            Key::Node(_) | Key::RemovedNode(_) => true,
            Key::Host(..) => change.before.is_none(),
            _ => false,
        }),
    }
}

/// The records of one revision. `state` is that revision's, or a later one.
fn entries_of(row: &JournalRow, state: &State) -> Vec<Entry> {
    // A repeated request has the outcome of an earlier revision.
    let reply = row.outcome.result.as_ref().ok().filter(|_| row.outcome.revision == row.revision);
    let commands: Vec<(&Command, &Reply)> = match (row.command.unwrapped(), reply) {
        (_, None) => return Vec::new(),
        (
            Command::Batch(commands) | Command::BatchSince { commands, .. },
            Some(Reply::Batch(replies)),
        ) => commands.iter().zip(replies).collect(),
        (command, Some(reply)) => vec![(command, reply)],
    };
    let changes: Changes<'_> = row.changes.iter().map(|change| (&change.key, change)).collect();
    let mut entries = Vec::new();
    for (command, reply) in commands {
        if ends_transfer(command) || !matches!(reply, Reply::Done { changed: false, .. }) {
            let entry = describe(command).map(|entry| entry.by(&row.caller));
            entries.extend(entry.and_then(|entry| completed(entry, command, row, &changes)));
        }
    }
    entries.extend(row.changes.iter().filter_map(|change| of_token(change, row)));
    for (entry, index) in entries.iter_mut().zip(0..) {
        (entry.at, entry.revision) = (Position(row.revision.0, index), row.revision.0);
        entry.time_ms = row.time.0;
        let tenant = Name::new(&entry.tenant).ok().and_then(|name| state.tenants.get(&name));
        // A tenant that is younger than the revision is another one.
        let uid = tenant.map(|tenant| tenant.meta.uid).filter(|uid| uid.revision <= row.revision);
        entry.tenant_uid = uid.map(|uid| uid.to_string()).unwrap_or_default();
    }
    entries
}

/// A transfer has moved data even if it changes no row, as the export of a volume in use does.
fn ends_transfer(command: &Command) -> bool {
    let Command::Volume(command) = command else { return false };
    matches!(
        **command,
        VolumeCommand::Exported(..)
            | VolumeCommand::Imported(_)
            | VolumeCommand::ImportedArchive(..)
    )
}

type Changes<'a> = BTreeMap<&'a Key, &'a RowChange>;

/// Adds what only the result of a command tells; `None` if it needs no record.
fn completed(
    entry: Entry,
    command: &Command,
    row: &JournalRow,
    changes: &Changes<'_>,
) -> Option<Entry> {
    let key = api::resource::parse("resource", &entry.resource).ok();
    let change = key.as_ref().and_then(|key| changes.get(key).copied());
    let before = change.and_then(|change| change.before.as_ref());
    let entry = entry.with_flag("created", change.is_some() && before.is_none());
    Some(match (command, before) {
        (Command::CreateToken { .. } | Command::RevokeToken { .. }, _) => return None,
        (Command::UseToken { host, .. }, Some(Row::Token(token))) => {
            enrolled(token, host.as_ref(), row.revision)?
        }
        (Command::ApplyHost { tenant, draft, .. }, _) if matches!(row.caller, Caller::Node(_)) => {
            Entry::new("host.register", &entry.resource)
                .by(Caller::Agent { tenant: tenant.clone(), host: draft.name.clone() })
        }
        (Command::ApplyDeployment { spec, .. }, Some(Row::Deployment(old)))
            if (&old.spec.package, &old.spec.version) != (&spec.package, &spec.version) =>
        {
            entry.with("previous", format!("{}@{}", old.spec.package, old.spec.version))
        }
        (Command::BindRole { .. } | Command::BindPeople(_), Some(Row::Binding(old)))
        | (Command::UnbindRole { .. }, Some(Row::Binding(old))) => {
            entry.with_all("previous", old.roles()).with_all("previous_limit", old.limit.iter())
        }
        (Command::ApplyObject { spec, .. }, _) if spec.kind() == ObjectKind::Secret => {
            let after = change.and_then(|change| change.after.as_ref());
            with_keys(entry, values_of(before), values_of(after))
        }
        (Command::PutContent { .. }, _) => pushed(entry, &row.changes)?,
        (Command::ForwardPort(_), _) => row.events.iter().find_map(|event| {
            let Event::PortForwarded { host, to, .. } = event else { return None };
            Some(entry.clone().with("host", host).with("to", to))
        })?,
        _ => entry,
    })
}

type Values<'a> = Option<&'a BTreeMap<String, SealedValue>>;

fn values_of(row: Option<&Row>) -> Values<'_> {
    let Some(Row::Object(object)) = row else { return None };
    let ObjectSpec::Secret(secret) = &object.spec else { return None };
    Some(&secret.values)
}

/// Names the keys of a secret that got another value, and those that are gone.
fn with_keys(entry: Entry, before: Values<'_>, after: Values<'_>) -> Entry {
    let set = after.into_iter().flatten().filter(|(key, value)| {
        before.and_then(|values| values.get(*key)).is_none_or(|old| old.digest != value.digest)
    });
    let removed = before.into_iter().flatten().map(|(key, _)| key);
    let removed = removed.filter(|key| after.is_none_or(|values| !values.contains_key(*key)));
    entry.with_all("keys", set.map(|(key, _)| key)).with_all("removed_keys", removed)
}

/// A push is a new manifest or a tag that has moved. Layers and repeated pushes are left out.
fn pushed(entry: Entry, changes: &[RowChange]) -> Option<Entry> {
    let (mut tags, mut manifest) = (Vec::new(), None);
    for change in changes {
        let (Key::Content(_, _, name), Some(Row::Content(new))) = (&change.key, &change.after)
        else {
            continue;
        };
        if matches!(&change.before, Some(Row::Content(old)) if old.value == new.value) {
            continue;
        }
        match (name, &new.value) {
            (ContentName::Tag(tag), ContentValue::Tag(digest)) => {
                tags.push(tag);
                manifest = Some(digest);
            }
            (ContentName::Manifest(digest), _) => manifest = Some(digest),
            _ => {}
        }
    }
    Some(entry.with("digest", manifest?).with_all("tags", tags))
}

/// The record of a join, in the name of the party that has joined.
fn enrolled(token: &Token, host: Option<&Name>, revision: Revision) -> Option<Entry> {
    let entry = match (&token.kind, host) {
        (TokenKind::Agent { tenant, .. }, Some(host)) => {
            Entry::new("host.enrol", format!("tenants/{tenant}/hosts/{host}"))
                .by(Caller::Agent { tenant: tenant.clone(), host: host.clone() })
        }
        (TokenKind::Operator { name }, _) => {
            Entry::new("operator.enrol", "").by(Caller::Operator(name.clone()))
        }
        (TokenKind::Node, _) => Entry::new("node.enrol", format!("nodes/{revision}"))
            .by(Caller::Node(model::NodeId(revision.0))),
        _ => return None,
    };
    Some(entry.with("token", &token.meta.name))
}

/// The record of a token or sign-in that begins or ends, also as the effect of another command.
fn of_token(change: &RowChange, row: &JournalRow) -> Option<Entry> {
    let (token, begins) = match (&change.before, &change.after) {
        (Some(Row::Token(old)), Some(Row::Token(new))) if old.meta.uid == new.meta.uid => {
            return None;
        }
        (_, Some(Row::Token(token))) => (token, true),
        (Some(Row::Token(token)), _) => (token, false),
        _ => return None,
    };
    let id = &token.meta.name;
    if matches!(row.command.unwrapped(), Command::UseToken { id: used, .. } if used == id) {
        return None;
    }
    let (kind, holder) = kind_and_holder(id, &token.kind);
    let has_expired = !begins && token.expires_at <= row.time;
    let action = match (kind, token.kind.is_sign_in(), begins) {
        ("link", _, true) => "signin.link",
        ("approval", _, true) => "signin.approve",
        // These end when they become a sign-in.
        ("link" | "approval", _, false) => return None,
        (_, true, true) => "signin.begin",
        (_, true, false) if has_expired => "signin.expire",
        (_, true, false) => "signin.end",
        (_, false, true) => "token.create",
        (_, false, false) if has_expired => "token.expire",
        (_, false, false) => "token.revoke",
    };
    let author = match (&row.caller, &holder) {
        _ if has_expired => &Caller::System,
        (Caller::System, Some(holder)) if begins => holder,
        (caller, _) => caller,
    };
    let mut entry = Entry::new(action, format!("tokens/{id}"))
        .by(author)
        .with("kind", kind)
        .with_all("holder", &holder)
        .with_all("subject", token.kind.as_person().map(|sign_in| &sign_in.person.subject))
        .with_all("parent", token.kind.parent())
        .with_all("uses", Some(token.uses_left).filter(|uses| begins && *uses > 1))
        .with_time("expires_at", token.expires_at);
    if let TokenKind::Agent { tenant, .. } = &token.kind {
        entry.tenant = tenant.to_string();
    }
    Some(entry)
}

fn kind_and_holder(id: &Name, kind: &TokenKind) -> (&'static str, Option<Caller>) {
    let operator = |name: &Name| Some(Caller::Operator(name.clone()));
    match kind {
        TokenKind::Node => ("node", None),
        TokenKind::Agent { .. } => ("agent", None),
        TokenKind::Operator { name } => ("operator", operator(name)),
        TokenKind::Api { name } => ("api", operator(name)),
        TokenKind::SignIn(own) => (if own.link { "link" } else { "browser" }, operator(&own.name)),
        TokenKind::Person(own) => {
            let word = match own.used_by {
                PersonUse::Link => "link",
                PersonUse::Browser => "browser",
                PersonUse::Approval => "approval",
                PersonUse::Cli => "cli",
                PersonUse::Ci => "ci",
            };
            let (provider, name) = (own.person.provider.clone(), own.person.name.clone());
            (word, Some(Caller::Person { sign_in: id.clone(), provider, name }))
        }
    }
}
