//! Content of repositories.

use super::{Decided, Decision, check, done, package::in_use};
use crate::{
    Blob, ContentName, ContentValue, Event, Name, Rejection, Repository, Timestamp,
    limits::{CONTENT_MAX_BYTES, CONTENT_USES_MAX, MEDIA_TYPE_MAX_BYTES, TAG_MAX_BYTES},
    rejection::Code,
};
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn put_content(
        &mut self,
        tenant: &Name,
        repository: &Repository,
        items: &[(ContentName, ContentValue)],
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        self.check_distributor(tenant, repository)?;
        for (name, value) in items {
            self.check_content(tenant, repository, (name, value))?;
            self.check_distribution_stays((tenant, repository), name, Some(value))?;
            // Also for known content: its time begins again, so that it stays until a manifest names it.
            self.emit(Event::ContentPut {
                tenant: tenant.clone(),
                repository: repository.clone(),
                name: name.clone(),
                value: value.clone(),
            });
        }
        done(resource(tenant, repository), true)
    }

    pub(super) fn replace_content(&mut self, change: &crate::ContentReplacement) -> Decided {
        let crate::ContentReplacement { tenant, repository, unchanged: (tag, seen), remove, items } =
            change;
        if self.state.tagged(tenant, repository, tag).map(|(digest, _)| digest) != seen.as_ref() {
            return Err(Code::Conflict
                .reject(format!("tag {tag} of {repository} has changed"))
                .at("name"));
        }
        self.remove_content(tenant, repository, (remove, None))?;
        self.put_content(tenant, repository, items)
    }

    fn check_content(
        &self,
        tenant: &Name,
        repository: &Repository,
        (name, value): (&ContentName, &ContentValue),
    ) -> Result<(), Rejection> {
        let size = |blob: &Blob| check::range(blob.size_bytes, 0, CONTENT_MAX_BYTES, "size_bytes");
        match (name, value) {
            (ContentName::Blob(_), ContentValue::Blob(blob)) => size(blob),
            (ContentName::Manifest(_), ContentValue::Manifest(manifest)) => {
                size(&manifest.blob)?;
                if manifest.uses.len() > CONTENT_USES_MAX {
                    return Err(check::too_many("uses", manifest.uses.len(), CONTENT_USES_MAX));
                }
                if manifest.media_type.len() > MEDIA_TYPE_MAX_BYTES {
                    let bytes = manifest.media_type.len();
                    return Err(check::too_large("media_type", bytes, MEDIA_TYPE_MAX_BYTES));
                }
                let mut uses = manifest.uses.iter();
                uses.try_for_each(|used| self.need_content(tenant, repository, used))
            }
            (ContentName::Tag(tag), ContentValue::Tag(manifest)) => {
                let first = |c: u8| c.is_ascii_alphanumeric() || c == b'_';
                let inner = |c: u8| first(c) || matches!(c, b'.' | b'-');
                let fits = tag.len() <= TAG_MAX_BYTES && tag.bytes().all(inner);
                if !fits || !tag.bytes().next().is_some_and(first) {
                    return Err(Code::TagSyntax.reject("a tag breaks the rules").at("tag"));
                }
                self.need_content(tenant, repository, &ContentName::Manifest(manifest.clone()))
            }
            _ => Err(Code::TagSyntax.reject("name and content are of different kinds").at("name")),
        }
    }

    fn need_content(
        &self,
        tenant: &Name,
        repository: &Repository,
        name: &ContentName,
    ) -> Result<(), Rejection> {
        if self.state.contents.contains(&(tenant.clone(), repository.clone(), name.clone())) {
            Ok(())
        } else {
            Err(unknown(repository, name))
        }
    }

    /// Removes content. A manifest goes with its tags. With `unused_since`, content stays that was pushed later, or
    /// that something needs.
    pub(super) fn remove_content(
        &mut self,
        tenant: &Name,
        repository: &Repository,
        (names, unused_since): (&[ContentName], Option<Timestamp>),
    ) -> Decided {
        self.need_tenant(tenant)?;
        self.check_distributor(tenant, repository)?;
        let used = match unused_since {
            Some(_) => self.state.used_content(tenant, repository),
            None => BTreeSet::new(),
        };
        let mut changed = false;
        for name in names {
            let at = (tenant.clone(), repository.clone(), name.clone());
            match (self.state.contents.get(&at), unused_since) {
                (None, Some(_)) => continue,
                (None, None) => return Err(unknown(repository, name)),
                (Some(row), Some(limit)) if row.since > limit || used.contains(name) => continue,
                (Some(_), Some(_)) => {}
                (Some(_), None) => {
                    if let Some(user) = self.state.user_of_content(tenant, repository, name) {
                        let user = user.to_string();
                        return Err(in_use(&format!("the {name}"), &user).at("name"));
                    }
                }
            }
            for name in self.state.tags_of(tenant, repository, name).into_iter().chain([at.2]) {
                self.check_distribution_stays((tenant, repository), &name, None)?;
                let (tenant, repository) = (tenant.clone(), repository.clone());
                self.emit(Event::ContentRemoved { tenant, repository, name });
            }
            changed = true;
        }
        done(resource(tenant, repository), changed)
    }
}

fn unknown(repository: &Repository, name: &ContentName) -> Rejection {
    Code::UnknownContent.reject(format!("repository {repository} has no {name}")).at("name")
}

fn resource(tenant: &Name, repository: &Repository) -> String {
    format!("tenants/{tenant}/repositories/{repository}")
}
