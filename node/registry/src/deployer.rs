//! Keeps a deployer from looking up, and from copying, the images of others.

use super::{Artifacts, charts::ImageLocation, pull::copied_to, upstream::UpstreamLocation};
use artifact::{Reference, content::REPOSITORY as SHIPPED};
use consensus::Ledger;
use model::{Caller, Deployer, Digest, Name, Repository};
use node_core::grpc_status::rejected;
use tokio::time::Instant;
use tonic::Status;

impl Artifacts {
    /// Rejects the name of an image that the caller, if it is a deployer, may not run.
    pub async fn check_name(
        &self,
        by: (&Name, &Caller),
        name: &str,
        deadline: Instant,
    ) -> Result<(), Status> {
        let ((tenant, caller), context) = (by, self.context());
        if !context
            .ledger
            .read(|state| context.deployer(state, tenant, caller).is_some_and(|own| own.is_bound()))
        {
            return Ok(());
        }
        context.linearize(deadline).await?;
        // The search for a chart's version lists the tags of its repository.
        let place = name.strip_prefix("oci://").or(name.strip_prefix("helm://")).unwrap_or(name);
        let parts = place.rsplit_once(':').filter(|(_, version)| !version.contains('/'));
        let chart = parts.map_or(place, |(chart, _)| chart);
        let registry = chart.rsplit_once('/').filter(|_| name.starts_with("helm://"));
        if registry.is_none_or(|(registry, _)| self.helm_registry(tenant, registry).is_none())
            && let Ok(reference) = Reference::read(chart)
        {
            self.check_short_name(by, &reference)?;
            self.check_repositories(by, &self.pushed(tenant, &reference))?;
        }
        match self.locate(tenant, name).await? {
            ImageLocation::Classic(chart) => {
                let copy = Repository::new(&chart.repository_of_copy()).ok();
                self.check_repositories(by, copy.as_slice())
            }
            ImageLocation::Image(reference) => {
                self.check_short_name(by, &reference)?;
                match &self.pushed(tenant, &reference)[..] {
                    [] => self.check_copy(by, &reference),
                    // All deployments share this repository. A tag stands for no content that the caller has.
                    pushed if pushed.iter().any(|repository| repository.as_str() == SHIPPED) => {
                        let digest = reference
                            .digest
                            .as_deref()
                            .and_then(|text| text.parse::<Digest>().ok());
                        context.check_content(by, digest.unwrap_or_default()).map_err(rejected)?;
                        self.check_repositories(by, pushed)
                    }
                    pushed => self.check_repositories(by, pushed),
                }
            }
        }
    }

    /// Rejects a name that could mean a repository of others, whether or not that exists: the answer would tell.
    /// It may mean another registry only if the deployer has an image from there already.
    fn check_short_name(&self, by: (&Name, &Caller), name: &Reference) -> Result<(), Status> {
        let meant = self.own_repositories(by.0, name);
        let place = self.registries(|state| UpstreamLocation::of(state, by.0, name));
        let (state, _) = self.context().fork();
        let Some(deployer) = self.context().deployer(&state, by.0, by.1) else { return Ok(()) };
        if meant.is_empty()
            || meant.iter().any(|repository| deployer.check_source(repository).is_ok())
            || copied_to(&place).is_some_and(|copy| deployer.has_image_of(&copy))
        {
            return Ok(());
        }
        let change = "use an image from a repository that its deployments do not have";
        let mut refusal = Deployer::refusal("image", change);
        refusal.remedy.push_str("; for an image of Docker Hub, begin the name with docker.io/");
        Err(rejected(refusal))
    }

    /// The repositories of the tenant that a name means. With the address of this registry, a missing one counts too.
    fn pushed(&self, tenant: &Name, reference: &Reference) -> Vec<Repository> {
        if self.is_here(reference) {
            let inner = reference.repository.strip_prefix(&format!("{tenant}/"));
            return Vec::from_iter(Repository::new(inner.unwrap_or(&reference.repository)).ok());
        }
        let mut all = self.own_repositories(tenant, reference);
        self.context().ledger.read(|state| {
            all.retain(|repository| state.contents_of(tenant, repository).next().is_some());
        });
        all
    }

    /// [`Artifacts::check_name`] for an image of another registry.
    pub(crate) fn check_copy(&self, by: (&Name, &Caller), name: &Reference) -> Result<(), Status> {
        let place = self.registries(|state| UpstreamLocation::of(state, by.0, name));
        self.check_repositories(by, copied_to(&place).as_slice())
    }

    fn check_repositories(&self, by: (&Name, &Caller), all: &[Repository]) -> Result<(), Status> {
        let (state, _) = self.context().fork();
        let deployer = self.context().deployer(&state, by.0, by.1).filter(Deployer::is_bound);
        let Some(deployer) = deployer else { return Ok(()) };
        all.iter().try_for_each(|repository| deployer.check_source(repository)).map_err(rejected)
    }
}
