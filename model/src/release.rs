//! Releases: submitted versions of products, on their way to production.
//!
//! Each tenant has its own row of a release, with its own runs and statement. A subscriber gets that row together
//! with copies of the package and its images. So deployments, agents and watches never read another tenant's rows.
//!
//! Reading order: `run`, `command`, `stages` (validators and their gates), `gate` (production), `history`, `revoked`.

mod command;
mod gate;
mod history;
mod revoked;
mod run;
pub(crate) mod signatures;
mod stages;

pub use command::{ReleaseCommand, RunReport};
pub(crate) use gate::CERTIFIED;
pub use history::ProductHistory;
pub use run::{Run, RunFile, RunKey, RunPhase, RunStep, TestCounts, TestResults};
pub use signatures::{SignatureRule, UNSIGNED_DETAIL, UnsignedImage};
pub use stages::{StageProgress, Validation};

use crate::{
    Added, Caller, Digest, Meta, Name, ObjectKind, ObjectSpec, Product, Revision, State, Timestamp,
    Validator, Version,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// A version of a product in one tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReleaseKey {
    /// The owner or a subscriber.
    pub tenant: Name,
    /// The product.
    pub product: Name,
    /// The version.
    pub version: Version,
}

impl ReleaseKey {
    /// The key of this version.
    pub fn new(tenant: &Name, product: &Name, version: &str) -> Self {
        Self { tenant: tenant.clone(), product: product.clone(), version: version.to_owned() }
    }

    /// The same version in another tenant.
    #[must_use]
    pub fn within(&self, tenant: &Name) -> Self {
        Self::new(tenant, &self.product, &self.version)
    }

    /// The key of its package.
    pub fn package(&self) -> (Name, Name, Version) {
        (self.tenant.clone(), self.product.clone(), self.version.clone())
    }

    /// Its resource name.
    pub fn resource(&self) -> String {
        format!("tenants/{}/products/{}/versions/{}", self.tenant, self.product, self.version)
    }
}

impl fmt::Display for ReleaseKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.product, self.version)
    }
}

/// A submitted version. Its package cannot be changed, nor deleted before the version is retired.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Release {
    /// The tenant of the product.
    pub owner: Name,
    /// Revision of the submission, the same in all tenants. It orders the versions.
    pub submitted: Revision,
    /// Revision of the last change of this row.
    pub revision: Revision,
    /// The images of its package.
    pub images: BTreeSet<Digest>,
    /// Versions that may be updated to this one; empty: all.
    pub from_versions: Vec<Version>,
    /// Whether the owner has retired it.
    pub retired: bool,
    /// The owner's decision.
    pub by_owner: Certification,
    /// This tenant's decision.
    pub by_tenant: Certification,
    /// The signed statement of this tenant's decision, a DSSE envelope; empty without one.
    pub statement: String,
    /// Its history, oldest first.
    pub timeline: Vec<ReleaseNote>,
    /// Revision of its last certification, by the owner or by this tenant.
    pub certified_at: Added<1016, Revision>,
    /// Validators whose verdict is a failure after a certification, as `TENANT/NAME`.
    pub failed_later: Added<1021, BTreeSet<String>>,
}

impl Release {
    /// The entries of its history about certifications by override: those of this tenant, and of the owner.
    pub fn overrides<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a ReleaseNote)> {
        self.timeline.iter().filter_map(move |note| {
            match note
                .kind
                .0
                .unwrap_or_else(|| crate::replay::legacy_text::note_kind(note, &self.owner))
            {
                NoteKind::Override => Some((tenant, note)),
                NoteKind::OwnerOverride => Some((&self.owner, note)),
                NoteKind::Other => None,
            }
        })
    }

    /// Names the failures after its certification, as the end of a sentence about it.
    pub fn late_failure(&self) -> Option<String> {
        let (first, more) = (self.failed_later.first()?, self.failed_later.len() - 1);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        Some(format!("failed at {first}{more} after its certification"))
    }
}

/// A release manager's decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Certification {
    /// There is none yet.
    #[default]
    Open,
    /// The version may go to production.
    Certified,
    /// It may not.
    Revoked,
}

/// An entry in the history of a release.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReleaseNote {
    /// Its time.
    pub at: Timestamp,
    /// The caller; `System` for a verdict, and for an act of another tenant.
    pub by: Caller,
    /// One line for a person.
    pub text: String,
    /// Its kind; `None` below feature level 16.
    pub kind: Added<1692, Option<NoteKind>>,
}

/// The meaning of a [`ReleaseNote`] for signed statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoteKind {
    /// Statements leave it out.
    Other,
    /// This tenant certified the version by override.
    Override,
    /// The owner, which is another tenant, did so.
    OwnerOverride,
}

/// The operator as which a validator calls. The uid keeps equal names of different tenants apart.
pub(crate) fn operator_of(validator: &Meta) -> Option<Name> {
    Name::new(&format!("{:.30}-v{}", validator.name.as_str(), validator.uid)).ok()
}

impl State {
    /// The fields of a resource of a simple kind.
    pub fn object(&self, tenant: &Name, kind: ObjectKind, name: &Name) -> Option<&ObjectSpec> {
        self.objects.get(&(tenant.clone(), kind, name.clone())).map(|row| &row.spec)
    }

    /// A tenant's own product.
    pub fn product(&self, tenant: &Name, name: &Name) -> Option<&Product> {
        match self.object(tenant, ObjectKind::Product, name)? {
            ObjectSpec::Product(product) => Some(product),
            _ => None,
        }
    }

    /// The owner of a product that a tenant has: itself, or one that offers the product which it subscribes to.
    pub fn owner_of(&self, tenant: &Name, product: &Name) -> Option<Name> {
        match self.object(tenant, ObjectKind::Subscription, product) {
            Some(ObjectSpec::Subscription(subscription)) => self
                .product(&subscription.owner, product)?
                .subscribers
                .contains(tenant)
                .then(|| subscription.owner.clone()),
            _ => self.product(tenant, product).map(|_| tenant.clone()),
        }
    }

    /// The tenants that subscribe to a product.
    pub fn subscribers(&self, owner: &Name, product: &Name) -> Vec<Name> {
        let offered =
            self.product(owner, product).into_iter().flat_map(|product| &product.subscribers);
        offered
            .filter(|subscriber| {
                *subscriber != owner && self.owner_of(subscriber, product).as_ref() == Some(owner)
            })
            .cloned()
            .collect()
    }

    /// The validators of a tenant.
    pub(crate) fn validators(&self, tenant: &Name) -> impl Iterator<Item = (&Meta, &Validator)> {
        let rows = self.objects.range((tenant.clone(), ObjectKind::Validator, Name::first())..);
        rows.map_while(move |((of, ..), row)| match &row.spec {
            ObjectSpec::Validator(validator) if of == tenant => Some((&row.meta, validator)),
            _ => None,
        })
    }

    /// The releases of a tenant, or of one of its products, in key order.
    pub fn releases_of(
        &self,
        tenant: &Name,
        product: Option<&Name>,
    ) -> impl Iterator<Item = (&ReleaseKey, &Release)> + use<'_> {
        let (tenant, product) = (tenant.clone(), product.cloned());
        let first = ReleaseKey::new(&tenant, product.as_ref().unwrap_or(&Name::first()), "");
        self.releases.range(first..).take_while(move |(key, _)| {
            key.tenant == tenant && product.as_ref().is_none_or(|product| *product == key.product)
        })
    }

    /// Another tenant's row of the same submission. Equal names are not enough: tenants choose them freely.
    pub fn same_release(&self, key: &ReleaseKey, tenant: &Name) -> Option<&Release> {
        let own = self.releases.get(key)?;
        let other = self.releases.get(&key.within(tenant));
        other.filter(|other| (&other.owner, other.submitted) == (&own.owner, own.submitted))
    }

    /// Whether `tenant` may read a release's runs and installations: they are its own, or a subscriber's.
    pub fn may_follow(&self, tenant: &Name, key: &ReleaseKey) -> bool {
        let is_owner = || self.owner_of(&key.tenant, &key.product).as_ref() == Some(tenant);
        self.same_release(key, tenant).is_some() && (key.tenant == *tenant || is_owner())
    }
}
