//! The columns of the tables, and the texts about jobs.

mod access;

use super::text::{age, bytes, count, is_past, number, pairs, time_left, word, words};
use crate::resource_kind::ResourceKind;
use api::job_reason::without_retry_note;
use serde_json::Value;

/// A column: its heading, and a function from the JSON of a resource to the cell.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    pub(crate) header: &'static str,
    pub(crate) cell: fn(&Value) -> String,
}

pub(crate) const fn column(header: &'static str, cell: fn(&Value) -> String) -> Column {
    Column { header, cell }
}

/// Returns the columns of a kind.
pub(crate) fn columns(kind: ResourceKind, wide: bool) -> Vec<Column> {
    let (narrow, more): (&[Column], &[Column]) = match kind {
        ResourceKind::Tenant => (TENANT, &[]),
        ResourceKind::Host => (HOST, HOST_WIDE),
        ResourceKind::Cluster => (CLUSTER, CLUSTER_WIDE),
        ResourceKind::Image => (IMAGE, IMAGE_WIDE),
        ResourceKind::Package => (PACKAGE, &[]),
        ResourceKind::Deployment => (DEPLOYMENT, DEPLOYMENT_WIDE),
        ResourceKind::Job => (JOB, JOB_WIDE),
        ResourceKind::RoleBinding => (access::ROLE, &[]),
        ResourceKind::Provider => (access::PROVIDER, access::PROVIDER_WIDE),
        ResourceKind::Token => (access::TOKEN, access::TOKEN_WIDE),
        ResourceKind::Node => (NODE, &[]),
        ResourceKind::Simple(_) => (kind.simple().map_or(&[], |simple| simple.columns), &[]),
    };
    let mut all = narrow.to_vec();
    if wide {
        all.extend_from_slice(more);
    }
    // The first question about the past is which version ran.
    if kind == ResourceKind::Job && (wide || is_past()) {
        all.insert(if wide { all.len() } else { 2 }, column("VERSION", version));
    }
    all
}

pub(crate) const NAME: Column = column("NAME", |resource| word(&resource["meta"]["name"]));
pub(crate) const AGE: Column = column("AGE", |resource| age(&resource["meta"]["created_at"]));
/// The jobs of a deployment that serve, with any version, overall or on one cluster.
pub(crate) const RUNNING: Column = column("RUNNING", |resource| {
    let count = |field: &str| number(&resource["counts"][field]);
    format!("{}/{}", count("running") + count("running_earlier"), count("total"))
});
const STATUS: Column = column("STATUS", super::status);

const TENANT: &[Column] =
    &[NAME, column("DISPLAY NAME", |tenant| word(&tenant["display_name"])), STATUS, AGE];
const HOST: &[Column] = &[
    NAME,
    column("CONTACT", contact),
    column("ZONE", |host| word(&host["zone"])),
    column("DRIVERS", |host| words(&host["drivers"])),
    column("CPU", |host| format!("{}m", number(&host["capacity"]["cpu_millis"]))),
    column("MEMORY", |host| bytes(number(&host["capacity"]["memory_bytes"]))),
    STATUS,
    AGE,
];
const HOST_WIDE: &[Column] = &[
    column("JOBS", |host| word(&host["jobs"])),
    column("CPU RESERVED", |host| match &host["used"] {
        Value::Null => "-".to_owned(),
        used => format!("{}m", number(&used["cpu_millis"])),
    }),
    column("MEMORY RESERVED", |host| match &host["used"] {
        Value::Null => "-".to_owned(),
        used => bytes(number(&used["memory_bytes"])),
    }),
    column("SITE", |host| word(&host["site"])),
    column("NODE", |host| word(&host["contact"]["node"])),
    column("FENCED", |host| word(&host["fenced"])),
    column("OS", |host| word(&host["facts"]["os"])),
    column("KERNEL", |host| word(&host["facts"]["kernel"])),
    column("WAY", |host| {
        let mut parts = host["facts"]["components"].as_array().into_iter().flatten();
        word(parts.find(|part| part["kind"] == "way").map_or(&Value::Null, |part| &part["name"]))
    }),
];
const CLUSTER: &[Column] = &[
    NAME,
    column("ENVIRONMENT", |cluster| {
        let all = [
            &cluster["spec"]["environment"],
            &cluster["meta"]["labels"]["environment"],
            &cluster["inherited"]["environment"]["value"],
        ];
        word(all.into_iter().find(|own| own.is_string()).unwrap_or(all[0]))
    }),
    column("HOSTS", |cluster| count(&cluster["spec"]["members"])),
    column("HEALTH", |cluster| word(&cluster["health"])),
    STATUS,
    AGE,
];
const CLUSTER_WIDE: &[Column] = &[
    column("LABELS", |cluster| pairs(&cluster["meta"]["labels"])),
    column("MEMBERS", |cluster| words(&cluster["spec"]["members"])),
];
const IMAGE: &[Column] = &[
    NAME,
    column("VERSION", |image| word(&image["application"]["version"])),
    column("DRIVER", |image| word(&image["application"]["driver"])),
    column("PARTITIONS", |image| word(&image["application"]["num_partitions"])),
    column("SIZE", |image| bytes(number(&image["size_bytes"]))),
    column("DIGEST", |image| short_digest(&image["digest"])),
    AGE,
];
const IMAGE_WIDE: &[Column] = &[column("WHOLE DIGEST", |image| word(&image["digest"]))];
const PACKAGE: &[Column] = &[
    NAME,
    column("VERSION", |package| word(&package["version"])),
    column("APPLICATIONS", |package| {
        let all = package["applications"].as_array().into_iter().flatten();
        all.map(|app| word(&app["name"])).collect::<Vec<_>>().join(",")
    }),
    AGE,
];
const DEPLOYMENT: &[Column] = &[
    NAME,
    column("PACKAGE", |deployment| {
        format!("{}@{}", word(&deployment["spec"]["package"]), word(&deployment["spec"]["version"]))
    }),
    column("STATE", |deployment| {
        word(deployment.get("shown_state").unwrap_or(&deployment["state"]))
    }),
    RUNNING,
    STATUS,
    AGE,
];
const DEPLOYMENT_WIDE: &[Column] = &[
    column("GENERATION", |deployment| word(&deployment["meta"]["generation"])),
    column("PENDING", |deployment| number(&deployment["counts"]["pending"]).to_string()),
    column("UNKNOWN", |deployment| number(&deployment["counts"]["unknown"]).to_string()),
    column("FAILED", |deployment| number(&deployment["counts"]["failed"]).to_string()),
];
const JOB: &[Column] = &[
    column("JOB", job_name),
    column("HOST", |job| word(&placement(job)["host"])),
    column("PHASE", phase),
    column("RESTARTS", |job| number(&placement(job)["current"]["restarts"]).to_string()),
    column("SINCE", |job| age(&placement(job)["current"]["since"])),
    column("ADDRESS", |job| {
        let endpoints = placement(job)["endpoints"].as_object().into_iter().flatten();
        endpoints.map(|(_, address)| word(address)).collect::<Vec<_>>().join(",")
    }),
    column("DETAIL", detail_or_last_failure),
];
const JOB_WIDE: &[Column] = &[
    column("CPU", |job| format!("{}m", number(&job["workload"]["limits"]["cpu_millis"]))),
    column("MEMORY", |job| bytes(number(&job["workload"]["limits"]["memory_bytes"]))),
    column("ASSIGNMENT", |job| word(&placement(job)["assignment"])),
    column("POLICY", |job| word(&job["workload"]["on_disconnect"])),
    column("IMAGE", |job| match &placement(job)["current"]["image"] {
        // The image that runs, which is an earlier one until an update has reached the host.
        Value::Null => short_digest(&job["workload"]["image"]),
        runs => short_digest(runs),
    }),
];

/// An amount that a job reserves.
fn reserved(job: &Value, field: &str) -> u64 {
    number(&job["reserved"][field])
}

/// Columns for the jobs of one host.
pub(crate) const JOB_ON_HOST: &[Column] = &[
    column("JOB", job_name),
    column("PHASE", phase),
    column("CPU RESERVED", |job| format!("{}m", reserved(job, "cpu_millis"))),
    column("MEMORY RESERVED", |job| bytes(reserved(job, "memory_bytes"))),
    column("SINCE", |job| age(&placement(job)["current"]["since"])),
    column("DETAIL", detail_or_last_failure),
];
const NODE: &[Column] = &[
    column("ID", |node| word(&node["id"])),
    column("CLIENT ADDRESS", |node| word(&node["client_addr"])),
    column("PEER ADDRESS", |node| word(&node["peer_addr"])),
    column("ALIVE", |node| word(&node["alive"])),
    column("MAX LEVEL", |node| word(&node["rules_max"])),
    AGE,
];

/// Returns `deployment/cluster/application/slot`.
pub(crate) fn job_name(job: &Value) -> String {
    let resource = job["resource"].as_str().unwrap_or_default();
    resource.splitn(4, '/').nth(3).unwrap_or(resource).to_owned()
}

/// Returns the columns of `muster control status`.
pub(crate) fn member_columns() -> &'static [Column] {
    MEMBER
}

const MEMBER: &[Column] = &[
    column("ID", |member| word(&member["id"])),
    column("NAME", |member| word(&member["name"])),
    column("ROLE", |member| word(&member["role"])),
    column("STATE", member_state),
    column("CLIENT ADDRESS", |member| word(&member["client_addr"])),
    column("PEER ADDRESS", |member| word(&member["peer_addr"])),
    column("LAG", |member| word(&member["lag"])),
    column("REVISION", |member| word(&member["applied_revision"])),
    column("VERSION", |member| word(&member["version"])),
    column("LEVELS", |member| match number(&member["rules_max"]) {
        0 => "-".to_owned(),
        level => format!("1-{level}"),
    }),
    column("BACKUP", |member| age(&member["last_backup_at"])),
];

/// Whether a member answers, and how long the leader has not heard from it.
fn member_state(member: &Value) -> String {
    let answers = if member["answers"] == true { "up" } else { "no answer" };
    match &member["lost_since"] {
        Value::Null => answers.to_owned(),
        since => format!("{answers}, lost {}", age(since)),
    }
}

fn contact(host: &Value) -> String {
    let state = word(&host["contact"]["state"]);
    if host["contact"]["since"].is_null() {
        state
    } else {
        format!("{state} {}", age(&host["contact"]["since"]))
    }
}

/// Returns the first 12 digits of a digest, which commands accept too: `sha256:0123456789ab`.
pub(crate) fn short_digest(digest: &Value) -> String {
    word(digest).chars().take("sha256:".len() + 12).collect()
}

/// Returns the newest placement of a job.
pub(crate) fn placement(job: &Value) -> &Value {
    job["placements"].as_array().and_then(|all| all.last()).unwrap_or(&Value::Null)
}

/// Returns the version of the application in a job; empty while its host still runs another image than that of its order.
fn version(job: &Value) -> String {
    let (ordered, runs) =
        (&placement(job)["scheduled"]["workload"], &placement(job)["current"]["image"]);
    let workload = if ordered.is_null() { &job["workload"] } else { ordered };
    if runs.is_null() || *runs == workload["image"] {
        word(&workload["version"])
    } else {
        String::new()
    }
}

/// Returns the phase of a job.
pub(crate) fn phase(job: &Value) -> String {
    word(&job["phase"])
}

/// Returns the error of a job: its own, or that of its newest copy.
fn trouble(job: &Value) -> Option<&Value> {
    let texts = [&job["trouble"], &placement(job)["current"]["error"]];
    texts.into_iter().find(|problem| problem["text"].is_string())
}

/// Returns the reason code for which a job does not run.
pub(crate) fn reason(job: &Value) -> Option<&str> {
    trouble(job)?["reason"].as_str()
}

/// Explains why a job does not run.
pub(crate) fn detail(job: &Value) -> String {
    let placement = placement(job);
    let held = job["held"]["text"].as_str().map(|text| format!("UPDATE_HELD: {text}"));
    let left = job["volumes_left_on"].as_array().filter(|hosts| !hosts.is_empty());
    let left = left.map(|_| format!("its data is on {}", words(&job["volumes_left_on"])));
    let own = Some(own_detail(job, &placement["current"])).filter(|text| !text.is_empty());
    let download = placement["current"]["download"]["text"].as_str().map(str::to_owned);
    let download = download.filter(|_| placement["host_lost"] != true);
    let own_detail =
        [held, download, own, left].into_iter().flatten().collect::<Vec<_>>().join("; ");
    if placement["host_lost"] != true {
        return own_detail;
    }
    let last = placement["current"]["phase"].as_str();
    let last = last.map_or_else(String::new, |phase| format!(", {phase} when last heard"));
    let more = if own_detail.is_empty() { own_detail } else { format!("; {own_detail}") };
    format!("host out of contact{last}{more}")
}

/// Explains why a job does not run, or else why it has restarted.
fn detail_or_last_failure(job: &Value) -> String {
    let (present, last) = (detail(job), &job["last_failure"]);
    if !present.is_empty() || last.is_null() {
        return present;
    }
    let times = match number(&last["count"]) {
        0 | 1 => String::new(),
        count => format!(", {count} times in a row"),
    };
    let (reason, text) = (word(&last["reason"]), word(&last["text"]));
    format!("last failure: {reason}: {text} ({} ago{times})", age(&last["time"]))
}

/// The error in the last report of a job.
fn own_detail(job: &Value, current: &Value) -> String {
    match trouble(job) {
        Some(problem)
            if current["phase"] == "RUNNING"
                && problem == &current["error"]
                && problem["reason"] != model::ADDRESS
                && !model::CHART_FLAWS.iter().any(|flaw| problem["reason"] == *flaw) =>
        {
            format!(
                "last failure: {}: {}",
                word(&problem["reason"]),
                without_retry_note(&word(&problem["text"]))
            )
        }
        Some(problem) if job["phase"] == "ROLLED_BACK" => {
            let (reason, text) = (word(&problem["reason"]), word(&problem["text"]));
            format!(
                "the previous version is running because of {reason}: {}",
                without_retry_note(&text)
            )
        }
        Some(problem) => {
            let (reason, text) = (word(&problem["reason"]), word(&problem["text"]));
            let next =
                time_left(&current["next_retry_at"]).filter(|_| problem == &current["error"]);
            match next {
                Some(left) => {
                    format!("{reason}: {}; next attempt in {left}", without_retry_note(&text))
                }
                None => format!("{reason}: {text}"),
            }
        }
        // The data may be in no volume that the old host has reported.
        None if current["data_left_behind"] == true
            && job["workload"]["stateless"] != true
            && job["volumes_left_on"][0].is_null() =>
        {
            "its data is on another host".to_owned()
        }
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn job_without_placement_shows_its_trouble() {
        let job = json!({"trouble": {"reason": "UNSCHEDULABLE", "text": "2 hosts: CPU_SHORT"}});
        assert_eq!(detail(&job), "UNSCHEDULABLE: 2 hosts: CPU_SHORT");
    }

    #[test]
    fn running_job_shows_its_error_as_last_failure() {
        let job = |phase: &str, text: &str| {
            let error = json!({"reason": "CRASHED", "text": text});
            json!({"placements": [{"current": {"phase": phase, "error": error}}]})
        };
        let waits = "exit code 1; next attempt in 1.9 s";
        assert_eq!(detail(&job("FAILING", waits)), format!("CRASHED: {waits}"));
        for text in [waits, "exit code 1; tried again at once", "exit code 1"] {
            assert_eq!(detail(&job("RUNNING", text)), "last failure: CRASHED: exit code 1");
        }
    }

    #[test]
    fn list_shows_the_last_failure_of_a_job_that_has_recovered() {
        let time = "9999-01-01T00:00:00Z";
        let last = json!({"reason": "OOM", "text": "killed", "count": 4, "time": time});
        let text = detail_or_last_failure(&json!({"last_failure": last}));
        assert_eq!(text, "last failure: OOM: killed (0s ago, 4 times in a row)");
    }

    #[test]
    fn job_that_went_back_to_an_earlier_version_is_rolled_back() {
        let text = "exit code 1; the previous workload starts again";
        let current = json!({"phase": "FAILED", "error": {"reason": "CRASHED", "text": text}});
        let job = json!({"phase": "ROLLED_BACK", "placements": [{"current": current}]});
        assert_eq!(detail(&job), "the previous version is running because of CRASHED: exit code 1");
    }

    #[test]
    fn next_attempt_is_counted_from_now() {
        let error = json!({"reason": "CRASHED", "text": "exit code 1; next attempt in 59.1 s"});
        let current =
            json!({"phase": "FAILING", "error": error, "next_retry_at": "9999-01-01T00:00:00Z"});
        let detail = detail(&json!({"placements": [{"current": current}]}));
        assert!(detail.starts_with("CRASHED: exit code 1; next attempt in 2"), "{detail}");
    }

    #[test]
    fn job_on_a_lost_host_is_unknown() {
        let mut job = json!({"placements": [{"host": "h1", "current": {"phase": "RUNNING"}}]});
        assert_eq!(detail(&job), "");
        job["placements"][0]["host_lost"] = true.into();
        assert_eq!(detail(&job), "host out of contact, RUNNING when last heard");
        let unseen = json!({"placements": [{"host": "h1", "host_lost": true}]});
        assert_eq!(detail(&unseen), "host out of contact");
    }
}
