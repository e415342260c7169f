//! Turns the files of an `ApplyManifests` into manifests: unpacks an archive, and converts foreign documents
//! and CSV files.

use super::{ChangeApplier, manifests::ApplyCall};
use api::{
    reason::{INVALID_MANIFEST, bad_field},
    status::manifest_errors,
    v1,
};
use artifact::archive;
use consensus::Ledger;
use manifest::{
    import::{self, Import},
    text::decode,
};
use model::{Caller, Rejection, State};
use node_core::{
    access::authorized_somewhere,
    grpc_status,
    grpc_status::rejected,
    limits::{MEMORY_SHARE, WorkPermit, parsed_size},
    rows::name_in,
};
use tonic::Status;

/// The name of the file in the field `data`.
const BODY: &str = "body";

fn invalid(message: String, remedy: &str) -> Status {
    rejected(Rejection { code: INVALID_MANIFEST.to_owned(), ..bad_field("data", message, remedy) })
}

/// The files in the field `data`.
fn unpacked(data: &[u8]) -> Result<Vec<v1::ManifestFile>, Status> {
    let not_text = |name: &str, line| {
        invalid(format!("{name}line {line} is not valid UTF-8"), "save the file as UTF-8")
    };
    if !archive::is_archive(data) {
        return Ok(vec![v1::ManifestFile {
            name: BODY.to_owned(),
            text: decode(data).map_err(|line| not_text("", line))?,
        }]);
    }
    let all = archive::files(data).map_err(|error| {
        invalid(
            format!("the archive cannot be read: {error}"),
            match error.kind() {
                std::io::ErrorKind::FileTooLarge => "pack only the manifests and their values",
                _ => "pack it again with `tar czhf FILE --hard-dereference FOLDER`",
            },
        )
    })?;
    if all.contains_key(archive::MARKER.0) {
        return Err(invalid(
            "the archive is an export with images".to_owned(),
            "apply it with `muster apply -f`",
        ));
    }
    let mut files = Vec::new();
    for (name, bytes) in all {
        match decode(&bytes) {
            Ok(text) => files.push(v1::ManifestFile { name, text }),
            Err(line) if import::is_yaml(&name) => {
                return Err(not_text(&format!("{name}: "), line));
            }
            Err(_) => {}
        }
    }
    Ok(import::among(files))
}

/// The memory that the manifests of a request may take. That of archives, sheets, aliases and imports is unknown until they are read.
fn memory_for(request: &v1::ApplyManifestsRequest) -> usize {
    let body = String::from_utf8_lossy(&request.data);
    let texts = || request.files.iter().map(|file| file.text.as_str()).chain([&*body]);
    let expands = |text: &str| manifest::yaml::may_have_anchor(text) || text.contains("specSchema");
    let is_packed = archive::is_archive(&request.data) || !request.sheet.is_empty();
    if is_packed || body.contains('\0') || texts().any(expands) {
        MEMORY_SHARE
    } else {
        parsed_size(texts().map(|text| text.len() as u64).sum())
    }
}

impl ChangeApplier {
    /// Rejects a caller that may apply nothing, before anything is unpacked or parsed. Reserves memory for the others.
    pub(super) async fn admit(&self, call: &ApplyCall) -> Result<WorkPermit, Status> {
        let may_apply = || match &call.caller {
            caller @ (Caller::Operator(_) | Caller::Person { .. }) => {
                self.context.ledger.read(|state| {
                    authorized_somewhere(state, caller, "/muster.v1.Apply/ApplyManifests")
                })
            }
            _ => Ok(()),
        };
        if may_apply().is_err() {
            // Another node may just have granted the role.
            self.context.linearize(call.deadline).await?;
        }
        if let Err(denied) = may_apply() {
            let tenant = format!("tenants/{}", call.request.tenant);
            let status = match api::access::applying(v1::Kind::Package, &tenant) {
                Ok(_) => self.require_applying(call, v1::Kind::Package, &tenant).await.err(),
                Err(_) => None,
            };
            let mut refusal =
                super::manifests::rejection_of(status.unwrap_or_else(|| {
                    call.denied(&self.context, grpc_status::of_denied(denied))
                }))?;
            if refusal.class == model::Class::PermissionDenied {
                refusal.remedy += "; the role exec is enough for tasks and backup policies, and release-manager for products";
            }
            return Err(rejected(refusal));
        }
        let party = call.party(&self.context);
        self.context.turns.requests.wait(&party, memory_for(&call.request), call.deadline).await
    }

    /// The patches of a request with a CSV file, whose data it takes and whose mode it sets.
    async fn sheet(&self, call: &mut ApplyCall) -> Result<Import, Status> {
        let request = &mut call.request;
        if !request.files.is_empty()
            || !matches!(request.mode(), v1::ApplyMode::Unspecified | v1::ApplyMode::PatchOrCreate)
        {
            let remedy = "send the file as data, and leave out files and mode";
            return Err(rejected(bad_field("sheet", "a CSV file is imported by itself", remedy)));
        }
        request.set_mode(v1::ApplyMode::PatchOrCreate);
        let tenant = name_in("tenant", &request.tenant)?;
        let (file, data, part) =
            (request.sheet.clone(), std::mem::take(&mut request.data), request.sheet_part);
        let convert = move |_: &Self| {
            import::sheet::convert(&file, &data, tenant.as_str(), part)
                .map_err(|errors| manifest_errors::status(errors, None))
        };
        self.compute(call, convert).await
    }

    /// The manifests of a request, whose files it takes.
    pub(super) async fn sources(&self, call: &mut ApplyCall) -> Result<Import, Status> {
        if !call.request.sheet.is_empty() {
            return self.sheet(call).await;
        }
        let (mut files, data) =
            (std::mem::take(&mut call.request.files), std::mem::take(&mut call.request.data));
        let read = move |_: &Self| {
            files.extend(unpacked(&data)?);
            if files.iter().any(|file| import::is_foreign(&file.text)) {
                Ok(Err(files))
            } else {
                manifest::documents(&files).map(Ok).map_err(rejected)
            }
        };
        let files = match self.compute(call, read).await? {
            Ok(documents) => return Ok(Import { documents, ..Import::default() }),
            Err(foreign) => foreign,
        };
        if !matches!(call.request.mode(), v1::ApplyMode::Unspecified | v1::ApplyMode::Merge) {
            return Err(rejected(bad_field(
                "mode",
                "documents with specSchema cannot be patches",
                "leave out the mode",
            )));
        }
        // The conversion reads the tenant's registries and repositories.
        let tenant = name_in("tenant", &call.request.tenant)?;
        self.require_applying(call, v1::Kind::Package, &format!("tenants/{tenant}")).await?;
        self.context.linearize(call.deadline).await?;
        let state = self.context.ledger.read(State::clone);
        self.compute(call, move |_| import::convert(&files, &state, &tenant).map_err(rejected))
            .await
    }
}
