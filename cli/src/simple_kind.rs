//! The simple kinds: a user sets their fields; a status, if any, is computed.

use crate::render::{AGE, Column, NAME, column, pairs, time_left, word, words};

/// A simple kind.
pub(crate) struct SimpleKind {
    /// Its word, and the word for several, which resource names have.
    pub(crate) words: &'static [&'static str],
    /// The columns of its table.
    pub(crate) columns: &'static [Column],
}

/// All simple kinds.
pub(crate) const SIMPLE_KINDS: &[SimpleKind] = &[
    SimpleKind {
        words: &["registry", "registries"],
        columns: &[
            NAME,
            column("TYPE", |registry| word(&registry["spec"]["type"])),
            column("ADDRESS", |registry| word(&registry["spec"]["address"])),
            column("CREDENTIALS", |registry| word(&registry["spec"]["credentials"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["secret", "secrets"],
        columns: &[
            NAME,
            column("KEYS", |secret| words(&secret["spec"]["keys"])),
            column("VERSION", |secret| word(&secret["meta"]["generation"])),
            column("USED BY", |secret| words(&secret["spec"]["used_by"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["product", "products"],
        columns: &[
            NAME,
            column("SUBSCRIBERS", |product| words(&product["spec"]["subscribers"])),
            column("AUTO-CERTIFY", |product| word(&product["spec"]["auto_certify"])),
            column("DESCRIPTION", |product| word(&product["spec"]["description"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["subscription", "subscriptions"],
        columns: &[
            NAME,
            column("OWNER", |subscription| word(&subscription["spec"]["owner"])),
            column("SHARES FAILURES", |subscription| word(&subscription["spec"]["share_failures"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["validator", "validators"],
        columns: &[
            NAME,
            column("PRODUCTS", |validator| words(&validator["spec"]["products"])),
            column("STATE", |validator| word(&validator["spec"]["state"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["policy", "policies"],
        columns: &[
            NAME,
            column("MODE", |policy| word(&policy["spec"]["mode"])),
            column("CERTIFIED BY", |policy| word(&policy["spec"]["certified_by"])),
            column("ALL PACKAGES", |policy| word(&policy["spec"]["all_packages"])),
            column("SIGNED IMAGES", |policy| {
                let rules = policy["spec"]["signed_by"].as_array().into_iter().flatten();
                let prefixes = rules.filter_map(|rule| rule["images"].as_array()).flatten();
                crate::render::words(&prefixes.cloned().collect())
            }),
            AGE,
        ],
    },
    SimpleKind {
        words: &["task", "tasks"],
        columns: &[
            NAME,
            STATE,
            column("SCHEDULE", |task| {
                let schedule = &task["spec"]["schedule"];
                word(&schedule["cron"]) + day_rule(schedule)
            }),
            column("NEXT", |task| {
                time_left(&task["status"]["next_run_at"]).unwrap_or_else(|| "-".to_owned())
            }),
            column("BY", |task| word(&task["status"]["by"])),
            AGE,
            STATUS,
        ],
    },
    SimpleKind {
        words: &["database", "databases"],
        columns: &[
            NAME,
            STATE,
            column("DATABASE", |database| word(&database["spec"]["database"])),
            column("SCHEMA", |database| word(&database["spec"]["schema"])),
            column("OWNER", |database| word(&database["spec"]["owner"])),
            column("USER", |database| word(&database["spec"]["user"])),
            AGE,
            STATUS,
        ],
    },
    SimpleKind {
        words: &["route", "routes"],
        columns: &[
            NAME,
            column("HOST", |route| {
                route["spec"]["host"]
                    .as_str()
                    .filter(|host| !host.is_empty())
                    .unwrap_or("*")
                    .to_owned()
            }),
            column("PATH", |route| word(&route["spec"]["path"])),
            column("BACKEND", |route| {
                let (spec, deployment) = (&route["spec"], word(&route["spec"]["deployment"]));
                let application = spec["application"].as_str().unwrap_or(&deployment);
                format!("{deployment}/{application}:{}", word(&spec["port"]))
            }),
            column("TLS", |route| word(&route["spec"]["tls_secret"])),
            AGE,
            column("PROBLEM", |route| word(&route["problem"])),
        ],
    },
    SimpleKind {
        words: &["notifier", "notifiers"],
        columns: &[
            NAME,
            column("TYPE", |notifier| word(&notifier["spec"]["type"])),
            column("RECEIVER", |notifier| match notifier["spec"]["secret"].as_str() {
                Some(secret) => format!("secret/{secret}"),
                None => words(&notifier["spec"]["to"]),
            }),
            column("SELECTOR", |notifier| pairs(&notifier["spec"]["selector"])),
            column("HEALTH", |notifier| words(&notifier["spec"]["health"])),
            column("FOR", |notifier| {
                crate::render::duration(crate::render::number(&notifier["spec"]["for_ms"]))
            }),
            AGE,
            column("PROBLEM", |notifier| word(&notifier["problem"])),
        ],
    },
    SimpleKind {
        words: &["region", "regions"],
        columns: &[NAME, column("PARENT", |region| word(&region["spec"]["parent"])), LABELS, AGE],
    },
    SimpleKind {
        words: &["site", "sites"],
        columns: &[
            NAME,
            column("REGION", |site| word(&site["spec"]["region"])),
            column("TIME ZONE", |site| word(&site["spec"]["time_zone"])),
            LABELS,
            AGE,
        ],
    },
    SimpleKind {
        words: &["silence", "silences"],
        columns: &[
            NAME,
            column("STATE", |silence| word(&silence["silence_state"])),
            column("MATCHES", |silence| {
                let spec = &silence["spec"];
                let named = |field: &str| {
                    let name = spec[field].as_str().filter(|name| !name.is_empty())?;
                    Some(format!("{field}/{name}"))
                };
                let fields = ["region", "site", "cluster", "host", "deployment", "alert"];
                let has_labels = spec["selector"].as_object().is_some_and(|own| !own.is_empty());
                let labels = has_labels.then(|| pairs(&spec["selector"]));
                let cases = spec["cases"].as_array().filter(|own| !own.is_empty());
                let cases = cases.map(|own| match &own[..] {
                    [only] => format!("case/{}", word(only)),
                    _ => format!("{} cases", own.len()),
                });
                let all: Vec<_> =
                    fields.into_iter().filter_map(named).chain(cases).chain(labels).collect();
                if all.is_empty() { "all".to_owned() } else { all.join(",") }
            }),
            column("UNTIL", |silence| word(&silence["spec"]["until"])),
            column("WINDOW", |silence| word(&silence["spec"]["window"])),
            AGE,
            column("REASON", |silence| word(&silence["spec"]["reason"])),
        ],
    },
    SimpleKind {
        words: &["window", "windows"],
        columns: &[
            NAME,
            column("TYPE", |window| {
                if window["spec"]["freeze"] == true { "freeze" } else { "window" }.to_owned()
            }),
            column("PLACE", |window| {
                let named = |kind| Some(format!("{kind}/{}", window["spec"][kind].as_str()?));
                ["region", "site", "cluster", "host"]
                    .into_iter()
                    .find_map(named)
                    .unwrap_or_else(|| "all".to_owned())
            }),
            column("TIMES", |window| {
                match ["schedule", "duration", "start", "end"]
                    .map(|field| window["spec"][field].as_str().unwrap_or_default())
                {
                    ["", _, start, end] => format!("{start} to {end}"),
                    [schedule, duration, ..] => {
                        format!("{schedule}{} for {duration}", day_rule(&window["spec"]))
                    }
                }
            }),
            column("NEXT", |window| words(&window["upcoming"]).replace(',', "; ")),
        ],
    },
    SimpleKind {
        words: &["operation", "operations"],
        columns: &[
            NAME,
            column("ACTION", |operation| word(&operation["spec"]["action"])),
            column("STATE", |operation| word(&operation["operation"]["state"])),
            column("HOSTS", |operation| {
                let counts = operation["operation"]["counts"].as_object().into_iter().flatten();
                counts
                    .map(|(state, count)| format!("{count} {}", state.to_lowercase()))
                    .collect::<Vec<_>>()
                    .join(", ")
            }),
            AGE,
            column("STATUS", |operation| word(&operation["operation"]["text"])),
        ],
    },
    SimpleKind {
        words: &["logsink", "logsinks", "log-sink", "log-sinks"],
        columns: &[
            NAME,
            column("TYPE", |sink| word(&sink["spec"]["type"])),
            column("ADDRESS", |sink| word(&sink["spec"]["address"])),
            column("SELECTOR", |sink| pairs(&sink["spec"]["selector"])),
            AGE,
            column("PROBLEM", |sink| word(&sink["problem"])),
        ],
    },
    SimpleKind {
        words: &["gitsource", "gitsources", "git-source", "git-sources", "source", "sources"],
        columns: &[
            NAME,
            column("URL", |source| word(&source["spec"]["url"])),
            column("REF", |source| word(&source["spec"]["ref"])),
            column("PATH", |source| word(&source["spec"]["path"])),
            column("PAUSED", |source| word(&source["spec"]["paused"])),
            AGE,
            column("PROBLEM", |source| word(&source["problem"])),
        ],
    },
    SimpleKind {
        words: &["backuppolicy", "backuppolicies", "backup-policy", "backup-policies"],
        columns: &[
            NAME,
            column("DEPLOYMENTS", |policy| words(&policy["spec"]["deployments"])),
            column("SCHEDULE", |policy| word(&policy["spec"]["schedule"])),
            column("REPOSITORY", |policy| word(&policy["spec"]["repository"])),
            AGE,
            column("PROBLEM", |policy| {
                match policy["not_backed_up"].as_array().map(Vec::as_slice) {
                    _ if policy["problem"].as_str().is_some_and(|text| !text.is_empty()) => {
                        word(&policy["problem"])
                    }
                    Some([only]) => format!("leaves out {}", word(only)),
                    Some([first, rest @ ..]) => {
                        format!("leaves out {} and {} more", word(first), rest.len())
                    }
                    _ => word(&policy["problem"]),
                }
            }),
        ],
    },
    SimpleKind {
        words: &["hostconfig", "hostconfigs", "host-config", "host-configs"],
        columns: &[
            NAME,
            column("HOSTS", |config| {
                let spec = &config["spec"];
                let parts = [words(&spec["hosts"]), pairs(&spec["selector"])];
                let parts = Vec::from_iter(
                    parts.into_iter().filter(|part| part != "-" && !part.is_empty()),
                );
                if parts.is_empty() { "all".to_owned() } else { parts.join(",") }
            }),
            column("ALLOW", |config| words(&config["spec"]["allow"])),
            column("FILES", |config| {
                config["spec"]["files"].as_object().map_or(0, serde_json::Map::len).to_string()
            }),
            column("OPERATION", |config| format!("config-{}", word(&config["meta"]["name"]))),
            AGE,
        ],
    },
];

const LABELS: Column = column("LABELS", |resource| pairs(&resource["meta"]["labels"]));
const STATE: Column = column("STATE", |resource| word(&resource["status"]["state"]));
const STATUS: Column = column("STATUS", |resource| word(&resource["status"]["text"]));

/// Marks a schedule whose days differ from those of cron.
fn day_rule(schedule: &serde_json::Value) -> &'static str {
    if schedule["either_day"] == true { " (either day)" } else { "" }
}
