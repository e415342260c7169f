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
            column("TYPE", |it| word(&it["spec"]["type"])),
            column("ADDRESS", |it| word(&it["spec"]["address"])),
            column("CREDENTIALS", |it| word(&it["spec"]["credentials"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["secret", "secrets"],
        columns: &[
            NAME,
            column("KEYS", |it| words(&it["spec"]["keys"])),
            column("VERSION", |it| word(&it["meta"]["generation"])),
            column("USED BY", |it| words(&it["spec"]["used_by"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["product", "products"],
        columns: &[
            NAME,
            column("SUBSCRIBERS", |it| words(&it["spec"]["subscribers"])),
            column("AUTO-CERTIFY", |it| word(&it["spec"]["auto_certify"])),
            column("DESCRIPTION", |it| word(&it["spec"]["description"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["subscription", "subscriptions"],
        columns: &[
            NAME,
            column("OWNER", |it| word(&it["spec"]["owner"])),
            column("SHARES FAILURES", |it| word(&it["spec"]["share_failures"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["validator", "validators"],
        columns: &[
            NAME,
            column("PRODUCTS", |it| words(&it["spec"]["products"])),
            column("STATE", |it| word(&it["spec"]["state"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["policy", "policies"],
        columns: &[
            NAME,
            column("MODE", |it| word(&it["spec"]["mode"])),
            column("CERTIFIED BY", |it| word(&it["spec"]["certified_by"])),
            column("ALL PACKAGES", |it| word(&it["spec"]["all_packages"])),
            AGE,
        ],
    },
    SimpleKind {
        words: &["task", "tasks"],
        columns: &[
            NAME,
            STATE,
            column("SCHEDULE", |it| word(&it["spec"]["schedule"]["cron"])),
            column("NEXT", |it| {
                time_left(&it["status"]["next_run_at"]).unwrap_or_else(|| "-".to_owned())
            }),
            column("BY", |it| word(&it["status"]["by"])),
            AGE,
            STATUS,
        ],
    },
    SimpleKind {
        words: &["database", "databases"],
        columns: &[
            NAME,
            STATE,
            column("DATABASE", |it| word(&it["spec"]["database"])),
            column("SCHEMA", |it| word(&it["spec"]["schema"])),
            column("OWNER", |it| word(&it["spec"]["owner"])),
            column("USER", |it| word(&it["spec"]["user"])),
            AGE,
            STATUS,
        ],
    },
    SimpleKind {
        words: &["route", "routes"],
        columns: &[
            NAME,
            column("HOST", |it| {
                it["spec"]["host"]
                    .as_str()
                    .filter(|host| !host.is_empty())
                    .unwrap_or("*")
                    .to_owned()
            }),
            column("PATH", |it| word(&it["spec"]["path"])),
            column("BACKEND", |it| {
                let (spec, deployment) = (&it["spec"], word(&it["spec"]["deployment"]));
                let application = spec["application"].as_str().unwrap_or(&deployment);
                format!("{deployment}/{application}:{}", word(&spec["port"]))
            }),
            column("TLS", |it| word(&it["spec"]["tls_secret"])),
            AGE,
            column("PROBLEM", |it| word(&it["problem"])),
        ],
    },
    SimpleKind {
        words: &["region", "regions"],
        columns: &[NAME, column("PARENT", |it| word(&it["spec"]["parent"])), LABELS, AGE],
    },
    SimpleKind {
        words: &["site", "sites"],
        columns: &[
            NAME,
            column("REGION", |it| word(&it["spec"]["region"])),
            column("TIME ZONE", |it| word(&it["spec"]["time_zone"])),
            LABELS,
            AGE,
        ],
    },
    SimpleKind {
        words: &["window", "windows"],
        columns: &[
            NAME,
            column("TYPE", |it| {
                if it["spec"]["freeze"] == true { "freeze" } else { "window" }.to_owned()
            }),
            column("PLACE", |it| {
                let named = |kind| Some(format!("{kind}/{}", it["spec"][kind].as_str()?));
                ["region", "site", "cluster", "host"]
                    .into_iter()
                    .find_map(named)
                    .unwrap_or_else(|| "all".to_owned())
            }),
            column("TIMES", |it| {
                match ["schedule", "duration", "start", "end"]
                    .map(|field| it["spec"][field].as_str().unwrap_or_default())
                {
                    ["", _, start, end] => format!("{start} to {end}"),
                    [schedule, duration, ..] => format!("{schedule} for {duration}"),
                }
            }),
            column("NEXT", |it| words(&it["upcoming"]).replace(',', "; ")),
        ],
    },
    SimpleKind {
        words: &["operation", "operations"],
        columns: &[
            NAME,
            column("ACTION", |it| word(&it["spec"]["action"])),
            column("STATE", |it| word(&it["operation"]["state"])),
            column("HOSTS", |it| {
                let counts = it["operation"]["counts"].as_object().into_iter().flatten();
                counts
                    .map(|(state, count)| format!("{count} {}", state.to_lowercase()))
                    .collect::<Vec<_>>()
                    .join(", ")
            }),
            AGE,
            column("STATUS", |it| word(&it["operation"]["text"])),
        ],
    },
];

const LABELS: Column = column("LABELS", |it| pairs(&it["meta"]["labels"]));
const STATE: Column = column("STATE", |it| word(&it["status"]["state"]));
const STATUS: Column = column("STATUS", |it| word(&it["status"]["text"]));
