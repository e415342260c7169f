//! Selects and packs the images, charts, contents and icons that a manifest names by a path.

use super::Attachment;
use api::json::Schema;
use artifact::{
    ImageLimits,
    app_image::{PackError, pack_files},
    chart::{self, PackagedChart},
    tree::{Form, NamedFiles, Reader, TreeError, join, parent},
};
use bytes::Bytes;
use manifest::{Document, Errors, NamedPath, PathRole, text, yaml};
use std::path::Path;

/// The message and the remedy of an error.
type Problem = (String, String);

/// The path in the tree for one in a manifest. An absolute path stays so, and is rejected.
pub(super) fn path_of(document: &Document, text: &str) -> String {
    if text.starts_with('/') { text.to_owned() } else { join(parent(document.file()), text) }
}

pub(super) fn select(
    reader: &Reader<'_>,
    document: &Document,
    named: &NamedPath,
) -> Result<NamedFiles, TreeError> {
    let path = path_of(document, &named.text);
    match named.role {
        PathRole::Image { .. } => NamedFiles::image(reader, &path),
        PathRole::Content { .. } => NamedFiles::content(reader, &path),
        PathRole::Icon => NamedFiles::file(reader, &path),
    }
}

/// Packs all named files, or returns the errors of all.
pub(super) fn pack(
    reader: &Reader<'_>,
    document: &Document,
    (schema, tenant): (&Schema, &str),
) -> Result<Vec<Attachment>, Errors> {
    let (mut attachments, mut errors) = (Vec::new(), Errors::new());
    for named in document.named_paths(schema, tenant)? {
        let files = select(reader, document, &named).map_err(problem);
        match files.and_then(|files| pack_one(&files, named.role)) {
            Ok(attachment) => attachments.push(attachment),
            Err((message, remedy)) => {
                let message = format!("{}: {message}", named.text.escape_debug());
                errors.push(document.error_at(&named.field, message, &remedy));
            }
        }
    }
    if errors.is_empty() { Ok(attachments) } else { Err(errors) }
}

fn problem(error: TreeError) -> Problem {
    (error.to_string(), error.remedy().to_owned())
}

fn pack_one(files: &NamedFiles, role: PathRole) -> Result<Attachment, Problem> {
    let only = || files.files().next().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
    let (application, migration, name) = match role {
        PathRole::Icon => return Ok(Attachment::Icon(only())),
        PathRole::Content { application, key } => {
            let content = files.pack_content().map_err(|error| {
                let remedy = "correct that, or put the files into an image";
                (format!("it cannot be shipped: {error}"), remedy.to_owned())
            })?;
            return Ok(Attachment::Content { application, key, content });
        }
        PathRole::Image { application, migration, name } => (application, migration, name),
    };
    let chart = match files.form() {
        Form::ChartArchive => chart_of_archive(&only())?,
        Form::ChartFolder => {
            let read =
                |text: &str| manifest::chart::values(text).map_err(|error| error.to_string());
            PackagedChart::of_folder(files, &read).map_err(problem)?
        }
        Form::Resources => chart_of_resources(files, name).map_err(|own| if_chart(files, own))?,
        Form::ImageFolder => {
            return Ok(Attachment::Image { application, migration, zip: zip(files)? });
        }
        Form::Zip | Form::File | Form::Folder => {
            return Ok(Attachment::Image { application, migration, zip: only() });
        }
    };
    let folder = files.sources().first().map_or("", String::as_str);
    let warning = |(path, bytes): (&str, &Bytes)| {
        manifest::chart::fleet_warning(&join(folder, path), str::from_utf8(bytes).ok()?)
    };
    let warnings = files.files().filter_map(warning).collect();
    Ok(Attachment::Chart { application, migration, chart, warnings })
}

fn zip(files: &NamedFiles) -> Result<Bytes, Problem> {
    let files = files.files().map(|(path, bytes)| (path, &bytes[..])).collect();
    pack_files(&files, &ImageLimits::default()).map(Bytes::from).map_err(|error| {
        let first = if let PackError::Violations(all) = &error { all.first() } else { None };
        match first {
            Some(own) => (format!("{}: {}", own.path, own.detail), own.code.remedy().to_string()),
            None => (error.to_string(), "check the folder with `muster image validate`".to_owned()),
        }
    })
}

fn chart_of_archive(archive: &[u8]) -> Result<PackagedChart, Problem> {
    let failed = |message: String| (message, "make the archive with `helm package`".to_owned());
    let files =
        chart::unpacked(archive).map_err(|error| failed(format!("it cannot be read: {error}")))?;
    let part = text::Part { text: chart::about(&files), lines_before: 0 };
    let metadata = yaml::to_json(&part).map_err(|error| failed(format!("Chart.yaml: {error}")))?;
    PackagedChart::new(metadata, archive.to_vec())
        .ok_or_else(|| failed("it is not a Helm chart".to_owned()))
}

/// A chart without its `Chart.yaml` is read as plain resources, whose error would point at a template.
fn if_chart(files: &NamedFiles, (message, remedy): Problem) -> Problem {
    if !files.files().any(|(path, _)| path == "values.yaml" || path.starts_with("templates/")) {
        return (message, remedy);
    }
    (
        "the folder looks like a chart, but its Chart.yaml is missing".to_owned(),
        format!(
            "add Chart.yaml; if the folder has plain resources, correct this instead: {message}"
        ),
    )
}

fn chart_of_resources(files: &NamedFiles, name: Option<String>) -> Result<PackagedChart, Problem> {
    if files.size() > chart::UNPACKED_MAX {
        return Err(problem(TreeError::TooLarge(chart::UNPACKED_MAX)));
    }
    let mut texts = Vec::new();
    for (path, bytes) in files.files() {
        let file = path.escape_debug().to_string();
        let text = text::decode(bytes).map_err(|line| {
            (format!("line {line} of {file} is not valid UTF-8"), "save it as UTF-8".to_owned())
        })?;
        texts.push((file, text));
    }
    let documents = manifest::chart::resources(&texts)?;
    if documents.is_empty() {
        let remedy = "name an application image, a Helm chart or Kubernetes resources";
        return Err(("it has no image and no resources".to_owned(), remedy.to_owned()));
    }
    let path = Path::new(files.sources().first().map_or("", String::as_str));
    PackagedChart::of_resources(&name.unwrap_or_else(|| chart::name_of_resources(path)), &documents)
        .map_err(|error| (format!("it cannot be packed: {error}"), "rename it".to_owned()))
}
