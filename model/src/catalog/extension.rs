//! Extensions: the packages of one tenant that all others get.

use crate::{Name, Package, ReleaseKey, State, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Key and value of the label that makes a package an extension.
pub const EXTENSION_LABEL: (&str, &str) = ("kind", "extension");

/// A command about extensions or content. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CatalogCommand {
    /// Name the tenant whose extensions new tenants get, or none.
    SetSource(Option<Name>),
    /// Copy the extensions that this tenant lacks.
    Sync(Name),
    /// Remove content of a repository and name other content, unless a tag has changed.
    #[serde(serialize_with = "crate::common::added::added_value::<12, _, _>")]
    ReplaceContent(Box<crate::ContentReplacement>),
    /// Note which generated versions of a tenant are unused, and remove those that have been so since this time.
    Expire(
        #[serde(serialize_with = "crate::common::added::added_value::<17, _, _>")] Name,
        crate::Timestamp,
    ),
    /// Remove package versions, tags and images.
    #[serde(serialize_with = "crate::common::added::added_value::<17, _, _>")]
    Prune(Box<crate::Prune>),
}

impl Package {
    /// Whether it has the label of extensions.
    pub fn is_extension(&self) -> bool {
        self.meta.labels.get(EXTENSION_LABEL.0).is_some_and(|value| value == EXTENSION_LABEL.1)
    }

    /// Whether another package has the same applications and profiles.
    pub fn has_content_of(&self, other: &Self) -> bool {
        self.applications == other.applications && self.catalog == other.catalog
    }
}

impl State {
    /// A package version.
    pub fn package(&self, tenant: &Name, name: &Name, version: &str) -> Option<&Package> {
        self.packages.get(&(tenant.clone(), name.clone(), version.to_owned()))
    }

    /// The package versions of a tenant, in order of their names.
    pub fn packages_of(&self, tenant: &Name) -> impl Iterator<Item = &Package> {
        let all = self.packages.range((tenant.clone(), Name::first(), Version::new())..);
        all.take_while(move |((of, ..), _)| of == tenant).map(|(_, row)| row)
    }

    /// These packages and the stored ones that they require, in order of their names.
    pub fn with_required<'a>(
        &'a self,
        tenant: &Name,
        mut open: Vec<&'a Package>,
    ) -> Vec<&'a Package> {
        let mut found = BTreeMap::new();
        while let Some(package) = open.pop() {
            if found.insert((&package.meta.name, &package.version), package).is_none() {
                let required = package.catalog.requirements();
                open.extend(required.filter_map(|requirement| {
                    self.package(tenant, &requirement.package, &requirement.version)
                }));
            }
        }
        found.into_values().collect()
    }

    /// The packages that a new tenant gets. A copy has no release and passes no gate, so it has to be certified if it
    /// needs that, and another vendor's products are left out.
    pub fn extensions(&self) -> Vec<&Package> {
        let Some(source) = &*self.globals.extension_source else { return Vec::new() };
        let is_offered = |package: &&Package| {
            let key = ReleaseKey::new(source, &package.meta.name, &package.version);
            self.uncertified(&key).is_none()
                && self.releases.get(&key).is_none_or(|release| release.owner == *source)
        };
        let labelled = self.packages_of(source).filter(|package| package.is_extension());
        let all = self.with_required(source, labelled.filter(is_offered).collect());
        all.into_iter().filter(is_offered).collect()
    }
}
