//! Services become applications that the model accepts, and passwords stay out of them.

use super::*;

const PASSWORD: &str = "Tr0ub4dor";

const SHOP: &str = "services:
  Web_UI:
    image: web:1
    container_name: front
    restart: unless-stopped
    command: serve --title 'my shop'
    ports: ['8080:80', '127.0.0.1:8081:80', '53:53/udp', '9000', '0.0.0.0:7:7', '[::]:7:7']
    links: ['db:sql']
    depends_on:
      setup: {condition: service_completed_successfully}
      off: {condition: service_started}
    labels: {a: b}
  db:
    image: db:1
    healthcheck: {test: ready -q, interval: 1500ms, start_period: 1m}
    volumes: ['db_data:/var/lib/db', /scratch]
    deploy: {resources: {limits: {cpus: 0.25, memory: 1g}}}
    logging: {driver: none}
  setup: {image: db:1, entrypoint: '', command: [migrate], depends_on: {db: {condition: service_healthy}}}
  off: {image: tool, scale: 0}
volumes: {db_data: }
";

#[test]
fn services_become_applications_of_one_group() {
    let translation = Files::of(SHOP).translation();
    let web = json!({
        "name": "web-ui", "version": "1", "driver": "container", "image": "web:1", "numPartitions": 1, "group": "default",
        "restart": "always", "args": ["serve", "--title", "my shop"], "dependsOn": { "db": "started", "setup": "completed" },
        "ports": { "tcp-80": 8080, "tcp-80-2": 8081, "udp-53": 53, "tcp-9000": "auto", "tcp-7": 7 },
        "network": { "aliases": ["Web_UI", "front"], "publish": {
            "tcp-80": { "target": 80, "protocol": "tcp" },
            "tcp-80-2": { "target": 80, "protocol": "tcp", "address": "127.0.0.1" },
            "udp-53": { "target": 53, "protocol": "udp" },
            "tcp-9000": { "target": 9000, "protocol": "tcp" },
            "tcp-7": { "target": 7, "protocol": "tcp" },
        } },
    });
    assert_eq!(application(&translation, "web-ui"), web);
    let db = json!({
        "name": "db", "version": "1", "driver": "container", "image": "db:1", "numPartitions": 1, "group": "default",
        "restart": "always", "ports": {}, "network": { "aliases": ["sql"] }, "limits": { "cpu": "250m", "memory": "1024MiB" },
        "reservations": { "cpu": "0m", "memory": "0MiB" },
        "volumes": [{ "path": "/scratch" }, { "path": "/var/lib/db", "name": "db-data" }],
        "readinessProbe": {
            "startPeriodSeconds": 60,
            "exec": { "command": ["/bin/sh", "-c", "ready -q"] }, "periodSeconds": 2, "timeoutSeconds": 30, "failureThreshold": 3,
        },
    });
    assert_eq!(application(&translation, "db"), db);
    let setup = application(&translation, "setup");
    assert_eq!(
        (&setup["restart"], &setup["command"], setup.get("args")),
        (&json!("never"), &json!(["migrate"]), None)
    );
    assert_eq!(
        warnings(&translation),
        "IGNORED compose.yaml:12: these keys have no effect in muster: labels (line 12), logging (line 18)\n"
    );
    assert_eq!(translation.locate("spec.applications[0].ports").line, 7);
}

#[test]
fn an_application_stays_the_same_when_other_services_change() {
    let other = SHOP
        .replace("web:1", "web:2")
        .replace("services:", "services:\n  a: {image: a, environment: [PASS=x]}");
    assert_eq!(Files::of(SHOP).application("db"), Files::of(&other).application("db"));
}

#[test]
fn limit_of_processes_is_kept() {
    for (keys, limit) in [
        ("pids_limit: 50", Some(50)),
        ("deploy: {resources: {limits: {pids: 7}}}", Some(7)),
        ("pids_limit: -1", Some(-1)),
        ("pids_limit: 0", None),
    ] {
        let translation = Files::web(keys).translation();
        assert_eq!(application(&translation, "web")["pidsLimit"].as_i64(), limit, "{keys}");
    }
}

#[test]
fn settings_of_the_container_are_kept() {
    let keys = "user: '1:2', init: true, read_only: true, stop_signal: sigint, stop_grace_period: 1m, shm_size: 1000k, \
        cap_add: [cap_net_admin, CHOWN], cap_drop: [all], group_add: [44], tmpfs: ['/run:size=1m,exec', /tmp/], \
        ulimits: {core: 0, nofile: {soft: 1, hard: 2}}, sysctls: [net.core.somaxconn=9], extra_hosts: ['h:host-gateway'], \
        dns: 10.0.0.1, devices: ['/dev/ttyUSB0:/dev/radio'], healthcheck: {disable: true}, cpu_quota: 50000, \
        tty: true, stdin_open: true, volumes: ['/etc/localtime:/etc/localtime', '/srv/media/:/media:ro']";
    let translation = Files::web(keys).translation();
    let expected = json!({
        "user": "1:2", "init": true, "readOnlyRoot": true, "stopSignal": "SIGINT", "stopGrace": "60s", "shmSize": "1024000B",
        "tty": true, "stdinOpen": true, "capAdd": ["CHOWN", "NET_ADMIN"], "capDrop": ["ALL"], "groups": ["44"], "limits": { "cpu": "500m" },
        "tmpfs": [{ "path": "/run", "size": "1MiB", "options": ["exec"] }, { "path": "/tmp" }],
        "ulimits": { "core": { "soft": 0, "hard": 0 }, "nofile": { "soft": 1, "hard": 2 } },
        "sysctls": { "net.core.somaxconn": "9" }, "extraHosts": ["h:host-gateway"], "dns": { "servers": ["10.0.0.1"] },
        "devices": ["/dev/ttyUSB0"], "devicePaths": { "/dev/radio": "/dev/ttyUSB0" }, "readinessProbe": null,
        "volumes": [
            { "path": "/etc/localtime", "hostPath": "/etc/localtime", "readOnly": true },
            { "path": "/media", "hostPath": "/srv/media", "readOnly": true },
        ],
    });
    let web = application(&translation, "web");
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(web.get(key), Some(value), "{key}");
    }
}

#[test]
fn networks_separate_services_and_keep_their_addresses() {
    let translation = Files::of(
        "services:
  a: {image: a, networks: {back: {ipv4_address: 10.9.0.5}}, ports: ['80:80']}
  b: {image: b, networks: [back, front]}
  c: {image: c, network_mode: host}
  d: {image: d, networks: [front]}
  e: {image: e, network_mode: none}
networks: {back: {internal: true, ipam: {config: [{subnet: 10.9.0.0/24}]}}, front: {external: true}}",
    )
    .translation();
    let [a, b, c, d, e] = ["a", "b", "c", "d", "e"].map(|name| application(&translation, name));
    assert_eq!(
        (&d["network"], &e["network"]),
        (&json!({ "networks": ["front"], "shared": ["front"] }), &json!("none"))
    );
    assert_eq!(
        a["network"],
        json!({ "internal": true, "networks": ["back"], "subnet": "10.9.0.0/24", "addresses": ["10.9.0.5/24"] })
    );
    assert_eq!(
        (&a["ports"], &b["network"], &c["network"]),
        (&json!({}), &json!({ "subnet": "10.9.0.0/24", "shared": ["front"] }), &json!("host"))
    );
    assert!(warnings(&translation).contains("ports on the host's or an internal network"));
}

#[test]
fn only_networks_that_the_file_names_are_shared() {
    let translation = Files::of(
        "services:
  a: {image: a}
  b: {image: b, networks: [default, named, old, plain]}
  c: {image: c, network_mode: lan}
networks: {named: {name: shop}, old: {external: {name: mqtt_default}}, plain: {}}",
    )
    .translation();
    let shared =
        ["a", "b", "c"].map(|name| application(&translation, name)["network"]["shared"].clone());
    assert_eq!(shared, [json!(null), json!(["mqtt_default", "shop"]), json!(["lan"])]);
    assert!(warnings(&translation).contains("gives its default network this `name`"));
}

#[test]
fn keys_that_cannot_be_honoured_are_errors_all_at_once() {
    let errors = Files::of(
        "services:
  a_b:
    image: a
    pid: host
    runtime: runsc
    network_mode: service:c
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
    ports: ['80:80']
  a-b: {image: a, networks: [lan], volumes: ['nas:/nas'], secrets: [s]}
  c: {image: c, ports: ['80:81'], environment: ['A B=1']}
networks: {lan: {driver: macvlan}}
volumes: {nas: {driver_opts: {type: nfs}}}
secrets: {s: {external: true}}",
    )
    .errors();
    let lines: Vec<&str> = errors.iter().map(|error| error.split(':').nth(1).unwrap()).collect();
    assert_eq!(lines, ["2", "4", "5", "6", "8", "11", "11", "12", "13", "14"], "{errors:#?}");
}

#[test]
fn no_key_is_dropped_in_silence() {
    let values = [
        "a",
        "/a",
        "2",
        "1s",
        "true",
        "[/dev/a]",
        "[1]",
        "[a=b]",
        "{a: 1}",
        "[{}]",
        "{driver: a}",
        "{test: a}",
        "{replicas: 2}",
        "{watch: [{}]}",
        "{type: a}",
        "{maxDefer: 1m}",
    ];
    let outcome = |files: &Files| {
        let translation = translate(&load(files, &options()).ok()?, files, &options());
        Some(translation.map(|own| (package(&own, &|_| String::new()), own.warnings, own.builds)))
    };
    let plain = outcome(&Files::web(""));
    // These need other parts of a project, and have their own tests.
    let others = [
        "image",
        "configs",
        "depends_on",
        "extends",
        "links",
        "networks",
        "secrets",
        "volumes_from",
        "cpu_period",
    ];
    for key in schema::SERVICE.keys().into_iter().filter(|key| !others.contains(key)) {
        let mut all = values
            .iter()
            .filter_map(|value| outcome(&Files::web(&format!("{key}: {value}")).and("a", "A=1")));
        assert!(all.any(|own| Some(own) != plain), "{key}");
    }
}

#[test]
fn a_rejection_of_the_model_names_the_line_of_the_compose_file() {
    let errors =
        Files::of("services:\n  a: {image: a}\n  b:\n    image: b\n    cap_add: [FLY]\n").errors();
    assert!(errors[0].starts_with("compose.yaml:5: ") && errors[0].contains("FLY"), "{errors:?}");
}

#[test]
fn passwords_become_secrets() {
    let secret = [
        "DB_PASSWORD=x",
        "rootpass=x",
        "API_KEY=x",
        "JWT_SECRET_2=x",
        "GH_TOKEN=x",
        "MYSQL_PWD=x",
        "URL=amqp://u:p@mq/v",
        "CACHE=redis://:p@cache",
        "DSN=u:p@tcp(db)/a",
        "CONNECTION=Server=db;Password=p;",
        "OPTIONS=-Ddb.password=p",
        "MIXED=a${MY_PASSWORD}b",
        "INDIRECT=${ADDRESS}",
        "DEFAULT=${OTHER_TOKEN:-p}",
    ];
    let plain = [
        "DB_PASSWORD_FILE=/run/x",
        "ALLOW_EMPTY_PASSWORD=yes",
        "EMPTY_PASSWORD=",
        "TOKEN_URL=http://a:80/b@c",
        "KEYCLOAK_USER=x",
        "SECRETSTORE_HOST=vault",
        "BYPASS=x",
        "REMOTE=ssh://git@host",
        "FLAG=${MY_PASSWORD:+--auth}",
    ];
    let files = Files::web(&format!("environment: {}", json!([&secret[..], &plain[..]].concat())))
        .and(".env", &format!("MY_PASSWORD={PASSWORD}\nADDRESS=db/$MY_PASSWORD"));
    let translation = files.translation();
    let found: BTreeSet<&str> =
        translation.secrets.iter().map(|secret| secret.variable.as_str()).collect();
    assert_eq!(found, secret.iter().map(|entry| entry.split('=').next().unwrap()).collect());
    let web = application(&translation, "web");
    assert_eq!(web["env"]["MIXED"], json!({ "secret": { "name": "shop", "key": "web.MIXED" } }));
    assert!(
        translation.secrets.iter().any(|secret| secret.value == format!("a{PASSWORD}b").as_bytes())
    );
    assert!(
        !format!("{web}{translation:?}{:?}{}", translation.secrets, warnings(&translation))
            .contains(PASSWORD)
    );
}

#[test]
fn options_decide_about_secrets() {
    let files = Files::web("environment: {A: 'x${PIN}', LAYOUT_KEY: de}").and(".env", "PIN=1234");
    let later = Options {
        secret: ["PIN".to_owned()].into(),
        plain: ["LAYOUT_KEY".to_owned()].into(),
        ..options()
    };
    let secrets = files.with(&later).unwrap().secrets;
    assert_eq!(secrets.iter().map(|secret| secret.key.as_str()).collect::<Vec<_>>(), ["web.A"]);
}

#[test]
fn no_message_has_a_password() {
    let with_env = |text: &str| Files::web("").and(".env", text);
    let broken = [
        with_env(&format!("PASSWORD=\"{PASSWORD}")),
        with_env(&format!("PASSWORD {PASSWORD}")),
        with_env(&format!("PASSWORD=${{{PASSWORD}")),
        with_env(&format!("PASSWORD=a${PASSWORD}")),
        Files::web(&format!("environment: [PASSWORD=a${PASSWORD}]")),
        Files::web(&format!("environment: {{PASSWORD: *{PASSWORD}}}")),
        Files::web(&format!("environment: {{PASSWORD={PASSWORD}: x}}")),
        Files::web(&format!("environment: [PASSWORD={PASSWORD}: x]")),
        Files::web(&format!("PASSWORD={PASSWORD}: x")),
        Files::web(&format!("entrypoint: ['login --password {PASSWORD}']")),
        Files::web("hostname: $PASS").and("$PASS", PASSWORD),
        Files::web("ports: ['$PASS'], env_file: $PASS").and("$PASS", PASSWORD),
        Files::web("volumes: ['/$PASS:/a']").and("$PASS", PASSWORD),
    ];
    for (number, files) in broken.iter().enumerate() {
        let said = files
            .with(&options())
            .map_or_else(|errors| format!("{errors:?}"), |own| warnings(&own));
        assert!(!said.is_empty() && !said.contains(PASSWORD), "{number}: {said}");
    }
}

#[test]
fn secrets_and_configs_become_files() {
    let translation = Files::of(
        "services:
  web: {image: a, secrets: [db, {source: api, target: /etc/api}], configs: [motd, login, {source: site, target: /etc/site}]}
secrets: {db: {file: db.txt}, api: {environment: API}}
configs: {motd: {content: 'at $${cluster.name}'}, login: {content: 'u $PASS'}, site: {file: ./site.conf}}",
    );
    let translation = translation
        .and("db.txt", "one\n")
        .and("site.conf", "x")
        .and(".env", "API=two\nPASS=three")
        .translation();
    let web = application(&translation, "web");
    let file = |secret: &Secret| {
        json!([
            web["env"][&secret.variable]["secret"]["path"],
            String::from_utf8_lossy(&secret.value)
        ])
    };
    let files: Value = translation.secrets.iter().map(file).collect();
    assert_eq!(
        files,
        json!([["/run/secrets/db", "one\n"], ["/etc/api", "two"], ["/login", "u three"]])
    );
    assert_eq!(
        web["files"],
        json!({ "/motd": { "text": "at ${cluster.name}", "executable": false, "template": false } })
    );
    assert_eq!(
        web["volumes"],
        json!([{ "path": "/etc/site", "content": "site.conf", "subPath": "site.conf", "readOnly": true }])
    );
}

#[test]
fn the_placeholders_of_muster_reach_the_container_as_text() {
    let text = "${cluster.name} $${host.labels.a} ${HOME} ${host.other} ${cluster.labels.b";
    let web = Files::web(&format!("environment: {{A: '{}'}}", text.replace('$', "$$")))
        .application("web");
    let value_of =
        |name: &str| ["cluster.name", "host.labels.a"].contains(&name).then_some("filled");
    assert_eq!(model::interpolate(web["env"]["A"].as_str().unwrap(), value_of), text);
}

#[test]
fn a_build_names_its_image_and_the_commands_that_make_it() {
    let files = Files::of(
        "services: {API: {build: {context: ./api, dockerfile: prod, args: {A: b c, NPM_TOKEN: x}}}}",
    );
    let [build] = &files.translation().builds[..] else { panic!("one build") };
    let expected = [
        "docker build -t hub/acme/shop-api -f api/prod --build-arg 'A=b c' --build-arg NPM_TOKEN api",
        "docker push hub/acme/shop-api",
    ];
    assert_eq!(build.commands("hub/acme"), expected);
}

#[test]
fn a_server_without_restart_never_counts_as_completed() {
    let files = Files::of(
        "services:
  web: {image: a, ports: ['80'], depends_on: {db: {condition: service_healthy}}}
  db: {image: a}
  once: {image: a}",
    );
    let policies = ["web", "db", "once"].map(|name| files.application(name)["restart"].clone());
    assert_eq!(policies, ["always", "always", "on_failure"]);
}

#[test]
fn the_password_of_one_service_is_a_secret_in_the_others() {
    let files = Files::of(
        "services:
  db: {image: a, environment: {LOGIN: neo4j/S3cr3t-value}}
  web: {image: a, environment: {DB_PASSWORD: S3cr3t-value}}",
    );
    assert!(files.application("db")["env"]["LOGIN"]["secret"].is_object());
}

#[test]
fn pull_policies_that_muster_does_not_follow_get_a_warning() {
    for (policy, is_always_pulled, is_ignored) in
        [("always", true, false), ("if_not_present", false, false), ("daily", false, true)]
    {
        let translation = Files::web(&format!("pull_policy: {policy}")).translation();
        assert_eq!(translation.images[0].is_always_pulled, is_always_pulled, "{policy}");
        assert_eq!(warnings(&translation).contains("pull_policy"), is_ignored, "{policy}");
    }
}

#[test]
fn extension_of_muster_is_read_and_checked() {
    let keys = "x-muster: {idleProbe: {httpGet: {path: /idle, port: 80}}, maxDefer: 1h30m}";
    let web = Files::web(keys).application("web");
    assert_eq!(web["idleProbe"], json!({ "httpGet": { "path": "/idle", "port": "80" } }));
    assert_eq!(web["maxDefer"], "5400000ms");
    for value in [true, false] {
        let web = Files::web(&format!("x-muster: {{failoverWithoutData: {value}}}"));
        assert_eq!(web.application("web")["failoverWithoutData"], value);
    }
    let web =
        Files::web("x-muster: {idleProbe: {exec: {command: test ! -e /sale}}}").application("web");
    assert_eq!(web["idleProbe"]["exec"]["command"], json!(["test", "!", "-e", "/sale"]));
    for (keys, words) in
        [("{idleprobe: {}}", "idleprobe"), ("{idleProbe: {periodSeconds: 1}}", "has no check")]
    {
        assert!(Files::web(&format!("x-muster: {keys}")).errors()[0].contains(words), "{keys}");
    }
}

#[test]
fn service_declares_migrations() {
    let with = |list: &str| Files::web(&format!("x-muster: {{migrations: [{list}]}}"));
    let all =
        &with("{name: schema, command: migrate up, timeout: 30m}").application("web")["migrations"];
    assert_eq!(
        (&all[0]["args"], &all[0]["timeout"]),
        (&json!(["migrate", "up"]), &json!("1800000ms"))
    );
    let all =
        &with("{name: schema, entrypoint: '', command: [up]}").application("web")["migrations"];
    assert_eq!((&all[0]["command"], &all[0]["args"]), (&json!(["up"]), &json!([])));
    for list in ["{name: schema}", "{command: up}"] {
        assert!(with(list).errors()[0].contains("needs a `name` and a `command`"), "{list}");
    }
}
