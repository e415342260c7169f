//! Checks a path before it is uploaded, and finds the files that stay out of its archive or become secrets.

use super::{Layout, shown};
use crate::import::compose::{
    Choice, PathKind, SHIPPED_FILES_MAX, SHIPPED_MAX_BYTES, Shipped,
    files::looks_like_data,
    normalise, passwords,
    paths::{below, last_part, within},
    report::DIFFERS,
    schema::EXTENSION,
    translate::{Application, Context},
    tree::Tree,
};
use model::limits::{FILES_MAX, SECRET_MAX_BYTES};
use serde_json::Value;
use std::{cell::Cell, collections::BTreeSet};

/// Most bytes of the secret files of one path. The project's secret also has those of earlier versions.
const SECRET_BYTES_MAX: usize = SECRET_MAX_BYTES / 4;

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
        let (secret_files, place) = (BTreeSet::new(), at.place());
        let mut shipped = Shipped { path: path.to_owned(), is_file, excluded, secret_files, place };
        if !report.has_errors() {
            shipped.secret_files = self.secret_files(&shipped, at);
        }
        self.shipped.borrow_mut().insert(path.to_owned(), shipped);
    }

    /// The files with passwords, unless a service says that they have none.
    fn secret_files(&self, shipped: &Shipped, at: &Tree) -> BTreeSet<String> {
        let Context { files, known, report, services, .. } = self.context;
        let plain = services.values().flat_map(|own| own.get(EXTENSION).get("plainFiles").texts());
        let (plain, bytes) = (Vec::from_iter(plain.map(normalise)), Cell::new(0));
        let found = files.secret_files(shipped, &|inner, content| {
            let path = shipped.path_of(inner);
            let has_password = plain.iter().all(|plain| below(&path, plain).is_none())
                && passwords::in_file(&path, content, &known.distinctive);
            bytes.set(bytes.get() + if has_password { content.len() } else { 0 });
            has_password
        });
        if found.len() <= FILES_MAX && bytes.get() <= SECRET_BYTES_MAX {
            return found;
        }
        let first =
            Vec::from_iter(found.iter().take(5).map(|inner| shown(&shipped.path_of(inner))));
        let message = format!(
            "more than {FILES_MAX} shipped files, or more than {} KiB, seem to have passwords, such as {}",
            SECRET_BYTES_MAX >> 10,
            at.with(first.join(", ")).shown()
        );
        let remedy = "list the files or folders that have none in the service's `x-muster: {plainFiles: [PATH]}`";
        report.fail(at, message, remedy);
        BTreeSet::new()
    }

    /// Gives an application the secret files of a volume's content.
    pub(in crate::import::compose) fn add_secret_files(
        &self,
        application: &mut Application<'_>,
        volume: &mut Value,
        at: &Tree,
    ) {
        let all = self.shipped.borrow();
        let content = volume.get("content").and_then(Value::as_str);
        let Some(shipped) = content.and_then(|path| all.get(path)) else { return };
        for inner in &shipped.secret_files {
            let variable = application.add_shipped_secret(&at.with(shipped.path_of(inner)));
            volume["secretFiles"][inner] = variable.into();
        }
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
