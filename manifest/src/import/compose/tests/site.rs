//! Values for each site.

use super::*;

const NUMBER: &str = "${cluster.labels.number}";

/// `SHOP` comes from a label, and `URL` and `DB_PASSWORD` from the site's secret.
fn sites() -> Options {
    let secret =
        |key: &str| Variable::Secret { name: "shop-${cluster.name}".into(), key: key.into() };
    let values = [
        ("SHOP", Variable::Text(NUMBER.into())),
        ("URL", secret("url")),
        ("DB_PASSWORD", secret("db")),
    ];
    Options { values: values.map(|(name, value)| (name.to_owned(), value)).into(), ..options() }
}

fn with_text(name: &str, text: &str) -> Options {
    Options { values: [(name.to_owned(), Variable::Text(text.to_owned()))].into(), ..options() }
}

fn web(files: &Files) -> Value {
    application(&files.with(&sites()).unwrap(), "web")
}

fn own(key: &str) -> Value {
    json!({ "secret": { "name": "shop-${cluster.name}", "key": key } })
}

#[test]
fn a_label_wins_over_the_shell_and_all_defaults_and_other_texts_stay() {
    let files = Files::web(
        "env_file: web.env, environment: [SHOP, 'A=${SHOP:-1}', 'B=s${SHOP:?}.${SHOP:+x}', 'C=$NAME', \
         'D=$${cluster.name} $SHOP $$SHOP $TYPED', 'E=$$$SHOP']",
    );
    let files = files
        .and(".env", "SHOP=1\nNAME=till-${SHOP}")
        .and("web.env", "F=${SHOP}")
        .and("$SHOP", "2");
    let expected = json!({
        "SHOP": NUMBER, "A": NUMBER, "B": format!("s{NUMBER}.x"), "C": format!("till-{NUMBER}"), "F": NUMBER,
        "D": format!("$${{cluster.name}} {NUMBER} $SHOP ${NUMBER}"),
        "E": { "join": { "parts": [{ "text": "$" }, { "text": NUMBER }] } },
    });
    assert_eq!(web(&files.and("$TYPED", NUMBER))["env"], expected);
}

#[test]
fn only_the_address_of_the_extension_takes_a_label() {
    let with = |keys: &str| Files::web(&format!("x-muster: {{{keys}}}"));
    assert_eq!(web(&with("address: '${SHOP}'"))["address"], NUMBER);
    assert_eq!(web(&with("address: 192.168.1.50"))["address"], "192.168.1.50");
    assert_eq!(web(&with("address: '${UNSET:-}'")).get("address"), None);
    for keys in ["address: '${URL}'", "plainFiles: ['${SHOP}']"] {
        assert!(with(keys).with(&sites()).is_err(), "{keys}");
    }
}

#[test]
fn arguments_get_labels_through_variables_and_are_split_as_under_docker() {
    let files = Files::web("entrypoint: [run, -v, '--id=$FLAGS', x], command: serve $FLAGS");
    let translation = files.with(&with_text("FLAGS", "-n ${cluster.labels.name:-a b}")).unwrap();
    let (web, variable) = (application(&translation, "web"), "${env.COMPOSE_VAR_FLAGS}");
    assert_eq!(web["command"], json!(["run", "-v"]));
    assert_eq!(web["args"], json!([format!("--id=-n {variable}"), "x", "serve", "-n", variable]));
    assert_eq!(web["env"], json!({ "COMPOSE_VAR_FLAGS": "${cluster.labels.name:-a b}" }));
}

#[test]
fn secrets_are_joined_with_their_texts_and_passwords_stay_out_of_the_package() {
    let files = Files::web(
        "environment: [DB_PASSWORD, 'API=$URL/shops/$SHOP', 'DB=pg://u:$DB_PASSWORD@db', 'MQ=mq://u:$MQ_PASSWORD@mq/$SHOP']",
    );
    let translation =
        files.and(".env", "MQ_PASSWORD=hunter22\nDB_PASSWORD=local").with(&sites()).unwrap();
    let hidden = json!({ "secret": { "name": "shop", "key": "web.MQ.part1" } });
    let expected = json!({
        "DB_PASSWORD": own("db"),
        "API": { "join": { "parts": [own("url"), { "text": format!("/shops/{NUMBER}") }] } },
        "DB": { "join": { "parts": [{ "text": "pg://u:" }, own("db"), { "text": "@db" }] } },
        "MQ": { "join": { "parts": [hidden, { "text": NUMBER }] } },
    });
    assert_eq!(application(&translation, "web")["env"], expected);
    let values = Vec::from_iter(translation.secrets.iter().map(|secret| &secret.value[..]));
    assert_eq!((values, warnings(&translation).as_str()), (vec![&b"mq://u:hunter22@mq/"[..]], ""));
}

#[test]
fn other_keys_reject_a_value_for_each_site_with_one_error_at_its_line() {
    for (keys, rest) in [
        ("ports: ['$SHOP:80']", ""),
        ("hostname: till-$SHOP", ""),
        ("extra_hosts: {x-db: $SHOP}", ""),
        ("volumes: ['./$SHOP:/data']", ""),
        ("env_file: [{path: $SHOP.env, required: false}]", ""),
        ("healthcheck: {test: check $SHOP}", ""),
        ("command: [get, $URL]", ""),
        ("entrypoint: $SHOP", ""),
        ("environment: [$SHOP]", ""),
        ("build: {args: [SHOP]}", ""),
        ("secrets: [a]", ", secrets: {a: {environment: URL}}"),
    ] {
        let files = Files::of(&format!("{{services: {{\n web: {{image: web, {keys}}}}}{rest}}}"));
        let errors = Vec::from_iter(files.with(&sites()).unwrap_err().iter().map(line));
        let is_meant = |error: &String| {
            error.starts_with("compose.yaml:2: the variable") && error.contains("works only in")
        };
        assert!(errors.len() == 1 && is_meant(&errors[0]), "{keys}: {errors:?}");
    }
    let errors = Files::web("").and(".env", "COMPOSE_PROFILES=$SHOP").with(&sites()).unwrap_err();
    assert!(
        line(&errors[0]).starts_with(".env:1: the variable SHOP differs by site"),
        "{errors:?}"
    );
}

#[test]
fn only_valid_values_without_passwords_are_kept() {
    let files = Files::web("environment: [A]");
    for (text, error) in [
        ("${cluster.label.number}", "has an unknown placeholder"),
        ("${cluster.name", "has an unknown placeholder"),
        ("pg://u:hunter22@${cluster.name}", "seems to have a password"),
    ] {
        let errors = files.with(&with_text("A", text)).unwrap_err();
        assert!(
            errors[0].message.contains(error) && !line(&errors[0]).contains("hunter"),
            "{errors:?}"
        );
    }
    for (text, value) in
        [("7", "7"), ("$${cluster.name}", "$${cluster.name}"), ("${HOME}", "${HOME}")]
    {
        let plain = files.with(&with_text("A", text)).unwrap();
        assert!(plain.site_values.is_empty());
        assert_eq!(application(&plain, "web")["env"]["A"], value);
    }
    let unused = files.with(&with_text("B", NUMBER)).unwrap();
    assert!(warnings(&unused).contains("does not use the variable B"));
}
