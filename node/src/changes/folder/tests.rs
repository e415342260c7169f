//! No mistake in a folder is read as a removal, and only real changes alter a fingerprint.

use super::*;
use artifact::{project::ProjectFolder, tree::Entry};
use std::sync::LazyLock;

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::load().unwrap());

const CLUSTER: &str = "apiVersion: muster/v1\nkind: Cluster\nmetadata: {name: north}\n";
const SHOP: &str = "apiVersion: muster/v1\nkind: Package\nmetadata: {name: shop}\nspec:\n  \
    version: ${content.version}\n  applications:\n  \
    - {name: web, version: '1', driver: manifests, numPartitions: 1, image: ./web}\n---\n\
    apiVersion: muster/v1\nkind: Deployment\nmetadata: {name: shop}\n\
    spec: {package: shop, version: '${content.version}', targets: {clusters: [north]}}\n";
const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
const STACK: &str = "apiVersion: muster/v1\nkind: Deployment\nmetadata: {name: till}\n\
    spec: {compose: ./till/compose.yaml, targets: {clusters: [north]}}\n";
const COMPOSE: &str = "services:\n  web:\n    image: web:${TAG}\n    env_file: ../../shared.env\n    \
    volumes: ['./conf:/etc/web:ro', './data:/data']\n";

/// Reads the folder `site`, and loads only the paths that are asked for. `->TARGET` is a link, and `submodule` is one.
fn load(files: &[(&str, &str)]) -> (Tree, Result<Folder, FolderError>) {
    let mut tree = Tree::new(1 << 20);
    for _ in 0..10 {
        let wanted = match read(&SCHEMA, &tree, "site", &Name::new("acme").unwrap(), None) {
            Err(FolderError::Missing(paths)) => paths,
            done => return (tree, done),
        };
        let is_inside = |path: &str, folder: &str| ancestors(path).any(|above| above == folder);
        for &(path, text) in files {
            let entry = match text.strip_prefix("->") {
                Some(target) => Entry::Link(target.to_owned()),
                None if text == "submodule" => Entry::Submodule,
                None => Entry::File { bytes: text.to_owned().into(), executable: false },
            };
            if wanted.iter().any(|own| is_inside(path, own) || is_inside(own, path)) {
                tree.insert(path, entry).unwrap();
            }
        }
        wanted.iter().for_each(|path| tree.mark_loaded(path));
    }
    panic!("too many rounds");
}

fn folder(files: &[(&str, &str)]) -> Folder {
    load(files).1.unwrap()
}

fn errors(files: &[(&str, &str)]) -> Errors {
    match load(files).1 {
        Err(FolderError::Invalid(errors)) => errors,
        other => panic!("{other:?}"),
    }
}

fn fingerprints(files: &[(&str, &str)]) -> BTreeMap<String, Digest> {
    folder(files).items.into_iter().map(|item| (item.target.resource, item.fingerprint)).collect()
}

#[test]
fn a_folder_without_manifests_is_never_an_empty_list() {
    assert_eq!(load(&[("other/a.yaml", CLUSTER)]).1.unwrap_err(), FolderError::NoFolder);
    assert_eq!(load(&[("site", CLUSTER)]).1.unwrap_err(), FolderError::NoFolder);
    let nothing = [("site/a.yaml", "# later\n"), ("site/.b.yaml", CLUSTER), ("site/c.yaml", "")];
    assert_eq!(load(&nothing).1.unwrap_err(), FolderError::Empty);
    let unnamed = errors(&[("site/till/compose.yaml", COMPOSE)]);
    assert!(unnamed[0].remedy.contains("{name: till}"), "{unnamed:?}");
}

#[test]
fn everything_that_may_hide_a_manifest_is_an_error_and_all_are_reported() {
    let (typo, conflict) = (CLUSTER.replace("muster", "mutser"), format!("<<<<<<< a\n{CLUSTER}"));
    let files = [
        ("site/a.yaml", typo.as_str()),
        ("site/b.yaml", conflict.as_str()),
        ("site/c", "->../renamed"),
        ("site/d", "submodule"),
        ("site/e.yaml", "->/etc/e.yaml"),
        ("site/f", "->."),
        ("site/g.yaml", "version https://example.com/v1\noid sha256:00\nsize 9\n"),
        ("site/h.yaml", "kind: \0"),
    ];
    let found: BTreeSet<String> = errors(&files).into_iter().map(|error| error.file).collect();
    assert_eq!(Vec::from_iter(found), files.map(|(path, _)| path));
}

#[test]
fn a_source_applies_only_resources_of_its_tenant_and_each_once() {
    let foreign = CLUSTER.replace("north", "north, tenant: beta");
    let found = errors(&[
        ("site/a.yaml", CLUSTER),
        ("site/b.yaml", CLUSTER),
        ("site/c.yaml", foreign.as_str()),
        ("site/d.yaml", CLUSTER.replace("Cluster", "RoleBinding").as_str()),
    ]);
    let places: Vec<_> = found.iter().map(|error| (error.field.as_str(), error.line)).collect();
    assert_eq!(places, [("metadata.name", 3), ("metadata.tenant", 3), ("kind", 2)]);
    assert!(found[0].message.ends_with("site/a.yaml:3 and site/b.yaml:3"), "{found:?}");
    let many = format!("---\n{CLUSTER}").repeat(DOCUMENTS_MAX + 1);
    assert!(errors(&[("site/a.yaml", many.as_str())])[0].remedy.contains("500"));
}

#[test]
fn named_files_are_not_scanned_and_links_count_once() {
    let (tree, found) = load(&[
        ("site/a.yaml", "->../base/north.yaml"),
        ("site/base", "->../base"),
        ("site/chart/Chart.yaml", ""),
        ("site/chart/example.yaml", CLUSTER),
        ("site/other.yaml", MAP),
        ("base/north.yaml", CLUSTER),
        ("base/shop.yaml", SHOP),
        ("base/web/map.yaml", MAP),
    ]);
    let Folder { items, warnings } = found.unwrap();
    let files: Vec<_> = items.iter().map(|item| item.document.file()).collect();
    assert_eq!(files, ["base/north.yaml", "base/shop.yaml", "base/shop.yaml"]);
    assert!(
        warnings.len() == 2 && warnings[1].message.starts_with("site/other.yaml"),
        "{warnings:?}"
    );
    assert!(items[2].has_content_version);
    assert_eq!(items[1].document.content_version(), items[2].document.content_version());
    let packed = items[1].attachments(&SCHEMA, &tree).unwrap();
    assert!(matches!(packed[..], [Attachment::Chart { application: 0, .. }]));
}

#[test]
fn a_folder_around_its_manifest_hides_no_other_one() {
    let shop = SHOP.replace("./web", ".");
    let files = [("site/north.yaml", CLUSTER), ("site/shop.yaml", &shop[..]), ("site/m.yaml", MAP)];
    let Folder { items, warnings } = folder(&files);
    assert_eq!((items.len(), warnings.len()), (3, 0));
}

#[test]
fn fingerprints_follow_content_and_not_comments_places_or_revisions() {
    let before = fingerprints(&[("site/shop.yaml", SHOP), ("site/web/a.yaml", MAP)]);
    let moved =
        format!("\u{feff}# why\n{SHOP}").replace("./web", "../../k8s").replace('\n', "\r\n");
    let moved = moved.replace("{name: shop}", "{revision: 7, name: shop, tenant: acme}");
    assert_eq!(fingerprints(&[("site/new/x.yml", &moved[..]), ("k8s/b.yaml", MAP)]), before);
    let edited = MAP.replace("name: a", "name: b");
    let after = fingerprints(&[("site/shop.yaml", SHOP), ("site/web/a.yaml", &edited[..])]);
    assert!(after.values().all(|own| !before.values().any(|earlier| earlier == own)));
}

#[test]
fn a_compose_project_has_the_files_that_it_names() {
    let files = |compose: &'static str, conf: &'static str| {
        [
            ("site/stack.yaml", STACK),
            ("site/till/compose.yaml", compose),
            ("site/till/.env", "TAG=1\n"),
            ("site/till/conf/web.yaml", conf),
            ("site/till/README.md", ""),
            ("shared.env", "A=b\n"),
        ]
    };
    let Folder { items, warnings } = folder(&files(COMPOSE, "a: 1"));
    assert_eq!((items.len(), warnings.len()), (1, 0));
    let ComposeFiles { project, data, .. } = items[0].compose.as_ref().unwrap();
    assert_eq!(project.folder, "/site/till");
    assert_eq!(Vec::from_iter(project.binary_files.keys()), ["../../shared.env"]);
    let (unpacked, _) = ProjectFolder::unpack(data).unwrap();
    let paths: Vec<_> = unpacked.below("").map(|(path, _)| path).collect();
    assert_eq!(paths, [".env", "compose.yaml", "conf", "conf/web.yaml"]);
    items[0].with_package(&Name::new("till").unwrap(), "1").draft(&SCHEMA, "acme").unwrap();

    let before = fingerprints(&files(COMPOSE, "a: 1"));
    let commented: &str = format!("# why\n{COMPOSE}").leak();
    assert_eq!(fingerprints(&files(commented, "a: 1")), before);
    assert_ne!(fingerprints(&files(COMPOSE, "a: 2")), before);
    let broken = errors(&files("services:\n  web: {imag: web}\n", ""));
    assert_eq!((broken[0].file.as_str(), broken[0].line), ("site/till/compose.yaml", 2));
    // As an empty volume it would look like a success.
    let module = [&files(COMPOSE, "")[..], &[("site/till/data", "submodule")][..]].concat();
    assert!(errors(&module).iter().any(|error| error.field == "spec.compose"));
}

#[test]
fn options_of_a_compose_project_reach_its_request_and_its_fingerprint() {
    let files = |options: &str| {
        let stack = STACK.replace("./till/compose.yaml", &format!("{{path: ./till, {options}}}"));
        let stack: &str = stack.leak();
        let compose = "services:\n  web: {image: 'web:${TAG:-1}', volumes: ['./data:/data']}\n  \
            more: {image: 'web:1', profiles: [more]}\n";
        [
            ("site/stack.yaml", stack),
            ("site/till/compose.yaml", compose),
            ("north.env", "TAG=2\r\n"),
        ]
    };
    let all = [
        "ship: []",
        "ship: [./data]",
        "volume: [./data]",
        "profiles: [more]",
        "envFiles: [../north.env]",
        "variables: {TAG: 3}",
        "variables: {A: '${cluster.name}'}",
        "variables: {B: {secret: {name: 'till-${cluster.name}', key: url}}}",
        "secretVariables: [A]",
        "plainVariables: [A]",
    ];
    let different = BTreeSet::from(all.map(|options| fingerprints(&files(options))));
    assert_eq!(different.len(), all.len());
    let found = folder(&files("envFiles: [../north.env]"));
    let project = &found.items[0].compose.as_ref().unwrap().project;
    assert_eq!(project.env_files, ["../../north.env"]);
    assert!(project.binary_files.contains_key("../../north.env"));
    assert_eq!(errors(&files("shipp: []"))[0].field, "spec.compose.shipp");
}

#[test]
fn templates_of_a_chart_at_the_top_are_not_read_as_manifests() {
    let shop = SHOP.replace("./web", ".");
    let template = "apiVersion: {{ include \"api\" . }}\nkind: Deployment\nmetadata:\n  name: a\n";
    let Folder { items, warnings } = folder(&[
        ("site/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}"),
        ("site/shop.yaml", &shop[..]),
        ("site/templates/web.yaml", template),
    ]);
    assert_eq!((items.len(), warnings.len()), (2, 0));
}

#[test]
fn a_variable_without_a_value_or_a_default_is_an_error() {
    let files = |environment: &str| {
        let compose = format!("services:\n  db:\n    image: db\n    environment: {environment}\n");
        let compose: &'static str = compose.leak();
        [("site/stack.yaml", STACK), ("site/till/compose.yaml", compose)]
    };
    for environment in ["{A: '${PW}'}", "{A: $PW}", "[PW]", "{PW: null}"] {
        let error = errors(&files(environment)).remove(0);
        assert_eq!((error.file.as_str(), error.line), ("site/till/compose.yaml", 4));
        assert!(error.remedy.contains("${PW:-}"), "{error:?}");
        folder(&[&files(environment)[..], &[("site/till/.env", "PW=\n")][..]].concat());
    }
    folder(&files("{A: '${PW:-}'}"));
    let hidden = errors(&files("{PASSWORD: one$half}"));
    assert!(!format!("{hidden:?}").contains("half"), "{hidden:?}");
}

#[test]
fn settings_of_other_tools_get_no_warning() {
    let Folder { warnings, .. } = folder(&[
        ("site/north.yaml", CLUSTER),
        ("site/package.json", r#"{"name": "shop"}"#),
        ("site/mkdocs.yml", "site_name: Shop\n"),
        ("site/map.json", r#"{"kind": "ConfigMap"}"#),
    ]);
    assert!(
        warnings.len() == 1 && warnings[0].message.starts_with("site/map.json"),
        "{warnings:?}"
    );
}

#[test]
fn a_chart_without_its_descriptor_says_so() {
    let template = "metadata:\n  {{- include \"labels\" . }}\n  name: a\n";
    for file in [("site/web/templates/web.yaml", template), ("site/web/values.yaml", "a: 1\n")] {
        let (tree, found) = load(&[("site/shop.yaml", SHOP), file]);
        let errors = found.unwrap().items[0].attachments(&SCHEMA, &tree).unwrap_err();
        assert!(errors[0].message.ends_with("Chart.yaml is missing"), "{errors:?}");
    }
}

#[test]
fn cipher_text_that_nothing_could_decrypt_is_an_error() {
    let value = "ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]";
    let compose = "services: {web: {image: web, environment: {A: '${A:-}'}}}\n";
    let project = [("site/stack.yaml", STACK), ("site/till/compose.yaml", compose)];
    let in_clear =
        "{apiVersion: muster/v1, kind: Secret, metadata: {name: db}, stringData: {a: b}}";
    for (path, text) in [
        ("site/till/.env", format!("A={value}\n")),
        ("site/db.yaml", format!("apiVersion: {value}\nkind: {value}\n")),
        ("site/db.yaml", in_clear.to_owned()),
    ] {
        let found = errors(&[&project[..], &[(path, text.as_str())][..]].concat());
        assert!(found[0].file == path && found[0].message.contains("SOPS"), "{found:?}");
    }
    let rules = ("site/.sops.yaml", "creation_rules: [{age: age1a}]\n");
    assert!(folder(&[&project[..], &[rules][..]].concat()).warnings.is_empty());
}
