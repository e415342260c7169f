//! Packages the folder of a chart without Helm, with the checks of `helm package`.
//!
//! Helm writes `Chart.yaml` anew and unpacks dependencies. Here they stay as they are, which installs the same chart
//! under another digest.

use super::{Files, PackagedChart, UNPACKED_MAX, packed, unpacked};
use crate::tree::{NamedFiles, TreeError};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// Largest file of a chart, as with Helm.
const FILE_BYTES_MAX: usize = 5 << 20;
/// Most charts inside each other.
const DEPTH_MAX: usize = 8;
/// Most charts, with all dependencies.
const CHARTS_MAX: usize = 256;
const VENDOR: &str = "run `helm dependency build`, and commit the folder charts";

/// Reads YAML as Helm does. Returns the JSON of each document, which has to be an object.
pub type ReadYaml<'a> = &'a dyn Fn(&str) -> Result<Vec<String>, String>;

/// The files of a chart by their paths in it.
type Chart<'a> = BTreeMap<&'a str, &'a [u8]>;

struct Checker<'a> {
    read_yaml: ReadYaml<'a>,
    /// The bytes of all files so far, with those in archives.
    bytes: Cell<u64>,
    charts: Cell<usize>,
}

impl PackagedChart {
    /// Packages the files of a chart's folder.
    ///
    /// # Errors
    /// If Helm would reject it.
    pub fn of_folder(folder: &NamedFiles, read_yaml: ReadYaml<'_>) -> Result<Self, TreeError> {
        let files = folder.files().map(|(path, bytes)| {
            (path, bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes[..]))
        });
        let chart: Chart<'_> = files.collect();
        let checker = Checker { read_yaml, bytes: Cell::new(0), charts: Cell::new(0) };
        checker.count(&chart)?;
        let metadata = checker.check(&chart, "", 0)?;
        let name = Path::new(metadata["name"].as_str().unwrap_or_default());
        let files: Files =
            chart.iter().map(|(path, bytes)| (name.join(path), bytes.to_vec())).collect();
        let archive = packed(&files).map_err(|error| {
            TreeError::Invalid(format!("the chart cannot be packed: {error}"), "rename its files")
        })?;
        Ok(Self { metadata, archive })
    }
}

impl Checker<'_> {
    fn count(&self, chart: &Chart<'_>) -> Result<(), TreeError> {
        if let Some((path, _)) = chart.iter().find(|(_, bytes)| bytes.len() > FILE_BYTES_MAX) {
            let message = format!("{path:?} has more than 5 MiB, which Helm rejects");
            return Err(TreeError::Invalid(message, "list it in .helmignore, or split it"));
        }
        let bytes: u64 = chart.values().map(|bytes| bytes.len() as u64).sum();
        self.bytes.set(self.bytes.get() + bytes);
        if self.bytes.get() > UNPACKED_MAX {
            return Err(TreeError::TooLarge(UNPACKED_MAX));
        }
        Ok(())
    }

    /// The first document of a file; null without one. `place` is empty, or the chart's folder with `/`.
    fn yaml(&self, chart: &Chart<'_>, place: &str, name: &str) -> Result<Value, TreeError> {
        let text = String::from_utf8_lossy(chart.get(name).copied().unwrap_or_default());
        let documents = (self.read_yaml)(&text)
            .map_err(|error| TreeError::Invalid(format!("{place}{name}: {error}"), "correct it"))?;
        Ok(documents.first().and_then(|json| json.parse().ok()).unwrap_or_default())
    }

    /// Checks a chart with its dependencies. Returns the fields of `Chart.yaml` that identify it.
    fn check(&self, chart: &Chart<'_>, place: &str, depth: usize) -> Result<Value, TreeError> {
        let invalid = |rule: &str, remedy| TreeError::Invalid(format!("{place}{rule}"), remedy);
        self.charts.set(self.charts.get() + 1);
        if depth > DEPTH_MAX || self.charts.get() > CHARTS_MAX {
            let message =
                format!("the chart has more than {CHARTS_MAX} charts or {DEPTH_MAX} levels");
            return Err(TreeError::Invalid(message, "use fewer dependencies"));
        }
        if !chart.contains_key("Chart.yaml") {
            let remedy = "check .helmignore, where `!` leaves out all that it does not match, \
                and keep only charts in the folder charts";
            return Err(invalid("Chart.yaml is missing", remedy));
        }
        let about = self.yaml(chart, place, "Chart.yaml")?;
        check_about(&about, depth == 0)
            .map_err(|(rule, remedy)| invalid(&format!("Chart.yaml: {rule}"), remedy))?;
        self.yaml(chart, place, "values.yaml")?;
        self.yaml(chart, place, "Chart.lock")?;
        let is_json =
            |bytes: &&[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
        if !chart.get("values.schema.json").is_none_or(is_json) {
            return Err(invalid("values.schema.json is not valid JSON", "correct it"));
        }
        let (requirements, vendored) =
            (self.yaml(chart, place, "requirements.yaml")?, self.vendored(chart, place, depth)?);
        let wanted = requirements["dependencies"].as_array().or(about["dependencies"].as_array());
        let mut keys = BTreeSet::new();
        for dependency in wanted.into_iter().flatten() {
            let name = dependency["name"].as_str().unwrap_or_default();
            let alias = dependency["alias"].as_str().filter(|alias| !alias.is_empty());
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
            if !keys.insert(alias.unwrap_or(name)) || !alias.unwrap_or("").chars().all(is_plain) {
                let rule =
                    format!("Chart.yaml repeats the dependency {name:?}, or misspells its alias");
                return Err(invalid(&rule, "give each its own alias of letters, digits, - and _"));
            }
            // Helm checks only those of the outermost chart.
            if depth == 0 && !vendored.contains(name) {
                return Err(invalid(&format!("the dependency {name:?} is not in charts/"), VENDOR));
            }
        }
        let api_version = about["apiVersion"].as_str().unwrap_or("v1");
        Ok(json!({ "apiVersion": api_version, "name": about["name"], "version": about["version"] }))
    }

    /// Checks the charts in `charts/`, and returns their names.
    fn vendored(
        &self,
        chart: &Chart<'_>,
        place: &str,
        depth: usize,
    ) -> Result<BTreeSet<String>, TreeError> {
        let mut all: BTreeMap<&str, Chart<'_>> = BTreeMap::new();
        for (&path, &bytes) in chart {
            let Some(path) = path.strip_prefix("charts/") else { continue };
            if !path.starts_with(['_', '.']) && !path.ends_with(".prov") {
                let (name, inner) = path.split_once('/').unwrap_or((path, ""));
                all.entry(name).or_default().insert(inner, bytes);
            }
        }
        let mut names = BTreeSet::new();
        for (name, files) in all {
            let place = format!("{place}charts/{}/", name.escape_debug());
            let about = match files.get("").filter(|_| name.ends_with(".tgz")) {
                Some(archive) => self.check_archive(archive, &place, depth + 1)?,
                None => self.check(&files, &place, depth + 1)?,
            };
            names.extend(about["name"].as_str().map(str::to_owned));
        }
        Ok(names)
    }

    fn check_archive(&self, archive: &[u8], place: &str, depth: usize) -> Result<Value, TreeError> {
        let files = unpacked(archive).map_err(|error| {
            let name = place.trim_end_matches('/');
            TreeError::Invalid(format!("{name} cannot be read: {error}"), VENDOR)
        })?;
        let inner = files.iter().filter_map(|(path, bytes)| {
            Some((path.to_str()?.split_once('/')?.1, bytes.as_slice()))
        });
        let chart: Chart<'_> = inner.collect();
        self.count(&chart)?;
        self.check(&chart, place, depth)
    }
}

/// The broken rule of `Chart.yaml`, and its remedy.
fn check_about(about: &Value, is_outermost: bool) -> Result<(), (&'static str, &'static str)> {
    let name = about["name"].as_str().unwrap_or_default();
    // Helm reads `1.10` as `1.1`. The version of the outermost chart becomes a tag.
    let has_version = about["version"].as_str().is_some_and(is_version)
        || !is_outermost && about["version"].is_number();
    if matches!(name, "" | "." | "..") || name.contains('/') {
        Err(("`name` is missing or not valid", "write a name such as web"))
    } else if !has_version {
        Err(("`version` is missing or not valid", "write a version such as 1.0.0"))
    } else if !matches!(about["type"].as_str(), None | Some("" | "application" | "library")) {
        Err(("`type` is not valid", "write application or library"))
    } else {
        Ok(())
    }
}

/// Helm also takes a leading `v`, and fewer than three numbers.
fn is_version(text: &str) -> bool {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, rest) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    numbers.split('.').count() <= 3
        && numbers.split('.').all(|number| number.parse::<u64>().is_ok())
        && semver::Version::parse(&format!("0.0.0{rest}")).is_ok()
}
