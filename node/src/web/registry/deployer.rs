//! The access of a deployer, which has only the repositories of its deployments.

use super::{
    Access, RegistryService, RepositoryAction,
    failure::{Code, RegistryError},
};
use artifact::content::REPOSITORY as SHIPPED;
use identity::Principal;
use model::{Caller, Content, ContentName, ContentValue, Deployer, Name, Repository, Role};
use node_core::grpc_status::rejected;
use tonic::Status;

impl Access {
    /// All deployments share the repository of shipped files, so to a deployer it looks empty.
    pub(super) fn check_readable(&self) -> Result<(), RegistryError> {
        if self.deployer.is_some() && self.repository.as_str() == SHIPPED {
            let message = format!("there is no repository {}", self.name());
            return Err(RegistryError::new(Code::NameUnknown, message));
        }
        Ok(())
    }
}

impl RegistryService {
    /// The answer of the role `deployer`; `None` if the caller lacks it, or has the right in the whole tenant.
    pub(super) fn as_deployer(
        &self,
        principal: &Principal,
        (tenant, repository): (&Name, &Repository),
        right: RepositoryAction,
    ) -> Option<Result<Caller, Status>> {
        let (role, verb) = match right {
            RepositoryAction::Pull => (Role::Viewer, "use"),
            RepositoryAction::Push => (Role::Publisher, "push to"),
            RepositoryAction::Delete => (Role::Operator, "delete from"),
        };
        let (context, caller) = (self.context(), self.context().caller_of(principal).ok()?);
        let (state, _) = context.fork();
        state.limits_of(&caller, tenant, role)?;
        let own = context.deployer(&state, tenant, &caller).filter(Deployer::is_bound)?;
        if right != RepositoryAction::Delete
            && (repository.as_str() == SHIPPED || own.owns(repository))
        {
            return Some(Ok(caller.clone()));
        }
        let change = format!("{verb} the repository {repository}");
        let mut refusal = Deployer::refusal("repository", &change);
        if right != RepositoryAction::Delete {
            refusal.remedy = format!("it has {}", own.repositories_in_words());
        }
        Some(Err(rejected(refusal)))
    }

    /// Whether a manifest may have a part. Among shipped files a deployer has only those that it has sent itself.
    pub(super) fn may_name(&self, access: &Access, part: &Content) -> bool {
        let deployer = access.deployer.as_ref().filter(|_| access.repository.as_str() == SHIPPED);
        deployer.zip(part.blob()).is_none_or(|(caller, blob)| {
            self.context().may_name((&access.tenant, caller), blob.digest)
        })
    }

    /// Rejects a deployer's move of a tag that another deployment uses.
    pub(super) async fn check_tags(
        &self,
        access: &Access,
        items: &[(ContentName, ContentValue)],
    ) -> Result<(), Status> {
        let Some(caller) = &access.deployer else { return Ok(()) };
        for item in items {
            let (ContentName::Tag(tag), ContentValue::Tag(to)) = item else { continue };
            self.context().linearize(self.deadline()).await?;
            let (state, _) = self.context().fork();
            if let Some(own) = self.context().deployer(&state, &access.tenant, caller) {
                own.check_tag(&access.repository, tag, to).map_err(rejected)?;
            }
        }
        Ok(())
    }
}
