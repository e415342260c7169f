//! Uploads an image to the control nodes in resumable chunks.

use super::LocalImage;
use crate::{
    client::request_id, command::Session, failure::Failure, resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{reason::IMAGE_FETCHING, rpc, v1};
use serde_json::{Value, json};
use std::io::{Read, Seek, SeekFrom};

/// Times that a push begins again.
const RESUMPTIONS_MAX: u32 = 3;

/// The result of an upload.
#[derive(Debug, Default)]
struct UploadProgress {
    /// Offset at which the upload resumed, after an earlier push or at another node; else 0.
    resumed_from: u64,
    /// Bytes sent and accepted, including repeated ones.
    bytes: u64,
}

/// Pushes an image and returns it as JSON, with `resumed_from` and `sent_bytes`.
pub(in crate::command) async fn send(
    session: &Session,
    tenant: &str,
    mut local: LocalImage,
) -> Result<Value, Failure> {
    let (mut sent, mut resumptions) = (UploadProgress::default(), 0..RESUMPTIONS_MAX);
    let finished = loop {
        match Box::pin(attempt(session, tenant, &mut local, &mut sent)).await {
            // The node has lost bytes or the whole upload, as after its restart or a long break.
            Err(failure)
                if ["UPLOAD_OFFSET", "UNKNOWN_UPLOAD"].contains(&failure.reason.as_str())
                    && resumptions.next().is_some() => {}
            answer => break answer?,
        }
    };
    let mut image = match &finished.image {
        Some(image) => session.client.json(image)?,
        None => {
            ResourceKind::Image
                .get(
                    &session.client,
                    &ResourceKind::Image.resource(tenant, &local.digest.to_string())?,
                )
                .await?
        }
    };
    image["resumed_from"] = sent.resumed_from.into();
    image["sent_bytes"] = sent.bytes.into();
    image["warnings"] = json!(local.warnings);
    Ok(image)
}

/// Begins or resumes the upload, and finishes it.
async fn attempt(
    session: &Session,
    tenant: &str,
    local: &mut LocalImage,
    sent: &mut UploadProgress,
) -> Result<v1::FinishUploadResponse, Failure> {
    let (client, digest, size_bytes) =
        (&session.client, local.digest.to_string(), local.size_bytes);
    let begin =
        v1::BeginUploadRequest { tenant: tenant.to_owned(), digest: digest.clone(), size_bytes };
    let mut upload = client.call(rpc::artifacts::BeginUpload, begin).await?;
    if !upload.finished {
        send_chunks(session, tenant, local, (&mut upload, sent)).await?;
    }
    loop {
        let finish = v1::FinishUploadRequest {
            tenant: tenant.to_owned(),
            upload_id: upload.id.clone(),
            digest: digest.clone(),
            request_id: request_id()?,
        };
        match client.change_file(size_bytes, rpc::artifacts::FinishUpload, finish).await {
            Err(failure) if failure.reason == IMAGE_FETCHING => {
                session.printer.say(&failure.message)
            }
            answer => return answer,
        }
    }
}

async fn send_chunks(
    session: &Session,
    tenant: &str,
    local: &mut LocalImage,
    (upload, sent): (&mut v1::Upload, &mut UploadProgress),
) -> Result<(), Failure> {
    let bar = indicatif::ProgressBar::new(local.size_bytes);
    let style = "{msg} [{bar:30}] {bytes}/{total_bytes} {binary_bytes_per_sec}";
    if let Ok(style) = indicatif::ProgressStyle::with_template(style) {
        bar.set_style(style.progress_chars("=> "));
    }
    let name =
        local.manifest.as_ref().map(|manifest| format!("{} {}", manifest.name, manifest.version));
    bar.set_message(name.unwrap_or_else(|| "image".to_owned()));
    let digest = local.digest.to_string();
    sent.resumed_from = upload.offset;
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
            .call_as(CallKind::Read, rpc::artifacts::WriteChunk, request.clone())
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
            Err(failure) => offset_in(failure)?,
        };
    }
    bar.finish_and_clear();
    Ok(())
}

/// The offset at which an upload has to resume.
fn offset_in(failure: Failure) -> Result<u64, Failure> {
    let offset = failure.metadata.get("offset").filter(|_| failure.reason == "UPLOAD_OFFSET");
    offset.and_then(|offset| offset.parse().ok()).ok_or(failure)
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
