//! `muster image`: validates images on this machine, pushes them in resumable chunks, lists and
//! deletes them.

use crate::{
    client::request_id,
    command::{Session, delete, get},
    digest::with_whole_digest,
    failure::{Failure, exit},
    render::{Printer, count},
    resource_kind::{ListFilter, ResourceKind},
    retry::Effect,
};
use api::v1;
use artifact::{
    Digest, Hasher, ImageLimits,
    app_image::{self, Invalid, Manifest, PackError, Violation},
};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

mod init;
mod list;
mod resolve;

pub(super) use init::run as init;
pub(super) use list::print_list;
pub(crate) use resolve::{is_name, local, resolve, resolve_name};

/// Verbs of `muster image`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Make an image of a program, or of a folder with a program
    #[command(after_help = "Examples:\n  \
        muster image init ./server -- --port 8080\n  \
        muster image init ./app --program bin/run.sh --name shop")]
    Init(init::Init),
    /// Check an image on this machine and list every violation
    #[command(after_help = "Examples:\n  \
        muster image validate ./ticker/image\n  \
        muster image validate ticker.zip -o json")]
    Validate(ImagePath),
    /// Push an image; an interrupted push resumes
    #[command(after_help = "Examples:\n  \
        muster image push ./ticker/image\n  \
        muster image push ticker.zip -o json\n  \
        muster image push ticker.zip --no-validate    let only the control nodes validate it")]
    Push(Push),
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
pub struct Push {
    #[command(flatten)]
    source: ImagePath,
    /// Skip validation on this machine; the control nodes always validate
    #[arg(long)]
    no_validate: bool,
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Init(arguments) => init(&arguments, session.printer),
        Verb::Validate(source) => validate(&source, session.printer),
        Verb::Push(Push { source, no_validate }) => {
            let local = open(&source.path, !no_validate, session.printer)?;
            let image = send(session, &session.client.tenant().await?, local).await?;
            if session.printer.is_structured() {
                return session.printer.document(&image);
            }
            session.printer.text(&format!("{}\n", image["digest"].as_str().unwrap_or_default()))
        }
        Verb::List => get::list(session, ResourceKind::Image, ListFilter::default()).await,
        Verb::Delete { digest } => {
            let tenant = session.client.tenant().await?;
            let resource = ResourceKind::Image.resource(&tenant, &digest)?;
            let resource = with_whole_digest(&session.client, &resource).await?;
            delete::remove_resource(session, ResourceKind::Image, &resource, false).await
        }
    }
}

/// An image on this machine as a zip.
struct LocalImage {
    file: File,
    digest: Digest,
    size_bytes: u64,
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
        count(manifest.modules.len() as u64, "module"),
        count(local.size_bytes, "byte"),
        local.digest,
    ))
}

/// Opens a zip, or packs a folder into one. Packing fails if a zip cannot hold the folder, even
/// with `validated` false.
fn open(path: &Path, validated: bool, printer: Printer) -> Result<LocalImage, Failure> {
    let limits = ImageLimits::default();
    let unreadable = |error: std::io::Error| {
        let message = format!("{} cannot be read: {error}", path.display());
        let remedy = "name a folder with application.json, or a zip of such a folder";
        Failure::usage(message, remedy).at("path")
    };
    let (mut file, digest, size_bytes) = if path.is_dir() {
        let mut file = tempfile().map_err(unreadable)?;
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
    if !validated {
        return Ok(LocalImage { file, digest, size_bytes, manifest: None, warnings: Vec::new() });
    }
    let valid = app_image::validate(&mut file, &limits).map_err(|error| match error {
        Invalid::Violations(all) => layout_failure(path, &all),
        Invalid::Read(error) => unreadable(error),
    })?;
    let warnings = valid.warnings.iter().map(|it| format!("{}: {}", it.path, it.detail));
    let warnings: Vec<_> = warnings.collect();
    for warning in &warnings {
        printer.say(&format!("warning: {warning}"));
    }
    Ok(LocalImage { file, digest, size_bytes, manifest: Some(valid.manifest), warnings })
}

/// Creates a file without a name in the temporary folder.
fn tempfile() -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let name = format!("muster-image-{}-{}", std::process::id(), crate::client::now_ms());
    let path = std::env::temp_dir().join(name);
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

fn digest_of(file: &mut File) -> std::io::Result<(Digest, u64)> {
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
    let application = artifact::defaults::of_app_image(&manifest, digest);
    crate::registry::descriptor(
        application.map(|own| api::convert::package::application_to_proto(&own)),
        size_bytes,
    )
}

/// The result of an upload.
#[derive(Debug, Default)]
struct UploadProgress {
    /// Offset at which the upload resumed, after an earlier push or at another node; else 0.
    resumed_from: u64,
    /// Bytes sent and accepted, including repeated ones.
    bytes: u64,
}

/// Pushes an image and returns it as JSON, with `resumed_from` and `sent_bytes`.
async fn send(session: &Session, tenant: &str, mut local: LocalImage) -> Result<Value, Failure> {
    let tenant = tenant.to_owned();
    let digest = local.digest.to_string();
    let begin = v1::BeginUploadRequest {
        tenant: tenant.clone(),
        digest: digest.clone(),
        size_bytes: local.size_bytes,
    };
    let mut upload =
        session
            .client
            .call(|channel| {
                let begin = begin.clone();
                async move {
                    v1::artifacts_client::ArtifactsClient::new(channel).begin_upload(begin).await
                }
            })
            .await?;
    let sent = match upload.finished {
        true => UploadProgress::default(),
        false => send_chunks(session, &tenant, &mut local, &mut upload).await?,
    };
    let finish = v1::FinishUploadRequest {
        tenant: tenant.clone(),
        upload_id: upload.id.clone(),
        digest: digest.clone(),
        request_id: request_id()?,
    };
    let finished = session
        .client
        // Each node that is asked reads the whole image, which takes time.
        .call_as(Effect::Idempotent, |channel| {
            let finish = finish.clone();
            async move {
                v1::artifacts_client::ArtifactsClient::new(channel).finish_upload(finish).await
            }
        })
        .await?;
    let mut image = match &finished.image {
        Some(image) => session.client.json(image)?,
        None => {
            ResourceKind::Image
                .get(&session.client, &ResourceKind::Image.resource(&tenant, &digest)?)
                .await?
        }
    };
    image["resumed_from"] = sent.resumed_from.into();
    image["sent_bytes"] = sent.bytes.into();
    image["warnings"] = json!(local.warnings);
    Ok(image)
}

async fn send_chunks(
    session: &Session,
    tenant: &str,
    local: &mut LocalImage,
    upload: &mut v1::Upload,
) -> Result<UploadProgress, Failure> {
    let bar = indicatif::ProgressBar::new(local.size_bytes);
    let style = "{msg} [{bar:30}] {bytes}/{total_bytes} {binary_bytes_per_sec}";
    if let Ok(style) = indicatif::ProgressStyle::with_template(style) {
        bar.set_style(style.progress_chars("=> "));
    }
    let name = local.manifest.as_ref().map(|it| format!("{} {}", it.name, it.version));
    bar.set_message(name.unwrap_or_else(|| "image".to_owned()));
    let digest = local.digest.to_string();
    let mut sent = UploadProgress { resumed_from: upload.offset, bytes: 0 };
    let mut server = session.client.server().0.to_owned();
    while upload.offset < local.size_bytes {
        bar.set_position(upload.offset);
        let request = v1::WriteChunkRequest {
            tenant: tenant.to_owned(),
            upload_id: upload.id.clone(),
            offset: upload.offset,
            data: chunk(local, upload)?.into(),
            digest: digest.clone(),
        };
        let written = session
            .client
            // A chunk takes long over a slow link.
            .call_as(Effect::Read, |channel| {
                let request = request.clone();
                async move {
                    v1::artifacts_client::ArtifactsClient::new(channel)
                        .max_encoding_message_size(api::limits::CHUNK_MESSAGE_BYTES_MAX)
                        .write_chunk(request)
                        .await
                }
            })
            .await;
        upload.offset = match written {
            Ok(written) => {
                let (addr, _) = session.client.server();
                if addr != server {
                    server = addr.to_owned();
                    sent.resumed_from = upload.offset;
                }
                sent.bytes += request.data.len() as u64;
                written.durable_offset
            }
            // Another node answered, which holds less or more of the image. It returns the offset
            // to resume at.
            Err(failure) if failure.reason == "UPLOAD_OFFSET" => {
                let offset = failure.metadata.get("offset").and_then(|it| it.parse().ok());
                offset.ok_or(failure)?
            }
            Err(failure) => return Err(failure),
        };
    }
    bar.finish_and_clear();
    Ok(sent)
}

fn chunk(local: &mut LocalImage, upload: &v1::Upload) -> Result<Vec<u8>, Failure> {
    let left = local.size_bytes - upload.offset;
    let length = left.min(u64::from(upload.chunk_bytes.max(1)));
    let mut data = Vec::new();
    let read = local
        .file
        .seek(SeekFrom::Start(upload.offset))
        .and_then(|_| (&mut local.file).take(length).read_to_end(&mut data));
    match read {
        Ok(read) if read as u64 == length => Ok(data),
        Ok(_) => {
            let message = "the image changed while it was being pushed".into();
            Err(Failure::usage(message, "push it again"))
        }
        Err(error) => {
            Err(Failure::usage(format!("the image cannot be read: {error}"), "push it again"))
        }
    }
}
