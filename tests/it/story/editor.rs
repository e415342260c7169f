//! A validator that was not written for muster checks manifests with the schema, as an editor does.

use crate::BINARY;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::CommandOutput;

/// Adds the manifests of the pages and YAML files below `path`.
fn collect(path: &Path, manifests: &mut Vec<String>) {
    for entry in fs::read_dir(path).into_iter().flatten() {
        collect(&entry.unwrap().path(), manifests);
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let files: Vec<&str> = match path.extension().and_then(|extension| extension.to_str()) {
        Some("yaml" | "yml") => vec![&text],
        Some("md") => {
            text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect()
        }
        _ => Vec::new(),
    };
    let documents = files.into_iter().flat_map(|file| file.split("\n---\n"));
    manifests.extend(documents.filter(|text| text.contains("muster/v1")).map(str::to_owned));
}

/// Whether `check-jsonschema` accepts the manifests, and its report.
fn validate(folder: &Path, manifests: &[String]) -> (bool, String) {
    let write = |(number, text): (usize, &String)| -> PathBuf {
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, text).unwrap();
        path
    };
    let mut validator = Command::new("check-jsonschema");
    validator.arg("--schemafile").arg(folder.join("schema.json"));
    let output = validator.args(manifests.iter().enumerate().map(write)).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn schema_accepts_the_manual_and_the_examples_and_rejects_mistakes() {
    if !prerequisites::require_programs(&["check-jsonschema"]) {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let schema = CommandOutput::of(&Command::new(BINARY).arg("schema").output().unwrap()).ok();
    fs::write(folder.path().join("schema.json"), schema).unwrap();

    let mut manifests = Vec::new();
    for part in ["docs", "examples"] {
        collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(part), &mut manifests);
    }
    assert!(manifests.len() >= 15, "only {} manifests were found", manifests.len());
    let (is_valid, report) = validate(folder.path(), &manifests);
    assert!(is_valid, "{report}");

    let package = manifests.iter().find(|text| text.contains("stopGrace: 5s")).unwrap();
    for (right, wrong, error) in [
        ("stopGrace", "stopGrase", "'stopGrase' was unexpected"),
        ("stopGrace: 5s", "stopGrace: soon", "$.spec.applications[0].stopGrace"),
        ("key: password", "file: true", "'key' is a required property"),
        ("kind: Package", "kind: Pakage", "$.kind"),
    ] {
        let (is_valid, report) = validate(folder.path(), &[package.replace(right, wrong)]);
        assert!(!is_valid && report.contains(error), "{wrong}: {report}");
    }
    let secret = manifests.iter().find(|text| text.contains("kind: Secret\n")).unwrap();
    for wrong in [secret.replace("stringData", "spec"), format!("{package}\nstringData: {{}}")] {
        let (is_valid, report) = validate(folder.path(), &[wrong]);
        assert!(!is_valid && report.contains("was unexpected"), "{report}");
    }
}
