//! Reads the words for kinds that people type.

use super::{ResourceKind, kinds};
use manifest::suggest;

/// The words of the kinds that have no manifest and a listing of their own, singular first.
pub const LISTED_KINDS: [&[&str]; 8] = [
    &["volume", "volumes", "vol"],
    &["backup", "backups"],
    &["rehearsal", "rehearsals"],
    &["release", "releases"],
    &["migration", "migrations"],
    &["event", "events", "ev"],
    &["endpoint", "endpoints", "ep"],
    &["alert", "alerts"],
];

/// Kinds of Kubernetes, Docker and Nomad, with the nearest kind of muster.
const FOREIGN_KINDS: [(&[&str], &str); 7] = [
    (&["pod", "po", "container", "alloc", "allocation", "replica"], "job"),
    (&["all", "app", "application", "statefulset", "daemonset", "rollout"], "deployment"),
    (&["namespace", "ns"], "tenant"),
    (&["service", "svc"], "endpoint"),
    (&["ingress", "ingresses"], "route"),
    (&["cronjob", "schedule"], "task"),
    (&["pv", "pvc"], "volume"),
];

fn all_words() -> impl Iterator<Item = &'static [&'static str]> {
    kinds().map(|(_, words)| words).chain(LISTED_KINDS)
}

/// The usual word for a kind that is written in any of its forms, also as in a manifest.
pub fn kind_named(word: &str) -> Option<&'static str> {
    let is_named = |words: &&[&str]| words.iter().any(|own| own.eq_ignore_ascii_case(word));
    all_words().find(is_named).map(|words| words[0])
}

impl std::str::FromStr for ResourceKind {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let Some(named) = kind_named(word) else { return Err(unknown(word)) };
        let found = kinds().find(|(_, words)| words[0] == named).map(|(kind, _)| kind);
        found.ok_or_else(|| {
            format!("this command does not apply to {named}s; `muster get {named}s` lists them")
        })
    }
}

fn unknown(word: &str) -> String {
    if word.starts_with("tenants/") {
        return "this is not the name of a resource in the tenant of --tenant".to_owned();
    }
    let typed = word.split('/').next().unwrap_or_default();
    let is_foreign =
        |words: &[&str]| words.contains(&typed) || words.contains(&typed.trim_end_matches('s'));
    let foreign = FOREIGN_KINDS.iter().find(|(words, _)| is_foreign(words)).map(|(_, kind)| *kind);
    let near = || suggest::nearest(typed, all_words().flat_map(|words| words.iter().copied()));
    match foreign.or_else(near) {
        Some(kind) => format!("unknown kind {typed:?}; did you mean {kind}?"),
        None => {
            let all: Vec<_> = all_words().map(|words| words[0]).collect();
            format!("unknown kind {typed:?}; the kinds are {}", all.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_kind_gets_the_nearest_one() {
        for (word, remedy) in [
            ("pods", "did you mean job?"),
            ("ns/acme", "did you mean tenant?"),
            ("deploymnts", "did you mean deployments?"),
            ("xyzzy", "the kinds are tenant, host"),
            ("alerts", "`muster get alerts`"),
        ] {
            let error = word.parse::<ResourceKind>().unwrap_err();
            assert!(error.contains(remedy), "{error}");
        }
    }
}
