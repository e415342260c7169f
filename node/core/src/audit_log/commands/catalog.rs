//! The records of commands about extensions, prunes and npm packages.

use super::{COPIED, Entry, content};
use model::{CatalogCommand, ContentName, ContentReplacement, ContentValue};

pub(super) fn catalog(command: &CatalogCommand) -> Option<Entry> {
    match command {
        CatalogCommand::SetSource(source) => {
            Some(Entry::new("catalog.set-source", "").with_all("source", source))
        }
        CatalogCommand::Sync(tenant) => {
            Some(Entry::new("catalog.sync", format!("tenants/{tenant}")))
        }
        CatalogCommand::ReplaceContent(replacement) => npm(replacement),
        CatalogCommand::Expire(..) => None,
        CatalogCommand::Prune(prune) => {
            let tenant = &prune.tenant;
            let names = prune.items.iter().map(|item| match item {
                model::Prunable::Version(package, version) => format!("{package}@{version}"),
                model::Prunable::Tag(repository, tag, _) => format!("{repository}:{tag}"),
                model::Prunable::Image(digest) => digest.to_string(),
            });
            Some(Entry::new("image.prune", format!("tenants/{tenant}")).with_all("names", names))
        }
    }
}

fn npm(replacement: &ContentReplacement) -> Option<Entry> {
    fn version(name: &ContentName) -> Option<String> {
        let ContentName::Tag(tag) = name else { return None };
        tag.strip_prefix('v').map(|version| version.replace('_', "+"))
    }
    let ContentReplacement { tenant, repository, remove, items, .. } = replacement;
    let removed: Vec<_> = remove.iter().filter_map(version).collect();
    let added: Vec<_> = items.iter().filter_map(|(name, _)| version(name)).collect();
    let is_copy = items.iter().any(|(_, value)| {
        matches!(value, ContentValue::Manifest(manifest) if manifest.media_type == COPIED)
    });
    let (action, versions) = if !removed.is_empty() {
        ("npm.unpublish", removed)
    } else if is_copy {
        // An install fills the copy in its caller's name.
        return None;
    } else if added.is_empty() {
        ("npm.change", added)
    } else {
        ("npm.publish", added)
    };
    Some(content(action, tenant, repository).with_all("versions", versions))
}
