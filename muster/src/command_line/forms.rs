//! The grammar that all commands share. Each rule rewrites a line into the form that the command itself defines.

use super::words::{Value, Words, text};
use clap::{Arg, Command};
use cli::kind_named;
use std::ffi::OsString;

/// The commands whose `list` is another command.
pub(super) const LISTS: [(&str, [&str; 2]); 9] = [
    ("region", ["get", "regions"]),
    ("site", ["get", "sites"]),
    ("registry", ["get", "registries"]),
    ("database", ["get", "databases"]),
    ("route", ["get", "routes"]),
    ("notifier", ["get", "notifiers"]),
    ("rollout", ["get", "deployments"]),
    ("kubernetes", ["kubernetes", "versions"]),
    ("control", ["control", "members"]),
];

/// The verbs that take a kind and a name as two words.
const VERBS_WITH_KIND: [&str; 6] = ["get", "describe", "delete", "diff", "retry", "top"];

/// The flags that name a resource, with its kind.
const NAMING_FLAGS: [(&str, &str); 13] = [
    ("tenant", "tenant"),
    ("deployment", "deployment"),
    ("cluster", "cluster"),
    ("host", "host"),
    ("with", "host"),
    ("site", "site"),
    ("region", "region"),
    ("parent", "region"),
    ("window", "window"),
    ("product", "product"),
    ("validator", "validator"),
    ("provider", "provider"),
    ("source", "gitsource"),
];

/// The kinds that belong to a deployment, and whose names begin with its name.
const PARTS_OF_DEPLOYMENTS: [&str; 4] = ["volume", "backup", "endpoint", "migration"];

/// Shows the verbs of [`LISTS`] in the help and in completions.
pub(super) fn with_list_verbs(muster: Command) -> Command {
    LISTS.into_iter().fold(muster, |muster, (noun, [verb, kind])| {
        let list = Command::new("list")
            .about(format!("List them, like `muster {verb} {kind}`"))
            .after_help(format!("Examples:\n  muster {noun} list"));
        muster.mut_subcommand(noun, |command| command.subcommand(list))
    })
}

/// The likeliest reading of a line, and the others to try if that one is not valid.
pub(super) fn readings(
    root: &Command,
    mut words: Vec<OsString>,
) -> (Vec<OsString>, Vec<Vec<OsString>>) {
    drop_terminal_flags(root, &mut words);
    put_verb_first(root, &mut words);
    put_kind_before_label(root, &mut words);
    split_kind_and_name(root, &mut words);
    choose_reading_command(root, &mut words);
    let likeliest = with_duration(root, &words);
    let others = [
        likeliest.is_some().then(|| words.clone()),
        with_joined_kind(root, likeliest.as_ref().unwrap_or(&words)),
        with_separated_command(root, &words),
    ];
    let others = others.into_iter().flatten().map(|other| without_kinds(root, other)).collect();
    (without_kinds(root, likeliest.unwrap_or(words)), others)
}

/// `muster exec` passes input and a terminal on by itself, so it ignores Docker's flags for them.
fn drop_terminal_flags(root: &Command, words: &mut Vec<OsString>) {
    let is_flag = |word: &OsString| ["-i", "-it", "-ti"].iter().any(|flag| word == flag);
    let Some(at) = words.iter().position(is_flag) else { return };
    let before = &words[..at];
    let found = Words::scan(root, before);
    if found.path == ["exec"]
        && found.positionals.len() < 2
        && !before.iter().any(|word| word == "--")
    {
        words.remove(at);
    }
}

/// The line with `exec shop -- sh` for `exec shop sh`.
fn with_separated_command(root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let found = Words::scan(root, words);
    let at = found.positionals.get(1).filter(|_| found.path == ["exec"])?.at;
    let is_separated = words.iter().any(|word| word == "--");
    (!is_separated).then(|| [&words[..at], &["--".into()], &words[at..]].concat())
}

/// Turns `site list` into `get site`, and `job describe NAME` into `describe job NAME`.
fn put_verb_first(root: &Command, words: &mut [OsString]) {
    let [first, second, ..] = Words::scan(root, words).plain[..] else { return };
    let (noun, typed) = (text(words, first), text(words, second));
    let (command, verb) = (root.find_subcommand(noun), if typed == "ls" { "list" } else { typed });
    // In `deploy list`, the second word is an image.
    if command.is_some_and(|command| command.get_positionals().next().is_some()) {
        return;
    }
    let other_list = LISTS.iter().find(|(own, _)| *own == noun && verb == "list");
    let pair = match (other_list, verb) {
        (Some((_, pair)), _) => *pair,
        _ if command.is_some_and(|command| command.find_subcommand(verb).is_some()) => [noun, verb],
        _ if kind_named(noun).is_none() => return,
        (None, "list") => ["get", noun],
        (None, "get" | "describe" | "delete") => [verb, noun],
        (None, _) => return,
    };
    [words[first], words[second]] = pair.map(OsString::from);
}

/// Turns `label cluster north` and `label cluster/north` into `cluster label north`.
fn put_kind_before_label(root: &Command, words: &mut Vec<OsString>) {
    let [first, second, ..] = Words::scan(root, words).plain[..] else { return };
    let typed = text(words, second);
    let kind = kind_named(typed.split('/').next().unwrap_or_default());
    let has_labels = |kind: &&str| {
        root.find_subcommand(kind).is_some_and(|own| own.find_subcommand("label").is_some())
    };
    if let Some(kind) = kind.filter(|_| words[first] == "label").filter(has_labels) {
        if !typed.contains('/') {
            words.remove(second);
        }
        words.insert(first, kind.into());
    }
}

/// Turns `get deployment/shop` into `get deployment shop`. It also reads the full names of `-o name`.
fn split_kind_and_name(root: &Command, words: &mut Vec<OsString>) {
    let found = Words::scan(root, words);
    let ([verb], [value, ..]) = (&found.path[..], &found.positionals[..]) else { return };
    let typed = text(words, value.at).to_owned();
    let tenant = typed.strip_prefix("tenants/").and_then(|rest| Some(rest.split_once('/')?.0));
    let is_tenant = |own: &&Value<'_>| own.argument.and_then(Arg::get_long) == Some("tenant");
    let given = found.values.iter().rfind(is_tenant).map(|own| &text(words, own.at)[own.offset..]);
    // The name must not stand for a resource of the other tenant.
    let is_contradicted = tenant.zip(given).is_some_and(|(own, given)| own != given);
    let short = if tenant.is_some() { cli::short_name(&typed) } else { typed.clone() };
    let Some((word, name)) = short.split_once('/') else { return };
    let Some(kind) = kind_named(word).filter(|kind| *kind != "tenant" || !name.contains('/'))
    else {
        return;
    };
    if VERBS_WITH_KIND.contains(verb) && !is_contradicted {
        let flag = tenant.filter(|_| given.is_none()).map(|tenant| format!("--tenant={tenant}"));
        let parts = [kind.to_owned(), name.to_owned()].into_iter().chain(flag);
        words.splice(value.at..=value.at, parts.map(OsString::from));
    }
}

/// Sends `get` and `describe` to the command that shows the kind, where that is another one.
fn choose_reading_command(root: &Command, words: &mut [OsString]) {
    let found = Words::scan(root, words);
    let (&[verb @ ("get" | "describe")], &[first, second, ref rest @ ..]) =
        (&found.path[..], &found.plain[..])
    else {
        return;
    };
    let has_version = rest.first().is_some_and(|name| text(words, *name).contains('@'));
    let pair = match kind_named(text(words, second)) {
        Some("release") if has_version || verb == "describe" => ["release", "show"],
        Some("release") => ["release", "list"],
        Some(kind) if cli::LISTED_KINDS.iter().any(|own| own[0] == kind) => ["get", kind],
        _ => return,
    };
    [words[first], words[second]] = pair.map(OsString::from);
}

/// The line with `--wait=2m` for `--wait 2m`.
fn with_duration(root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let found = Words::scan(root, words);
    let (at, next) = found.bare_wait.map(|at| (at, text(words, at + 1)))?;
    let argument =
        found.positionals.iter().find(|own| own.at == at + 1).and_then(|own| own.argument);
    // The line is valid without these arguments too, and would then act on other hosts or another commit.
    let is_name = match argument.map(|own| own.get_id().as_str()) {
        Some("hosts") => next.ends_with('d') || api::duration::parse(next).is_err(),
        Some("commit") => next.len() >= 7,
        _ => false,
    };
    (api::duration::span(next).is_ok() && !is_name).then(|| joined(words, at, '='))
}

/// The line with `rollback deployment/shop` for `rollback deployment shop`.
fn with_joined_kind(root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let found = Words::scan(root, words);
    let [kind, name, ..] = &found.positionals[..] else { return None };
    let takes_job = matches!(found.path[..], ["logs" | "exec" | "restart"]);
    let own = kind_named(text(words, kind.at))?;
    let is_expected = kind_of(&found.path, kind.argument?, "") == Some(own)
        || takes_job && matches!(own, "deployment" | "job");
    (is_expected && name.at == kind.at + 1).then(|| joined(words, kind.at, '/'))
}

fn joined(words: &[OsString], at: usize, separator: char) -> Vec<OsString> {
    let both = format!("{}{separator}{}", text(words, at), text(words, at + 1));
    [&words[..at], &[both.into()], &words[at + 2..]].concat()
}

/// Removes the kind before each name, if it is the kind that its argument takes.
fn without_kinds(root: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let found = Words::scan(root, &words);
    let first = found.positionals.first().and_then(|own| kind_named(text(&words, own.at)));
    let subject = found.path.first().copied().filter(|verb| !VERBS_WITH_KIND.contains(verb));
    // In `deploy/north`, the name of a backup, the first word is the name of a deployment.
    let has_parts = subject.or(first).is_some_and(|kind| PARTS_OF_DEPLOYMENTS.contains(&kind));
    for value in found.positionals.iter().chain(&found.values) {
        let Some((flag, typed)) = text(&words, value.at).split_at_checked(value.offset) else {
            continue;
        };
        let expected =
            value.argument.and_then(|own| kind_of(&found.path, own, first.unwrap_or_default()));
        let Some(((word, name), kind)) = typed.split_once('/').zip(expected) else { continue };
        let is_kind = word == kind || !has_parts && kind_named(word) == Some(kind);
        let parts = if kind == "job" { 4 } else { 1 };
        if is_kind && !name.is_empty() && name.split('/').count() == parts {
            words[value.at] = format!("{flag}{name}").into();
        }
    }
    words
}

/// The kind of resource that an argument names. `first` is the kind in the command's first argument.
pub(super) fn kind_of(path: &[&str], argument: &Arg, first: &str) -> Option<&'static str> {
    if let Some(long) = argument.get_long() {
        return NAMING_FLAGS.iter().find(|(flag, _)| *flag == long).map(|(_, kind)| *kind);
    }
    let word = match (path, argument.get_value_names()?.first()?.as_str()) {
        (["cluster", "add-host" | "remove-host"], "HOST")
        | (["cordon" | "uncordon" | "drain"], "NAME") => "host",
        (["agent", _], own @ "JOB")
        | (_, own @ ("HOSTS" | "DEPLOYMENT" | "PRODUCT" | "TENANT" | "PACKAGE" | "NODE")) => own,
        (_, "PRODUCT@VERSION") => "release",
        (["backup", "retire"], _) => "cluster",
        (["token", _], "ID") => "token",
        (["role", _], "OPERATOR") => "role",
        (["image", _], "NAME") => return None,
        (["rollback" | "restart" | "stop" | "start" | "scale"] | ["rollout", _], "NAME") => {
            "deployment"
        }
        (["retry" | "top", kind] | [kind, _], "NAME") => kind,
        ([verb], "NAME") if VERBS_WITH_KIND.contains(verb) => first,
        _ => return None,
    };
    kind_named(word)
        .map(|kind| if PARTS_OF_DEPLOYMENTS.contains(&kind) { "deployment" } else { kind })
}
