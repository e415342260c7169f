//! The folders and the backup that earlier releases stored open in the current program, whole.

use super::super::Steps;
use crate::BINARY;
use serde_json::Value;
use std::{
    fs,
    path::Path,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};
use tests::{CommandOutput, FIXTURE_PORT, Faults, Process, until};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures");
/// Noon of 2026-12-28, when the certificates and tokens of the first three releases were valid. The stored
/// output names the next opening of a window, which is in the following night.
const THEN_S: u64 = 1_798_459_200;
/// Fields that change when a cluster runs without its agents: times, contact and status. A restored
/// cluster gives every agent its orders again.
const CHANGING: [&str; 13] = [
    "contact",
    "due_at",
    "health",
    "health_text",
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

/// The data that a release stored.
struct Fixture {
    commit: &'static str,
    /// A time at which its certificates and tokens were valid.
    valid_at_s: u64,
    store_format: u64,
    /// The paths in the stored output that were written after the backup.
    after_backup: &'static [&'static str],
}

impl Fixture {
    /// The data of a release before 0.15.0.
    fn early(commit: &'static str) -> Self {
        Self { commit, valid_at_s: THEN_S, store_format: 1, after_backup: &[] }
    }

    fn released(commit: &'static str, valid_at_s: u64) -> Self {
        Self { commit, valid_at_s, store_format: 2, after_backup: &[] }
    }
}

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
        // The agents of all but the last release are outdated now.
        _ if got.as_str().is_some_and(|text| text.ends_with("its agent is outdated")) => {}
        // Only an agent knows the size of a volume.
        _ if path.starts_with("volumes") && path.ends_with(".size_bytes") => {}
        // Only `muster dev` permits the notifier's address on loopback.
        _ if path.starts_with("notifiers") && path.ends_with(".problem") => {}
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

/// Every field of the stored output has the same value in what `server` answers, except those at the paths `lacking`.
fn compare_all(commit: &str, place: &Path, faults: &Faults, server: &str, lacking: &[&str]) {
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
        found.retain(|difference| !lacking.iter().any(|path| difference.starts_with(path)));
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
    let _jobs = start_agent(place, faults, "edge-1");
    until("an old job continues its count", 90, || number() > counted);
}

/// Each start of the stack's `db` adds its secret and its shipped file to a page in its volume, which `web` passes on.
fn continue_stack(place: &Path, faults: &Faults) {
    let _jobs = start_stack(place, faults, "edge-3");
    let mut curl = Command::new("curl");
    curl.args(["-sm", "5", &format!("http://127.0.0.1:{FIXTURE_PORT}/")]);
    let page = "s3same shipped-file\n".repeat(2);
    until("the stack serves its old line and a new one", 90, || {
        curl.output().unwrap().stdout.starts_with(page.as_bytes())
    });
}

/// A stack whose file `row` holds `later` in the volume, and `saved` in its backup. Each start adds a line to `starts`.
struct BackedUpStack {
    host: &'static str,
    repository_port: u16,
    backup: &'static str,
    start_line: &'static str,
    /// The lines in `starts` after the next start, and after the restore.
    starts: [usize; 2],
}

fn restore_stack(stack: &BackedUpStack, place: &Path, faults: &Faults, server: &str) -> bool {
    if !prerequisites::require_programs(&["busybox", "restic", "rclone"])
        || !prerequisites::require(nix::unistd::geteuid().is_root(), "run as root")
    {
        return false;
    }
    let mut rclone = Command::new("rclone");
    let addr = format!("--addr=127.0.0.1:{}", stack.repository_port);
    rclone.args(["--config=/dev/null", "serve", "restic", &addr, "repository"]);
    let _server = Process::start("rclone", rclone.current_dir(place), &place.join("rclone.said"));
    let _jobs = start_stack(place, faults, stack.host);
    let run = |words: &str| ask(place, faults, server, &words.split(' ').collect::<Vec<_>>());
    let read = || run("exec stack -- cat /data/row /data/starts").stdout;
    let [before, after] = stack.starts.map(|starts| stack.start_line.repeat(starts));
    until("the stack has its data", 90, || read().starts_with(&format!("later\n{before}")));
    run(&format!("volume restore stack/edge --backup {} --yes --wait=5m", stack.backup)).ok();
    until("it has the backup's data", 60, || read().starts_with(&format!("saved\n{after}")));
    true
}

/// Puts `busybox` back into the layers of the stack's agent, and starts that agent.
fn start_stack(place: &Path, faults: &Faults, host: &str) -> StopJobs {
    let mut copy = Command::new("sh");
    copy.args(["-c", "cp $(command -v busybox) layers/*/bin"])
        .current_dir(place.join("dev").join(host));
    assert!(copy.status().unwrap().success());
    start_agent(place, faults, host)
}

fn start_agent(place: &Path, faults: &Faults, host: &str) -> StopJobs {
    let folder = place.join("dev").join(host);
    let mut agent = Command::new(BINARY);
    agent.envs(faults.env(0, None)).args(["agent", "run", "--data"]).arg(&folder);
    StopJobs(folder, Some(Process::start(host, &mut agent, &place.join(format!("{host}.said")))))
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
    open(Fixture::early("7a9f804"), Steps::begin("data of 7a9f804"), |_, _, _, _| {});
}

#[test]
fn opens_the_folders_and_the_backup_of_0f76ee7() {
    if !prerequisites::require_programs(&["curl"]) {
        return;
    }
    open(
        Fixture::early("0f76ee7"),
        Steps::begin("data of 0f76ee7"),
        |place, faults, server, steps| {
            use_secret_and_token("0f76ee7", place, faults, server);
            let volume = place.join("dev/edge-1/data/dev/shop/edge/web/2@70-2/volumes/data/seen");
            let kept = fs::read(&volume).unwrap();
            continue_job(place, faults, "ticker-exec/edge/ticker-exec/1@37-1");
            assert_eq!(fs::read(&volume).unwrap(), kept);
            steps.done("the secret, the API token and an agent's folder with a volume work");
        },
    );
}

#[test]
fn opens_the_folders_and_the_backup_of_4beb903() {
    if !prerequisites::require_programs(&["curl"]) {
        return;
    }
    open(
        Fixture::early("4beb903"),
        Steps::begin("data of 4beb903"),
        |place, faults, server, steps| {
            use_secret_and_token("4beb903", place, faults, server);
            continue_job(place, faults, "ticker-exec/edge/ticker-exec/1@31-1");
            steps.done("the secret, the API token and an agent's folder work");
        },
    );
}

#[test]
fn opens_the_folders_and_the_backup_of_157b343() {
    let fixture = Fixture::released("157b343", THEN_S + 3 * 86_400);
    open(fixture, Steps::begin("data of 157b343"), |place, faults, _, steps| {
        if prerequisites::require_programs(&["curl", "busybox"])
            && prerequisites::require(nix::unistd::geteuid().is_root(), "run as root")
        {
            continue_stack(place, faults);
            steps.done("a Compose stack runs again with its network, volume, secret and file");
        }
    });
}

#[test]
fn opens_the_folders_and_the_backup_of_84a561e() {
    let fixture = Fixture::released("84a561e", 1_798_938_000);
    open(fixture, Steps::begin("data of 84a561e"), |place, faults, server, steps| {
        let stack = BackedUpStack {
            host: "edge-3",
            repository_port: 18_095,
            backup: "4ba3774a",
            start_line: "17 db://shop:s3same@db\n",
            starts: [3, 2],
        };
        if restore_stack(&stack, place, faults, server) {
            steps.done("a Compose stack runs again, and returns to the backup of its volume");
        }
    });
}

#[test]
fn opens_the_folders_and_the_backup_of_b048f038() {
    // The nodes were killed right after the write of this label.
    let after_backup = &["clusters.items[1].meta.labels.last:"];
    let fixture = Fixture { after_backup, ..Fixture::released("b048f038", 1_799_155_800) };
    open(fixture, Steps::begin("data of b048f038"), |place, faults, server, steps| {
        let stack = BackedUpStack {
            host: "edge-1",
            repository_port: 18_096,
            backup: "db6644ac",
            start_line: "1\n",
            starts: [4, 2],
        };
        if restore_stack(&stack, place, faults, server) {
            steps.done("a drained Compose stack runs again, and returns to its backup of format 2");
        }
        let page = ask(place, faults, server, &["get", "deployment", "page", "-o", "json"]).json();
        assert_eq!(page["rollout"]["awaits_approval"], true, "{page:#}");
        steps.done("the canary still waits for its promotion");
    });
}

fn unpack(commit: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{FIXTURES}/{commit}/nodes.tar.gz")).arg("-C").arg(folder.path());
    assert!(tar.status().unwrap().success());
    folder
}

/// Starts the three control nodes, and compares their answers. Returns them with the address of the first.
fn serve_all(commit: &str, place: &Path, faults: &Faults) -> (Vec<Process>, String) {
    let nodes =
        (1..=3).map(|node| serve(place, faults, &format!("dev/node-{node}"), &[])).collect();
    let server = fs::read_to_string(place.join("dev/node-1.client")).unwrap();
    compare_all(commit, place, faults, &server, &[]);
    (nodes, server)
}

/// Opens the data of a commit, and calls `more` while its control nodes run.
fn open(fixture: Fixture, mut steps: Steps, more: impl FnOnce(&Path, &Faults, &str, &mut Steps)) {
    let Fixture { commit, valid_at_s, store_format, after_backup } = fixture;
    let Some(faults) = Faults::build(1) else { return };
    #[expect(clippy::disallowed_methods, reason = "the test sets the clock")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    faults.set_clock(0, (valid_at_s as i64 - now.as_secs() as i64) * 1_000);
    let emptied = unpack(commit);
    for node in 1..=3 {
        fs::remove_dir_all(emptied.path().join(format!("dev/node-{node}/kv"))).unwrap();
    }
    drop(serve_all(commit, emptied.path(), &faults));
    steps.done("three control nodes without their stores replay their old logs");

    let folder = unpack(commit);
    let place = folder.path();
    // A node that loses its store or its newest snapshot depends on the replay of its old log.
    let mut inspect = Command::new(BINARY);
    inspect.args(["storage", "inspect", "-o", "json"]).arg(place.join("dev/node-1"));
    let report = CommandOutput::of(&inspect.env("XDG_CONFIG_HOME", place).output().unwrap()).json();
    assert_eq!(report["store"]["format"], store_format, "{report:#}");
    assert_eq!(report["store"]["agrees_with_log"], true, "{report:#}");
    let (nodes, server) = serve_all(commit, place, &faults);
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
    compare_all(commit, place, &faults, addresses["client"].as_str().unwrap(), after_backup);
    steps.done("a new cluster begins from the old backup, and every field has its value");
}
