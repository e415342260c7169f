//! The files, variables and paths that the command line collects, and the output of `muster convert`.

use super::{convert::convert, local::LocalFiles, *};
use artifact::content::{ContentEntry, PackedContent};
use std::{fs, os::unix::fs::symlink, path::Path};

fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

/// The project that would be sent, with the contents that would be uploaded.
fn collect(
    folder: &Path,
    project: v1::ComposeProject,
) -> Result<(v1::ComposeProject, Vec<PackedContent>), Failure> {
    let files = LocalFiles::new(folder.to_str().unwrap().to_owned(), |name| {
        ["TAG", "UNRELATED"].contains(&name).then(|| "1".to_owned())
    });
    let options = Choices::default().options("shop", &project);
    let loaded = compose::load(&files, &options).map_err(invalid)?;
    let translation = compose::translate(&loaded, &files, &options).map_err(invalid)?;
    let (contents, _) = files.pack(&translation, &options)?;
    Ok((files.into_project(project), contents))
}

#[test]
fn only_the_files_and_variables_that_a_project_names_are_collected() {
    let text = "services: {web: {image: 'web:$TAG', env_file: web.env, volumes: ['./conf:/conf:ro', './data:/data']}}";
    let files = [
        ("shop/compose.yaml", text),
        ("shop/web.env", "A=1"),
        ("shop/notes", ""),
        ("shop/conf/a", "a"),
    ];
    let root = folder(&[&files[..], &[("private/key", "hush")]].concat());
    let shop = root.path().join("shop");
    symlink("../../private/key", shop.join("conf/key")).unwrap();
    let (project, contents) = collect(&shop, v1::ComposeProject::default()).unwrap();
    assert_eq!(Vec::from_iter(project.files.keys()), ["compose.yaml", "web.env"]);
    assert_eq!(Vec::from_iter(project.variables.keys()), ["TAG"]);
    assert_eq!(
        (contents.len(), &project.paths["conf"].digest),
        (1, &contents[0].digest.to_string())
    );
    assert!(!String::from_utf8_lossy(&contents[0].layer).contains("hush"));

    symlink("../private", shop.join("data")).unwrap();
    assert!(
        collect(&shop, project.clone()).unwrap_err().message.contains("only --ship ./data uploads")
    );
    let asked = v1::ComposeProject { ship: vec!["data".into()], ..Default::default() };
    assert_eq!(collect(&shop, asked).unwrap().1.len(), 2);
    fs::write(root.path().join("private/PG_VERSION"), "17").unwrap();
    assert!(collect(&shop, project).unwrap_err().message.contains("PG_VERSION"));
    let entries = artifact::content::folder_entries(&shop, &["conf".to_owned()].into()).unwrap();
    assert!(matches!(entries["data"], ContentEntry::Link(_)) && !entries.contains_key("conf/a"));
}

#[test]
fn shipped_passwords_are_sent_beside_their_archives() {
    let text = "services: {web: {image: web, volumes: ['./conf:/conf', './one.ini:/one.ini:ro']}}";
    let root = folder(&[
        ("compose.yaml", text),
        ("one.ini", "password=hush"),
        ("conf/a", "plain"),
        ("conf/tls/key", "-----BEGIN PRIVATE KEY-----\nhush"),
    ]);
    let (project, contents) = collect(root.path(), v1::ComposeProject::default()).unwrap();
    assert_eq!(Vec::from_iter(project.files.keys()), ["compose.yaml", "conf/tls/key", "one.ini"]);
    assert_eq!(project.paths["conf"].secret_files, ["tls/key"]);
    assert_eq!(project.paths["one.ini"].secret_files, ["one.ini"]);
    assert!(contents.iter().all(|own| !String::from_utf8_lossy(&own.layer).contains("hush")));
}

#[test]
fn override_file_is_read_only_for_a_default_name_without_further_files() {
    let names =
        ["docker-compose.yml", "docker-compose.override.yml", "stack.yaml", "more/prod.yaml"];
    let root = folder(&names.map(|name| (name, "services: {web: {image: web}}")));
    let files = |what: Option<&str>, files: &[&str]| {
        let files = files.iter().map(|file| root.path().join(file)).collect();
        let selection = Selection {
            what: what.map(|what| root.path().join(what)),
            files,
            ..Default::default()
        };
        selection.open().map(|(_, project)| project.compose_files).map_err(|failure| failure.field)
    };
    assert_eq!(files(Some(names[0]), &[]).unwrap(), names[..2]);
    assert_eq!(files(None, &names[..1]).unwrap(), names[..1]);
    assert_eq!(files(Some(names[2]), &names[3..]).unwrap(), names[2..]);
    assert_eq!(files(Some(names[3]), &names[..1]).unwrap(), ["prod.yaml", "../docker-compose.yml"]);
    assert_eq!(files(Some("."), &names[3..]), Err("file".to_owned()));
    assert!(is_project(root.path()) && is_project(&root.path().join(names[2])));
    fs::write(root.path().join("Chart.yaml"), "name: chart").unwrap();
    assert!(!is_project(root.path()) && !is_project(&root.path().join("Chart.yaml")));
}

#[test]
fn converted_manifests_are_valid_and_have_no_password() {
    let text = "name: shop\nservices: {db: {image: db, volumes: ['./init.sql:/init.sql:ro'], \
                environment: {PASSWORD: hush-1, URL: 'pg://u:hush-2@db/x', MODE: '010', ON: 'yes'}}}";
    let root = folder(&[("compose.yaml", text), ("init.sql", "one")]);
    let selection = Selection { what: Some(root.path().to_owned()), ..Default::default() };
    let targets = v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["north".into()] });
    let request = v1::DeployRequest {
        targets: Some(v1::Targets { targets: Some(targets) }),
        ..Default::default()
    };
    let yaml =
        |request: &v1::DeployRequest| convert(&selection, request).unwrap().to_yaml().unwrap();
    let schema = crate::client::load_schema().unwrap();
    let drafts = |text: String| -> Vec<_> {
        let documents =
            manifest::documents(&[v1::ManifestFile { name: "shop.yaml".into(), text }]).unwrap();
        documents.iter().map(|document| document.draft(&schema, "acme").unwrap()).collect()
    };
    let first = yaml(&request);
    assert!(
        !first.contains("hush") && first.contains("#   muster secret set shop db.PASSWORD\n"),
        "{first}"
    );
    let mut all = drafts(first.clone());
    assert_eq!((all.len(), drafts(yaml(&v1::DeployRequest::default())).len()), (2, 1));
    assert_eq!(manifest::content_fields(&mut all[0])[0].volume.content, "./init.sql");
    assert!(format!("{all:?}").contains("Literal(\"010\")"), "{first}");
    assert_eq!(yaml(&request), first);
    fs::write(root.path().join("init.sql"), "two").unwrap();
    assert_ne!(yaml(&request), first);
}

#[test]
fn config_has_the_project_directory_and_no_password() {
    let text = "x-all: {ROOT_PASSWORD: 90210}\nservices: {db: {image: db, user: postgres, volumes: ['./data:/data'], \
                command: [db, --password, hush-1, --motd, 'say hush-2'], labels: [\"a=$TOKEN\"], \
                environment: [PASSWORD=postgres, API_KEY=hush-2, 'URL=pg://u:hush-3@db/x']}}";
    let root = folder(&[("deploy/compose.yaml", text), (".env", "TOKEN=hush-4")]);
    let files = LocalFiles::new(root.path().to_str().unwrap().to_owned(), |_| None);
    let project = v1::ComposeProject {
        folder: "/shop".into(),
        compose_files: vec!["deploy/compose.yaml".into()],
        project_directory: ".".into(),
        ..Default::default()
    };
    let config =
        compose::load(&files, &Choices::default().options("", &project)).unwrap().masked_config();
    let (db, text) = (&config["services"]["db"], config.to_string());
    assert!(!text.contains("hush") && !text.contains("90210"), "{text}");
    assert_eq!(
        [&db["user"], &db["environment"]["PASSWORD"], &db["labels"]["a"]],
        ["postgres", "********", "********"]
    );
    assert_eq!([&db["command"][3], &db["volumes"][0]["source"]], ["--motd", "/shop/data"]);
}
