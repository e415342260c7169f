//! The words for the report of a deploy.

use crate::render::short;
use api::v1::{self, FileRole, LossKind, RemovalKind};

/// The files, the profiles and the losses of a deploy. `done` is `removed` or `would be removed`.
pub(in crate::command) fn lines(report: &v1::DeployReport, done: &str) -> Vec<String> {
    let file = |file: &v1::ProjectFile| {
        let role = match file.role() {
            FileRole::Compose | FileRole::Unspecified => return file.path.clone(),
            FileRole::Override => "override",
            FileRole::Include => "include",
            FileRole::Extends => "extends",
            FileRole::Variables => "variables",
            FileRole::EnvFile => "env_file",
            FileRole::LabelFile => "label_file",
            FileRole::Secret => "secret",
        };
        format!("{} ({role})", file.path)
    };
    let files: Vec<_> = report.files.iter().map(file).collect();
    let lists = [
        ("files", &files),
        ("profiles", &report.profiles),
        ("profiles not enabled", &report.disabled_profiles),
    ];
    let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
    let read = lists.map(|(title, names)| format!("{title}: {}", names.join(", ")));
    let title = report.losses.first().map(|_| format!("{done} from {}:", short(&report.resource)));
    let items = report.losses.iter().map(|loss| format!("  {}", loss.text));
    read.chain(title).chain(items).map(|line| line.replace('\n', " ")).collect()
}

/// The sentence to confirm, if one of these losses needs consent.
pub(super) fn question<'a>(losses: impl Iterator<Item = &'a v1::DeployLoss>) -> Option<String> {
    let mut things = Vec::new();
    for loss in losses.filter(|loss| loss.consent() != RemovalKind::Unspecified) {
        let (one, several) = match loss.kind() {
            LossKind::Project => return Some("this replaces another project".to_owned()),
            LossKind::Services => ("a service", "services"),
            LossKind::Clusters => ("a cluster", "clusters"),
            LossKind::Volumes => ("a volume", "volumes"),
            LossKind::Frozen => ("jobs during a freeze", "jobs during a freeze"),
            LossKind::Edits => ("an edit", "edits"),
            LossKind::LastHost => ("the last host of a cluster", "the last host of a cluster"),
            LossKind::Data => return Some("this deletes data permanently".to_owned()),
            LossKind::Overrides => ("overrides", "overrides"),
            LossKind::Variables | LossKind::Environment | LossKind::SiteValues => {
                ("values", "values")
            }
            LossKind::Files | LossKind::Unspecified => ("settings", "settings"),
        };
        things.push(if loss.total == 1 { one } else { several });
    }
    things.dedup();
    let last = things.pop()?;
    let and = if things.is_empty() { "" } else { " and " };
    Some(format!("this removes {}{and}{last}", things.join(", ")))
}
