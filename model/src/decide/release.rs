//! Releases: submit, certify, revoke, retire, and their way to subscribers.

use super::{Decided, Decision, check, done, package::in_use};
use crate::{
    Caller, Certification, Draft, Event, Name, NoteKind, Rejection, Release, ReleaseCommand,
    ReleaseKey, ReleaseNote, Revision, Version,
    limits::{COMMENT_MAX_BYTES, FROM_VERSIONS_MAX, RELEASE_NOTES_MAX},
    rejection::Code,
};

impl Decision<'_> {
    #[rustfmt::skip]
    pub(super) fn release_command(&mut self, command: &ReleaseCommand) -> Decided {
        match command {
            ReleaseCommand::Submit { key, from_versions } => self.submit(key, from_versions),
            ReleaseCommand::Retire { key, reason } => self.retire(key, reason),
            ReleaseCommand::Certify { key, reason, overrides, seen, statement } => self.certify(key, reason, *overrides, (*seen, statement)),
            ReleaseCommand::Revoke { key, reason, statement } => self.revoke(key, reason, statement),
            ReleaseCommand::Retry { key, validator } => self.retry_validation(key, validator),
            ReleaseCommand::IssueToken { tenant, validator, id, secret_hash, expires_at } => self.issue_token(tenant, validator, (id, secret_hash), *expires_at),
            ReleaseCommand::Begin { tenant, product, version, lease_ms } => self.begin_run(tenant, product, version.as_deref(), *lease_ms),
            ReleaseCommand::Append { key, name, offset, part } => self.append_to_run(key, name, *offset, *part),
            ReleaseCommand::Report { key, report } => self.report_run(key, report),
        }
    }

    pub(super) fn need_release(&self, key: &ReleaseKey) -> Result<Release, Rejection> {
        self.need_tenant(&key.tenant)?;
        let found = self.state.releases.get(key).cloned();
        found.ok_or_else(|| check::unknown(Code::UnknownRelease, "release", key, "resource"))
    }

    /// Stores a release with one more entry in its history. Entries of operators stay for good.
    pub(super) fn note(&mut self, key: &ReleaseKey, release: Release, by: Caller, text: String) {
        self.note_as(NoteKind::Other, key, release, by, text);
    }

    fn note_as(
        &mut self,
        kind: NoteKind,
        key: &ReleaseKey,
        mut release: Release,
        by: Caller,
        text: String,
    ) {
        let kind = (!self.is_before(16)).then_some(kind).into();
        if release.timeline.len() >= RELEASE_NOTES_MAX
            && let Some(oldest) = release.timeline.iter().position(|note| note.by == Caller::System)
        {
            release.timeline.remove(oldest);
        }
        release.timeline.push(ReleaseNote { at: self.context.time, by, text, kind });
        release.revision = self.context.revision;
        self.emit(Event::ReleaseStored { key: key.clone(), release: Box::new(release) });
    }

    fn submit(&mut self, key: &ReleaseKey, from_versions: &[Version]) -> Decided {
        self.need_live_tenant(&key.tenant)?;
        if self.state.product(&key.tenant, &key.product).is_none() {
            return Err(check::unknown(Code::UnknownObject, "product", &key.product, "resource"));
        }
        if self.state.releases.contains(key) {
            return Err(Code::Submitted
                .reject(format!("{key} was submitted before"))
                .at("resource"));
        }
        let Some(package) = self.state.packages.get(&key.package()) else {
            return Err(Code::NoPackage
                .reject(format!("there is no package {key}"))
                .at("resource"));
        };
        if from_versions.len() > FROM_VERSIONS_MAX {
            return Err(check::too_many("from_versions", from_versions.len(), FROM_VERSIONS_MAX));
        }
        from_versions.iter().try_for_each(|version| check::version(version, "from_versions"))?;
        let release = Release {
            owner: key.tenant.clone(),
            submitted: self.context.revision,
            revision: self.context.revision,
            images: package
                .applications
                .iter()
                .flat_map(|application| application.artifacts.values().copied())
                .collect(),
            from_versions: from_versions.to_vec(),
            retired: false,
            by_owner: Certification::Open,
            by_tenant: Certification::Open,
            statement: String::new(),
            timeline: Vec::new(),
            certified_at: Default::default(),
            failed_later: Default::default(),
        };
        self.publish(key, release, NoteKind::Other, "submitted", "")
    }

    fn retire(&mut self, key: &ReleaseKey, reason: &str) -> Decided {
        let release = self.need_release(key)?;
        check_reason(reason)?;
        if release.owner != key.tenant {
            return Err(Code::FieldOwner
                .reject(format!("only {} retires {key}", release.owner))
                .at("resource"));
        }
        if release.retired {
            done(key.resource(), false)
        } else {
            self.publish(
                key,
                Release { retired: true, ..release },
                NoteKind::Other,
                "retired",
                reason,
            )
        }
    }

    fn certify(
        &mut self,
        key: &ReleaseKey,
        reason: &str,
        overrides: bool,
        (seen, statement): (Revision, &str),
    ) -> Decided {
        let release = self.need_release(key)?;
        check_reason(reason)?;
        if release.retired {
            return Err(Code::Retired.reject(format!("{key} is retired")).at("resource"));
        }
        if release.by_tenant == Certification::Certified {
            return done(key.resource(), false);
        }
        let (kind, verb) = match self.state.unvalidated(key) {
            Some(why) if !overrides => {
                return Err(Code::NotValidated.reject(format!("{key}: {why}")).at("resource"));
            }
            Some(_) => (NoteKind::Override, "certified by override"),
            None => (NoteKind::Other, "certified"),
        };
        if release.revision != seen {
            return Err(Code::Conflict
                .reject(format!("{key} changed while its statement was made"))
                .at("resource"));
        }
        let mut release = Release {
            by_tenant: Certification::Certified,
            statement: statement.to_owned(),
            ..release
        };
        if !self.is_before(10) {
            release.certified_at.0 = self.context.revision;
        }
        self.publish(key, release, kind, verb, reason)
    }

    fn revoke(&mut self, key: &ReleaseKey, reason: &str, statement: &str) -> Decided {
        let release = self.need_release(key)?;
        check_reason(reason)?;
        if release.by_tenant == Certification::Revoked {
            return done(key.resource(), false);
        }
        let release = Release {
            by_tenant: Certification::Revoked,
            statement: statement.to_owned(),
            ..release
        };
        self.publish(key, release, NoteKind::Other, "revoked", reason)
    }

    /// Stores the caller's change. That of an owner reaches every copy, those of former subscribers too.
    fn publish(
        &mut self,
        key: &ReleaseKey,
        mut release: Release,
        kind: NoteKind,
        verb: &str,
        reason: &str,
    ) -> Decided {
        let text = if reason.is_empty() { verb.to_owned() } else { format!("{verb}: {reason}") };
        let is_owner = release.owner == key.tenant;
        if is_owner {
            release.by_owner = release.by_tenant;
        }
        let Release { by_owner, retired, certified_at, .. } = release;
        self.note_as(kind, key, release, self.context.caller.clone(), text.clone());
        self.review_deployments(&key.tenant, Some(&key.product));
        if !is_owner {
            self.tell_owner(key, format!("{} {text}", key.tenant));
            return done(key.resource(), true);
        }
        let others =
            self.state.tenants.iter().map(|(name, _)| name).filter(|tenant| **tenant != key.tenant);
        let copies = others.filter_map(|tenant| {
            Some((key.within(tenant), self.state.same_release(key, tenant)?.clone()))
        });
        for (at, copy) in copies.collect::<Vec<_>>() {
            self.note_as(
                if kind == NoteKind::Override { NoteKind::OwnerOverride } else { kind },
                &at,
                Release {
                    by_owner,
                    retired,
                    certified_at: certified_at.max(copy.certified_at),
                    ..copy
                },
                Caller::System,
                format!("{} {text}", key.tenant),
            );
            self.review_deployments(&at.tenant, Some(&at.product));
        }
        self.deliver(key);
        done(key.resource(), true)
    }

    /// Flags a certified version that a validator has failed, or takes that back after its next verdict. A subscriber's
    /// verdict concerns itself and the owner, and the owner's concerns all.
    pub(super) fn note_verdict(&mut self, key: &ReleaseKey, validator: &Name, is_failure: bool) {
        if self.is_before(10) {
            return;
        }
        let Some(own) = self.state.releases.get(key) else {
            return;
        };
        let (name, owner) = (format!("{}/{validator}", key.tenant), own.owner.clone());
        let tenants = self.state.tenants.iter().map(|(tenant, _)| tenant);
        let tenants =
            tenants.filter(|tenant| owner == key.tenant || [&owner, &key.tenant].contains(tenant));
        let rows = tenants.filter_map(|tenant| {
            Some((key.within(tenant), self.state.same_release(key, tenant)?.clone()))
        });
        for (at, mut release) in rows.collect::<Vec<_>>() {
            let is_certified = release.by_tenant == Certification::Certified
                || release.by_owner == Certification::Certified
                    && (owner == key.tenant || self.state.uncertified(&at).is_none());
            let text = if is_failure && is_certified && release.failed_later.insert(name.clone()) {
                format!("flagged: {name} failed after the certification")
            } else if !is_failure && release.failed_later.remove(&name) {
                format!("no longer flagged by {name}")
            } else {
                continue;
            };
            self.note(&at, release, Caller::System, text);
            self.review_deployments(&at.tenant, Some(&at.product));
        }
    }

    /// Adds a subscriber's news to the owner's history.
    pub(super) fn tell_owner(&mut self, key: &ReleaseKey, text: String) {
        let owner =
            self.state.owner_of(&key.tenant, &key.product).filter(|owner| *owner != key.tenant);
        if let Some(owner) = owner
            && let Some(release) = self.state.same_release(key, &owner).cloned()
        {
            self.note(&key.within(&owner), release, Caller::System, text);
        }
    }

    /// [`Decision::deliver`] for all versions of a product.
    pub(super) fn deliver_all(&mut self, owner: &Name, product: &Name) {
        let keys: Vec<_> =
            self.state.releases_of(owner, Some(product)).map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.deliver(key));
    }

    /// Gives the owner's release to each subscriber whose stage is open, and to all after the last stage.
    pub(super) fn deliver(&mut self, key: &ReleaseKey) {
        let mut due = self.state.subscribers(&key.tenant, &key.product);
        due.retain(|tenant| !self.state.releases.contains(&key.within(tenant)));
        let due = self.state.due_among(key, due);
        let Some(release) = self.state.releases.get(key).filter(|_| !due.is_empty()) else {
            return;
        };
        let mut copy = Release {
            by_tenant: Certification::Open,
            statement: String::new(),
            timeline: Vec::new(),
            ..release.clone()
        };
        // A subscriber learns of no other.
        copy.failed_later.retain(|name| name.split('/').next() == Some(key.tenant.as_str()));
        for tenant in due {
            if self.copy_release(key, &tenant).is_some() {
                self.note(
                    &key.within(&tenant),
                    copy.clone(),
                    Caller::System,
                    format!("received from {}", key.tenant),
                );
                self.review_deployments(&tenant, Some(&key.product));
            }
        }
    }

    /// Copies a release's package. `None` if the tenant has other content under that version, or is being deleted.
    fn copy_release(&mut self, key: &ReleaseKey, tenant: &Name) -> Option<()> {
        let package = self.state.packages.get(&key.package())?.clone();
        if let Some(own) = self.state.packages.get(&key.within(tenant).package()) {
            return own.has_content_of(&package).then_some(());
        }
        let (labels, annotations) = Default::default();
        let draft = Draft { name: key.product.clone(), labels, annotations, if_revision: None };
        self.copy_package(&key.tenant, &package, tenant, &draft).ok()
    }

    /// Follows the deletion of a package. Only that of a retired release may go; the files of its runs go with it.
    pub(super) fn package_deleted(&mut self, key: &ReleaseKey) -> Result<(), Rejection> {
        if self.state.releases.get(key).is_some_and(|release| !release.retired) {
            return Err(in_use("the package", &format!("release {key}, which is not retired"))
                .at("package"));
        }
        let runs: Vec<_> = self
            .state
            .runs_of(key)
            .map(|(key, run)| (key.clone(), Box::new(run.clone())))
            .collect();
        for (key, mut run) in runs {
            run.files.clear();
            run.tests.iter_mut().for_each(|tests| tests.list = None);
            self.emit(Event::RunStored { key, run });
        }
        // The package may have had the place of the owner's.
        if let Some(owner) = self.state.owner_of(&key.tenant, &key.product) {
            self.deliver(&key.within(&owner));
        }
        Ok(())
    }
}

fn check_reason(reason: &str) -> Result<(), Rejection> {
    if reason.trim().is_empty() {
        Err(Code::Comment.reject("the reason is missing").at("reason"))
    } else {
        check_comment(reason, "reason")
    }
}

/// Other tenants read comments on their terminals.
pub(super) fn check_comment(text: &str, field: &str) -> Result<(), Rejection> {
    if text.len() > COMMENT_MAX_BYTES || text.contains(char::is_control) {
        Err(Code::Comment
            .reject(format!("{field} is too long, or has control characters"))
            .at(field))
    } else {
        Ok(())
    }
}
