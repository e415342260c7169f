//! Uploads an image to the control nodes in resumable chunks.

use super::LocalImage;
use crate::{
    client::request_id, command::Session, failure::Failure, resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{reason::IMAGE_FETCHING, rpc, v1};
use serde_json::{Value, json};
use std::io::{Read, Seek, SeekFrom};

/// Times that a push resumes after it has sent everything.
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
    let tenant = tenant.to_owned();
    let digest = local.digest.to_string();
    let begin = v1::BeginUploadRequest {
        tenant: tenant.clone(),
        digest: digest.clone(),
        size_bytes: local.size_bytes,
    };
    let mut upload = session.client.call(rpc::artifacts::BeginUpload, begin).await?;
    let mut sent = if upload.finished {
        UploadProgress::default()
    } else {
        send_chunks(session, &tenant, &mut local, &mut upload).await?
    };
    let mut resumptions = 0..RESUMPTIONS_MAX;
    let finished = loop {
        let finish = v1::FinishUploadRequest {
            tenant: tenant.clone(),
            upload_id: upload.id.clone(),
            digest: digest.clone(),
            request_id: request_id()?,
        };
        let client = &session.client;
        let answer =
            Box::pin(client.change_file(local.size_bytes, rpc::artifacts::FinishUpload, finish))
                .await;
        match answer {
            Err(failure) if failure.reason == IMAGE_FETCHING => {
                session.printer.say(&failure.message)
            }
            // The node no longer counts all bytes, as after its restart or another push of the same image.
            Err(failure) if resumptions.next().is_some() => {
                upload.offset = offset_in(failure)?;
                let again = Box::pin(send_chunks(session, &tenant, &mut local, &mut upload));
                sent.bytes += again.await?.bytes;
            }
            answer => break answer?,
        }
    };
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
    let name =
        local.manifest.as_ref().map(|manifest| format!("{} {}", manifest.name, manifest.version));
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
    Ok(sent)
}

/// The offset at which an upload has to resume. Any other failure is final.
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
