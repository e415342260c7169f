//! Decides about the relative paths that services mount: which are shipped, and which volume holds each.
//!
//! A path that is written has a volume. Nested paths share that of the outermost, their *root*. Beside the choice for
//! each path, a deployment stores two kinds of notes, so that later changes of the file neither move data nor upload it:
//! `ROOT/./REST` is `Ship` if that path lies in the volume of `ROOT`, and `PATH/` is `Ship` if `--ship` asked for it.
//! `PATH//` says that it looked like data even then.

mod ship;

use super::{
    Choice, PathKind, Shipped, Translation,
    files::is_file_name,
    mounts::{self, Mount},
    paths::{below, join, last_part, within},
    report::DIFFERS,
    translate::{Application, Context, fingerprint, valid_name},
    tree::Tree,
};
use serde_json::{Value, json};
use ship::is_data;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// Most relative paths of a project.
const PATHS_MAX: usize = 512;

/// A relative path, with the sum of its mounts.
struct Path {
    /// Its first mount.
    at: Tree,
    kind: PathKind,
    choice: Choice,
    /// Whether a container may write at it.
    is_written: bool,
    /// The path whose volume holds it; `None` if it is only shipped and read.
    root: Option<String>,
}

impl Path {
    fn has_data(&self) -> bool {
        self.is_written || self.choice == Choice::Volume
    }

    fn is_file(&self) -> bool {
        matches!(self.kind, PathKind::File { .. })
    }
}

pub(super) struct Layout<'a> {
    context: &'a Context<'a>,
    mounts: BTreeMap<&'a str, Vec<Mount>>,
    paths: BTreeMap<String, Path>,
    /// The files with passwords, which no package gets.
    private: BTreeSet<String>,
    shipped: RefCell<BTreeMap<String, Shipped>>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(context: &'a Context<'a>) -> Self {
        let Context { project, options, report, .. } = context;
        let mounts = context
            .services
            .iter()
            .map(|(name, service)| (*name, mounts::of_service(context, service)));
        let mounts: BTreeMap<_, _> = mounts.collect();
        let mut uses: BTreeMap<&str, Vec<&Mount>> = BTreeMap::new();
        for mount in mounts.values().flatten() {
            if let Some(path) = mounts::relative_source(mount) {
                uses.entry(path).or_default().push(mount);
            }
        }
        let services = project.tree.get("services");
        let (ship, volume) = (options.name_of("ship"), options.name_of("volume"));
        for path in options.ship.union(&options.volume) {
            if !uses.contains_key(path.as_str()) {
                report.fail(
                    services,
                    format!("no service mounts {}", shown(path)),
                    format!("correct the path of {ship} or {volume}"),
                );
            } else if options.ship.contains(path) && options.volume.contains(path) {
                report.fail(
                    services,
                    format!("both {ship} and {volume} name {}", shown(path)),
                    "keep one of them",
                );
            }
        }
        if uses.len() > PATHS_MAX {
            report.fail(
                services,
                format!("the services mount more than {PATHS_MAX} relative paths"),
                "mount their folders",
            );
            uses.clear();
        }
        let mut private = project.private_files.clone();
        // With `--env-file`, nothing has read it.
        let mut known = uses.keys().copied().chain(options.stored.keys().map(String::as_str));
        if known.any(|path| within(&options.folder, ".env", path).is_some())
            && matches!(context.files.inspect(".env"), PathKind::File { .. })
        {
            private.insert(".env".to_owned());
        }
        let mut layout = Self {
            context,
            mounts: BTreeMap::new(),
            paths: BTreeMap::new(),
            private,
            shipped: RefCell::default(),
        };
        let mut outer_first: Vec<&str> = uses.keys().copied().collect();
        outer_first.sort_by_key(|path| if *path == "." { 0 } else { path.len() });
        outer_first.iter().for_each(|path| layout.choose(path, &uses[path]));
        outer_first.iter().for_each(|path| layout.find_root(path));
        Self { mounts, ..layout }
    }

    pub(super) fn mounts(&self, service: &str) -> &[Mount] {
        self.mounts.get(service).map_or(&[], Vec::as_slice)
    }

    /// The mounted folders around a path, from the inside outwards.
    fn around(&self, path: &str) -> Vec<&Path> {
        let outer = self.paths.iter().filter(|(outer, own)| {
            *outer != path && !own.is_file() && below(path, outer).is_some()
        });
        let mut outer: Vec<_> = outer.collect();
        outer.sort_by_key(|(outer, _)| below(path, outer).map(str::len));
        outer.into_iter().map(|(_, own)| own).collect()
    }

    fn choose(&mut self, path: &str, mounts: &[&Mount]) {
        let Context { files, options, report, .. } = self.context;
        let Some(at) = mounts.first().map(|mount| mount.with(path)) else { return };
        let kind = files.inspect(path);
        let is_file = matches!(kind, PathKind::File { .. });
        let flag = [(&options.ship, Choice::Ship), (&options.volume, Choice::Volume)];
        let flag =
            flag.into_iter().find_map(|(paths, choice)| paths.contains(path).then_some(choice));
        let given = flag.or(options.stored.get(path).copied());
        if is_file
            && (self.private.contains(path) || last_part(path) == ".env")
            && given != Some(Choice::Volume)
            && !self.is_asked(path)
        {
            self.private.insert(path.to_owned());
            return;
        }
        let is_in_volume =
            self.around(path).first().is_some_and(|outer| outer.choice == Choice::Volume);
        let has_files = matches!(kind, PathKind::Folder { files: 1.., .. });
        let choice = given.unwrap_or(if is_file || has_files && !is_in_volume {
            Choice::Ship
        } else {
            Choice::Volume
        });
        let must_exist = |mount: &&Mount| {
            mount.dig("bind.create_host_path").is_false() || mount.dig("bind.must_exist").is_on()
        };
        if kind == PathKind::Missing && choice == Choice::Ship {
            let remedy = format!(
                "restore it, or {} to ship it no longer",
                options.step("volume", &shown(&at.shown()))
            );
            report.fail(
                &at,
                format!(
                    "{} is shipped with this deployment, but does not exist",
                    shown(&at.shown())
                ),
                remedy,
            );
        } else if kind == PathKind::Missing && given.is_none() && mounts.iter().any(must_exist) {
            report.fail(
                &at,
                format!("{} does not exist", shown(&at.shown())),
                "create it, or correct its path",
            );
        } else if choice == Choice::Volume
            && (is_file || mounts.iter().any(|mount| is_file_name(mount.get("target").text())))
        {
            let path = shown(&at.shown());
            let message = format!(
                "{path} becomes a folder, but seems to be meant as a file; create the file and {}",
                options.step("ship", &path)
            );
            report.warn(DIFFERS, &at, &message);
        }
        let is_written = mounts.iter().any(|mount| !mount.get("read_only").is_on());
        self.paths.insert(path.to_owned(), Path { at, kind, choice, is_written, root: None });
    }

    fn is_asked(&self, path: &str) -> bool {
        self.context.options.is_asked(path)
    }

    /// The root that a path had at the last deploy.
    fn stored_root(&self, path: &str) -> Option<&'a str> {
        let notes =
            self.context.options.stored.iter().filter(|(_, choice)| **choice == Choice::Ship);
        let mut notes = notes.filter_map(|(note, _)| note.rsplit_once("/./"));
        notes.find(|(root, rest)| below(path, root) == Some(rest)).map(|(root, _)| root)
    }

    fn choice(&self, path: &str) -> Option<Choice> {
        self.paths.get(path).map(|own| own.choice).or(self
            .context
            .options
            .stored
            .get(path)
            .copied())
    }

    fn find_root(&mut self, path: &str) {
        let Some(own) = self.paths.get(path) else { return };
        let around = self.around(path);
        let has_data = self
            .paths
            .iter()
            .any(|(inner, other)| other.has_data() && below(inner, path).is_some());
        let (stored, outer) =
            (self.stored_root(path), around.first().and_then(|outer| outer.root.as_deref()));
        let is_shared = has_data || around.iter().any(|outer| outer.has_data());
        // Files are shipped into a volume as a whole, so they cannot go into a part of one that is only data.
        let is_apart = |root: &&str| {
            own.choice == Choice::Ship
                && (self.choice(root) != Some(Choice::Ship)
                    || around.first().is_some_and(|outer| outer.choice == Choice::Volume))
        };
        let root =
            stored.or(outer.filter(|_| is_shared)).filter(|root| *root == path || !is_apart(root));
        if let (Some(stored), None) = (stored, root) {
            let message = format!(
                "{} gets a volume of its own; its data so far stays in volume {}",
                shown(&own.at.shown()),
                volume_name(stored)
            );
            self.context.report.warn(DIFFERS, &own.at, &message);
        }
        let root = root.or(has_data.then_some(path)).map(str::to_owned);
        self.paths.entry(path.to_owned()).and_modify(|own| own.root = root);
    }

    /// The volumes for a mount, by their paths in the container: its own, and those of inner paths that are apart.
    pub(super) fn volumes(
        &self,
        application: &mut Application<'_>,
        mount: &Mount,
        path: &str,
    ) -> Vec<(String, Value)> {
        let target = mount.get("target").text();
        let Some(own) = self.paths.get(path) else {
            if self.private.contains(path) {
                application.add_private_file(mount.get("source"), target, mount);
                let message = format!(
                    "{} is mounted as a secret, which its container cannot change",
                    shown(&mount.get("source").shown())
                );
                self.context.report.warn(DIFFERS, mount, &message);
            }
            return Vec::new();
        };
        let inner = self.paths.iter().filter_map(|(inner, other)| {
            let is_apart = own.root.is_some()
                && other.root != own.root
                && other.root.as_ref().is_none_or(|root| root == inner);
            let is_in_content = other.root.is_none() && own.choice == Choice::Ship;
            let rest = below(inner, path).filter(|_| is_apart && !is_in_content)?;
            Some((join(target, rest), self.volume(inner, other)))
        });
        [(target.to_owned(), self.volume(path, own))].into_iter().chain(inner).collect()
    }

    /// The fields of a volume. `content` has the shipped path, until the caller knows its digest.
    fn volume(&self, path: &str, own: &Path) -> Value {
        let root = own.root.as_deref().unwrap_or(path);
        let mut volume = match own.root {
            Some(_) => json!({ "name": volume_name(root), "noCopy": true }),
            None => json!({ "readOnly": true }),
        };
        let is_shipped = own.choice == Choice::Ship;
        if is_shipped {
            self.ship(root, &own.at);
            volume["content"] = root.into();
        }
        match below(path, root).unwrap_or_default() {
            "" if is_shipped && own.is_file() => volume["subPath"] = last_part(path).into(),
            "" => {}
            rest => volume["subPath"] = rest.into(),
        }
        volume
    }

    pub(super) fn finish(self, translation: &mut Translation) {
        translation.shipped = self.shipped.take().into_values().collect();
        for (path, own) in &self.paths {
            let note = |root: &str| format!("{root}/./{}", below(path, root).unwrap_or_default());
            translation.choices.insert(path.clone(), own.choice);
            translation.stored.insert(path.clone(), own.choice);
            translation
                .stored
                .extend(self.stored_root(path).map(|root| (note(root), Choice::Volume)));
            if let Some(root) = &own.root {
                translation.volumes.insert(path.clone(), volume_name(root));
                translation.stored.insert(note(root), Choice::Ship);
            }
            if self.is_asked(path) {
                translation.stored.insert(format!("{path}/"), own.choice);
                if is_data(path, &own.kind) {
                    translation.stored.insert(format!("{path}//"), own.choice);
                }
            }
        }
    }
}

/// A path as users write it.
pub(super) fn shown(path: &str) -> String {
    if path == "." || path == ".." || path.starts_with("../") {
        path.to_owned()
    } else {
        format!("./{path}")
    }
}

/// The digits keep `./data` apart from a named volume `data`, and `./a/b` from `./a-b`.
fn volume_name(path: &str) -> String {
    let words = if path.contains(|c: char| c.is_ascii_alphanumeric()) { path } else { "project" };
    let name = valid_name(words);
    format!("{}-{}", name[..name.len().min(48)].trim_end_matches('-'), fingerprint(path))
}
