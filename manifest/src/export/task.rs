//! Converts tasks, databases and migrations to the fields of their manifests.

use super::{container_fields, env, files, flag, limits, number, text, volumes};
use serde_json::{Value, json};

/// Milliseconds in the largest unit without a remainder; `None` for 0.
fn duration(ms: &Value) -> Option<String> {
    let ms = Some(number(ms)).filter(|ms| *ms > 0)?;
    let units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
    units
        .into_iter()
        .find(|(_, unit)| ms % unit == 0)
        .map(|(word, unit)| format!("{}{word}", ms / unit))
}

fn count(value: &Value) -> Option<u64> {
    Some(number(value)).filter(|count| *count > 0)
}

pub(super) fn task(spec: &Value) -> Value {
    let (process, schedule) = (&spec["process"], &spec["schedule"]);
    let mut fields = container_fields(spec);
    let own = json!({
        "image": spec["image"], "targets": spec["targets"], "hosts": spec["hosts"],
        "everyHost": flag(&spec["every_host"]), "includeNew": flag(&spec["include_new"]),
        "env": env(&spec["env"]), "limits": limits(&spec["limits"]), "volumesFrom": text(&spec["volumes_from"]),
        "timeout": duration(&spec["timeout_ms"]), "retries": count(&spec["retries"]),
        "idempotent": flag(&spec["idempotent"]), "parallel": count(&spec["parallel"]),
        "maxFailures": spec["max_failures"], "deadline": duration(&spec["deadline_ms"]),
        "temporary": flag(&spec["temporary"]), "stdin": flag(&spec["stdin"]),
    });
    let more = json!({
        "schedule": schedule["cron"], "timeZone": text(&schedule["time_zone"]), "overlap": schedule["overlap"],
        "catchUp": duration(&schedule["catch_up_ms"]), "suspended": flag(&schedule["suspended"]),
        "command": process["command"], "args": process["args"], "user": text(&process["user"]),
        "workingDir": text(&process["working_dir"]), "stopSignal": text(&process["stop_signal"]),
        "files": files(spec), "volumes": volumes(&process["volumes"]), "devices": process["devices"],
        "init": flag(&process["without_init"]).map(|_| false),
    });
    for (name, value) in [own, more].iter().filter_map(Value::as_object).flatten() {
        fields[name] = value.clone();
    }
    fields
}

/// The spec without its empty strings.
pub(super) fn database(spec: &Value) -> Value {
    match spec {
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                (name.clone(), if name == "targets" { value.clone() } else { database(value) })
            };
            fields.iter().map(field).collect()
        }
        Value::Array(_) => spec.clone(),
        value => json!(text(value)),
    }
}

pub(super) fn migrations(application: &Value) -> Value {
    let one = |it: &Value| {
        json!({
            "name": it["name"], "image": application["artifacts"][it["name"].as_str().unwrap_or_default()],
            "command": it["command"], "args": it["args"], "env": env(&it["env"]),
            "timeout": duration(&it["timeout_ms"]), "retries": count(&it["retries"]), "idempotent": flag(&it["idempotent"]),
        })
    };
    application["process"]["migrations"].as_array().into_iter().flatten().map(one).collect()
}
