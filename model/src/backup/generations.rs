//! The repositories of a cluster. After a theft its backups go to the next one, which has another password.

use super::{Backup, BackupKey, BackupOrder, BackupPolicy};
use crate::{Name, RepositoryAddress, State};

/// The last part of a repository's address, from which its password derives too. No cluster has a dot in its name.
fn folder_name(cluster: &Name, retired: usize) -> String {
    match retired {
        0 => cluster.to_string(),
        _ => format!("{cluster}.{}", retired + 1),
    }
}

impl BackupPolicy {
    /// The address of the repository that a cluster has after it has retired this many.
    pub fn repository_after(&self, cluster: &Name, retired: usize) -> String {
        let address = RepositoryAddress::parse(&self.repository);
        address
            .map(|base| base.join(&folder_name(cluster, retired)).to_string())
            .unwrap_or_default()
    }
}

impl BackupOrder {
    /// The text from which the password of its repository derives.
    pub fn password_salt(&self) -> String {
        folder_name(&self.cluster, self.retired.len())
    }

    /// The key of that password. No stored key has a `/`.
    pub fn password_key(&self) -> String {
        format!("backup/{}", self.password_salt())
    }

    /// The order itself, and then the same for each retired repository, the newest first. None without a repository.
    pub fn for_each_repository(&self) -> impl Iterator<Item = Self> + use<> {
        std::iter::successors(self.has_repository().then(|| self.clone()), |later| {
            let mut earlier = later.clone();
            earlier.repository = earlier.retired.pop()?;
            Some(earlier)
        })
    }
}

impl State {
    fn retired_count(&self, tenant: &Name, cluster: &Name) -> usize {
        let count = self.thefts(tenant).and_then(|all| all.retired_repositories.get(cluster));
        count.map_or(0, |count| *count as usize)
    }

    /// The address to which a cluster's backups go.
    pub fn repository_of(&self, tenant: &Name, policy: &BackupPolicy, cluster: &Name) -> String {
        policy.repository_after(cluster, self.retired_count(tenant, cluster))
    }

    /// The addresses that it had before, the oldest first.
    pub(crate) fn retired_repositories(
        &self,
        key: &BackupKey,
        policy: &BackupPolicy,
    ) -> Vec<String> {
        let all = 0..self.retired_count(&key.tenant, &key.cluster);
        all.map(|retired| policy.repository_after(&key.cluster, retired)).collect()
    }

    /// Whether a policy leads to this repository, be it the present or a retired one.
    pub fn names_repository(&self, key: &BackupKey, policy: &BackupPolicy, address: &str) -> bool {
        (0..=self.retired_count(&key.tenant, &key.cluster))
            .any(|retired| policy.repository_after(&key.cluster, retired) == address)
    }

    /// Whether control knows a backup of any deployment of the cluster in this repository.
    pub(crate) fn has_backups_in(&self, key: &BackupKey, address: &str) -> bool {
        let neighbours = self.deployments_on(&key.tenant, &key.cluster);
        let all = (neighbours.chain([&key.deployment]))
            .flat_map(|name| self.backups_of(&key.tenant, Some(name), Some(&key.cluster)));
        all.filter_map(|(_, record)| record.newest.as_ref())
            .any(|backup| backup.repository == address)
    }

    /// The repository to record for a backup that only its id has named. A record would forbid creating a new one.
    pub(crate) fn filled_repository(
        &self,
        key: &BackupKey,
        policy: &BackupPolicy,
        newest: Option<&Backup>,
    ) -> String {
        let present = self.repository_of(&key.tenant, policy, &key.cluster);
        let mut retired = self.retired_repositories(key, policy);
        match newest.filter(|backup| retired.contains(&backup.repository)) {
            Some(backup) => backup.repository.clone(),
            None => {
                retired.pop().filter(|_| !self.has_backups_in(key, &present)).unwrap_or(present)
            }
        }
    }
}
