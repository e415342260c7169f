//! Measures, exports and imports volumes for an operator, on the call that commands in jobs use.

use std::cell::RefCell;
use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;

use api::v1::{self, volume_task::Action};
use bytes::{Buf, Bytes};
use model::{Class, DriverKind, Name, Rejection, Revision, VolumeKey, rejection::Code};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::{Temporary, VolumeError, VolumeStore, docker, layout};
use crate::host_files::blocking;

/// Most bytes of an archive in one message.
const PART_BYTES: usize = 128 << 10;

/// The name of a volume's copy in its temporary folder.
pub(crate) const COPY: &str = "volume";

type Output = mpsc::Sender<v1::ExecOutput>;

/// The volume that the first message asks to export.
pub(crate) fn exported(first: &v1::ExecInput) -> Option<VolumeKey> {
    let tenant = Name::new(&first.job.as_ref()?.tenant).ok()?;
    let task = first.volume_task.as_ref().filter(|task| task.action() == Action::Export)?;
    VolumeKey::parse(&tenant, task.volumes.first()?, &tenant)
}

/// Carries out the task of the first message. An export reads `copy`, if there is one. The work ends when the operator
/// has gone.
pub(crate) async fn run(
    store: Arc<VolumeStore>,
    (first, copy): (v1::ExecInput, Option<Temporary>),
    input: &mut Streaming<v1::ExecInput>,
    output: &Output,
) -> Result<(), Rejection> {
    let tenant = first.job.as_ref().and_then(|job| Name::new(&job.tenant).ok());
    let task = first.volume_task.unwrap_or_default();
    let key = |name: &String| VolumeKey::parse(tenant.as_ref()?, name, tenant.as_ref()?);
    let keys: Vec<VolumeKey> = task.volumes.iter().filter_map(key).collect();
    let (parts, received) = mpsc::channel(2);
    let output = output.clone();
    let work = blocking(move || {
        if let (Some(docker), Some(tenant)) = (&task.docker, &tenant) {
            let asked = (tenant, docker, Revision(task.revision));
            return Ok(import_docker(&store, asked, received, &output));
        }
        let done =
            carry_out(&store, &task, (&keys, copy), Received(received, Bytes::new()), output);
        Ok(done.map_err(|error| rejection_of(&error)))
    });
    let feed = async move {
        while let Ok(Some(message)) = input.message().await {
            if parts.send(message.data).await.is_err() || message.end {
                break;
            }
        }
        drop(parts);
        std::future::pending().await
    };
    let done = tokio::select! {
        biased;
        done = work => done,
        never = feed => never,
    };
    done.unwrap_or_else(|error| Err(rejection_of(&error.into())))
}

/// `input` brings nothing but the confirmation, and is closed when the operator has gone.
fn import_docker(
    store: &VolumeStore,
    asked: (&Name, &v1::DockerTask, Revision),
    input: mpsc::Receiver<Bytes>,
    output: &Output,
) -> Result<(), Rejection> {
    let message = |state| v1::ExecOutput { docker_import: Some(state), ..Default::default() };
    let input = RefCell::new(input);
    let result = docker::import(store, asked, &|state| {
        if state.copied {
            let answer = send(output, message(state)).map(|()| input.borrow_mut().blocking_recv());
            return matches!(answer, Ok(Some(data)) if !data.is_empty());
        }
        // A stalled link must not hold up the copy.
        drop(output.try_send(message(state)));
        !input.borrow().is_closed() && !output.is_closed()
    })?;
    send(output, message(result)).map_err(|error| rejection_of(&error.into()))
}

fn carry_out(
    store: &VolumeStore,
    task: &v1::VolumeTask,
    (keys, copy): (&[VolumeKey], Option<Temporary>),
    archive: Received,
    output: Output,
) -> Result<(), VolumeError> {
    let first = keys.first().ok_or(VolumeError::Missing)?;
    let driver = match task.driver() {
        v1::DriverKind::Unspecified => None,
        v1::DriverKind::Container => Some(DriverKind::Container),
        _ => Some(DriverKind::Exec),
    };
    let digest = match task.action() {
        Action::Export => {
            let copy = copy.as_ref().map(|folder| folder.0.join(COPY));
            store.export(
                first,
                copy.as_deref(),
                BufWriter::with_capacity(PART_BYTES, Sent(output.clone())),
            )?
        }
        Action::Import | Action::Replace => store.import(
            (first, Revision(task.revision)),
            driver,
            task.action() == Action::Replace,
            archive,
        )?,
        Action::TakeShipped => {
            let folder = layout::folder_of(store.root(), first).ok_or(VolumeError::Missing)?;
            let is_wanted = |path: &str| model::is_among_paths(&task.paths, path);
            return Ok(guard::layout::take_shipped(&folder, is_wanted)?);
        }
        Action::Measure
        | Action::ImportDocker
        | Action::ListBackups
        | Action::SendMove
        | Action::Unspecified => {
            for key in keys {
                // One at a time, because control waits only briefly.
                let volume_sizes =
                    store.size(key).map(|bytes| (key.to_string(), bytes)).into_iter().collect();
                send(&output, v1::ExecOutput { volume_sizes, ..Default::default() })?;
            }
            return Ok(());
        }
    };
    Ok(send(&output, v1::ExecOutput { archive_digest: digest.to_string(), ..Default::default() })?)
}

fn send(output: &Output, message: v1::ExecOutput) -> io::Result<()> {
    output.blocking_send(message).map_err(|_| io::ErrorKind::BrokenPipe.into())
}

/// The bytes that the operator sends, with the rest of the last message.
pub(crate) struct Received(pub(crate) mpsc::Receiver<Bytes>, pub(crate) Bytes);

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.1.is_empty() {
            let Some(next) = self.0.blocking_recv() else { return Ok(0) };
            self.1 = next;
        }
        let count = buffer.len().min(self.1.len());
        self.1.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// The bytes for the operator.
struct Sent(Output);

impl Write for Sent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(PART_BYTES)];
        send(&self.0, v1::ExecOutput { data: Bytes::copy_from_slice(part), ..Default::default() })?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The rejection for work that the host could not do.
pub(crate) fn failed(message: String, remedy: &str) -> Rejection {
    let (code, remedy) = (api::reason::VOLUME_FAILED.to_owned(), remedy.to_owned());
    Rejection { class: Class::FailedPrecondition, code, remedy, ..Code::InUse.reject(message) }
}

pub(super) fn rejection_of(error: &VolumeError) -> Rejection {
    let (code, remedy) = match error {
        VolumeError::InUse(_) | VolumeError::Mounted(_) => {
            (Code::InUse, "stop the deployment with `muster stop`, and wait until it has stopped")
        }
        VolumeError::NotEmpty => (Code::Exists, "add --replace to set the present files aside"),
        VolumeError::Missing => {
            (Code::UnknownVolume, "its job has not started on this host: see `muster get jobs`")
        }
        VolumeError::UnknownDriver => {
            (Code::UnknownDeployment, "apply the deployment with `stopped: true` first")
        }
        VolumeError::NoFolder(obstacle) => {
            return failed(error.to_string(), obstacle.remedy()).at("volume");
        }
        VolumeError::Kubernetes(_) => {
            return failed(error.to_string(), "check the host's Kubernetes").at("volume");
        }
        VolumeError::Archive(_) | VolumeError::Disk(_) => {
            let remedy = "check the archive and the host's disk; the volume is unchanged";
            return failed(error.to_string(), remedy).at("volume");
        }
    };
    Rejection { remedy: remedy.to_owned(), ..code.reject(error.to_string()).at("volume") }
}
