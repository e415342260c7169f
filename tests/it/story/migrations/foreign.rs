//! A server by its address, as a provider hosts it: an admin that is no superuser, and objects of other owners.

use super::{ADMIN_PASSWORD, Steps, apply, image, run};
use crate::story::containers::output;
use serde_json::json;
use std::process::Command;
use tests::{Cluster, until, until_some};

struct Server<'a> {
    cluster: &'a Cluster,
    port: String,
}

impl Server<'_> {
    fn psql(
        &self,
        user: &str,
        password: &str,
        database: &str,
        statement: &str,
    ) -> Result<String, String> {
        let mut psql = Command::new(image::programs().unwrap().join("psql"));
        psql.args([
            "-h",
            "127.0.0.1",
            "-p",
            &self.port,
            "-U",
            user,
            "-d",
            database,
            "-wAtqc",
            statement,
        ]);
        let said = psql.env("PGPASSWORD", password).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if said.status.success() { Ok(text(said.stdout)) } else { Err(text(said.stderr)) }
    }

    fn sql(&self, database: &str, statement: &str) -> String {
        self.psql("postgres", ADMIN_PASSWORD, database, statement).unwrap()
    }

    /// Applies a database with some fields replaced.
    fn apply(&self, name: &str, fields: &[(&str, serde_json::Value)]) {
        let mut spec = json!({
            "targets": { "clusters": ["s2"] }, "server": { "address": format!("127.0.0.1:{}", self.port) },
            "admin": { "secret": "hosted", "user": "hosted" }, "passwords": "given",
            "database": "books", "schema": name, "owner": format!("{name}_owner"), "user": format!("{name}_${{cluster.name}}"),
        });
        fields.iter().for_each(|(field, value)| spec[field] = value.clone());
        let manifest = json!({ "apiVersion": "muster/v1", "kind": "Database", "metadata": { "name": name }, "spec": spec });
        apply(self.cluster, &manifest.to_string()).ok();
    }

    fn wait_for(&self, name: &str, state: &str, text: &str) {
        until(&format!("database {name} is {state}: {text}"), 60, || {
            let status =
                run(self.cluster, &["get", "database", name, "-o", "json"]).json()["status"].take();
            status["state"] == state && status["text"].as_str().unwrap().contains(text)
        });
    }

    fn set_admin_password(&self, password: &str) {
        run(self.cluster, &["secret", "set", "hosted", &format!("password={password}")]).ok();
    }
}

pub(super) fn run_all(cluster: &Cluster, steps: &mut Steps) {
    let port = until_some("the server has a port", 30, || {
        let listed =
            run(cluster, &["get", "endpoints", "pg", "--cluster", "s2", "-o", "json"]).json();
        Some(listed["items"][0]["address"].as_str()?.rsplit_once(':')?.1.to_owned())
    });
    let server = Server { cluster, port };
    server.sql(
        "postgres",
        "create role hosted login createrole createdb password 'right'; create role theirs",
    );
    run(cluster, &["secret", "set", "given", "owner=o w'n%", "s2.user=üser"]).ok();
    server.set_admin_password("wrong");
    server.apply("a", &[("server", json!({ "address": "127.0.0.1:1" }))]);
    server.wait_for("a", "RUNNING", "127.0.0.1:1 is not available");
    server.apply("a", &[("tls", json!("require"))]);
    server.wait_for("a", "FAILED", "does not support TLS");
    server.apply("a", &[]);
    server.wait_for("a", "FAILED", "password authentication failed");
    server.set_admin_password("right");
    server.wait_for("a", "SUCCEEDED", "");
    server.psql("a_owner", "o w'n%", "books", "create table pages (id serial)").unwrap();
    server.psql("a_s2", "üser", "books", "insert into pages default values").unwrap();
    steps.done("an unreachable server is retried; a wrong password stops with the reason until the secret changes");
    with_tls(&server, steps);
    reject_and_drop(&server, steps);
}

fn with_tls(server: &Server<'_>, steps: &mut Steps) {
    let self_signed = || {
        let request = "req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=pg -addext subjectAltName=IP:127.0.0.1";
        let pem = output("openssl", &request.split(' ').collect::<Vec<_>>());
        (pem[pem.find("-----BEGIN CERTIFICATE").unwrap()..].to_owned(), pem)
    };
    let (own, with_key) = self_signed();
    let script = format!(
        "umask 077; echo '{with_key}' >$PGDATA/server.key; echo '{own}' >$PGDATA/server.crt"
    );
    run(server.cluster, &["exec", "pg/s2/pg/0", "--", "sh", "-c", &script]).ok();
    server.sql("postgres", "alter system set ssl = on");
    server.sql("postgres", "select pg_reload_conf()");
    until("the server has TLS", 10, || server.sql("postgres", "show ssl") == "on\n");
    let verified =
        |ca: &str| server.apply("a", &[("tls", json!("verify-full")), ("ca", json!(ca))]);
    verified(&self_signed().0);
    server.wait_for("a", "FAILED", "invalid peer certificate");
    server.apply("a", &[("tls", json!("require"))]);
    server.wait_for("a", "SUCCEEDED", "");
    verified(&own);
    server.wait_for("a", "SUCCEEDED", "");
    steps.done("TLS works, and verify-full rejects another certificate");
}

fn reject_and_drop(server: &Server<'_>, steps: &mut Steps) {
    let cluster = server.cluster;
    server.sql("books", "create schema c authorization theirs");
    let others = [
        ("b", "user", "theirs", "role theirs exists, and muster did not create it"),
        ("c", "schema", "c", "schema c belongs to theirs"),
        ("d", "owner", "a_owner", "acme/a on s2"),
        ("e", "database", "shop", "database shop belongs to postgres"),
    ];
    for (name, field, value, reason) in others {
        server.apply(name, &[(field, json!(value))]);
        server.wait_for(name, "FAILED", reason);
    }
    let roles = || {
        server.sql(
            "postgres",
            "select rolname from pg_roles where rolname ~ '^([a-e]_|theirs)' order by 1",
        )
    };
    assert_eq!(roles(), "a_owner\na_s2\ntheirs\n");
    steps.done(
        "roles, schemas and databases of other owners are rejected, and nothing is half made",
    );

    let drop = |name: &str| {
        run(cluster, &["delete", "database", name, "--drop", "--yes"]).ok();
        until("it is dropped", 60, || run(cluster, &["get", "database", name]).code == 1);
    };
    ["b", "c", "d"].into_iter().for_each(drop);
    run(cluster, &["delete", "database", "a"]).ok();
    server.apply("a", &[]);
    server.wait_for("a", "SUCCEEDED", "");
    assert!(run(cluster, &["delete", "database", "a", "--drop"]).stderr.contains("--yes"));
    assert_eq!(server.sql("books", "select count(*) from a.pages; drop schema c"), "1\n");
    server.sql(
        "books",
        "create type a.colour as enum ('red'); create table public.paint (c a.colour)",
    );
    run(cluster, &["delete", "database", "a", "--drop", "--yes"]).ok();
    server.wait_for("a", "FAILED", "column c of table public.paint");
    server.sql("books", "select c from public.paint, a.pages; drop table public.paint");
    run(cluster, &["retry", "database", "a"]).ok();
    until("it is dropped", 60, || run(cluster, &["get", "database", "a"]).code == 1);
    assert_eq!(
        (roles(), server.sql("postgres", "select 1 from pg_database where datname = 'books'")),
        ("theirs\n".into(), String::new())
    );
    steps.done("a deletion keeps the data; a confirmed --drop removes only what the resource made");
}
