//! Changes of configurations, and the operations that follow them.

use crate::{
    ConfigRollout, ConfigVersion, Draft, Event, Host, HostAction, HostConfig, Name, Object,
    ObjectKind, ObjectSpec, Operation, Rejection, Secret,
    decide::{Decision, check, check::CheckResult, package::in_use},
    host_config::ConfigView,
    limits::{CONFIG_NAME_MAX_BYTES, HOST_CONFIGS_MAX},
    rejection::Code,
};
use std::collections::BTreeSet;

fn with_remedy(rejection: Rejection, remedy: impl Into<String>) -> CheckResult {
    Err(Rejection { remedy: remedy.into(), ..rejection })
}

fn as_config(spec: &ObjectSpec) -> Option<&HostConfig> {
    match spec {
        ObjectSpec::HostConfig(config) => Some(config),
        _ => None,
    }
}

impl Decision<'_> {
    fn need_admin_of_hosts(&self, tenant: &Name, message: String) -> CheckResult {
        if self.state.may_choose_programs(&self.context.caller, tenant) {
            return Ok(());
        }
        let rejection = Code::AdminPrograms.reject(message).at("metadata.name");
        with_remedy(rejection, "ask an admin, because a configuration acts as root on its hosts")
    }

    /// Leaves configurations to admins, and their operations to the configurations. `spec` is stored or applied.
    pub(in crate::decide) fn check_config_rights(
        &self,
        (tenant, name): (&Name, &Name),
        spec: &ObjectSpec,
        is_deletion: bool,
    ) -> CheckResult {
        let is_for_admins = match spec {
            ObjectSpec::HostConfig(_) => true,
            ObjectSpec::Operation(operation) if operation.action == HostAction::Configure => {
                // An admin may give up the hosts that never return for a removal.
                let rollout = operation.config.as_deref();
                is_deletion && rollout.is_some_and(|rollout| rollout.current.is_none())
            }
            _ => return Ok(()),
        };
        if is_for_admins {
            let message = "only an admin changes the configurations of hosts";
            return self.need_admin_of_hosts(tenant, message.to_owned());
        }
        let message = format!("operation {name} configures hosts, so only a HostConfig changes it");
        let rejection = Code::ObjectField.reject(message).at("spec.action");
        with_remedy(rejection, "apply or delete the HostConfig instead")
    }

    /// Leaves to admins a change that brings a host a configuration beyond `had`, because any setting or file may
    /// widen its permissions. A host that has never had work is exempt, because operators install and replace machines.
    pub(in crate::decide) fn check_gained_configs(
        &self,
        tenant: &Name,
        host: &Host,
        had: &BTreeSet<Name>,
    ) -> CheckResult {
        if !host.is_managed() || host.is_unused() {
            return Ok(());
        }
        let has = self.state.selecting_configs(tenant, host);
        let Some(config) = has.difference(had).next() else { return Ok(()) };
        let message = format!("host {} would get the configuration {config}", host.meta.name);
        self.need_admin_of_hosts(tenant, message)
    }

    /// Rejects a configuration that does not fit the other resources.
    pub(in crate::decide) fn check_host_config(
        &self,
        tenant: &Name,
        name: &Name,
        config: &HostConfig,
    ) -> CheckResult {
        if name.as_str().len() > CONFIG_NAME_MAX_BYTES {
            let bytes = name.as_str().len();
            return Err(check::too_large("metadata.name", bytes, CONFIG_NAME_MAX_BYTES));
        }
        let operation = HostConfig::operation_name(name);
        if self.state.object(tenant, ObjectKind::Operation, &operation).is_some()
            && ConfigView::of_config(&self.state, tenant, name).is_none()
        {
            let message = format!("the tenant has an operation {operation}");
            let rejection = Code::Exists.reject(message).at("metadata.name");
            return with_remedy(rejection, "choose another name, or delete that operation");
        }
        let others = || self.state.host_configs(tenant).filter(|(other, _)| *other != name);
        if others().count() >= HOST_CONFIGS_MAX {
            let message = format!("a tenant has at most {HOST_CONFIGS_MAX} host configurations");
            let rejection = Code::TooMany.reject(message).at("metadata.name");
            return with_remedy(rejection, "unite some, or delete another one first");
        }
        // A host that was deleted later must not keep a manifest from being applied.
        let stored = self.state.object(tenant, ObjectKind::HostConfig, name).and_then(as_config);
        for host in &config.hosts {
            if stored.is_none_or(|stored| !stored.hosts.contains(host)) {
                self.need_host(tenant, host).map_err(|rejection| rejection.at("spec.hosts"))?;
            }
        }
        for (secret, key) in config.content.secrets() {
            self.check_config_secret(tenant, &secret, &key)?;
        }
        for (other_name, other) in others() {
            let Some(part) = config.content.conflict_with(&other.content) else { continue };
            let mut hosts = self.state.hosts_of_tenant(tenant);
            if let Some(host) = hosts.find(|host| config.selects(host) && other.selects(host)) {
                let host = &host.meta.name;
                let message = format!("configuration {other_name} also gives host {host} {part}");
                let rejection = Code::InUse.reject(message).at("spec");
                let rejection = rejection.with("by", format!("hostconfigs/{other_name}"));
                return with_remedy(rejection, "remove it there first, or select other hosts");
            }
        }
        Ok(())
    }

    fn check_config_secret(&self, tenant: &Name, name: &Name, key: &str) -> CheckResult {
        let Some(secret) = self.state.secret(tenant, name) else {
            return Err(check::unknown(Code::UnknownObject, "secret", name, "spec"));
        };
        let (rule, remedy) = if !secret.values.contains_key(key) {
            (format!("has no key {key}"), "add the value with `muster secret set`")
        } else if secret.memory_only {
            ("must stay in memory, but a configuration is on disk".to_owned(), "use another secret")
        } else if self.state.backup_policies(tenant).any(|(_, policy)| policy.password == *name) {
            ("is the password of a backup policy".to_owned(), "use another secret")
        } else {
            return Ok(());
        };
        with_remedy(
            Code::ObjectField.reject(format!("the secret {name} {rule}")).at("spec"),
            remedy,
        )
    }

    /// Follows a change or deletion of any resource of a simple kind. `before` is its row until then.
    pub(in crate::decide) fn follow_in_configs(
        &mut self,
        (tenant, name): (&Name, &Name),
        kind: ObjectKind,
        before: Option<&Object>,
    ) -> CheckResult {
        match before.map(|row| &row.spec) {
            Some(ObjectSpec::Secret(was)) => self.config_secret_changed(tenant, name, was),
            was if kind == ObjectKind::HostConfig => {
                if let Some(was) = was.and_then(as_config) {
                    self.check_grants_unused(tenant, name, was)?;
                }
                self.write_config_operation(tenant, name, false);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Adds a spare to the configurations that name the host which it replaces. Others follow from its new labels.
    pub(in crate::decide) fn pass_configs(
        &mut self,
        tenant: &Name,
        old: &Name,
        spare: &Name,
    ) -> CheckResult {
        let machine = self.need_host(tenant, spare)?.clone();
        let had = self.state.selecting_configs(tenant, &machine);
        let names_old =
            |row: &&Object| as_config(&row.spec).is_some_and(|config| config.hosts.contains(old));
        let rows = self.state.objects_of(tenant, ObjectKind::HostConfig).filter(names_old);
        for Object { meta, spec, .. } in rows.cloned().collect::<Vec<_>>() {
            let ObjectSpec::HostConfig(mut config) = spec else { continue };
            let is_added = config.hosts.insert(spare.clone());
            let (labels, annotations) = (meta.labels.clone(), meta.annotations.clone());
            let draft = Draft { name: meta.name.clone(), labels, annotations, if_revision: None };
            if let Some(written) = self.written(Some(&meta), &draft, is_added) {
                let spec = Box::new(ObjectSpec::HostConfig(config));
                self.emit(Event::ObjectApplied { tenant: tenant.clone(), written, spec });
                self.write_config_operation(tenant, &meta.name, false);
            }
        }
        self.check_gained_configs(tenant, &machine, &had)
    }

    /// Rejects a change that takes a permission from a job, which would fail only at its next start.
    fn check_grants_unused(&self, tenant: &Name, name: &Name, was: &HostConfig) -> CheckResult {
        let now = self.state.object(tenant, ObjectKind::HostConfig, name).and_then(as_config);
        let keeps_all = now.is_some_and(|now| {
            (&now.hosts, &now.selector) == (&was.hosts, &was.selector)
                && now.content.allow.is_superset(&was.content.allow)
        });
        if keeps_all || was.content.allow.is_empty() {
            return Ok(());
        }
        let hosts = self.state.hosts_of_tenant(tenant);
        for host in hosts.filter(|host| host.config_stamp(name).is_some() && was.selects(host)) {
            let kept = self.state.configured_grants(tenant, host);
            let found = self.state.user_of_lost_grant((tenant, host), &was.content.allow, &kept);
            if let Some((user, grant)) = found {
                let (host, word) = (&host.meta.name, grant.shell_word());
                let rejection = in_use(&format!("the permission {grant} on host {host}"), &user);
                let remedy = format!(
                    "remove its user first, or keep it with `muster host allow {word} --host {host}`"
                );
                return with_remedy(rejection.at("spec.allow"), remedy);
            }
        }
        Ok(())
    }

    /// Gives the configurations with a changed value a new version, so that a rotation has a first host too.
    fn config_secret_changed(&mut self, tenant: &Name, secret: &Name, was: &Secret) -> CheckResult {
        let Some(now) = self.state.secret(tenant, secret) else { return Ok(()) };
        let mut changed = Vec::new();
        for (name, config) in self.state.host_configs(tenant) {
            for (_, key) in config.content.secrets().iter().filter(|(named, _)| named == secret) {
                let Some(value) = now.values.get(key).filter(|_| !now.memory_only) else {
                    let user = format!("hostconfigs/{name}");
                    return Err(in_use(&format!("the value {key}"), &user).at("spec.values"));
                };
                if was.values.get(key).is_none_or(|before| before.digest != value.digest) {
                    // A value can add any line to a file of root.
                    let message = format!("configuration {name} has the value {key}");
                    self.need_admin_of_hosts(tenant, message)?;
                    changed.push(name.clone());
                }
            }
        }
        changed.dedup();
        changed.iter().for_each(|name| self.write_config_operation(tenant, name, true));
        Ok(())
    }

    /// Whether a selection has no further hosts, apart from the spares of those that it named.
    fn adds_only_spares(&self, tenant: &Name, before: &Operation, now: &Operation) -> bool {
        let is_spare = |added: &Name| {
            let mut named = before.hosts.iter().filter_map(|old| self.state.host(tenant, old));
            named.any(|old| {
                old.replaced.as_ref().is_some_and(|replaced| replaced.by.as_ref() == Some(added))
            })
        };
        before.selector == now.selector
            && before.hosts.is_empty() == now.hosts.is_empty()
            && now.hosts.difference(&before.hosts).all(is_spare)
    }

    /// The operation that a configuration needs now, and whether it has a new version.
    fn next_config_operation(
        &self,
        tenant: &Name,
        name: &Name,
        has_new_values: bool,
    ) -> Option<(Operation, bool)> {
        let config = self.state.object(tenant, ObjectKind::HostConfig, name).and_then(as_config);
        let view = ConfigView::of_config(&self.state, tenant, name);
        let before = view.as_ref().map(|view| view.operation);
        let mut operation = config.map(HostConfig::operation).or_else(|| before.cloned())?;
        let mut rollout = match &view {
            Some(view) => view.rollout.clone(),
            None => ConfigRollout {
                name: name.clone(),
                current: None,
                proven: None,
                granted: Default::default(),
                paths: Default::default(),
            },
        };
        let content = config.map(|config| &config.content);
        let is_new =
            has_new_values || content != rollout.current.as_ref().map(|version| &version.content);
        if is_new {
            let revision = self.context.revision;
            rollout.proven = view.as_ref().and_then(ConfigView::proven).cloned();
            rollout.current = content.cloned().map(|content| ConfigVersion { revision, content });
        }
        let has_same_hosts =
            before.is_some_and(|before| self.adds_only_spares(tenant, before, &operation));
        // The earlier version was not written for other hosts, and only the secrets of the current one are protected.
        rollout.proven = rollout.proven.take().filter(|proven| {
            has_same_hosts
                && content.is_some_and(|now| proven.content.secrets().is_subset(&now.secrets()))
        });
        if let Some(content) = content {
            rollout.granted.extend(content.allow.iter().cloned());
            rollout.paths.extend(content.files.keys().cloned());
        }
        operation.config.0 = Some(Box::new(rollout));
        Some((operation, is_new))
    }

    /// A new version gets an operation with a new uid, so that the failures of the last one hold nothing.
    fn write_config_operation(&mut self, tenant: &Name, config: &Name, has_new_values: bool) {
        let next = self.next_config_operation(tenant, config, has_new_values);
        let Some((operation, is_new)) = next else { return };
        let name = HostConfig::operation_name(config);
        let at = (tenant.clone(), ObjectKind::Operation, name.clone());
        let mut before = self.state.objects.get(&at).cloned();
        if let Some(row) = before.take_if(|_| is_new) {
            self.remove_config_operation(tenant, &row);
        }
        let spec = Box::new(ObjectSpec::Operation(operation));
        let (labels, annotations) = Default::default();
        let draft = Draft { name, labels, annotations, if_revision: None };
        let differs = before.as_ref().is_some_and(|row| row.spec != *spec);
        if let Some(written) = self.written(before.as_ref().map(|row| &row.meta), &draft, differs) {
            self.emit(Event::ObjectApplied { tenant: tenant.clone(), written, spec });
        }
    }

    pub(super) fn remove_config_operation(&mut self, tenant: &Name, row: &Object) {
        let (kind, name) = (ObjectKind::Operation, row.meta.name.clone());
        self.emit(Event::ObjectRemoved { tenant: tenant.clone(), kind, name });
        self.forget_operation(tenant, row);
    }
}
