//! Finds the commit that a source's `ref` names.

use super::{FetchError, Reason};

/// A commit to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::git) struct Target {
    /// Its full id.
    pub(in crate::git) id: String,
    /// The full name of its ref, or its id again.
    pub(super) name: String,
}

impl Target {
    pub(super) fn by_id(text: &str) -> Option<Self> {
        let id = text.to_ascii_lowercase();
        is_id(&id).then(|| Self { name: id.clone(), id })
    }

    pub(super) fn is_sha256(&self) -> bool {
        self.id.len() == 64
    }
}

pub(super) fn is_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The full names that a ref may stand for.
fn names_of(reference: &str) -> Vec<String> {
    match reference {
        "" | "HEAD" => vec!["HEAD".to_owned()],
        full if full.starts_with("refs/") => vec![full.to_owned()],
        short => vec![format!("refs/heads/{short}"), format!("refs/tags/{short}")],
    }
}

/// The name under which a server lists the commit of an annotated tag.
fn peeled(name: &str) -> String {
    format!("{name}^{{}}")
}

/// The arguments of `git` that list a ref.
pub(super) fn ls_remote(url: &str, reference: &str) -> Vec<String> {
    let names = names_of(reference);
    let mut arguments = vec!["ls-remote".to_owned()];
    // Otherwise the server sends all refs, with those of all pull requests.
    for (prefix, option) in [("refs/heads/", "--heads"), ("refs/tags/", "--tags")] {
        if names.iter().any(|name| name.starts_with(prefix)) {
            arguments.push(option.to_owned());
        }
    }
    arguments.extend(["--".to_owned(), url.to_owned()]);
    arguments.extend(names.into_iter().flat_map(|name| [peeled(&name), name]));
    arguments
}

/// Reads the lines of [`ls_remote`], which also has the refs that only end with a wanted name.
pub(super) fn choose(lines: &str, reference: &str) -> Result<Target, FetchError> {
    let id_of = |wanted: &str| {
        let mut all = lines.lines().filter_map(|line| line.split_once('\t'));
        all.find(|(id, name)| *name == wanted && is_id(id)).map(|(id, _)| id.to_owned())
    };
    let found = names_of(reference).into_iter().filter_map(|name| {
        let id = id_of(&peeled(&name)).or_else(|| id_of(&name))?;
        Some(Target { id, name })
    });
    match found.collect::<Vec<_>>().as_slice() {
        // Either choice would let a push to an unprotected ref replace a protected one.
        [branch, tag] if branch.id != tag.id => Err(Reason::RefAmbiguous.error(
            "the ref is both a branch and a tag",
            "begin it with refs/heads/ or refs/tags/",
        )),
        [target, ..] => Ok(target.clone()),
        [] if matches!(reference, "" | "HEAD") => Err(Reason::RefMissing.error(
            "the repository has no default branch",
            "push a commit, or set the source's ref",
        )),
        [] => Err(Reason::RefMissing.error(
            format!("the repository has no branch or tag {reference}"),
            "push it, or correct the source's ref; a commit needs its full id",
        )),
    }
}
