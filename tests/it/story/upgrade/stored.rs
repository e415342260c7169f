//! The folders and the backup that earlier releases stored open in the current program, whole.

use super::super::Steps;
use crate::BINARY;
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};
use tests::{CommandOutput, Faults, Process, until};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures");
/// Noon of 2026-12-28, when the certificates and tokens of all stored data were valid. The stored
/// output names the next opening of a window, which is in the following night.
const THEN_S: u64 = 1_798_459_200;
/// Fields that change when a cluster runs without its agents: times, contact and status. A restored
/// cluster gives every agent its orders again.
const CHANGING: [&str; 12] = [
    "contact",
    "due_at",
    "health",
    "order",
    "progress_since",
    "revision",
    "since",
    "state",
    "status",
    "trouble",
    "updated_at",
    "counts",
];

/// Paths at which `got` differs from `want`; fields that only `got` has are new, and fine.
fn differences(want: &Value, got: &Value, path: &str, found: &mut Vec<String>) {
    match (want, got) {
        (Value::Object(fields), Value::Object(_)) => {
            for (name, value) in
                fields.iter().filter(|(name, _)| !CHANGING.contains(&name.as_str()))
            {
                differences(value, &got[name], &format!("{path}.{name}"), found);
            }
        }
        (Value::Array(want), Value::Array(got)) if want.len() == got.len() => {
            for (number, (want, got)) in want.iter().zip(got).enumerate() {
                differences(want, got, &format!("{path}[{number}]"), found);
            }
        }
        _ if want == got => {}
        // Only an agent knows the size of a volume.
        _ if path.starts_with("volumes") && path.ends_with(".size_bytes") => {}
        _ => found.push(format!("{path}: {want} became {got}")),
    }
}

/// The CLI, with the first operator's identity of the old cluster.
fn ask(place: &Path, faults: &Faults, server: &str, words: &[&str]) -> CommandOutput {
    let mut cli = Command::new(BINARY);
    cli.env("MUSTER_IDENTITY", place.join("dev/node-1/admin")).env("MUSTER_SERVER", server);
    cli.env("XDG_CONFIG_HOME", place).envs(faults.env(0, None)).args(["-t", "dev"]).args(words);
    CommandOutput::of(&cli.output().unwrap())
}

/// Every field of the stored output has the same value in what `server` answers.
fn compare_all(commit: &str, place: &Path, faults: &Faults, server: &str) {
    until("the old data is served", 60, || ask(place, faults, server, &["get", "hosts"]).code == 0);
    for file in fs::read_dir(format!("{FIXTURES}/{commit}/want")).unwrap() {
        let file = file.unwrap().path();
        let kind = file.file_stem().unwrap().to_str().unwrap();
        let want: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        let words: &[&str] = match kind {
            "release" => &["release", "show", "till@1.0", "-o", "json"],
            "statement" => &["release", "statement", "till@1.0"],
            kind => &["get", kind, "-o", "json"],
        };
        let got = ask(place, faults, server, words).json();
        let mut found = Vec::new();
        differences(&want, &got, kind, &mut found);
        assert_eq!(found, Vec::<String>::new());
    }
}

fn serve(place: &Path, faults: &Faults, node: &str, flags: &[&str]) -> Process {
    let mut serve = Command::new(BINARY);
    serve.envs(faults.env(0, None)).args(["serve", "--data"]).arg(place.join(node)).args(flags);
    Process::start(node, &mut serve, &place.join(format!("{}.said", node.replace('/', "-"))))
}

/// The secret is decrypted, and the token is accepted.
fn use_secret_and_token(commit: &str, place: &Path, faults: &Faults, server: &str) {
    let value = place.join("password");
    fs::write(&value, "s3same").unwrap();
    let words = ["secret", "set", "db", "--from-file", &format!("password={}", value.display())];
    let same = ask(place, faults, server, &words).ok();
    assert!(same.contains("unchanged"), "{same}");

    let token = fs::read_to_string(format!("{FIXTURES}/{commit}/api-token")).unwrap();
    let web = fs::read_to_string(place.join("dev/node-1.web")).unwrap();
    let mut curl = Command::new("curl");
    curl.envs(faults.env(0, None)).args(["-fsS", "--oauth2-bearer", token.trim(), "--cacert"]);
    curl.arg(place.join("dev/node-1/admin/ca.pem"))
        .arg(format!("https://{web}/v1/tenants/dev/deployments/shop"));
    assert_eq!(CommandOutput::of(&curl.output().unwrap()).json()["spec"]["package"], "shop");
}

/// An agent starts on its old folder, and the job with the data folder `job` continues its count.
fn continue_job(place: &Path, faults: &Faults, job: &str) {
    let count = place.join("dev/edge-1/data/dev").join(job).join("count");
    let number = || fs::read_to_string(&count).unwrap().trim().parse::<u64>().unwrap_or(0);
    let counted = number();
    let mut agent = Command::new(BINARY);
    agent.envs(faults.env(0, None)).args(["agent", "run", "--data"]).arg(place.join("dev/edge-1"));
    let agent = Process::start("edge-1", &mut agent, &place.join("edge-1.said"));
    let _jobs = StopJobs(place.join("dev/edge-1"), Some(agent));
    until("an old job continues its count", 90, || number() > counted);
}

/// Stops an agent, and then the jobs in its folder.
struct StopJobs(std::path::PathBuf, Option<Process>);

impl Drop for StopJobs {
    fn drop(&mut self) {
        drop(self.1.take());
        for (job, _) in agent::host::local::guard_pids(&self.0).unwrap_or_default() {
            drop(agent::host::local::stop(&self.0, &job));
        }
    }
}

#[test]
fn opens_the_folders_and_the_backup_of_7a9f804() {
    open("7a9f804", Steps::begin("data of 7a9f804"), |_, _, _, _| {});
}

#[test]
fn opens_the_folders_and_the_backup_of_0f76ee7() {
    if !prerequisites::require_programs(&["curl"]) {
        return;
    }
    open("0f76ee7", Steps::begin("data of 0f76ee7"), |place, faults, server, steps| {
        use_secret_and_token("0f76ee7", place, faults, server);
        let volume = place.join("dev/edge-1/data/dev/shop/edge/web/2@70-2/volumes/data/seen");
        let kept = fs::read(&volume).unwrap();
        continue_job(place, faults, "ticker-exec/edge/ticker-exec/1@37-1");
        assert_eq!(fs::read(&volume).unwrap(), kept);
        steps.done("the secret, the API token and an agent's folder with a volume work");
    });
}

#[test]
fn opens_the_folders_and_the_backup_of_4beb903() {
    if !prerequisites::require_programs(&["curl"]) {
        return;
    }
    open("4beb903", Steps::begin("data of 4beb903"), |place, faults, server, steps| {
        use_secret_and_token("4beb903", place, faults, server);
        continue_job(place, faults, "ticker-exec/edge/ticker-exec/1@31-1");
        steps.done("the secret, the API token and an agent's folder work");
    });
}

/// Opens the data of a commit, and calls `more` while its control nodes run.
fn open(commit: &str, mut steps: Steps, more: impl FnOnce(&Path, &Faults, &str, &mut Steps)) {
    let Some(faults) = Faults::build(1) else { return };
    #[expect(clippy::disallowed_methods, reason = "the test sets the clock")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    faults.set_clock(0, (THEN_S as i64 - now.as_secs() as i64) * 1_000);
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{FIXTURES}/{commit}/nodes.tar.gz")).arg("-C").arg(place);
    assert!(tar.status().unwrap().success());
    // A node that loses its store or its newest snapshot depends on the replay of its old log.
    let mut inspect = Command::new(BINARY);
    inspect.args(["storage", "inspect", "-o", "json"]).arg(place.join("dev/node-1"));
    let report = CommandOutput::of(&inspect.env("XDG_CONFIG_HOME", place).output().unwrap()).json();
    assert_eq!(report["store"]["format"], 1, "{report:#}");
    assert_eq!(report["store"]["agrees_with_log"], true, "{report:#}");
    let nodes: Vec<_> =
        (1..=3).map(|node| serve(place, &faults, &format!("dev/node-{node}"), &[])).collect();
    let server = fs::read_to_string(place.join("dev/node-1.client")).unwrap();
    compare_all(commit, place, &faults, &server);
    steps.done("three control nodes open their old folders, and every field has its value");
    more(place, &faults, &server, &mut steps);
    drop(nodes);

    let (backup, authority) = (
        format!("{FIXTURES}/{commit}/state.backup"),
        place.join("dev/node-1/identity").display().to_string(),
    );
    let flags = ["--restore", &backup, "--authority", &authority];
    let any = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    let _restored = serve(place, &faults, "restored", &[&flags[..], &any[..]].concat());
    let addresses = || fs::read_to_string(place.join("restored/addr.json")).unwrap_or_default();
    until("the restored node serves", 60, || addresses().contains("client"));
    let addresses: Value = serde_json::from_str(&addresses()).unwrap();
    compare_all(commit, place, &faults, addresses["client"].as_str().unwrap());
    steps.done("a new cluster begins from the old backup, and every field has its value");
}

/// Each setting with its section and value, but for the data folder.
fn settings(text: &str) -> BTreeSet<String> {
    let mut section = "";
    let mut all = BTreeSet::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("data = ")) {
        if line.starts_with('[') {
            section = line;
        } else {
            all.insert(format!("{section} {line}"));
        }
    }
    all
}

#[test]
fn accepts_every_setting_of_the_first_release() {
    let place = tempfile::tempdir().unwrap();
    let data = place.path().join("data").display().to_string();
    for (verb, file) in [(&["serve"][..], "serve.toml"), (&["agent", "run"][..], "agent.toml")] {
        let file = format!("{FIXTURES}/7a9f804/{file}");
        let mut program = Command::new(BINARY);
        program.args(verb).args(["--data", &data, "--config", &file, "--print-config"]);
        let answer = CommandOutput::of(&program.output().unwrap());
        let (was, is) = (settings(&fs::read_to_string(&file).unwrap()), settings(&answer.ok()));
        assert_eq!(was.difference(&is).collect::<Vec<_>>(), Vec::<&String>::new(), "{file}");
    }
}
