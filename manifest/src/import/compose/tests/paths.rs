//! Relative paths are shipped or become volumes, and no later deploy moves or uploads data.

use super::*;

fn mounting(mounts: &[&str]) -> Files {
    Files::web(&format!("volumes: {}", json!(mounts)))
}

/// The options of the deploy after this one.
fn after(translation: &Translation) -> Options {
    Options { stored: translation.stored.clone(), ..options() }
}

fn volumes(translation: &Translation) -> Value {
    application(translation, "web")["volumes"].clone()
}

fn only(path: &str) -> BTreeSet<String> {
    [path.to_owned()].into()
}

#[test]
fn a_path_that_exists_is_shipped_and_a_missing_one_is_a_volume() {
    let files =
        mounting(&["./conf/:/a:ro", "./site.conf:/b", "${PWD}/data:/c", "./gone.yml:/d/app.yml"]);
    let translation =
        files.and("conf/x", "").and("site.conf", "x").and("$PWD", "/srv/shop").translation();
    let name = |path: &str| &translation.volumes[path];
    let expected = json!([
        { "path": "/a", "content": "conf", "readOnly": true },
        { "path": "/b", "content": "site.conf", "subPath": "site.conf", "name": name("site.conf"), "noCopy": true },
        { "path": "/c", "name": "data-3a6eb079", "noCopy": true },
        { "path": "/d/app.yml", "name": name("gone.yml"), "noCopy": true },
    ]);
    assert_eq!(volumes(&translation), expected);
    let shipped: Vec<_> =
        translation.shipped.iter().map(|own| (own.path.as_str(), own.is_file)).collect();
    assert_eq!(shipped, [("conf", false), ("site.conf", true)]);
    assert!(warnings(&translation).contains("./gone.yml becomes a folder"));
}

#[test]
fn a_stored_choice_changes_only_by_a_flag_and_keeps_its_volume() {
    let (missing, present) =
        (mounting(&["./data:/data"]), mounting(&["./data:/data"]).and("data/x", ""));
    let first = missing.translation();
    assert_eq!(volumes(&present.with(&after(&first)).unwrap()), volumes(&first));
    let shipped = present.with(&Options { ship: only("data"), ..after(&first) }).unwrap();
    assert_eq!((shipped.choices["data"], &shipped.volumes), (Choice::Ship, &first.volumes));
    let errors = missing.with(&after(&shipped)).unwrap_err();
    assert!(errors[0].remedy.contains("--volume ./data"), "{errors:?}");
    let errors = missing.with(&Options { volume: only("dta"), ..options() }).unwrap_err();
    assert_eq!(errors[0].message, "no service mounts ./dta");
}

#[test]
fn data_is_uploaded_only_on_request() {
    let settings = mounting(&["./db:/db"]).and("db/settings", "");
    let used = settings.clone().and("db/16/PG_VERSION", "16");
    let large = settings.clone().and("db/film", &"x".repeat(17 << 20));
    for files in [&used, &large] {
        // Also where the folder was shipped before it had data.
        for options in [options(), after(&settings.translation())] {
            let errors = files.with(&options).unwrap_err();
            assert!(
                errors[0].remedy.contains("`--ship ./db`")
                    && errors[0].remedy.contains("`--volume ./db`")
            );
        }
    }
    let asked = used.with(&Options { ship: only("db"), ..options() }).unwrap();
    assert_eq!(used.with(&after(&asked)).unwrap().shipped.len(), 1);
    assert_eq!(used.with(&Options { volume: only("db"), ..options() }).unwrap().shipped, []);
}

#[test]
fn nested_paths_see_the_same_files() {
    let translation = mounting(&["./data:/a", "./data/media:/b", "./data:/c:ro"]).translation();
    let name = &translation.volumes["data"];
    let expected = json!([
        { "path": "/a", "name": name, "noCopy": true },
        { "path": "/b", "name": name, "noCopy": true, "subPath": "media" },
        { "path": "/c", "name": name, "noCopy": true, "readOnly": true },
    ]);
    assert_eq!(volumes(&translation), expected);

    let files = mounting(&["./app:/a:ro", "./app/db:/b", "./app/conf:/c:ro"]).and("app/conf/x", "");
    let translation = files.translation();
    let name = &translation.volumes["app"];
    let expected = json!([
        { "path": "/a", "name": name, "noCopy": true, "content": "app", "readOnly": true },
        { "path": "/b", "name": name, "noCopy": true, "subPath": "db" },
        { "path": "/c", "content": "app/conf", "readOnly": true },
    ]);
    assert_eq!((volumes(&translation), &translation.shipped[0].excluded), (expected, &only("db")));
    assert_eq!(volumes(&files.with(&after(&translation)).unwrap()), volumes(&translation));
}

#[test]
fn data_stays_in_its_volume_when_an_outer_path_comes_or_goes() {
    let (inner, both) =
        (mounting(&["./data/media:/b"]), mounting(&["./data:/a", "./data/media:/b"]));
    let first = both.translation();
    assert_eq!(volumes(&inner.with(&after(&first)).unwrap())[0], volumes(&first)[1]);

    let first = inner.translation();
    let later = volumes(&both.with(&after(&first)).unwrap());
    assert_eq!(later[2], volumes(&first)[0]);
    assert_eq!((&later[1]["path"], &later[1]["name"]), (&json!("/a/media"), &later[2]["name"]));
}

#[test]
fn files_with_passwords_are_not_shipped() {
    let compose = "services: {web: {image: a, env_file: conf/web.env, volumes: ['.:/app:ro', './.env:/etc/env']}}
secrets: {unused: {file: key.txt}}";
    let translation = Files::of(compose)
        .and(".env", "A=1")
        .and("conf/web.env", "")
        .and("key.txt", "k")
        .translation();
    let [shipped] = &translation.shipped[..] else { panic!("one path") };
    assert_eq!(
        Vec::from_iter(&shipped.excluded),
        [".env", ".git", "compose.yaml", "conf/web.env", "key.txt"]
    );
    assert!(warnings(&translation).contains("without .env, conf/web.env, key.txt"));
    assert_eq!(translation.secrets[0].value, b"A=1");
}

#[test]
fn the_env_file_is_not_shipped_when_another_one_is_used() {
    let files = mounting(&[".:/app"]).and(".env", "A=1").and("site.env", "");
    let translation = files.with(&Options { env_files: vec!["site.env".to_owned()], ..options() });
    assert!(translation.unwrap().shipped[0].excluded.contains(".env"));
}

#[test]
fn a_volume_in_memory_is_a_tmpfs() {
    let files = |keys: &str, other: &str| {
        Files::of(&format!(
            "services: {{web: {{image: a, volumes: ['cache:/a'], {keys}}}, {other}}}
volumes: {{cache: {{driver_opts: {{type: tmpfs, device: tmpfs, o: 'size=1m,uid=70'}}}}}}"
        ))
    };
    let web = files("", "").application("web");
    assert_eq!(
        web["tmpfs"],
        json!([{ "path": "/a", "size": "1MiB", "options": ["exec", "uid=70"] }])
    );
    assert!(web["volumes"].is_null());
    for shared in [files("scale: 2", ""), files("", "db: {image: a, volumes_from: [web]}")] {
        assert_eq!(shared.application("web")["tmpfs"][0]["options"][2], "shared=cache");
    }
}

#[test]
fn other_ways_to_name_a_path_lead_to_the_same_mounts() {
    let translation = Files::of(
        "services:
  web: {image: a, volumes_from: ['store:ro'], volumes: ['~/films:/c']}
  store: {image: b, volumes: ['disk:/a', 'own:/b:nocopy']}
volumes: {disk: {driver_opts: {type: none, o: bind, device: /mnt/disk}}, own: {external: true}}",
    );
    let translation = translation.and("$HOME", "/home/ann").translation();
    let expected = json!([
        { "path": "/a", "hostPath": "/mnt/disk", "readOnly": true },
        { "path": "/b", "name": "own", "external": true, "noCopy": true, "readOnly": true },
        { "path": "/c", "hostPath": "/home/ann/films" },
    ]);
    assert_eq!(volumes(&translation), expected);
    assert!(warnings(&translation).contains("volume own belongs to this deployment"));
}

#[test]
fn a_folder_around_the_project_is_shipped_without_its_passwords() {
    let files = mounting(&["..:/src:ro"]).and(".env", "A=1").and("../main.py", "");
    let excluded = &files.translation().shipped[0].excluded;
    assert_eq!(Vec::from_iter(excluded), [".git", "shop/.env", "shop/.git", "shop/compose.yaml"]);
}

#[test]
fn ship_does_not_allow_data_that_comes_later() {
    let settings = mounting(&["./db:/db"]).and("db/settings", "");
    let asked = settings.with(&Options { ship: only("db"), ..options() }).unwrap();
    let errors = settings.and("db/app.sqlite", "").with(&after(&asked)).unwrap_err();
    assert!(errors[0].message.contains("app.sqlite"), "{errors:?}");
}

#[test]
fn pwd_has_to_be_the_folder_of_the_project() {
    let files = mounting(&["${PWD}/data:/data"]);
    for files in [files.clone(), files.and("$PWD", "/srv")] {
        assert!(files.errors()[0].contains("PWD is not the project's folder"));
    }
}
