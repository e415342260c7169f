//! The reasons why a configuration cannot go to a host or leave it: labels, other configurations, and jobs.

use super::{
    ConfigContent, ConfigVersion, ConfigView, HostConfig,
    fill::{Piece, label_value},
    grants,
};
use crate::{Grant, Host, Name, ObjectKind, ObjectSpec, State};
use std::collections::BTreeSet;

impl ConfigContent {
    /// The file or setting that keeps two configurations from sharing a host. Lists are united.
    pub(crate) fn conflict_with(&self, other: &Self) -> Option<String> {
        if let Some(path) = self.files.keys().find(|path| other.files.contains_key(*path)) {
            return Some(format!("the file {path}"));
        }
        let is_list = |value: &str| value.trim_start().starts_with('[');
        self.settings.iter().find_map(|(key, value)| {
            let second = other.settings.get(key)?;
            let agrees = value == second || is_list(value) && is_list(second);
            (!agrees).then(|| format!("another value of {key}"))
        })
    }
}

impl State {
    /// A job or task of a host that needs a permission which `given` includes and `kept` does not, with that permission.
    pub(crate) fn user_of_lost_grant(
        &self,
        (tenant, host): (&Name, &Host),
        given: &BTreeSet<String>,
        kept: &BTreeSet<Grant>,
    ) -> Option<(String, Grant)> {
        let given = Vec::from_iter(grants(given).filter(|grant| !kept.contains(grant)));
        if given.is_empty() {
            return None;
        }
        let is_lost = |needed: &Grant| {
            host.has_grant(needed)
                && given.iter().any(|grant| grant.includes(needed))
                && !kept.iter().any(|grant| grant.includes(needed))
        };
        let name = &host.meta.name;
        let of_job = self.jobs_on(tenant, name).find_map(|(key, job)| {
            let here = job.placements.iter().filter(|copy| copy.host == *name);
            let mut needed = here.flat_map(|copy| copy.scheduled.workload.grants());
            let grant = needed.find(is_lost)?;
            Some((format!("job {key}"), grant))
        });
        of_job.or_else(|| {
            self.tasks_on(tenant, name).find_map(|(key, target)| {
                let grant = target.order.as_ref()?.workload.grants().into_iter().find(is_lost)?;
                Some((key.owner.to_string(), grant))
            })
        })
    }
}

impl ConfigView<'_> {
    /// The reason why a host that is due cannot begin, apart from its contact, its windows and its cluster.
    pub(crate) fn obstacle(&self, host: &Host) -> Option<String> {
        if self.is_ahead_of_backup(host) {
            let text = "it was configured after the backup of the control plane: repeat the lost change, or change the configuration";
            return Some(text.to_owned());
        }
        let of_content = self.version_for(host).and_then(|version| {
            self.missing_label(host, version)
                .or_else(|| self.conflict(host, &version.content))
                .or_else(|| self.earlier_owner(host))
        });
        of_content.or_else(|| self.grant_in_use(host))
    }

    fn missing_label(&self, host: &Host, version: &ConfigVersion) -> Option<String> {
        let sources = self.state.label_sources(self.tenant, host);
        let first_missing = |placeholders: &BTreeSet<Piece<'_>>| {
            placeholders.iter().find_map(|piece| match *piece {
                Piece::Label(label) => label_value(sources, label).err(),
                _ => None,
            })
        };
        match self.stamper().filter(|stamper| stamper.revision == version.revision) {
            Some(stamper) => first_missing(&stamper.placeholders),
            None => first_missing(&version.content.placeholders()),
        }
    }

    /// The other configurations that select a host.
    fn others(&self, host: &Host) -> Vec<(&Name, &HostConfig)> {
        let all = self.state.host_configs(self.tenant);
        all.filter(|(name, config)| **name != self.rollout.name && config.selects(host)).collect()
    }

    fn conflict(&self, host: &Host, content: &ConfigContent) -> Option<String> {
        self.others(host).into_iter().find_map(|(name, other)| {
            let part = content.conflict_with(&other.content)?;
            Some(format!("configuration {name} also gives this host {part}"))
        })
    }

    /// A file that `next` wants on a host, and that this configuration may still have to take away.
    fn path_to_release(&self, host: &Host, next: &ConfigView<'_>) -> Option<String> {
        host.config_stamp(&self.rollout.name)?;
        let mut wanted = next.version_for(host)?.content.files.keys();
        wanted
            .find(|path| self.rollout.paths.contains(*path))
            .filter(|_| self.is_due(host))
            .cloned()
    }

    /// The wait for a configuration from which a file has moved to this one.
    fn earlier_owner(&self, host: &Host) -> Option<String> {
        let rows = self.state.objects_of(self.tenant, ObjectKind::Operation);
        // Only those with a common path have their texts parsed.
        let rows = rows.filter(|row| {
            let ObjectSpec::Operation(operation) = &row.spec else { return false };
            operation.config.as_deref().is_some_and(|other| {
                other.name != self.rollout.name && !other.paths.is_disjoint(&self.rollout.paths)
            })
        });
        let mut views = rows.filter_map(|row| ConfigView::new(self.state, self.tenant, row));
        views.find_map(|other| {
            let (name, path) = (&other.rollout.name, other.path_to_release(host, self)?);
            // Of two that would wait for each other, the first tries.
            let goes_first =
                self.rollout.name < *name && self.path_to_release(host, &other).is_some();
            (!goes_first).then(|| format!("waiting for configuration {name} to give up {path}"))
        })
    }

    fn grant_in_use(&self, host: &Host) -> Option<String> {
        host.config_stamp(&self.rollout.name)?;
        let mut kept = BTreeSet::new();
        if let Some(version) = self.current_for(host) {
            if version.content.allow.is_superset(&self.rollout.granted) {
                return None;
            }
            kept.extend(grants(&version.content.allow));
        }
        // A permission that moves to another configuration has to arrive before it leaves.
        for (name, other) in self.others(host) {
            let view = ConfigView::of_config(self.state, self.tenant, name);
            if view.is_some_and(|view| view.has_arrived(host)) {
                kept.extend(grants(&other.content.allow));
            }
        }
        let (user, grant) =
            self.state.user_of_lost_grant((self.tenant, host), &self.rollout.granted, &kept)?;
        Some(format!("{user} still needs the permission {grant}"))
    }
}
