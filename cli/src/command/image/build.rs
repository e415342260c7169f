//! `muster image build`: builds the packages of a repository into an image, and pushes and deploys it.

mod files;
mod git;
mod layout;
mod outputs;
mod package;
mod sources;
mod stage;
mod worktree;

pub(in crate::command) use git::output as git_output;

use super::{LocalImage, Rules, open_with, send, tagged};
use crate::{
    client::request_id,
    command::{Session, apply},
    failure::{Failure, exit},
    global::GlobalFlags,
    manifest_files::read_files,
    oci::RegistryFlags,
    render::{Printer, bytes, count},
};
use api::{rpc, v1};
use artifact::{Digest, Reference, app_image};
use serde_json::{Value, json};
use sources::LockFile;
use stage::StagingFolder;
use std::{
    env,
    io::{self, Seek},
    path::{Path, PathBuf},
};

/// In the manifests of `--deploy`: the digest of the image, and a version that differs for each image.
const IMAGE: &str = "${build.image}";
const VERSION: &str = "${build.version}";

/// Flags of `muster image build`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Application repository, with application.json, or package repository
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Fail if sources.lock is missing or would change
    #[arg(long, conflicts_with = "update")]
    locked: bool,
    /// Update all refs and tags to their latest commits and images
    #[arg(long)]
    update: bool,
    /// Write the image to this file
    #[arg(long, value_name = "FILE")]
    zip: Option<PathBuf>,
    /// Push the image to the control plane, or with --tag to a registry
    #[arg(long)]
    push: bool,
    /// Name for --push, [REGISTRY/]REPOSITORY[:TAG]
    #[arg(long, value_name = "NAME", value_parser = tagged::parse, requires = "push")]
    tag: Option<Reference>,
    /// Push the image to the control plane, and apply manifests that name its package by ${build.version}
    #[arg(long, value_name = "FILE")]
    deploy: Option<PathBuf>,
    #[command(flatten)]
    access: RegistryFlags,
}

/// The failure of a step of a build.
fn failed(message: String, remedy: &str) -> Failure {
    Failure::of(exit::ERROR, "BUILD_FAILED", message, remedy)
}

/// The failure of a file operation.
fn unusable(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        failed(
            format!("{}: {error}", path.display()),
            "check the path, its permissions and the free space",
        )
    }
}

/// The folder for checkouts and other files of builds.
fn cache_folder() -> Option<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(cache.or_else(|| Some(env::home_dir()?.join(".cache")))?.join("muster/build"))
}

/// Builds and validates the image of a repository. An application has a `descriptor`.
async fn build(
    arguments: &Arguments,
    descriptor: Option<&Path>,
    global: &GlobalFlags,
) -> Result<LocalImage, Failure> {
    let (dir, printer) = (&arguments.dir, Printer::new(global));
    let mut lock = LockFile::read(dir, arguments)?;
    let mut stage = StagingFolder::new(dir, printer)?;
    let rules: Rules = if let Some(descriptor) = descriptor {
        let (sources, is_listed) = sources::read(dir, &lock)?;
        for source in &sources {
            stage.add_source(source, &mut lock, (&arguments.access, global)).await?;
        }
        stage.finish_application(descriptor, is_listed)?;
        |file, limits| app_image::validate(file, limits)
    } else {
        stage.add_lone_package()?;
        |file, limits| app_image::validate_package(file, limits)
    };
    // Before the validation: a package that is left out explains a missing module.
    let warnings = stage.report();
    let mut local = open_with(stage.path(), Some(rules), printer).map_err(|mut failure| {
        failure.message = failure
            .message
            .replace(&stage.path().display().to_string(), &dir.display().to_string());
        failure
    })?;
    local.warnings.extend(warnings);
    if descriptor.is_some() {
        lock.write()?;
    }
    Ok(local)
}

pub(in crate::command) async fn run(
    arguments: &Arguments,
    global: &GlobalFlags,
) -> Result<(), Failure> {
    let printer = Printer::new(global);
    let dir = &arguments.dir;
    let descriptor = ["application.json", "applicaton.json"]
        .map(|name| dir.join(name))
        .into_iter()
        .find(|path| path.symlink_metadata().is_ok());
    if descriptor.is_none() && !layout::is_package(dir) {
        let message =
            format!("{} has no application.json, package.json or build.sh", dir.display());
        return Err(Failure::usage(
            message,
            "name an application repository or a package repository",
        )
        .at("dir"));
    }
    let manifests = arguments.deploy.as_deref().map(read_manifests).transpose()?;
    if manifests.is_some()
        || arguments.push && arguments.tag.as_ref().is_none_or(|tag| tag.registry.is_none())
    {
        // A missing login shows before the build, which may take long.
        Session::with(global, async |session| session.client.tenant().await).await?;
    }
    let mut local = Box::pin(build(arguments, descriptor.as_deref(), global)).await?;
    if let Some(path) = &arguments.zip {
        write_zip(&mut local, path).map_err(unusable(path))?;
    }
    let mut result = describe(&local, printer)?;
    if let Some(tag) = &arguments.tag {
        let name = tagged::push(&mut local, tag, &arguments.access, global).await?;
        printer.say(&format!("pushed {name}"));
        result["name"] = name.into();
    }
    if manifests.is_some() || arguments.push && arguments.tag.is_none() {
        let files = arguments.deploy.as_deref().zip(manifests);
        result["applied"] = Box::pin(Session::with(global, async |session| {
            Box::pin(deploy(session, local, files)).await
        }))
        .await?;
    }
    if printer.is_structured() { printer.document(&result) } else { Ok(()) }
}

fn read_manifests(path: &Path) -> Result<Vec<v1::ManifestFile>, Failure> {
    let files = read_files(path)?;
    if !files.iter().any(|file| file.text.contains(IMAGE) || file.text.contains(VERSION)) {
        let message = format!("{} does not use the result of this build", path.display());
        return Err(Failure::usage(
            message,
            &format!("write `version: \"{VERSION}\"` in its Deployment"),
        )
        .at("deploy"));
    }
    Ok(files)
}

/// A failed build or write leaves an earlier file whole.
fn write_zip(local: &mut LocalImage, path: &Path) -> io::Result<()> {
    local.file.rewind()?;
    replace_file(path, &mut local.file)
}

fn replace_file(path: &Path, content: &mut impl io::Read) -> io::Result<()> {
    let mut new = storage::Replacement::new(path, 0o666)?;
    io::copy(content, &mut new.file)?;
    new.commit_unsynced()
}

/// Prints the digest, or returns the facts for output to programs.
fn describe(local: &LocalImage, printer: Printer) -> Result<Value, Failure> {
    if let Some(own) = &local.manifest {
        let modules = count(own.module_folders().count() as u64, "module");
        printer.say(&format!(
            "built {} {}: {modules}, {}",
            own.name,
            own.version,
            bytes(local.size_bytes)
        ));
    }
    if !printer.is_structured() {
        printer.text(&format!("{}\n", local.digest))?;
    }
    Ok(json!({
        "digest": local.digest.to_string(), "size_bytes": local.size_bytes, "manifest": local.manifest, "warnings": local.warnings,
    }))
}

async fn deploy(
    session: &Session,
    local: LocalImage,
    files: Option<(&Path, Vec<v1::ManifestFile>)>,
) -> Result<Value, Failure> {
    let (tenant, digest) = (session.client.tenant().await?, local.digest);
    let image = send(session, &tenant, local).await?;
    session.printer.say("pushed to the control plane");
    let Some((path, mut files)) = files else { return Ok(Value::Null) };
    let application: v1::Application = session.client.read(&image["application"])?;
    // A package never changes, so its version follows from everything that it is made of.
    let own: String =
        files.iter().map(|file| file.text.as_str()).filter(|text| text.contains(IMAGE)).collect();
    let suffix = format!("-{}", &Digest::of(format!("{digest}{own}").as_bytes()).to_hex()[..8]);
    let version = application
        .version
        .chars()
        .take(app_image::VERSION_BYTES_MAX - suffix.len())
        .collect::<String>()
        + &suffix;
    if own.is_empty() {
        store_package(session, &tenant, application, &version).await?;
    }
    for file in &mut files {
        file.text = file.text.replace(IMAGE, &digest.to_string()).replace(VERSION, &version);
    }
    apply::texts(session, path, files).await
}

/// Stores a package with the name and the settings of `application.json`.
async fn store_package(
    session: &Session,
    tenant: &str,
    application: v1::Application,
    version: &str,
) -> Result<(), Failure> {
    let resource = format!("tenants/{tenant}/packages/{}/versions/{version}", application.name);
    let draft =
        v1::PackageDraft { resource, applications: vec![application], ..Default::default() };
    let request = v1::ApplyPackageRequest {
        package: Some(draft),
        request_id: request_id()?,
        ..Default::default()
    };
    session.client.call(rpc::packages::Apply, request).await.map(drop)
}
