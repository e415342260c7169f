//! The columns of the tables, and the texts about jobs.

use super::text::{age, bytes, compact, count, number, pairs, time_left, word, words};
use crate::resource_kind::ResourceKind;
use api::job_reason::without_retry_note;
use serde_json::Value;
use std::iter;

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
        ResourceKind::RoleBinding => (ROLE, &[]),
        ResourceKind::Token => (TOKEN, &[]),
        ResourceKind::Node => (NODE, &[]),
        ResourceKind::Simple(_) => (kind.simple().map_or(&[], |simple| simple.columns), &[]),
    };
    let mut all = narrow.to_vec();
    if wide {
        all.extend_from_slice(more);
    }
    all
}

pub(crate) const NAME: Column = column("NAME", |it| word(&it["meta"]["name"]));
pub(crate) const AGE: Column = column("AGE", |it| age(&it["meta"]["created_at"]));
const STATUS: Column = column("STATUS", |it| word(&it["status"]["text"]));

const TENANT: &[Column] =
    &[NAME, column("DISPLAY NAME", |it| word(&it["display_name"])), STATUS, AGE];
const HOST: &[Column] = &[
    NAME,
    column("CONTACT", contact),
    column("ZONE", |it| word(&it["zone"])),
    column("DRIVERS", |it| words(&it["drivers"])),
    column("CPU", |it| format!("{}m", number(&it["capacity"]["cpu_millis"]))),
    column("MEMORY", |it| bytes(number(&it["capacity"]["memory_bytes"]))),
    STATUS,
    AGE,
];
const HOST_WIDE: &[Column] = &[
    column("JOBS", |it| word(&it["jobs"])),
    column("CPU USED", |it| match &it["used"] {
        Value::Null => "-".to_owned(),
        used => format!("{}m", number(&used["cpu_millis"])),
    }),
    column("MEMORY USED", |it| match &it["used"] {
        Value::Null => "-".to_owned(),
        used => bytes(number(&used["memory_bytes"])),
    }),
    column("SITE", |it| word(&it["site"])),
    column("NODE", |it| word(&it["contact"]["node"])),
    column("FENCED", |it| word(&it["fenced"])),
    column("OS", |it| word(&it["facts"]["os"])),
    column("KERNEL", |it| word(&it["facts"]["kernel"])),
];
const CLUSTER: &[Column] = &[
    NAME,
    column("ENVIRONMENT", |it| {
        let all = [
            &it["spec"]["environment"],
            &it["meta"]["labels"]["environment"],
            &it["inherited"]["environment"]["value"],
        ];
        word(all.into_iter().find(|own| own.is_string()).unwrap_or(all[0]))
    }),
    column("HOSTS", |it| count(&it["spec"]["members"])),
    column("HEALTH", |it| word(&it["health"])),
    STATUS,
    AGE,
];
const CLUSTER_WIDE: &[Column] = &[
    column("LABELS", |it| pairs(&it["meta"]["labels"])),
    column("MEMBERS", |it| words(&it["spec"]["members"])),
];
const IMAGE: &[Column] = &[
    NAME,
    column("VERSION", |it| word(&it["application"]["version"])),
    column("DRIVER", |it| word(&it["application"]["driver"])),
    column("PARTITIONS", |it| word(&it["application"]["num_partitions"])),
    column("SIZE", |it| bytes(number(&it["size_bytes"]))),
    column("DIGEST", |it| short_digest(&it["digest"])),
    AGE,
];
const IMAGE_WIDE: &[Column] = &[column("WHOLE DIGEST", |it| word(&it["digest"]))];
const PACKAGE: &[Column] = &[
    NAME,
    column("VERSION", |it| word(&it["version"])),
    column("APPLICATIONS", |it| {
        let all = it["applications"].as_array().into_iter().flatten();
        all.map(|app| word(&app["name"])).collect::<Vec<_>>().join(",")
    }),
    AGE,
];
const DEPLOYMENT: &[Column] = &[
    NAME,
    column("PACKAGE", |it| {
        format!("{}@{}", word(&it["spec"]["package"]), word(&it["spec"]["version"]))
    }),
    column("STATE", |it| word(&it["state"])),
    column("RUNNING", |it| {
        format!("{}/{}", number(&it["counts"]["running"]), number(&it["counts"]["total"]))
    }),
    STATUS,
    AGE,
];
const DEPLOYMENT_WIDE: &[Column] = &[
    column("GENERATION", |it| word(&it["meta"]["generation"])),
    column("PENDING", |it| number(&it["counts"]["pending"]).to_string()),
    column("UNKNOWN", |it| number(&it["counts"]["unknown"]).to_string()),
    column("FAILED", |it| number(&it["counts"]["failed"]).to_string()),
];
const JOB: &[Column] = &[
    column("JOB", job_name),
    column("HOST", |it| word(&placement(it)["host"])),
    column("PHASE", phase),
    column("RESTARTS", |it| number(&placement(it)["current"]["restarts"]).to_string()),
    column("SINCE", |it| age(&placement(it)["current"]["since"])),
    column("ADDRESS", |it| {
        let endpoints = placement(it)["endpoints"].as_object().into_iter().flatten();
        endpoints.map(|(_, address)| word(address)).collect::<Vec<_>>().join(",")
    }),
    column("DETAIL", detail),
];
const JOB_WIDE: &[Column] = &[
    JOB_CPU,
    JOB_MEMORY,
    column("ASSIGNMENT", |it| word(&placement(it)["assignment"])),
    column("POLICY", |it| word(&it["workload"]["on_disconnect"])),
    column("IMAGE", |it| match &placement(it)["current"]["image"] {
        // The image that runs, which is an earlier one until an update has reached the host.
        Value::Null => short_digest(&it["workload"]["image"]),
        runs => short_digest(runs),
    }),
];
const JOB_CPU: Column =
    column("CPU", |it| format!("{}m", number(&it["workload"]["limits"]["cpu_millis"])));
const JOB_MEMORY: Column =
    column("MEMORY", |it| bytes(number(&it["workload"]["limits"]["memory_bytes"])));

/// Columns for the jobs of one host.
pub(crate) const JOB_ON_HOST: &[Column] = &[
    column("JOB", job_name),
    column("PHASE", phase),
    JOB_CPU,
    JOB_MEMORY,
    column("SINCE", |it| age(&placement(it)["current"]["since"])),
    column("DETAIL", detail),
];
const ROLE: &[Column] = &[
    NAME,
    column("SCOPE", |it| {
        let tenant = it["tenant"].as_str();
        tenant.map_or_else(|| "everywhere".to_owned(), |tenant| format!("tenant {tenant}"))
    }),
    column("ROLE", |it| {
        let more = it["more_roles"].as_array().into_iter().flatten();
        iter::once(&it["role"]).chain(more).map(word).collect::<Vec<_>>().join(", ")
    }),
    AGE,
];
const TOKEN: &[Column] = &[
    NAME,
    column("KIND", |it| compact(&it["kind"])),
    column("USES LEFT", |it| match it["kind"].get("sign_in").unwrap_or(&it["kind"]["api"]) {
        Value::Null => number(&it["uses_left"]).to_string(),
        _ => "no limit".to_owned(),
    }),
    column("EXPIRES", |it| match time_left(&it["expires_at"]) {
        Some(left) => format!("in {left}"),
        None => "expired".to_owned(),
    }),
];
const NODE: &[Column] = &[
    column("ID", |it| word(&it["id"])),
    column("CLIENT ADDRESS", |it| word(&it["client_addr"])),
    column("PEER ADDRESS", |it| word(&it["peer_addr"])),
    column("ALIVE", |it| word(&it["alive"])),
    column("MAX LEVEL", |it| word(&it["rules_max"])),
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
    column("ID", |it| word(&it["id"])),
    column("NAME", |it| word(&it["name"])),
    column("ROLE", |it| word(&it["role"])),
    column("STATE", member_state),
    column("CLIENT ADDRESS", |it| word(&it["client_addr"])),
    column("PEER ADDRESS", |it| word(&it["peer_addr"])),
    column("LAG", |it| word(&it["lag"])),
    column("REVISION", |it| word(&it["applied_revision"])),
    column("VERSION", |it| word(&it["version"])),
    column("LEVELS", |it| match number(&it["rules_max"]) {
        0 => "-".to_owned(),
        level => format!("1-{level}"),
    }),
    column("BACKUP", |it| age(&it["last_backup_at"])),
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

/// Returns the phase of a job.
pub(crate) fn phase(job: &Value) -> String {
    word(&job["phase"])
}

/// Returns the error of a job: its own, or that of its newest copy.
fn trouble(job: &Value) -> Option<&Value> {
    let texts = [&job["trouble"], &placement(job)["current"]["error"]];
    texts.into_iter().find(|it| it["text"].is_string())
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
    let own_detail = [held, own, left].into_iter().flatten().collect::<Vec<_>>().join("; ");
    if placement["host_lost"] != true {
        return own_detail;
    }
    let last = placement["current"]["phase"].as_str();
    let last = last.map_or_else(String::new, |phase| format!(", {phase} when last heard"));
    let more = if own_detail.is_empty() { own_detail } else { format!("; {own_detail}") };
    format!("host out of contact{last}{more}")
}

/// The error in the last report of a job.
fn own_detail(job: &Value, current: &Value) -> String {
    match trouble(job) {
        Some(it)
            if current["phase"] == "RUNNING"
                && it == &current["error"]
                && it["reason"] != "DRIFT" =>
        {
            format!(
                "last failure: {}: {}",
                word(&it["reason"]),
                without_retry_note(&word(&it["text"]))
            )
        }
        Some(it) if job["phase"] == "ROLLED_BACK" => {
            let (reason, text) = (word(&it["reason"]), word(&it["text"]));
            format!("the version before runs, since {reason}: {}", without_retry_note(&text))
        }
        Some(it) => {
            let (reason, text) = (word(&it["reason"]), word(&it["text"]));
            let next = time_left(&current["next_retry_at"]).filter(|_| it == &current["error"]);
            match next {
                Some(left) => {
                    format!("{reason}: {}; next attempt in {left}", without_retry_note(&text))
                }
                None => format!("{reason}: {text}"),
            }
        }
        // An agent of an earlier release reports no volumes.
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
    fn job_that_went_back_to_an_earlier_version_is_rolled_back() {
        let text = "exit code 1; the previous workload starts again";
        let current = json!({"phase": "FAILED", "error": {"reason": "CRASHED", "text": text}});
        let job = json!({"phase": "ROLLED_BACK", "placements": [{"current": current}]});
        assert_eq!(detail(&job), "the version before runs, since CRASHED: exit code 1");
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
