//! The flags for Compose projects, and the way from them to the project's folder and files.

use super::local::LocalFiles;
use crate::{
    failure::Failure,
    manifest_files::{read_bytes, read_text},
    parse,
};
use api::v1::{self, targets::Targets};
use manifest::import::compose::{FILE_NAMES, OVERRIDE_NAMES, Variable, is_compose, normalise};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The name of the file on standard input.
const STDIN: &str = "stdin";

/// The flags that only a Compose project takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(in crate::command) struct ProjectFlags {
    /// File with variables for the Compose file; repeat for more [default: .env]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Variable for the Compose file; one with ${cluster.labels.KEY} or ${cluster.name} differs by site, and is kept; repeat for more
    #[arg(long, value_name = "K=V", value_parser = parse::pair)]
    var: Vec<(String, String)>,
    /// Variable for the Compose file that comes from a secret from now on, such as URL=shop-${cluster.name}/url; repeat for more
    #[arg(long, value_name = "K=SECRET/KEY", value_parser = parse::env_secret)]
    var_secret: Vec<(String, (String, String))>,
    /// Folder at which relative paths begin [default: that of the first Compose file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Look up the tags of all images again [default: a service whose image is unchanged keeps its digest]
    #[arg(long)]
    pull: bool,
    /// Show the differences of the Compose files, including any passwords in them
    #[arg(long)]
    diff: bool,
    /// Mounted relative path to ship with the package from now on; repeat for more
    #[arg(long, value_name = "PATH")]
    ship: Vec<String>,
    /// Run the services on a host with these labels
    #[arg(long, value_name = "K=V,..", value_parser = parse::pairs)]
    host_selector: Option<BTreeMap<String, String>>,
    /// Variable that is a secret from now on, whatever its name; repeat for more
    #[arg(long, value_name = "NAME")]
    secret_variable: Vec<String>,
    /// Variable that is no secret from now on; repeat for more
    #[arg(long, value_name = "NAME")]
    plain_variable: Vec<String>,
}

/// The flags of `muster plan` and `muster convert` that `muster deploy` has for other sources too.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(in crate::command) struct SharedFlags {
    /// Name of the deployment [default: that of the project]
    #[arg(long)]
    name: Option<String>,
    /// Cluster to deploy to; repeat for more
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// Deploy to all clusters with these labels, including later ones: K=V, K!=V, K in (V,..), K notin (V,..), K or !K
    #[arg(long, value_name = "SELECTOR", value_parser = parse::targets, conflicts_with = "clusters")]
    selector: Option<BTreeMap<String, String>>,
    /// Profile to enable; repeat for more
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Mounted relative path that is a volume from now on; repeat for more
    #[arg(long, value_name = "PATH")]
    volume: Vec<String>,
    #[command(flatten)]
    project: ProjectFlags,
}

impl SharedFlags {
    /// The project, and the request without it.
    pub(in crate::command) fn split(
        self,
        what: Option<PathBuf>,
        files: Vec<PathBuf>,
    ) -> (Selection, v1::DeployRequest) {
        let Self { name, clusters, selector, profile: profiles, volume, project: flags } = self;
        let targets = match selector {
            Some(labels) => Some(Targets::Selector(v1::LabelSelector { labels })),
            None if clusters.is_empty() => None,
            None => Some(Targets::Clusters(v1::ClusterNames { names: clusters })),
        };
        let targets = targets.map(|targets| v1::Targets { targets: Some(targets) });
        let request =
            v1::DeployRequest { name: name.unwrap_or_default(), targets, ..Default::default() };
        (Selection { what, files, profiles, volume, flags }, request)
    }
}

/// A project as a command line names it.
#[derive(Debug, Default)]
pub(in crate::command) struct Selection {
    /// The file or folder before the flags.
    pub(in crate::command) what: Option<PathBuf>,
    /// The files of `-f`.
    pub(in crate::command) files: Vec<PathBuf>,
    pub(in crate::command) profiles: Vec<String>,
    pub(in crate::command) volume: Vec<String>,
    pub(in crate::command) flags: ProjectFlags,
}

/// Whether a path is a Compose file, or a folder with one that is neither a chart nor an application image. A missing or
/// broken file with a default name counts, so that its error is one of Compose.
pub(in crate::command) fn is_project(path: &Path) -> bool {
    if path.is_dir() {
        let has = |name: &&str| path.join(name).is_file();
        return FILE_NAMES.iter().any(has) && !["Chart.yaml", "application.json"].iter().any(has);
    }
    let is_yaml = path.extension().is_some_and(|end| end == "yaml" || end == "yml");
    // A pipe can be read only once.
    let text =
        Some(path).filter(|path| is_yaml && path.is_file()).and_then(|path| read_text(path).ok());
    let text = text.unwrap_or_default();
    is_compose(&text) || has_default_name(path) && !text.contains("apiVersion")
}

fn has_default_name(path: &Path) -> bool {
    path.file_name().is_some_and(|name| FILE_NAMES.iter().any(|known| name == *known))
}

/// The absolute form of a path. Like Docker Compose, it does not follow links.
fn absolute(path: &Path) -> Result<String, Failure> {
    let whole = std::path::absolute(path).ok();
    whole.as_deref().and_then(Path::to_str).map(normalise).ok_or_else(|| {
        let message = format!("{} is not a valid path in UTF-8", path.display());
        Failure::usage(message, "rename it, or run the command in another folder").at("file")
    })
}

/// The way from a folder to a path, both absolute.
fn relative(folder: &str, path: &str) -> String {
    let parts = |path| Vec::from_iter(str::split(path, '/').filter(|part| !part.is_empty()));
    let (folder, path) = (parts(folder), parts(path));
    let shared = folder.iter().zip(&path).take_while(|(own, other)| own == other).count();
    let up = std::iter::repeat_n("..", folder.len() - shared);
    up.chain(path[shared..].iter().copied()).collect::<Vec<_>>().join("/")
}

impl Selection {
    /// The Compose files in order, and the folder if it is named. Without files the project has those of its folder.
    fn places(&self) -> Result<(Vec<PathBuf>, Option<&Path>), Failure> {
        let directory = self.flags.project_directory.as_deref();
        let Some(what) = &self.what else { return Ok((self.files.clone(), directory)) };
        if what.is_dir() {
            if directory.is_some() || !self.files.is_empty() {
                let message = format!(
                    "{} is a folder, and takes neither -f nor --project-directory",
                    what.display()
                );
                return Err(Failure::usage(message, "name each Compose file with -f").at("file"));
            }
            return Ok((Vec::new(), Some(what)));
        }
        let mut files = [std::slice::from_ref(what), &self.files].concat();
        if self.files.is_empty() && has_default_name(what) {
            files.extend(
                OVERRIDE_NAMES
                    .iter()
                    .map(|name| what.with_file_name(name))
                    .find(|file| file.is_file()),
            );
        }
        Ok((files, directory))
    }

    /// The project's files, and its options without them.
    pub(super) fn open(&self) -> Result<(LocalFiles, v1::ComposeProject), Failure> {
        let (files, directory) = self.places()?;
        let is_stdin = |file: &Path| file == Path::new("-");
        let beside = files.first().and_then(|file| file.parent());
        let folder =
            absolute(&Path::new(".").join(directory.or(beside).unwrap_or(Path::new("."))))?;
        let local = LocalFiles::new(folder.clone(), |name| std::env::var(name).ok());
        let inner = |file: &PathBuf| {
            if is_stdin(file) {
                local.provide(STDIN, read_bytes(file)?);
                return Ok(STDIN.to_owned());
            }
            if !file.exists() {
                let remedy = "name an existing file, or - for standard input";
                return Err(
                    Failure::usage(format!("{} does not exist", file.display()), remedy).at("file")
                );
            }
            Ok(relative(&folder, &absolute(file)?))
        };
        let flags = self.flags.clone();
        let texts = flags.var.into_iter().map(|(variable, text)| (variable, Variable::Text(text)));
        let secrets = flags.var_secret.into_iter();
        let secrets =
            secrets.map(|(variable, (name, key))| (variable, Variable::Secret { name, key }));
        let project = v1::ComposeProject {
            values: texts.chain(secrets).map(|(name, value)| (name, value.into_proto())).collect(),
            compose_files: files.iter().map(inner).collect::<Result<_, _>>()?,
            env_files: flags.env_file.iter().map(inner).collect::<Result<_, _>>()?,
            folder: folder.clone(),
            project_directory: flags.project_directory.map(|_| ".".to_owned()).unwrap_or_default(),
            profiles: self.profiles.clone(),
            pull: flags.pull,
            with_diff: flags.diff,
            ship: flags.ship,
            volume: self.volume.clone(),
            secret_variables: flags.secret_variable,
            plain_variables: flags.plain_variable,
            host_selector: flags.host_selector.unwrap_or_default(),
            ..Default::default()
        };
        Ok((local, project))
    }
}
