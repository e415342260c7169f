//! Manual changes of the resources that a source manages.

use crate::{
    Application, CatalogEntry, ClusterSpec, DeploymentSpec, Labels, Meta, Name, ObjectSpec, Row,
    Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

/// The manual changes of a resource since its source applied it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ManualChange {
    /// The caller of the last one, such as `operator:ann`.
    pub by: String,
    /// Its time.
    pub at: Timestamp,
    /// The labels and the spec before the first one. `None` if the resource was gone by then, or if the source keeps
    /// [`DRIFT_MAX_BYTES`](crate::limits::DRIFT_MAX_BYTES) already.
    pub applied: Option<Arc<AppliedFields>>,
}

/// The fields of a resource whose change is drift.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppliedFields {
    /// Labels.
    pub labels: Labels,
    /// Spec.
    pub spec: AppliedSpec,
}

/// The spec of a resource of any kind. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AppliedSpec {
    /// The site and the zone of a host.
    Host(Option<Name>, Option<Name>),
    /// That of a cluster.
    Cluster(ClusterSpec),
    /// The content of a package version, which changes only if it is deleted and stored again.
    Package(Vec<Application>, Box<CatalogEntry>),
    /// That of a deployment, without its counts of restarts.
    Deployment(Box<DeploymentSpec>),
    /// That of a simple kind.
    Object(Box<ObjectSpec>),
}

/// The envelope of a resource that a source can manage.
pub(crate) fn meta_of(row: &Row) -> Option<&Meta> {
    match row {
        Row::Host(row) => Some(&row.meta),
        Row::Cluster(row) => Some(&row.meta),
        Row::Package(row) => Some(&row.meta),
        Row::Deployment(row) => Some(&row.meta),
        Row::Object(row) => Some(&row.meta),
        _ => None,
    }
}

impl AppliedFields {
    /// The fields of a resource; `None` once its deletion is requested. Secrets have no drift, so that no value is kept here.
    pub(crate) fn of(row: &Row) -> Option<Self> {
        let meta = meta_of(row).filter(|meta| meta.deletion.is_none())?;
        let spec = match row {
            Row::Host(row) => AppliedSpec::Host(row.site.clone(), row.zone.clone()),
            Row::Cluster(row) => AppliedSpec::Cluster(row.spec.clone()),
            Row::Package(row) => {
                AppliedSpec::Package(row.applications.clone(), row.catalog.0.clone())
            }
            Row::Deployment(row) => AppliedSpec::Deployment(Box::new(DeploymentSpec {
                restarts: Default::default(),
                restarts_of: Default::default(),
                ..row.spec.clone()
            })),
            Row::Object(row)
                if !row.control.dropping && !matches!(row.spec, ObjectSpec::Secret(_)) =>
            {
                AppliedSpec::Object(Box::new(row.spec.clone()))
            }
            _ => return None,
        };
        Some(Self { labels: meta.labels.clone(), spec })
    }

    /// Roughly its stored bytes; the same number on every machine.
    pub(crate) fn size(&self) -> u64 {
        let mut count = ByteCount(0);
        self.hash(&mut count);
        count.finish()
    }
}

struct ByteCount(u64);

impl Hasher for ByteCount {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len() as u64;
    }

    fn write_usize(&mut self, _: usize) {
        self.0 += 8;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl ManualChange {
    /// The present row with the labels and the spec from Git, as far as they were kept.
    pub fn row_as_applied(&self, present: &Row) -> Row {
        let mut row = present.clone();
        let Some(applied) = &self.applied else { return row };
        let AppliedFields { labels, spec } = AppliedFields::clone(applied);
        match (&mut row, spec) {
            (Row::Host(own), AppliedSpec::Host(site, zone)) => {
                let own = Arc::make_mut(own);
                (own.meta.labels, own.site, own.zone) = (labels, site, zone);
            }
            (Row::Cluster(own), AppliedSpec::Cluster(spec)) => {
                let own = Arc::make_mut(own);
                (own.meta.labels, own.spec) = (labels, spec);
            }
            (Row::Package(own), AppliedSpec::Package(applications, catalog)) => {
                let own = Arc::make_mut(own);
                (own.meta.labels, own.applications, own.catalog.0) =
                    (labels, applications, catalog);
            }
            (Row::Deployment(own), AppliedSpec::Deployment(spec)) => {
                let own = Arc::make_mut(own);
                let (restarts, restarts_of) = (own.spec.restarts, own.spec.restarts_of.clone());
                own.spec = DeploymentSpec { restarts, restarts_of, ..*spec };
                own.meta.labels = labels;
            }
            (Row::Object(own), AppliedSpec::Object(spec)) => {
                let own = Arc::make_mut(own);
                (own.meta.labels, own.spec) = (labels, *spec);
            }
            _ => {}
        }
        row
    }
}
