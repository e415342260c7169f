//! Regions and sites, and the labels that hosts and clusters inherit from them.

use super::{WindowScope, invalid};
use crate::{
    Cluster, Host, Labels, Name, Object, ObjectKind, ObjectSpec, PRODUCTION, Rejection, State,
    limits::{ADDRESS_MAX_BYTES, REGION_DEPTH_MAX, TEXT_MAX_BYTES},
    object::references::Reference,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Region {
    /// The region that contains it.
    pub parent: Option<Name>,
}

/// A site. A host may also name a site that has no resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// Its region.
    pub region: Option<Name>,
    /// Its postal address.
    pub address: String,
    /// Latitude and longitude in ten-millionths of a degree.
    pub coordinates: Option<(i32, i32)>,
    /// Its time zone, such as `Europe/Berlin`; empty: UTC.
    pub time_zone: String,
    /// The proxies of its jobs.
    pub proxy: Proxy,
    /// The rate at which its hosts together may download, as it was written; empty: any.
    pub download_rate: crate::Added<1655, String>,
}

/// The proxy settings of a site. Empty fields set nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxy {
    /// `HTTP_PROXY`.
    pub http: String,
    /// `HTTPS_PROXY`.
    pub https: String,
    /// `NO_PROXY`.
    pub no_proxy: String,
}

/// A label of a region or site, on a host or cluster below it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InheritedLabel {
    /// Its value.
    pub value: String,
    /// Its origin, such as `region/north`.
    pub from: String,
}

/// Inherited labels by key.
pub type InheritedLabels = BTreeMap<String, InheritedLabel>;

impl Region {
    /// Its only field is checked against the other regions.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        Ok(())
    }
}

impl Site {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        if self.address.len() > TEXT_MAX_BYTES || self.time_zone.len() > ADDRESS_MAX_BYTES {
            return invalid("address", "address has more than 1,024 bytes");
        }
        if !self.download_rate.is_empty()
            && let Err(rule) = super::download_rate::parse(&self.download_rate)
        {
            return invalid("downloadRate", rule);
        }
        for (field, url) in [("httpProxy", &self.proxy.http), ("httpsProxy", &self.proxy.https)] {
            let is_url = url.contains("://")
                && url.len() <= ADDRESS_MAX_BYTES
                && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'@');
            if !url.is_empty() && !is_url {
                return invalid(
                    field,
                    "a proxy is like http://proxy.example.com:3128; one with a password belongs into a secret of the deployment",
                );
            }
        }
        if self.proxy.no_proxy.len() > 4 * TEXT_MAX_BYTES
            || self.proxy.no_proxy.contains(char::is_control)
        {
            return invalid("noProxy", "noProxy is not one line of up to 4,096 bytes");
        }
        Ok(())
    }
}

impl Proxy {
    /// The variables of jobs, in both spellings that programs read.
    pub(crate) fn variables(&self, uses_names: bool) -> Vec<(String, String)> {
        if self.http.is_empty() && self.https.is_empty() {
            return Vec::new();
        }
        // Health probes of images call the job itself.
        let mut direct =
            format!("localhost,127.0.0.1,::1,{}", self.no_proxy).trim_end_matches(',').to_owned();
        if uses_names {
            direct.push_str(",.internal");
        }
        let all = [("HTTP_PROXY", &self.http), ("HTTPS_PROXY", &self.https), ("NO_PROXY", &direct)];
        let set = all.into_iter().filter(|(_, value)| !value.is_empty());
        set.flat_map(|(name, value)| {
            [name.to_owned(), name.to_ascii_lowercase()].map(|name| (name, value.clone()))
        })
        .collect()
    }
}

/// Own labels over inherited ones.
fn merged(own: &Labels, inherited: &InheritedLabels) -> Labels {
    let inherited = inherited.iter().map(|(key, label)| (key.clone(), label.value.clone()));
    inherited.chain(own.clone()).collect()
}

impl Host {
    /// The value of an own or inherited label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.meta
            .labels
            .get(key)
            .or_else(|| Some(&self.inherited.get(key)?.value))
            .map(String::as_str)
    }

    /// Own and inherited labels.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let inherited =
            self.inherited.iter().filter(|(key, _)| !self.meta.labels.contains_key(*key));
        let inherited = inherited.map(|(key, label)| (key, &label.value));
        self.meta.labels.iter().chain(inherited).map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub(crate) fn merged_labels(&self) -> Labels {
        merged(&self.meta.labels, &self.inherited)
    }
}

impl Cluster {
    pub(crate) fn merged_labels(&self) -> Labels {
        merged(&self.meta.labels, &self.inherited)
    }
}

impl State {
    fn place(&self, tenant: &Name, kind: ObjectKind, name: &Name) -> Option<&Object> {
        self.objects.get(&(tenant.clone(), kind, name.clone()))
    }

    /// A site that has a resource.
    pub fn site(&self, tenant: &Name, name: &Name) -> Option<&Site> {
        match self.object(tenant, ObjectKind::Site, name)? {
            ObjectSpec::Site(site) => Some(site),
            _ => None,
        }
    }

    /// A site or region and the regions above it, nearest first. One more than may be, so that a cycle ends.
    pub fn ancestry<'a>(
        &'a self,
        tenant: &'a Name,
        kind: ObjectKind,
        name: &Name,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        let above = move |row: &&Object| self.place(tenant, ObjectKind::Region, row.region()?);
        std::iter::successors(self.place(tenant, kind, name), above).take(REGION_DEPTH_MAX + 1)
    }

    /// The hosts that name a site.
    pub fn hosts_at<'a>(
        &'a self,
        tenant: &'a Name,
        site: &'a Name,
    ) -> impl Iterator<Item = &'a Name> {
        let all = self.index.hosts.by_site.range((tenant.clone(), site.clone(), Name::first())..);
        all.take_while(move |(of, at, _)| of == tenant && at == site).map(|(.., host)| host)
    }

    /// The sites and regions inside a region, at any depth that is allowed. So a cycle ends too.
    pub(crate) fn places_below(&self, tenant: &Name, region: &Name) -> Vec<&Object> {
        let (mut all, mut regions) = (Vec::new(), vec![region.clone()]);
        for _ in 0..REGION_DEPTH_MAX {
            for outer in std::mem::take(&mut regions) {
                let named = self.referrers(tenant, Reference::Place(WindowScope::Region(outer)));
                for row in named.filter(|row| row.region().is_some()) {
                    if row.spec.kind() == ObjectKind::Region {
                        regions.push(row.meta.name.clone());
                    }
                    all.push(row);
                }
            }
        }
        all
    }

    /// The hosts that inherit from a site or region.
    pub fn hosts_below<'a>(
        &'a self,
        tenant: &'a Name,
        kind: ObjectKind,
        name: &'a Name,
    ) -> impl Iterator<Item = &'a Name> {
        let mut sites: Vec<&Name> = match kind {
            ObjectKind::Site => vec![name],
            _ => {
                let all = self.places_below(tenant, name).into_iter();
                let sites = all.filter(|row| row.spec.kind() == ObjectKind::Site);
                sites.map(|site| &site.meta.name).collect()
            }
        };
        sites.sort_unstable();
        sites.into_iter().flat_map(move |site| self.hosts_at(tenant, site))
    }

    /// The labels that a site or region hands down, its own included.
    pub fn labels_below(&self, tenant: &Name, kind: ObjectKind, name: &Name) -> InheritedLabels {
        let mut labels = InheritedLabels::new();
        for row in self.ancestry(tenant, kind, name) {
            for (key, value) in &row.meta.labels {
                let from = format!("{}/{}", row.spec.kind().word(), row.meta.name);
                labels.entry(key.clone()).or_insert(InheritedLabel { value: value.clone(), from });
            }
        }
        labels
    }

    /// The labels on which the sites of a cluster agree. One site in production makes it production.
    pub(crate) fn labels_of_sites(&self, tenant: &Name, cluster: &Cluster) -> InheritedLabels {
        let sites =
            cluster.spec.members.iter().filter_map(|host| self.host(tenant, host)?.site.as_ref());
        let sites: BTreeSet<&Name> =
            sites.filter(|site| self.site(tenant, site).is_some()).collect();
        let all: Vec<_> = sites
            .into_iter()
            .map(|site| self.labels_below(tenant, ObjectKind::Site, site))
            .collect();
        let mut agreed = all.first().cloned().unwrap_or_default();
        agreed.retain(|key, label| {
            all.iter().all(|other| other.get(key).is_some_and(|other| other.value == label.value))
        });
        let production = all
            .iter()
            .filter_map(|labels| labels.get_key_value("environment"))
            .find(|(_, label)| label.value == PRODUCTION);
        agreed.extend(production.map(|(key, label)| (key.clone(), label.clone())));
        agreed
    }
}

impl Object {
    /// The region that a site or region lies in.
    pub fn region(&self) -> Option<&Name> {
        match &self.spec {
            ObjectSpec::Region(region) => region.parent.as_ref(),
            ObjectSpec::Site(site) => site.region.as_ref(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_site_bypass_its_proxy_after_an_update() {
        let (http, no_proxy) = ("http://proxy.test:3128".to_owned(), ".shop.test".to_owned());
        let proxy = Proxy { http, https: String::new(), no_proxy };
        for (uses_names, end) in [(false, ""), (true, ",.internal")] {
            let direct = format!("localhost,127.0.0.1,::1,.shop.test{end}");
            for name in ["NO_PROXY", "no_proxy"] {
                assert!(proxy.variables(uses_names).contains(&(name.to_owned(), direct.clone())));
            }
        }
    }
}
