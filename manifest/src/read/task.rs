//! Tasks, databases, and the migrations of an application.

use super::{
    deployment::targets,
    package::{duration_ms, env, limits, process},
};
use crate::field::{Field, Object};
use api::v1::{self, object_spec::Spec};

#[rustfmt::skip]
const TASK_FIELDS: &[&str] = &[
    "image", "targets", "hosts", "everyHost", "includeNew", "env", "limits", "volumesFrom", "timeout", "retries",
    "idempotent", "parallel", "maxFailures", "deadline", "temporary", "schedule", "timeZone", "overlap", "catchUp",
    "suspended", "command", "args", "user", "workingDir", "stopSignal", "files", "volumes", "devices", "init", "capAdd",
    "groups", "privileged", "tmpfs", "shmSize", "readOnlyRoot", "stdin",
];

/// A duration. The API reads 0 as its default, which nobody who writes 0 means.
fn positive_ms(field: &Field<'_>) -> u64 {
    let ms = duration_ms(field);
    if ms == Some(0) {
        field.must("must be longer than 0", "write a duration such as 90s, 10m or 2h");
    }
    ms.unwrap_or_default()
}

fn schedule(fields: &Object<'_>) -> Option<v1::Schedule> {
    let Some(cron) = fields.get("schedule").optional_text() else {
        let others = ["timeZone", "overlap", "catchUp", "suspended"].map(|key| fields.get(key));
        others
            .iter()
            .filter(|it| it.is_set())
            .for_each(|it| it.must("needs a schedule", "set spec.schedule"));
        return None;
    };
    let overlap = fields.get("overlap").parse(|word| match word {
        "skip" => Ok(v1::Overlap::Skip),
        "replace" => Ok(v1::Overlap::Replace),
        "allow" => Ok(v1::Overlap::Allow),
        _ => Err("write skip, replace or allow".to_owned()),
    });
    Some(v1::Schedule {
        cron,
        time_zone: fields.get("timeZone").text(),
        overlap: overlap.unwrap_or_default().into(),
        catch_up_ms: positive_ms(&fields.get("catchUp")),
        suspended: fields.get("suspended").flag(),
    })
}

pub(super) fn task(field: &Field<'_>) -> Spec {
    let fields = field.object(TASK_FIELDS);
    let given = |key| Some(fields.get(key)).filter(Field::is_set);
    // Unlike in a package, a limit that is left out is none.
    let limits = given("limits").map(|field| {
        let (read, has) = (limits(&field), |key| u64::from(field.peek(key).is_set()));
        v1::Resources {
            cpu_millis: read.cpu_millis * has("cpu"),
            memory_bytes: read.memory_bytes * has("memory"),
        }
    });
    Spec::Task(v1::TaskSpec {
        image: fields.require("image").text(),
        targets: given("targets").map(|field| targets(&field)),
        hosts: fields.get("hosts").texts(),
        every_host: fields.get("everyHost").flag(),
        include_new: fields.get("includeNew").flag(),
        env: env(&fields.get("env")),
        limits,
        process: Some(process(&fields)),
        volumes_from: fields.get("volumesFrom").text(),
        timeout_ms: positive_ms(&fields.get("timeout")),
        retries: fields.get("retries").number().unwrap_or_default(),
        idempotent: fields.get("idempotent").flag(),
        parallel: fields.get("parallel").number().unwrap_or_default(),
        max_failures: fields.get("maxFailures").number(),
        deadline_ms: positive_ms(&fields.get("deadline")),
        schedule: schedule(&fields),
        temporary: fields.get("temporary").flag(),
        stdin: fields.get("stdin").flag(),
    })
}

pub(super) fn database(field: &Field<'_>) -> Spec {
    let fields = field.object(&[
        "targets",
        "server",
        "admin",
        "database",
        "schema",
        "owner",
        "user",
        "passwords",
        "tls",
        "ca",
        "extensions",
    ]);
    let server = fields.require("server").object(&["deployment", "application", "port", "address"]);
    let admin = fields.require("admin").object(&["secret", "key", "user"]);
    Spec::Database(v1::DatabaseSpec {
        targets: Some(targets(&fields.require("targets"))),
        server: Some(v1::DatabaseServer {
            deployment: server.get("deployment").text(),
            application: server.get("application").text(),
            port: server.get("port").text(),
            address: server.get("address").text(),
        }),
        admin: Some(v1::DatabaseAdmin {
            secret: admin.require("secret").text(),
            key: admin.get("key").text(),
            user: admin.get("user").text(),
        }),
        database: fields.require("database").text(),
        schema: fields.require("schema").text(),
        owner: fields.require("owner").text(),
        user: fields.require("user").text(),
        passwords: fields.get("passwords").text(),
        tls: fields.get("tls").text(),
        ca: fields.get("ca").text(),
        extensions: fields.get("extensions").texts(),
    })
}

/// Migrations, each with its image if it has one.
pub(super) fn migrations(field: &Field<'_>) -> Vec<(v1::Migration, Option<String>)> {
    field.list(|entry| {
        let fields = entry.object(&[
            "name",
            "image",
            "command",
            "args",
            "env",
            "timeout",
            "retries",
            "idempotent",
        ]);
        let migration = v1::Migration {
            name: fields.require("name").parse(super::name).unwrap_or_default(),
            command: fields.get("command").texts(),
            args: fields.get("args").texts(),
            env: env(&fields.get("env")),
            timeout_ms: positive_ms(&fields.get("timeout")),
            retries: fields.get("retries").number().unwrap_or_default(),
            idempotent: fields.get("idempotent").flag(),
        };
        (migration, fields.get("image").optional_text())
    })
}
