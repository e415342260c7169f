//! Helm charts on this machine: a folder, an archive, or Kubernetes resources of which one is made.

use crate::{
    failure::{Failure, exit},
    manifest_files,
    registry::{self, RegistryClient},
};
use api::{convert::package::application_to_proto, v1};
use artifact::{
    Digest, Reference,
    chart::{PackagedChart, about, name_of_resources, packed, unpacked},
};
use manifest::{text, yaml};
use std::{
    collections::BTreeSet,
    env, fs, io,
    os::unix::fs::DirBuilderExt,
    path::Path,
    process::{self, Command},
};

/// Reads the chart at a path; `None` if there are other things. `name` is for resources, which have none.
pub(crate) fn read(path: &Path, name: Option<&str>) -> Result<Option<PackagedChart>, Failure> {
    let is_file = |end: &[&str]| {
        path.is_file()
            && path.extension().is_some_and(|extension| end.iter().any(|end| extension == *end))
    };
    if path.join("Chart.yaml").exists() {
        return packaged(path).map(Some);
    }
    if is_file(&["tgz"]) {
        let archive = fs::read(path).map_err(|error| unreadable(path, &error))?;
        return of_archive(path, archive).map(Some);
    }
    let has_resources = is_file(&["yaml", "yml", "json"])
        || (path.is_dir() && !path.join("application.json").exists());
    let files = if has_resources { texts(path)? } else { Vec::new() };
    let documents = manifest::chart::resources(&files)
        .map_err(|(message, remedy)| Failure::usage(message, &remedy).at("what"))?;
    if documents.is_empty() {
        return Ok(None);
    }
    let own = || name_of_resources(&fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()));
    let chart = PackagedChart::of_resources(&name.map_or_else(own, str::to_owned), &documents);
    chart.map(Some).map_err(|error| unreadable(path, &error))
}

fn of_archive(path: &Path, archive: Vec<u8>) -> Result<PackagedChart, Failure> {
    let text = about(&unpacked(&archive).map_err(|error| unreadable(path, &error))?);
    let metadata = yaml::to_json(&text::Part { text, lines_before: 0 }).map_err(|error| {
        Failure::usage(format!("Chart.yaml: {error}"), &error.remedy).at("what")
    })?;
    PackagedChart::new(metadata, archive).ok_or_else(|| {
        let message = format!("{} is not a Helm chart", path.display());
        Failure::usage(message, "make the archive with `helm package`").at("what")
    })
}

/// The warnings about the `fleet.yaml` files of a chart or of resources.
pub(crate) fn warnings(path: &Path) -> Vec<String> {
    let own = ["fleet.yaml", "fleet.yml"].map(|name| path.join(name)).into_iter();
    let own =
        own.filter_map(|file| Some((file.display().to_string(), fs::read_to_string(file).ok()?)));
    let is_plain =
        !["Chart.yaml", "kustomization.yaml"].iter().any(|name| path.join(name).exists());
    let files =
        if is_plain && path.is_dir() { texts(path).unwrap_or_default() } else { own.collect() };
    files.iter().filter_map(|(file, text)| manifest::chart::fleet_warning(file, text)).collect()
}

/// Pushes a chart, and returns its name in the registry.
pub(crate) async fn push(
    chart: PackagedChart,
    registry: &RegistryClient,
) -> Result<String, Failure> {
    let (Reference { repository, tag, .. }, config, layer) = chart.into_parts();
    registry.push((&repository, &tag), (config, layer)).await?;
    Ok(format!("{repository}:{tag}"))
}

/// The image that a push would store.
pub(crate) fn describe(chart: PackagedChart) -> Result<v1::Image, Failure> {
    let (reference, config, layer) = chart.into_parts();
    let manifest = registry::manifest_of(&config, &layer);
    let digest = Digest::of(manifest.as_bytes());
    let application = artifact::defaults::of_chart(&reference.repository, &reference, digest);
    registry::descriptor(application.map(|own| application_to_proto(&own)), manifest.len() as u64)
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    let message = format!("{} cannot be read: {error}", path.display());
    Failure::usage(message, "check the path and its permissions").at("what")
}

/// Runs a program of Kubernetes and returns its output.
pub(crate) fn output_of(command: &mut Command) -> Result<Vec<u8>, Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| {
        let message = format!("{program} cannot be started: {error}");
        Failure::usage(message, &format!("install {program} on this machine"))
    })?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let message = format!("{program}: {}", said.trim().trim_start_matches("Error: "));
    Err(Failure::of(exit::ERROR, "PROGRAM", message, "correct that, and repeat the command"))
}

/// Packages a folder with Helm, because stored packages have the digests of its output. Equal files make an equal archive.
fn packaged(folder: &Path) -> Result<PackagedChart, Failure> {
    let place = env::temp_dir().join(format!("muster-chart-{}", process::id()));
    let made = fs::DirBuilder::new().mode(0o700).create(&place);
    made.map_err(|error| unreadable(&place, &error))?;
    let package = || {
        output_of(
            Command::new("helm").arg("package").arg(folder).arg("--destination").arg(&place),
        )?;
        let archive = fs::read_dir(&place).and_then(|mut files| match files.next() {
            Some(file) => packed(&unpacked(&fs::read(file?.path())?)?),
            None => Err(io::ErrorKind::NotFound.into()),
        });
        of_archive(folder, archive.map_err(|error| unreadable(folder, &error))?)
    };
    let chart = package();
    drop(fs::remove_dir_all(&place));
    chart
}

/// The YAML files at a path and in the folders below it, each after its name.
fn texts(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    let names = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
    if names.iter().any(|name| path.join(name).exists()) {
        let text = output_of(Command::new("kubectl").arg("kustomize").arg(path))?;
        return Ok(vec![(path.display().to_string(), String::from_utf8_lossy(&text).into())]);
    }
    let mut all = manifest_files::texts(path)?;
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| {
        entry.file_type().is_ok_and(|kind| kind.is_dir())
            && !entry.file_name().to_string_lossy().starts_with('.')
    });
    for folder in folders.map(|entry| entry.path()).collect::<BTreeSet<_>>() {
        all.extend(texts(&folder)?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use artifact::tree::NamedFiles;
    use serde_json::json;

    /// The name and the archive of the chart at a path.
    fn parts(path: &Path, name: Option<&str>) -> (String, Vec<u8>) {
        let (reference, _, layer) = read(path, name).unwrap().unwrap().into_parts();
        (reference.repository, layer.bytes)
    }

    const MAP: &str =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {text: '{{ raw }}'}\n";
    const DEFINITION: &str =
        "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\n";

    #[test]
    fn resources_become_a_chart_that_leaves_their_text_alone() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("My Shop");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("all.yaml"), format!("# both\n---\n{MAP}---\n{DEFINITION}")).unwrap();
        let (name, archive) = parts(&folder, None);
        assert_eq!(name, "my-shop");
        let files = unpacked(&archive).unwrap();
        let text = |path: &str| String::from_utf8(files[Path::new(path)].clone()).unwrap();
        assert!(text("my-shop/resources/0000.yaml").contains("'{{ raw }}'"));
        assert!(
            text("my-shop/muster-prerequisites/0001.yaml").contains("CustomResourceDefinition")
        );
        assert_eq!(parts(&folder, None).1, archive);
        assert_eq!(parts(&folder.join("all.yaml"), Some("shop")).0, "shop");
    }

    #[test]
    fn namespace_in_a_list_stays_out_of_the_release() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("all.yaml");
        fs::write(
            &path,
            "apiVersion: v1\nkind: List\nitems: [{apiVersion: v1, kind: Namespace}]\n",
        )
        .unwrap();
        let files = unpacked(&parts(&path, None).1).unwrap();
        assert!(files.contains_key(Path::new("all/muster-prerequisites/0000.yaml")));
    }

    #[test]
    fn a_tree_has_the_resources_of_the_disk_in_their_order() {
        let root = tempfile::tempdir().unwrap();
        for name in
            ["z.yaml", ".y.yml", "a/b/c.json", "a/d.yaml", "a.b/e.yaml", ".x/f.yaml", "g.txt"]
        {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let named = NamedFiles::on_disk(root.path(), NamedFiles::image).unwrap();
        let on_disk: Vec<_> = texts(root.path()).unwrap().into_iter().map(|file| file.1).collect();
        assert_eq!(named.files().map(|(name, _)| name).collect::<Vec<_>>(), on_disk);
    }

    #[test]
    fn a_folder_that_is_packaged_without_helm_renders_the_same() {
        if !prerequisites::require_programs(&["helm"]) {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let list = "kind: ConfigMap\napiVersion: v1\nmetadata: {name: {{ .Chart.Name }}}\n\
            data: {files: '{{ range $path, $_ := .Files }}{{ $path }} {{ end }}'}\n";
        for (name, text) in [
            (
                "web/Chart.yaml",
                "{apiVersion: v2, name: web, version: 1.0.0, dependencies: [{name: db, version: 1.0.0}]}",
            ),
            ("web/.helmignore", "hack/\n/docs/[a-c].t?t\n"),
            ("web/templates/list.yaml", list),
            ("web/templates/.broken.yaml", "{{"),
            ("web/docs/a.txt", ""),
            ("web/docs/d.txt", ""),
            ("web/charts/.keep", ""),
            ("db/Chart.yaml", "\u{feff}{apiVersion: v2, name: db, version: 1.0.0}"),
            ("db/templates/list.yaml", list),
            ("db/hack/a", ""),
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let (folder, archive) = (root.path().join("web"), root.path().join("web.tgz"));
        std::os::unix::fs::symlink("../../db", folder.join("charts/db")).unwrap();
        let named = NamedFiles::on_disk(&folder, NamedFiles::image).unwrap();
        let values = |text: &str| manifest::chart::values(text).map_err(|error| error.to_string());
        let (_, _, layer) = PackagedChart::of_folder(&named, &values).unwrap().into_parts();
        fs::write(&archive, layer.bytes).unwrap();
        let rendered = |chart: &Path| {
            String::from_utf8(output_of(Command::new("helm").arg("template").arg(chart)).unwrap())
        };
        assert_eq!(rendered(&archive), rendered(&folder));
    }

    #[test]
    fn other_files_are_no_chart() {
        let root = tempfile::tempdir().unwrap();
        assert!(read(&root.path().join("missing"), None).unwrap().is_none());
        let path = root.path().join("settings.yaml");
        fs::write(&path, "port: 80\n").unwrap();
        assert!(read(&path, None).unwrap().is_none());
        fs::write(&path, "apiVersion: muster/v1\nkind: Tenant\nmetadata: {name: a}\n").unwrap();
        assert!(read(&path, None).unwrap_err().remedy().contains("muster apply"));
        let broken = root.path().join("a.tgz");
        fs::write(&broken, "text").unwrap();
        assert_eq!(read(&broken, None).unwrap_err().field, "what");
    }

    #[test]
    fn helm_fills_values_into_resource_files_as_strings() {
        if !prerequisites::require_programs(&["helm"]) {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let data = "{password: '${db.password}', rest: '${LEVEL} ${HOME} {{ raw }}'}";
        let map = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\ndata: {data}\n");
        let set = "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {name: a}\nspec:\n  replicas: ${LEVEL}\n  serviceName: ${LEVEL}\n";
        fs::write(path("map.yaml"), format!("{map}---\n{set}")).unwrap();
        fs::write(path("chart.tgz"), parts(&path("map.yaml"), None).1).unwrap();
        let password = "a\"b: ${LEVEL}\n{{ c }}";
        fs::write(
            path("values.json"),
            json!({ "db": { "password": password }, "LEVEL": 3 }).to_string(),
        )
        .unwrap();
        let mut helm = Command::new("helm");
        let rendered = output_of(
            helm.arg("template").arg(path("chart.tgz")).arg("-f").arg(path("values.json")),
        );
        let parts = text::split(&String::from_utf8(rendered.unwrap()).unwrap());
        let expected = json!({ "password": password, "rest": "3 ${HOME} {{ raw }}" });
        assert_eq!(yaml::to_json(&parts[0]).unwrap()["data"], expected);
        assert_eq!(
            yaml::to_json(&parts[1]).unwrap()["spec"],
            json!({ "replicas": 3, "serviceName": "3" })
        );
    }
}
