//! Checks a path before it is uploaded, and finds the files that stay out of its archive.

use super::{Layout, shown};
use crate::import::compose::{
    Choice, PathKind, SHIPPED_FILES_MAX, SHIPPED_MAX_BYTES, Shipped,
    files::looks_like_data,
    normalise,
    paths::{last_part, within},
    report::DIFFERS,
    translate::Context,
    tree::Tree,
};
use std::collections::BTreeSet;

/// Whether a path looks like the data of a program.
pub(super) fn is_data(path: &str, kind: &PathKind) -> bool {
    match kind {
        PathKind::Folder { data, .. } => data.is_some(),
        PathKind::File { .. } => looks_like_data(last_part(path)),
        PathKind::Missing => false,
    }
}

impl Layout<'_> {
    pub(super) fn ship(&self, path: &str, at: &Tree) {
        let Context { files, options, report, .. } = self.context;
        if self.shipped.borrow().contains_key(path) {
            return;
        }
        let (at, kind) = self
            .paths
            .get(path)
            .map_or_else(|| (at, files.inspect(path)), |own| (&own.at, own.kind.clone()));
        let (is_file, name) =
            (matches!(kind, PathKind::File { .. }), shown(&at.with(path).shown()));
        let is_answered = if is_data(path, &kind) {
            options.ship.contains(path)
                || options.stored.get(&format!("{path}//")) == Some(&Choice::Ship)
        } else {
            self.is_asked(path)
        };
        if !self.paths.contains_key(path) {
            let message = format!(
                "{name} is no longer mounted, but is still shipped as a whole, because its volume holds this path"
            );
            report.warn(DIFFERS, at, &message);
        }
        let doubt = match kind {
            PathKind::Folder { data: Some(file), .. } => {
                Some(format!("looks like a program's data, because of {}", at.with(file).shown()))
            }
            PathKind::File { .. } if looks_like_data(last_part(path)) => {
                Some("looks like a program's data".to_owned())
            }
            PathKind::Folder { files, .. } if files > SHIPPED_FILES_MAX => {
                Some(format!("has more than {SHIPPED_FILES_MAX} files"))
            }
            PathKind::File { bytes } | PathKind::Folder { bytes, .. }
                if bytes > SHIPPED_MAX_BYTES =>
            {
                Some(format!("is larger than {} MiB", SHIPPED_MAX_BYTES >> 20))
            }
            _ => None,
        };
        if let Some(doubt) = doubt.filter(|_| !is_answered) {
            let remedy = format!(
                "{} to upload it, or {} to begin with an empty volume",
                options.step("ship", &name),
                options.step("volume", &name)
            );
            report.fail(at, format!("{name} {doubt}"), remedy);
        }
        let excluded = self.excluded(path, at);
        let shipped = Shipped { path: path.to_owned(), is_file, excluded, place: at.place() };
        self.shipped.borrow_mut().insert(path.to_owned(), shipped);
    }

    /// The paths in a shipped folder that its archive must not have.
    fn excluded(&self, path: &str, at: &Tree) -> BTreeSet<String> {
        let Context { project, options, report, .. } = self.context;
        let inside =
            |other: &String| within(&options.folder, other, path).filter(|rest| !rest.is_empty());
        let mut excluded: BTreeSet<String> = self.private.iter().filter_map(inside).collect();
        if !excluded.is_empty() {
            let names: Vec<&str> = excluded.iter().map(String::as_str).collect();
            let message = format!(
                "{name} is shipped without {}, which may have passwords; mount such a file by itself to get it as a secret",
                names.join(", "),
                name = shown(&at.with(path).shown())
            );
            report.warn(DIFFERS, at, &message);
        }
        let known =
            self.paths.keys().chain(options.stored.keys().filter(|path| normalise(path) == **path));
        let data = known.filter(|inner| self.choice(inner) == Some(Choice::Volume));
        let repositories = [".git", "../.git", "../../.git", "../../../.git"].map(str::to_owned);
        excluded.extend(data.chain(&project.compose_files).chain(&repositories).filter_map(inside));
        excluded
    }
}
