//! A login that several clusters get lets each of them delete the backups of the others, so it needs consent.

use super::BackupPolicy;
use crate::{Name, Rejection, State, rejection::Code};

impl BackupPolicy {
    /// The secret that all its clusters get as their login.
    fn common_login(&self) -> Option<&Name> {
        self.credentials.as_ref().filter(|_| !*self.login_per_cluster)
    }
}

impl State {
    /// Finds a policy whose login reaches several clusters without consent, also through other policies.
    ///
    /// # Errors
    /// Two of those clusters.
    pub fn check_shared_login(
        &self,
        tenant: &Name,
        name: &Name,
        policy: &BackupPolicy,
    ) -> Result<(), Rejection> {
        let Some(login) = policy.common_login() else { return Ok(()) };
        if *policy.shared_login || self.is_before(18) {
            return Ok(());
        }
        let others = self
            .backup_policies(tenant)
            .filter(|(meta, other)| meta.name != *name && other.common_login() == Some(login))
            .flat_map(|(_, other)| other.deployments.keys());
        let mut first = None;
        for deployment in policy.deployments.keys().chain(others) {
            for ((.., cluster), _) in self.deployment_clusters_of(tenant, deployment) {
                let first = *first.get_or_insert(cluster);
                if first != cluster {
                    return Err(shared(login, first, cluster));
                }
            }
        }
        Ok(())
    }
}

fn shared(login: &Name, first: &Name, second: &Name) -> Rejection {
    let message = format!(
        "clusters such as {first} and {second} share the login {login}, so each can delete the backups of the others"
    );
    let remedy = format!(
        "write `credentials: {login}{}` and store a login for each cluster, such as {login}-{first}, \
         or accept that with `sharedLogin: true`",
        BackupPolicy::PER_CLUSTER
    );
    Rejection { remedy, ..Code::ObjectField.reject(message).at("spec.credentials") }
}
