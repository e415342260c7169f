//! Every code that a user can see has a paragraph with a remedy.

use crate::tree::{root, sources};
use std::{collections::BTreeSet, fs};

#[test]
fn every_rejection_code_is_documented() {
    let page = fs::read_to_string(root().join("docs/rejections.md")).unwrap();
    let codes = model::rejection::CODES;
    assert!(codes.len() >= 25);
    for code in codes.iter().chain(api::reason::REASONS) {
        assert!(page.contains(&format!("### {code}\n")), "docs/rejections.md lacks {code}");
    }
}

/// Files that set reasons of jobs: each literal of capital letters behind `=> "` or `= "` is one.
const GIVE_REASONS: &[&str] = &[
    "agent/src/driver.rs",
    "agent/src/reconcile/failure.rs",
    "agent/src/reconcile/report.rs",
    "agent/src/executor.rs",
    "model/src/state/deadlines.rs",
    "model/src/evolve/job.rs",
];

#[test]
fn every_reason_of_a_job_is_documented_and_no_other() {
    let page = fs::read_to_string(root().join("docs/job-reasons.md")).unwrap();
    let documented: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let known: Vec<_> = api::job_reason::ALL.iter().map(|(code, _)| *code).collect();
    assert_eq!(documented, known, "docs/job-reasons.md and api::job_reason");
    let mut given = BTreeSet::new();
    for file in GIVE_REASONS {
        let text = fs::read_to_string(root().join(file)).unwrap();
        for line in text.lines().filter(|line| {
            ["=> \"", "= \"", "reason: \"", "= [(\""].iter().any(|pattern| line.contains(pattern))
        }) {
            let word = line.split('"').nth(1).unwrap();
            if word.len() > 2 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_') {
                given.insert(word.to_owned());
            }
        }
    }
    given.extend([model::HeldUpdate::REASON, model::LOOPBACK, model::NO_ANSWER].map(str::to_owned));
    given.extend([model::DEFERRED, model::DEFER_EXPIRED].map(str::to_owned));
    given.extend([model::UNSTABLE, model::REGRESSION, model::ADDRESS].map(str::to_owned));
    given.extend(model::CHART_FLAWS.map(str::to_owned));
    assert!(given.len() >= 15, "the walk must find the reasons: {given:?}");
    for code in &given {
        assert!(known.contains(&code.as_str()), "docs/job-reasons.md lacks {code}");
    }
    for code in known {
        assert!(given.contains(code), "{code} is documented, but no code sets it");
    }
}

/// Crates that set reasons without a cluster: behind an exit code, or by `reason = `.
const LOCAL_CRATES: &[&str] = &["cli/src/", "muster/src/"];

/// Files in which every word in capitals is such a reason.
const LOCAL_REASONS: &[&str] =
    &["muster/src/errors.rs", "node/src/recovery/recover.rs", "node/src/serve/error.rs"];

#[test]
fn every_local_error_reason_is_documented_and_no_other() {
    let page = fs::read_to_string(root().join("docs/exit-codes.md")).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` |"));
    let documented: BTreeSet<_> = rows.map(|(code, _)| code.to_owned()).collect();
    let is_reason =
        |word: &&str| word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let product = |text: String| text.split("#[cfg(test)]").next().unwrap().to_owned();
    let mut given = BTreeSet::from(["USAGE".to_owned()]);
    let is_local = |path: &str| {
        LOCAL_CRATES.iter().any(|krate| path.starts_with(krate)) && !path.ends_with("tests.rs")
    };
    for (_, text) in sources().into_iter().filter(|(path, _)| is_local(path)) {
        let text = product(text).split_whitespace().collect::<Vec<_>>().join(" ");
        let behind = text.split("exit::").skip(1).filter_map(|rest| rest.split_once(", \""));
        let behind = behind.filter(|(code, _)| is_reason(code)).map(|(_, rest)| rest);
        let set = text.split(".reason = \"").skip(1);
        let words = behind.chain(set).filter_map(|rest| rest.split('"').next());
        given.extend(words.filter(is_reason).map(str::to_owned));
    }
    for file in LOCAL_REASONS {
        let text = product(fs::read_to_string(root().join(file)).unwrap());
        given.extend(text.split('"').filter(is_reason).map(str::to_owned));
    }
    assert!(given.len() > 25, "the walk must find the reasons: {given:?}");
    assert_eq!(documented, given, "docs/exit-codes.md lists exactly the reasons in the code");
}
