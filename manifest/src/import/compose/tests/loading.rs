//! Files are read and merged as Docker Compose does it, and bad ones get an error with their line.

use super::*;
use proptest::prelude::*;

#[test]
fn inputs_name_each_file_with_its_role_and_the_profiles() {
    let text = "include: [db/compose.yaml]\nsecrets: {key: {file: key.pem}}\nservices:\n  \
                web: {extends: {file: base.yaml, service: base}, env_file: web.env, secrets: [key]}\n  \
                debug: {image: a, profiles: [debug], env_file: debug.env}\n  mail: {image: a, profiles: [mail]}\n";
    let files = Files::of(text)
        .and(".env", "COMPOSE_PROFILES=mail")
        .and("compose.override.yaml", "services: {web: {user: ann}}")
        .and("db/compose.yaml", "services: {db: {image: db}}")
        .and("base.yaml", "services: {base: {image: web}}");
    let files =
        ["web.env", "debug.env", "key.pem"].iter().fold(files, |all, path| all.and(path, "A=1"));
    let Inputs { files, profiles, .. } = files.translation().inputs;
    let files: Vec<_> =
        files.iter().map(|file| format!("{} {:?}", file.path, file.role())).collect();
    let expected = ".env Variables, compose.yaml Compose, compose.override.yaml Override, \
                    db/compose.yaml Include, base.yaml Extends, web.env EnvFile, key.pem Secret";
    assert_eq!(files.join(", "), expected);
    assert_eq!(profiles, [("debug".to_owned(), false), ("mail".to_owned(), true)].into());
}

#[test]
fn empty_file_is_not_loaded() {
    for text in ["", "# services\n", "{}"] {
        let errors = load(&Files::of(text), &options()).err().unwrap();
        assert_eq!(
            line(&errors[0]),
            "compose.yaml:1: the Compose file is empty; write its `services`"
        );
    }
}

#[test]
fn variables_are_filled_into_values() {
    let cases = [
        ("$SET ${SET}x $$SET $1 5$", "a ax $$SET $$1 5$$"),
        ("${EMPTY-d}|${EMPTY:-d}|${UNSET-d}", "|d|d"),
        ("${EMPTY+d}|${EMPTY:+d}|${UNSET+d}", "d||"),
        ("${UNSET:-${OTHER:-${SET}}}", "a"),
        ("${UNSET:-{{.Name}}} ${SET:-${UNSET?unused}}", "{{.Name}} a"),
        ("${BOTH} ${COMPOSE_PROJECT_NAME}", "shell shop"),
    ];
    for (text, filled) in cases {
        let files = Files::web(&format!("user: '{text}'"))
            .and(".env", "SET=a\nEMPTY=\nBOTH=file")
            .and("$BOTH", "shell");
        assert_eq!(files.config()["services"]["web"]["user"], filled, "{text}");
    }
    let errors =
        Files::of("services:\n  web:\n    image: ${TAG:?choose one}\n    user: ${a b}\n").errors();
    assert!(
        errors[0].starts_with("compose.yaml:3: the variable TAG needs a value: choose one"),
        "{errors:?}"
    );
    assert!(errors[1].starts_with("compose.yaml:4: the value has an invalid"), "{errors:?}");
}

#[test]
fn files_of_variables_have_quotes_comments_and_references() {
    let text = "\u{feff}# a\r\nexport A = 1 # b\r\nB=x#y\nC='$A\\n'\nD=\"$A\\n\\$A \\\"\" # c\nE: \"two\nlines\"\nSHELL\nNONE\nF=${OWN}\nOWN=file";
    let keys = "env_file: [a.env, {path: b.env, required: false}, {path: c.env, format: raw}], environment: [OWN=own, UNSET]";
    let files =
        Files::web(keys).and("a.env", text).and("c.env", "G=\"$A\" # kept\n").and("$SHELL", "sh");
    let expected = json!({
        "A": "1", "B": "x#y", "C": "$$A\\n", "D": "1\n$$A \"", "E": "two\nlines", "SHELL": "sh", "F": "own", "OWN": "own",
        "G": "\"$$A\" # kept", "UNSET": null,
    });
    assert_eq!(files.config()["services"]["web"]["environment"], expected);
    assert!(
        Files::web("env_file: gone.env").errors()[0]
            .starts_with("compose.yaml:2: the file gone.env does not exist")
    );
}

#[test]
fn scalars_without_quotes_become_what_docker_makes_of_them() {
    let files = Files::web(
        "environment: {A: 1.10, B: 010, C: yes, D: 22:22, E: 0x1F, F: 2e6, G: True, H: 2024-05-06, I: 1.2.3}",
    );
    let expected = json!({
        "A": "1.1", "B": "8", "C": "yes", "D": "22:22", "E": "31", "F": "2e+06", "G": "true",
        "H": "2024-05-06 00:00:00 +0000 UTC", "I": "1.2.3",
    });
    assert_eq!(files.config()["services"]["web"]["environment"], expected);
}

#[test]
fn yaml_that_only_dockers_parser_tolerates_is_read() {
    let text = "services:\n  web:\n    image: \"wéb\"#new\n    command: [é, -,\n\"-\", -]\t# tab\n";
    let web = &Files::of(text).config()["services"]["web"];
    assert_eq!((&web["image"], &web["command"]), (&json!("wéb"), &json!(["é", "-", "-", "-"])));
}

#[test]
fn the_override_file_is_merged_key_by_key() {
    let base = "x-common: &common {image: web, user: a, environment: {LOST: x}}
services:
  web:
    <<: *common
    command: a b
    environment: [A=1, B=1]
    ports: ['80:80', '81:81']
    volumes: [/a:/data, /b:/logs]
    dns: 10.0.0.1
    cap_add: [NET_ADMIN]
  gone: {image: gone}
";
    let over = "services:
  web:
    command: [c]
    environment: {B: 2}
    ports: ['80:80', '82:82']
    volumes: [/c:/data]
    dns: !override [10.0.0.2]
    cap_add: !reset []
---
services: {gone: !reset null}
";
    let config = Files::of(&base.replace('\n', "\r\n")).and("compose.override.yaml", over).config();
    let web = &config["services"]["web"];
    let each = |list: &str, key: &str| -> Value {
        web[list].as_array().unwrap().iter().map(|item| item[key].clone()).collect()
    };
    assert_eq!(
        (each("ports", "target"), each("volumes", "source")),
        (json!([80, 81, 82]), json!(["/c", "/b"]))
    );
    assert_eq!(
        (&web["command"], &web["environment"]),
        (&json!(["c"]), &json!({ "A": "1", "B": "2" }))
    );
    assert_eq!(
        (&web["user"], &web["dns"], web.get("cap_add")),
        (&json!("a"), &json!(["10.0.0.2"]), None)
    );
    assert_eq!(config["services"].get("gone"), None);
}

#[test]
fn included_and_extended_files_have_their_own_folders_and_variables() {
    let files = Files::of("include: [db/compose.yaml]\nservices:\n  web: {extends: {file: lib/base.yaml, service: b}, user: own}")
        .and("lib/base.yaml", "services:\n  a: {image: web, user: a, volumes: ['./conf:/conf']}\n  b: {extends: a, init: true}")
        .and("db/compose.yaml", "services:\n  db: {image: 'db:${TAG}${EDITION}', volumes: ['../data:/data'], build: {}}")
        .and("db/.env", "TAG=inner\nEDITION=-inner")
        .and(".env", "TAG=outer");
    let services = &files.config()["services"];
    let (web, db) = (&services["web"], &services["db"]);
    assert_eq!(
        (&web["user"], &web["init"], &web["volumes"][0]["source"]),
        (&json!("own"), &json!(true), &json!("/srv/shop/lib/conf"))
    );
    assert_eq!(
        (&db["image"], &db["volumes"][0]["source"]),
        (&json!("db:outer-inner"), &json!("/srv/shop/data"))
    );
    assert_eq!(db["build"]["context"], "/srv/shop/db");
}

#[test]
fn the_env_file_chooses_files_profiles_and_the_name() {
    let services = "name: written\nservices: {a: {image: a}, b: {image: b, profiles: [x]}, c: {image: c, profiles: [y], env_file: gone}}";
    let files =
        Files::default().and("one.yaml", services).and("two.yaml", "services: {d: {image: d}}");
    let config = files
        .and(
            ".env",
            "COMPOSE_FILE=one.yaml:two.yaml\nCOMPOSE_PROFILES=x,z\nCOMPOSE_PROJECT_NAME=my_shop",
        )
        .config();
    assert_eq!(config["services"].as_object().unwrap().keys().collect::<Vec<_>>(), ["a", "b", "d"]);
    assert_eq!(config["name"], "my_shop");
}

#[test]
fn all_errors_come_at_once_with_their_lines() {
    let errors = Files::of("services:\n  web:\n    imgae: a\n    ports: ['a:b']\n    user: 1\n    mem_limit: lots\n    user: b\n").errors();
    let lines: Vec<&str> = errors.iter().map(|error| error.split(':').nth(1).unwrap()).collect();
    assert_eq!(lines, ["3", "4", "6", "7"], "{errors:?}");
    assert!(errors[0].ends_with("did you mean `image`?"));
    let errors = Files::web("volumes: ['data:/data'], networks: [back], depends_on: [db]").errors();
    assert_eq!(errors.len(), 3, "{errors:?}");
}

#[test]
fn cycles_and_bombs_end_with_an_error() {
    let doubled = |line: fn(usize) -> String| (1..60).map(line).collect::<String>();
    let aliases = format!(
        "x-0: &a0 [x]\n{}",
        (1..9)
            .map(|n| format!("x-{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9)))
            .collect::<String>()
    );
    let mut includes = Files::of("include: [1.yaml]");
    for n in 1..14 {
        includes = includes.and(
            &format!("{n}.yaml"),
            &format!("include: [{}]", format!("{}.yaml,", n + 1).repeat(9)),
        );
    }
    let cases = [
        (Files::of(&aliases), "once it is expanded"),
        (
            Files::web("").and(
                ".env",
                &format!("A0=xxxxxxxx\n{}", doubled(|n| format!("A{n}=$A{0}$A{0}\n", n - 1))),
            ),
            "more than 1 MiB",
        ),
        (includes.and("14.yaml", ""), "once it is expanded"),
        (
            Files::of(&format!(
                "x-0: &a0 x\n{}",
                doubled(|n| format!("x-{n}: &a{n} [*a{}]\n", n - 1))
            )),
            "levels",
        ),
        (Files::of(&format!("x-a: {}", "[".repeat(100_000))), ""),
        (Files::of("x-a: &a [*a]"), "its own anchor"),
        (
            Files::web(&format!("user: '{}{}'", "${A:-".repeat(5_000), "}".repeat(5_000))),
            "invalid `${`",
        ),
        (
            Files::of("include: [b.yaml]").and("b.yaml", "include: [compose.yaml]"),
            "includes itself",
        ),
        (Files::of("services: {a: {extends: b}, b: {extends: a}}"), "extends itself"),
        (
            Files::of("services: {a: {image: a, depends_on: [b]}, b: {image: b, links: [a]}}"),
            "wait for itself",
        ),
    ];
    for (files, message) in cases {
        let errors = files.errors();
        assert!(errors[0].contains(message), "{message}: {errors:?}");
    }
}

#[test]
fn a_compose_file_is_told_from_a_manifest() {
    for text in
        ["\u{feff}services:\n  a: {}", "{\"services\": {}}", "include: [a]", "services:\n  a: [\n"]
    {
        assert!(is_compose(text), "{text}");
    }
    for text in ["apiVersion: muster/v1\nspec:\n  services: 1", "# services:\n", ""] {
        assert!(!is_compose(text), "{text}");
    }
}

proptest! {
    #[test]
    fn no_value_panics(
        key in prop::sample::select(schema::SERVICE.keys()),
        text in "[a-c0-9é$:{}/.=,'\"\\\\ ~-]{0,12}",
        form in 0..4_usize,
    ) {
        let value = [json!(text), json!([text]), json!({ "a": text }), json!([{ "target": text, "source": text }])];
        let compose = json!({ "services": { "web": { "image": "web", key: value[form] } } });
        let files = Files::of(&compose.to_string()).and(".env", &format!("a={text}"));
        if let Err(errors) = files.with(&options()) {
            prop_assert!(!errors.is_empty() && errors.iter().all(|error| !error.file.is_empty()), "{errors:?}");
        }
    }
}

#[test]
fn idle_services_keep_their_names() {
    let text = "services:
  web: {image: web}
  db: {image: web, scale: 0, networks: {default: {aliases: [sql]}}}
  debug: {image: web, profiles: [debug]}
";
    let names = Files::of(text).translation().inputs.idle_names;
    assert_eq!(Vec::from_iter(names), ["db", "debug", "sql"]);
}
