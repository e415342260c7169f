//! `muster image`: builds and validates images on this machine, pushes, lists and deletes them.

use crate::{
    command::{Session, delete, get},
    digest::with_whole_digest,
    failure::{Failure, exit},
    global::GlobalFlags,
    render::{Printer, count},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;
use artifact::{
    Digest, Hasher, ImageLimits,
    app_image::{self, Manifest, PackError, ValidationError, Violation},
};
use serde_json::json;
use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

mod build;
mod content;
mod init;
mod list;
mod resolve;
mod tagged;
mod upload;

pub(super) use build::{git_output, run as build};
pub(crate) use content::{pack_content, push_content};
pub(super) use init::run as init;
pub(super) use list::print_list;
pub(crate) use resolve::{is_name, local, resolve, resolve_name};
pub(super) use upload::send;

/// Verbs of `muster image`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create an image from a program, or from a folder with a program
    #[command(after_help = "Examples:\n  \
        muster image init ./server -- --port 8080\n  \
        muster image init ./app --program bin/run.sh --name shop")]
    Init(init::InitArguments),
    /// Build an application repository or a package repository into an image
    #[command(after_help = "Examples:\n  \
        muster image build .\n  \
        muster image build . --locked --deploy deploy.yaml\n  \
        muster image build ./cart --push --tag registry.example.com/shop/cart:1.4")]
    Build(build::Arguments),
    /// Check an image on this machine and list every violation
    #[command(after_help = "Examples:\n  \
        muster image validate ./ticker/image\n  \
        muster image validate ticker.zip -o json")]
    Validate(ImagePath),
    /// Push an image; without a name, an interrupted push resumes
    #[command(after_help = "Examples:\n  \
        muster image push ./ticker/image\n  \
        muster image push ticker.zip -o json\n  \
        muster image push ticker.zip registry.example.com/shop/ticker:1.0\n  \
        muster image push ticker.zip --no-validate    let only the control nodes validate it")]
    Push(PushArguments),
    /// List images
    #[command(after_help = "Examples:\n  \
        muster image list")]
    List,
    /// Delete an image that no package uses
    #[command(after_help = "Examples:\n  \
        muster image delete sha256:0123...")]
    Delete {
        /// Digest of the image
        digest: String,
    },
}

/// An image on this machine.
#[derive(Debug, clap::Args)]
pub struct ImagePath {
    /// Folder with application.json, or a zip of such a folder
    path: PathBuf,
}

/// Flags of `muster image push`.
#[derive(Debug, clap::Args)]
pub struct PushArguments {
    #[command(flatten)]
    source: ImagePath,
    /// Push it to a registry under this name, [REGISTRY/]REPOSITORY[:TAG]
    #[arg(value_parser = tagged::parse, conflicts_with = "no_validate")]
    name: Option<artifact::Reference>,
    #[command(flatten)]
    access: crate::oci::RegistryFlags,
    /// Skip validation on this machine; the control nodes always validate
    #[arg(long)]
    no_validate: bool,
}

/// Pushes an image. Another registry needs no cluster.
pub(super) async fn push_as_asked(
    asked: &PushArguments,
    global: &GlobalFlags,
) -> Result<(), Failure> {
    let printer = Printer::new(global);
    let mut local = open(&asked.source.path, !asked.no_validate, printer)?;
    let pushed = match &asked.name {
        Some(name) => {
            let name = tagged::push(&mut local, name, &asked.access, global).await?;
            json!({ "digest": local.digest.to_string(), "name": name })
        }
        None => {
            Session::with(global, async |session| {
                send(session, &session.client.tenant().await?, local).await
            })
            .await?
        }
    };
    if printer.is_structured() {
        return printer.document(&pushed);
    }
    printer.text(&format!(
        "{}\n",
        pushed["name"].as_str().or(pushed["digest"].as_str()).unwrap_or_default()
    ))
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        // They run before a session is opened.
        Verb::Init(_) | Verb::Validate(_) | Verb::Build(_) | Verb::Push(_) => Ok(()),
        Verb::List => get::list(session, ResourceKind::Image, ListFilter::default()).await,
        Verb::Delete { digest } => {
            let tenant = session.client.tenant().await?;
            let resource = ResourceKind::Image.resource(&tenant, &digest)?;
            let resource =
                with_whole_digest(&session.client, &resource, Default::default()).await?;
            delete::remove_resource(session, ResourceKind::Image, &resource, false).await
        }
    }
}

/// An image on this machine as a zip.
pub(super) struct LocalImage {
    file: File,
    pub(super) digest: Digest,
    pub(super) size_bytes: u64,
    /// The image's manifest, if it was validated.
    manifest: Option<Manifest>,
    warnings: Vec<String>,
}

pub(super) fn validate(source: &ImagePath, printer: Printer) -> Result<(), Failure> {
    let local = open(&source.path, true, printer)?;
    let Some(manifest) = &local.manifest else { return Ok(()) };
    if printer.is_structured() {
        return printer.document(&json!({
            "digest": local.digest.to_string(),
            "size_bytes": local.size_bytes,
            "manifest": manifest,
            "warnings": local.warnings,
        }));
    }
    printer.text(&format!(
        "{} {} is a valid {} image of {}, {}\n{}\n",
        manifest.name,
        manifest.version,
        manifest.driver,
        count(manifest.module_folders().count() as u64, "module"),
        count(local.size_bytes, "byte"),
        local.digest,
    ))
}

/// Opens a zip, or packs a folder into one. Packing fails if a zip cannot hold the folder, even
/// with `validated` false.
fn open(path: &Path, validated: bool, printer: Printer) -> Result<LocalImage, Failure> {
    open_with(path, validated.then_some(|file, limits| app_image::validate(file, limits)), printer)
}

/// Opens an image of muster's own programs.
pub(super) fn open_programs(path: &Path, printer: Printer) -> Result<LocalImage, Failure> {
    let remedy = "name the complete file muster_VERSION_programs.zip of a release";
    let local = open(path, true, printer).map_err(|failure| {
        if failure.violations.is_empty() {
            return failure.with_remedy(remedy);
        }
        Failure::usage(format!("{} is not a file of programs", path.display()), remedy).at("path")
    })?;
    match &local.manifest {
        Some(manifest) if manifest.name != "muster" => {
            let message =
                format!("{} has the application {}, not muster", path.display(), manifest.name);
            Err(Failure::usage(message, remedy).at("path"))
        }
        _ => Ok(local),
    }
}

/// The rules that an image has to keep.
type Rules = fn(&mut File, &ImageLimits) -> Result<app_image::ValidImage, ValidationError>;

fn open_with(path: &Path, rules: Option<Rules>, printer: Printer) -> Result<LocalImage, Failure> {
    let limits = ImageLimits::default();
    let unreadable = |error: std::io::Error| {
        let message = format!("{} cannot be read: {error}", path.display());
        let remedy = "name a folder with application.json, or a zip of such a folder";
        Failure::usage(message, remedy).at("path")
    };
    let (mut file, digest, size_bytes) = if path.is_dir() {
        let mut file = tempfile::tempfile().map_err(unreadable)?;
        let packed = app_image::pack(path, &mut file, &limits).map_err(|error| match error {
            PackError::Violations(all) => layout_failure(path, &all),
            PackError::Read { path, source } => Failure::usage(
                format!("{} cannot be read: {source}", path.display()),
                "check its permissions",
            ),
            PackError::Write(error) => unreadable(error),
        })?;
        (file, packed.digest, packed.size_bytes)
    } else {
        let mut file = File::open(path).map_err(unreadable)?;
        let (digest, size_bytes) = digest_of(&mut file).map_err(unreadable)?;
        (file, digest, size_bytes)
    };
    file.seek(SeekFrom::Start(0)).map_err(unreadable)?;
    let Some(validate) = rules else {
        return Ok(LocalImage { file, digest, size_bytes, manifest: None, warnings: Vec::new() });
    };
    let valid = validate(&mut file, &limits).map_err(|error| match error {
        ValidationError::Violations(all) => layout_failure(path, &all),
        ValidationError::Read(error) => unreadable(error),
    })?;
    let warnings =
        valid.warnings.iter().map(|warning| format!("{}: {}", warning.path, warning.detail));
    let warnings: Vec<_> = warnings.collect();
    for warning in &warnings {
        printer.say(&format!("warning: {warning}"));
    }
    Ok(LocalImage { file, digest, size_bytes, manifest: Some(valid.manifest), warnings })
}

pub(super) fn digest_of(file: &mut File) -> std::io::Result<(Digest, u64)> {
    let mut hasher = Hasher::new();
    let mut buffer = vec![0; 64 * 1024];
    let mut size_bytes = 0;
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((hasher.finish(), size_bytes));
        }
        hasher.update(&buffer[..read]);
        size_bytes += read as u64;
    }
}

fn layout_failure(path: &Path, all: &[Violation]) -> Failure {
    if path.join("oci-layout").is_file() {
        let path = path.display();
        let remedy = format!(
            "push it with `skopeo copy oci:{path} docker://REGISTRY/TENANT/NAME:TAG`; docs/registry.md shows the login"
        );
        let message = format!(
            "{path} is a container image, and not an application image with application.json"
        );
        return Failure::of(exit::ERROR, "IMAGE_LAYOUT", message, &remedy);
    }
    let message =
        format!("{} breaks {} for images", path.display(), count(all.len() as u64, "rule"));
    let mut failure = Failure::of(
        exit::ERROR,
        "IMAGE_LAYOUT",
        message,
        "correct each listed path; docs/image-violations.md explains the rules",
    );
    failure.violations = all.iter().map(describe).collect();
    if let [(field, description)] = failure.violations.as_slice() {
        failure.field = field.clone();
        failure.message = format!("{}: {description}", failure.message);
    }
    failure
}

fn describe(violation: &Violation) -> (String, String) {
    let place = if violation.path.is_empty() { "(image)" } else { &violation.path };
    let place = if violation.field.is_empty() {
        place.to_owned()
    } else {
        format!("{place} {}", violation.field)
    };
    let code = violation.code;
    (place, format!("[{}] {}; {}", code.code(), violation.detail, code.remedy()))
}

/// Validates an image on this machine, and pushes it.
async fn push(session: &Session, tenant: &str, path: &Path) -> Result<v1::Image, Failure> {
    let pushed = send(session, tenant, open(path, true, session.printer)?).await?;
    session
        .client
        .read(&json!({ "digest": pushed["digest"], "application": pushed["application"] }))
}

/// Validates an image on this machine, and returns the image that a push would store.
fn descriptor(session: &Session, path: &Path) -> Result<v1::Image, Failure> {
    let LocalImage { digest, size_bytes, manifest, .. } = open(path, true, session.printer)?;
    let manifest = manifest.ok_or_else(|| layout_failure(path, &[]))?;
    let described = artifact::defaults::of_app_image(&manifest, digest, &Default::default());
    let containers = described.as_ref().ok().and_then(|(_, containers)| containers.as_ref());
    let containers = containers.map(api::convert::package::containers_to_proto);
    let application = described.map(|(own, _)| api::convert::package::application_to_proto(&own));
    Ok(v1::Image { containers, ..crate::registry::descriptor(application, size_bytes)? })
}
