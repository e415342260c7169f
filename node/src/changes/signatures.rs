//! Looks for signatures that have arrived since an image was resolved, before the gate's rejection reaches the caller.

use super::ChangeApplier;
use api::status::ClientError;
use model::{Command, Name, UNSIGNED_DETAIL, rejection::Code};
use tonic::Status;

impl ChangeApplier {
    /// Verifies the images that `status` rejects as unsigned. Returns the commands that store the new signatures, which
    /// it has carried out unless this is a `preview`.
    pub(super) async fn late_signatures(&self, status: &Status, preview: bool) -> Vec<Command> {
        let (error, mut found) = (ClientError::from(status.clone()), Vec::new());
        let tenant = error.metadata.get("tenant").and_then(|name| Name::new(name).ok());
        let tenant = tenant.filter(|_| error.reason == Code::NotSigned.as_str());
        let Some((tenant, images)) = tenant.zip(self.images.as_ref()) else { return found };
        let unsigned = error.metadata.get(UNSIGNED_DETAIL).map_or("", String::as_str);
        for digest in unsigned.split(',').filter_map(|digest| digest.parse().ok()) {
            let Ok(Some(signed)) = images.late_signature(&tenant, digest).await else { continue };
            if preview || images.register_described(&tenant, &signed).await.is_ok() {
                found.push(signed.registration(&tenant));
            }
        }
        found
    }
}
