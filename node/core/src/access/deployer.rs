//! The rules of the role `deployer`, with the logins that this node's settings give a tenant, and the uploads to this node.

use crate::{NodeContext, receipts::Receipt};
use consensus::Ledger;
use model::{Caller, Deployer, Digest, Name, Rejection, State, rejection::Code};

impl NodeContext {
    /// The rules for a caller's changes as a deployer; `None` for an operator of the whole tenant.
    pub fn deployer<'a>(
        &'a self,
        state: &'a State,
        tenant: &'a Name,
        caller: &'a Caller,
    ) -> Option<Deployer<'a>> {
        let helpers = self.config.artifacts.credential_helpers.iter();
        let registries = helpers.filter(|own| own.serves(tenant)).flat_map(|own| &own.registries);
        Deployer::new(state, (tenant, caller), registries.map(String::as_str).collect())
    }

    /// Whether a caller may name content, and learn that it exists. A deployer may if it has just uploaded it, if a kept
    /// generation of its deployments has it, or if it can pull it.
    pub fn may_name(&self, by: (&Name, &Caller), digest: Digest) -> bool {
        let ((tenant, caller), (state, _)) = (by, self.fork());
        let deployer = self.deployer(&state, tenant, caller).filter(Deployer::is_bound);
        let Some(deployer) = deployer else { return true };
        let rows = state.deployments_of(tenant);
        let specs = rows
            .filter(|row| deployer.deployment(row.meta.name.as_str()).is_ok())
            .flat_map(|row| {
                row.specs()
                    .map(|(.., spec)| spec)
                    .chain(row.revisions.iter().map(|past| &past.spec))
            });
        let packages = specs.filter_map(|spec| state.package_of(tenant, spec));
        let kept = Vec::from_iter(packages.flat_map(|package| package.digests()));
        // An application image brings its containers.
        let archives = state.images.iter().filter(|((owner, _), image)| {
            let mut containers =
                image.parts.containers.iter().flat_map(|containers| containers.all());
            owner == tenant && containers.any(|container| container.image() == Some(digest))
        });
        std::iter::once(digest).chain(archives.map(|(_, image)| image.digest)).any(|content| {
            matches!(self.receipts.get(by, content, self.clock.now()), Some(Receipt::Complete))
                || kept.contains(&content)
                || deployer.may_download(content)
        })
    }

    /// [`Self::may_name`] as a check. Missing content gets the same refusal as that of others.
    pub fn check_content(&self, by: (&Name, &Caller), digest: Digest) -> Result<(), Rejection> {
        if self.may_name(by, digest) {
            return Ok(());
        }
        let message = format!("there is no image {digest} in your deployments or recent uploads");
        let remedy = "name the file instead of its digest; if you did, run the command again";
        Err(Rejection {
            remedy: remedy.to_owned(),
            ..Code::UnknownImage.reject(message).at("image")
        })
    }

    /// Records that a caller has sent all bytes of a content, if it is a deployer.
    pub fn note_upload(&self, by: (&Name, &Caller), digest: Digest) {
        if self
            .ledger
            .read(|state| self.deployer(state, by.0, by.1).is_some_and(|own| own.is_bound()))
        {
            self.receipts.put(by, digest, Receipt::Complete, self.clock.now());
        }
    }
}
