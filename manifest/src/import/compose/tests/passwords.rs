//! Passwords in commands and files reach the host, and are in no package.

use super::*;

const PASSWORD: &str = "Sup3r-S3cret";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nS3cret\n-----END PRIVATE KEY-----\n";

/// The application `web`, with the secrets in its texts as a host fills them in.
fn filled(files: &Files) -> Value {
    let translation = files.translation();
    let web = application(&translation, "web").to_string();
    assert!(!web.contains("S3cret"), "{web}");
    let value_of = |name: &str| {
        let mut all = translation.secrets.iter();
        let found =
            all.find(|secret| name.strip_prefix("env.") == Some(secret.variable.as_str()))?;
        std::str::from_utf8(&found.value).ok()
    };
    serde_json::from_str(&model::interpolate(&web, value_of)).unwrap()
}

fn web(keys: &str) -> Files {
    Files::web(keys).and(".env", &format!("PW={PASSWORD}\nURL=pg://u:{PASSWORD}@db"))
}

#[test]
fn only_the_words_with_passwords_leave_a_command() {
    let files = web("command: redis-server --requirepass $PW --save 60");
    let shown =
        json!(["redis-server", "--requirepass", "${env.PASSWORD_OF_COMMAND_1}", "--save", "60"]);
    assert_eq!(files.application("web")["args"], shown);
    for (keys, expected) in [
        ("command: [get, $URL]", json!(["get", format!("pg://u:{PASSWORD}@db")])),
        ("command: [--password, S3cret, -v]", json!(["--password", "S3cret", "-v"])),
        ("command: run -p$PW", json!(["run", format!("-p{PASSWORD}")])),
        ("entrypoint: [run, -a, $PW, -v], command: [x]", json!([PASSWORD, "-v", "x"])),
        (
            "command: ['$${env.PASSWORD_OF_COMMAND_2}', $PW]",
            json!(["${env.PASSWORD_OF_COMMAND_2}", PASSWORD]),
        ),
    ] {
        assert_eq!(filled(&web(keys))["args"], expected, "{keys}");
    }
    let split = Files::web("command: run $PW").and("$PW", "a-S3cret b-S3cret");
    assert_eq!(filled(&split)["args"], json!(["run", "a-S3cret", "b-S3cret"]));
}

#[test]
fn checks_and_migrations_get_their_passwords() {
    let all = filled(&web("entrypoint: [run, $PW], healthcheck: {test: [CMD, ping, -p$PW]}, \
         x-muster: {idleProbe: {exec: {command: [idle, $URL]}}, migrations: [{name: a, command: [up]}]}"));
    assert_eq!(all["readinessProbe"]["exec"]["command"], json!(["ping", format!("-p{PASSWORD}")]));
    assert_eq!(all["idleProbe"]["exec"]["command"][1], format!("pg://u:{PASSWORD}@db"));
    assert_eq!(all["migrations"][0]["command"], json!(["run"]));
    assert_eq!(all["migrations"][0]["args"], json!([PASSWORD, "up"]));

    let script = web("healthcheck: {test: ping -p$PW || exit 1}");
    let command = json!(["/bin/sh", "-c", "eval \"$PASSWORD_OF_CHECK_1\""]);
    assert_eq!(filled(&script)["readinessProbe"]["exec"]["command"], command);
    assert_eq!(script.translation().secrets[0].value, b"ping -pSup3r-S3cret || exit 1");
    assert_eq!(script.translation().secrets[1].value, PASSWORD.as_bytes(), "for the mask");
}

#[test]
fn common_forms_of_literal_passwords_are_found() {
    for command in [
        "redis-cli --no-auth-warning -a S3cret ping",
        "mysqladmin ping -uroot -pS3cret",
        "/opt/bin/sqlcmd -U sa -P S3cret",
        "curl -fs -u elastic:S3cret http://localhost",
        "curl -H 'Authorization: Bearer S3cret' http://localhost",
        "redis-server --masterauth S3cret",
        "meilisearch --master-key=S3cret",
        "exporter 'shop:S3cret@(db:3306)/'",
        "psql -c \"create role app password 'S3cret'\"",
    ] {
        let keys = format!("command: {0}, healthcheck: {{test: {0}}}", json!(command));
        assert!(filled(&Files::web(&keys))["args"].to_string().contains("S3cret"), "{command}");
    }
    let again = "command: serve --token S3cret, healthcheck: {test: [CMD, ping, S3cret]}, environment: [A=S3cret]";
    assert_eq!(filled(&Files::web(again))["readinessProbe"]["exec"]["command"][1], "S3cret");
    for command in ["mkdir -p data", "redis-cli ping && ls -a x", "curl -u ann http://localhost"] {
        let files = Files::web(&format!("command: [sh, -c, '{command}']"));
        assert!(files.translation().secrets.is_empty(), "{command}");
    }
}

#[test]
fn a_password_that_no_host_can_fill_in_is_rejected() {
    for keys in ["hostname: $PW", "working_dir: /$PW", "entrypoint: [$PW]", "container_name: $PW"] {
        let errors = web(keys).errors();
        assert!(
            errors[0].contains("has a password") && !errors[0].contains("S3cret"),
            "{errors:?}"
        );
    }
    let path = Files::web("volumes: ['$TLS_KEY:/key:ro']").and(".env", "TLS_KEY=/etc/site.key");
    assert_eq!(path.application("web")["volumes"][0]["hostPath"], "/etc/site.key");
}

#[test]
fn shipped_files_with_passwords_become_secrets() {
    let files = web(
        "environment: [PW], volumes: ['./conf:/conf', './one.ini:/one.ini:ro'], x-muster: {plainFiles: [./conf/docs]}",
    );
    let files = files
        .and("one.ini", "token = S3cret")
        .and("conf/tls/site.key", KEY)
        .and("conf/users", &format!("ann {PASSWORD}"))
        .and("conf/settings.py", "SECRET_KEY = 'S3cret'")
        .and("conf/app.py", "password = read()\n'password=%(PW)s token=%s'")
        .and("conf/pem.js", "if (text.startsWith('-----BEGIN PRIVATE KEY-----')) parse(text)")
        .and("conf/locales/de.json", "{\"password\": \"Passwort\"}")
        .and("conf/init.sql", "CREATE USER app IDENTIFIED BY 'x';")
        .and("conf/wp.php", "define( 'DB_PASSWORD', 'x' );")
        .and("conf/a.ini", "; password=old\nkey=name")
        .and("conf/docs/example.ini", "password=example");
    let translation = files.translation();
    let found = Vec::from_iter(translation.shipped.iter().flat_map(|own| &own.secret_files));
    assert_eq!(found, ["init.sql", "settings.py", "tls/site.key", "users", "wp.php", "one.ini"]);
    let variable = filled(&files)["volumes"][0]["secretFiles"]["tls/site.key"].clone();
    let key = translation.secrets.iter().find(|secret| variable == secret.variable).unwrap();
    assert_eq!(key.value, KEY.as_bytes());

    let many = (0..65).fold(files, |all, number| all.and(&format!("conf/{number}.key"), KEY));
    assert!(many.errors()[0].contains("plainFiles"));
}

#[test]
fn secrets_and_configs_get_their_owners_and_modes() {
    let files = |uid: &str| {
        let compose = format!(
            "services: {{web: {{image: a, secrets: [{{source: a, uid: '{uid}', mode: '0400'}}],
  configs: [{{source: b, gid: '5'}}, {{source: c, mode: '0444'}}]}}}}
secrets: {{a: {{file: a}}}}
configs: {{b: {{file: b}}, c: {{content: c}}}}"
        );
        Files::of(&compose).and("a", "1").and("b", "2")
    };
    let web = files("70").application("web");
    assert_eq!(
        web["filePermissions"],
        json!({ "/run/secrets/a": "uid=70,mode=400", "/b": "gid=5" })
    );
    assert_eq!(web["env"]["COMPOSE_B_PATH"]["secret"]["path"], "/b");
    assert!(files("postgres").errors()[0].contains("write numbers"));
}
