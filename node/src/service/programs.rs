//! Shows and sets the programs that hosts get.

use super::{ResourceApi, WriteOptions};
use api::{
    reason::bad_field,
    v1::{self, programs_server::Programs as Service},
};
use consensus::Ledger;
use model::{Command, HostPrograms, InfrastructureCommand};
use node_core::{grpc_status::rejected, rows::name_in};
use node_registry::Artifacts;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCHITECTURE: &str = std::env::consts::ARCH;

pub(crate) struct Programs(pub(crate) ResourceApi, pub(crate) Artifacts);

impl Programs {
    async fn named(
        &self,
        request: &v1::SetProgramsRequest,
        deadline: Instant,
    ) -> Result<HostPrograms, Status> {
        let tenant = name_in("tenant", &request.tenant)?;
        let digest: artifact::Digest = request.image.parse().map_err(|_| {
            rejected(bad_field(
                "image",
                "this is not a digest",
                "write sha256: and 64 hexadecimal digits",
            ))
        })?;
        let architectures = self.1.architectures_of(&tenant, digest, deadline).await?;
        let architectures = architectures.into_iter().map(str::to_owned).collect();
        Ok(HostPrograms { tenant, image: model::Digest(*digest.as_bytes()), architectures })
    }
}

#[tonic::async_trait]
impl Service for Programs {
    async fn get(
        &self,
        request: Request<v1::GetProgramsRequest>,
    ) -> Result<Response<v1::HostPrograms>, Status> {
        let call = self.0.context.granted(request)?;
        // The page of the control plane asks too, and has to work without a majority.
        let soon = call.deadline.min(Instant::now() + Duration::from_secs(1));
        drop(self.0.context.linearize(soon).await);
        let set = self.0.context.ledger.read(|state| {
            state
                .host_programs()
                .map(|(set, image)| (set.clone(), image.application.version.to_string()))
        });
        let mut programs = Vec::new();
        if let Some((set, version)) = &set {
            programs.extend(set.architectures.iter().map(|architecture| v1::HostProgram {
                architecture: architecture.clone(),
                version: version.clone(),
                image: set.image.to_string(),
            }));
        }
        if programs.iter().all(|program| program.architecture != ARCHITECTURE) {
            let (architecture, version) = (ARCHITECTURE.to_owned(), VERSION.to_owned());
            programs.push(v1::HostProgram { architecture, version, image: String::new() });
        }
        let mut warnings = Vec::new();
        if let Some((set, version)) = set {
            if version != VERSION {
                warnings.push(format!(
                    "new hosts get version {version}, but this control node has {VERSION}: an admin sets the programs of that release with `muster control set-programs`"
                ));
            }
            if !self.1.has_image(&set.tenant, set.image).await {
                warnings.push("no control node has the image of the programs, as after a restore: an admin repeats `muster control set-programs`".to_owned());
            }
        }
        Ok(Response::new(v1::HostPrograms { programs, warnings }))
    }

    async fn get_install_line(
        &self,
        request: Request<v1::InstallLineRequest>,
    ) -> Result<Response<v1::InstallLine>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        Ok(Response::new(crate::install_script::install_line(&self.1, &call.request).await?))
    }

    async fn set(
        &self,
        request: Request<v1::SetProgramsRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::SetProgramsRequest { image, validate_only, request_id, .. } = &call.request;
        let programs = if image.is_empty() {
            None
        } else {
            Some(self.named(&call.request, call.deadline).await?)
        };
        let command =
            Command::Infrastructure(Box::new(InfrastructureCommand::SetPrograms(programs)));
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, Ok(command), options).await
    }
}
