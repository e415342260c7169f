//! `muster convert`: prints the manifests for a Compose project, without its passwords and without a control node.

use super::{Selection, SharedFlags, check, dotted, invalid, path_line};
use crate::{
    failure::{Failure, exit},
    global::Output,
    render::Printer,
};
use api::v1::{self, targets::Targets};
use manifest::{
    deploy::compose::{ANNOTATION, Choices, version_of},
    import::compose::{self, Bindings, Secret, Shipped, Translation},
};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Flags of `muster convert`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster convert compose.yaml --cluster north > shop.yaml\n  \
    muster convert -f compose.yaml -f production.yaml --profile debug\n  \
    muster convert --config          the project in this folder, as muster reads it\n\
    \n\
    Passwords are left out: a comment has the commands that set them.")]
pub struct Arguments {
    /// Compose file, or folder with one [default: this folder]
    #[arg(value_name = "PROJECT")]
    what: Option<PathBuf>,
    /// Compose file, or - for standard input; repeat for more, and later files win
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Print the project like `docker compose config --format json`, with its passwords masked
    #[arg(long, conflicts_with_all = ["clusters", "selector", "volume", "ship", "host_selector"])]
    config: bool,
    #[command(flatten)]
    flags: SharedFlags,
}

/// The manifests of a project, and the notes for their reader.
pub(super) struct Converted {
    comments: Vec<String>,
    package: Value,
    deployment: Value,
    warnings: Vec<v1::Warning>,
}

pub(in crate::command) fn run(arguments: Arguments, printer: Printer) -> Result<(), Failure> {
    let (selection, request) = arguments.flags.split(arguments.what, arguments.file);
    if arguments.config {
        let (files, project) = selection.open()?;
        check(&request, &project)?;
        let options = Choices::default().options(&request.name, &project);
        let config = compose::load(&files, &options).map_err(invalid)?.masked_config();
        let output = if printer.output == Output::Yaml { Output::Yaml } else { Output::Json };
        return Printer { output, ..printer }.document(&config);
    }
    let converted = convert(&selection, &request)?;
    if printer.output == Output::Json {
        let Converted { comments, package, deployment, warnings } = converted;
        let warnings: Vec<_> = warnings.into_iter().map(|warning| warning.message).collect();
        return printer.document(
            &json!({ "items": [package, deployment], "notes": comments, "warnings": warnings }),
        );
    }
    converted
        .warnings
        .iter()
        .for_each(|warning| printer.say(&format!("warning: {}", warning.message)));
    printer.text(&converted.to_yaml()?)
}

pub(super) fn convert(
    selection: &Selection,
    request: &v1::DeployRequest,
) -> Result<Converted, Failure> {
    let (files, project) = selection.open()?;
    check(request, &project)?;
    let options = Choices::default().options(&request.name, &project);
    let loaded = compose::load(&files, &options).map_err(invalid)?;
    let translation = compose::translate(&loaded, &files, &options).map_err(invalid)?;
    let (contents, of_files) = files.pack(&translation, &options)?;
    let choices = Choices::default().after((&project, &[]), &translation);
    let secret = |secret: &Secret| (translation.name.clone(), secret.key.clone());
    let content = |shipped: &Shipped| dotted(&shipped.path);
    let package = |version: &str| {
        choices.manifest(&translation, Bindings { version, secret: &secret, content: &content })
    };
    // A stored version never changes, so other shipped files need another one.
    let digests: String = contents.iter().map(|content| content.digest.to_string()).collect();
    let version = version_of(format!("{}{digests}", package("0")).as_bytes());
    let mut deployment = translation.deployment(&version);
    // With these a later `muster deploy` keeps the meaning of each path.
    deployment["metadata"]["annotations"][ANNOTATION] = choices.text().into();
    match request.targets.as_ref().and_then(|targets| targets.targets.as_ref()) {
        Some(Targets::Selector(own)) => {
            deployment["spec"]["targets"] = json!({ "selector": own.labels })
        }
        Some(Targets::Clusters(own)) => {
            deployment["spec"]["targets"] = json!({ "clusters": own.names })
        }
        _ => {}
    }
    let mut warnings = [translation.warnings.clone(), of_files].concat();
    for shipped in &translation.shipped {
        if let Some(path) = shipped.secret_files.first().map(|inner| shipped.path_of(inner)) {
            return Err(invalid(vec![shipped.place.error(
                format!("{} has a password, which `muster apply` would ship", dotted(&path)),
                "move it to `secrets`, or use `muster deploy`; if it has none, list it in `x-muster.plainFiles`".to_owned(),
            )]));
        }
        let paths = shipped.excluded.iter().map(|inner| shipped.path_of(inner));
        warnings.extend(paths.filter(|path| files.place(path).exists()).map(|path| v1::Warning {
            message: format!(
                "`muster apply` ships all of {}; move {} out of it first",
                dotted(&shipped.path),
                dotted(&path)
            ),
            ..Default::default()
        }));
    }
    Ok(Converted {
        comments: comments(&translation),
        package: package(&version),
        deployment,
        warnings,
    })
}

fn comments(translation: &Translation) -> Vec<String> {
    let mut lines = Vec::from_iter(Choices::default().outcomes(translation).iter().map(path_line));
    if !translation.shipped.is_empty() {
        lines.push(
            "Keep this file in the project's folder: the paths of `content` begin there."
                .to_owned(),
        );
    }
    if !translation.secrets.is_empty() {
        lines.push(
            "Set these values before you apply it. Each command reads one from standard input:"
                .to_owned(),
        );
    }
    let name = &translation.name;
    lines.extend(
        translation
            .secrets
            .iter()
            .map(|secret| format!("  muster secret set {name} {}", secret.key)),
    );
    if translation.secrets.iter().any(|secret| secret.part.is_some()) {
        lines.push(
            "A key that ends in .partN has the text before or after a value for each site."
                .to_owned(),
        );
    }
    for build in &translation.builds {
        lines.push(format!("Build and push the image of {} first:", build.application));
        lines.extend(build.commands("REGISTRY/TENANT").map(|command| format!("  {command}")));
    }
    lines
}

impl Converted {
    pub(super) fn to_yaml(&self) -> Result<String, Failure> {
        let yaml = |manifest: &Value| {
            let text = serde_saphyr::to_string(manifest).map_err(|error| {
                Failure::of(
                    exit::ERROR,
                    "OUTPUT",
                    format!("the manifest cannot be printed: {error}"),
                    "",
                )
            });
            text.map(|text| format!("---\n{text}{}", if text.ends_with('\n') { "" } else { "\n" }))
        };
        let commented =
            |text: &str| text.lines().map(|line| format!("# {line}\n")).collect::<String>();
        let mut deployment = yaml(&self.deployment)?;
        if self.deployment["spec"]["targets"].is_null() {
            let note = "The deployment needs spec.targets: convert with --cluster or --selector, or add them here.";
            deployment = commented(&format!("{note}\n{deployment}"));
        }
        Ok(format!("{}{}{deployment}", commented(&self.comments.join("\n")), yaml(&self.package)?))
    }
}
