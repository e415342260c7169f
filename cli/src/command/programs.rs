//! `muster control programs` and `set-programs`: the programs that hosts get.

use crate::{
    client::request_id,
    command::{Session, image},
    failure::Failure,
};
use api::{rpc, v1};
use std::path::PathBuf;

/// Flags of `muster control set-programs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster control set-programs muster_0.18.0_programs.zip\n  \
    muster control set-programs --none\n\
    \n\
    The install line and `muster host upgrade` then pick the program for each machine,\n\
    in every tenant. The file is stored as an image of the present tenant.")]
pub struct Arguments {
    /// The file muster_VERSION_programs.zip of a release
    #[arg(required_unless_present = "none")]
    file: Option<PathBuf>,
    /// Give new hosts only the control node's own program
    #[arg(long, conflicts_with = "file")]
    none: bool,
}

pub(super) async fn get(session: &Session) -> Result<v1::HostPrograms, Failure> {
    session.client.call(rpc::programs::Get, v1::GetProgramsRequest {}).await
}

pub(super) async fn show(session: &Session) -> Result<(), Failure> {
    let found = get(session).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&found)?);
    }
    let rows = found.programs.into_iter().map(|program| {
        let source = match program.image.as_str() {
            "" => "the control node's own program".to_owned(),
            image => format!("image {image:.19}"),
        };
        vec![program.architecture, program.version, source]
    });
    session.printer.cells(&["ARCHITECTURE", "VERSION", "SOURCE"], rows.collect())?;
    found.warnings.iter().for_each(|warning| session.printer.say(&format!("warning: {warning}")));
    Ok(())
}

pub(super) async fn set(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let mut request = v1::SetProgramsRequest::default();
    let mut size_bytes = 0;
    if let Some(file) = &arguments.file {
        let local = image::open_programs(file, session.printer)?;
        // A caller who may not set programs learns it before the upload.
        let trial = v1::SetProgramsRequest { validate_only: true, ..request.clone() };
        session.client.call(rpc::programs::Set, trial).await?;
        request.tenant = session.client.tenant().await?;
        (request.image, size_bytes) = (local.digest.to_string(), local.size_bytes);
        image::send(session, &request.tenant, local).await?;
    }
    request.request_id = request_id()?;
    session.client.change_file(size_bytes, rpc::programs::Set, request).await?;
    show(session).await
}
