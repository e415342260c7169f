//! Decides which changes a watch sends.

use super::{EVERYTHING, ONE_TENANT};
use api::{
    access::AccessRule, limits::WATCH_RESOURCES_MAX, reason::bad_field, selector::Selector, v1,
};
use model::{Key, Labels, Name, PlantedBug, Rejection, Row, RowChange, State};
use node_core::journal::tenant_of;
use node_fleet::events::{forwarded_job, source_of};
use std::collections::BTreeSet;

/// The filter of a watch.
pub(in crate::service) struct Filter {
    tenant: Option<Name>,
    kinds: BTreeSet<i32>,
    resources: BTreeSet<Key>,
    deployment: Option<Name>,
    cluster: Option<Name>,
    host: Option<Name>,
    selector: Selector,
    /// Deployments that match `selector`, by tenant and name: their jobs pass.
    selected: BTreeSet<(Name, Name)>,
    /// Deployments that matched until the last revision.
    deselected: Vec<(Name, Name)>,
}

impl Filter {
    pub(in crate::service) fn read(asked: &v1::WatchRequest) -> Result<Self, Rejection> {
        let tenant = match asked.tenant.as_str() {
            "" => None,
            text => Some(Name::new(text).map_err(|bad| {
                bad_field("tenant", bad, "name a tenant, or leave it empty for everything")
            })?),
        };
        for kind in &asked.kinds {
            if matches!(v1::Kind::try_from(*kind), Ok(v1::Kind::Unspecified) | Err(_)) {
                let message = "kinds contains a kind that this version does not support";
                return Err(bad_field("kinds", message, "leave kinds empty for all"));
            }
        }
        if asked.resources.len() > WATCH_RESOURCES_MAX {
            let message = format!("a watch may name at most {WATCH_RESOURCES_MAX} resources");
            return Err(bad_field("resources", message, "watch a kind instead"));
        }
        let key =
            |(at, text): (usize, &String)| api::resource::parse(&format!("resources[{at}]"), text);
        let resources = asked.resources.iter().enumerate().map(key).collect::<Result<_, _>>()?;
        Ok(Self {
            tenant,
            kinds: asked.kinds.iter().copied().collect(),
            resources,
            deployment: name("deployment", asked.deployment.as_deref())?,
            cluster: name("cluster", asked.cluster.as_deref())?,
            host: name("host", asked.host.as_deref())?,
            selector: Selector::parse(&asked.selector)?,
            selected: BTreeSet::new(),
            deselected: Vec::new(),
        })
    }

    pub(super) fn requirement(&self) -> (&'static AccessRule, Option<&Name>) {
        match &self.tenant {
            None => (&EVERYTHING, None),
            Some(tenant) => (&ONE_TENANT, Some(tenant)),
        }
    }

    /// Notes which deployments have the labels when the watch begins.
    pub(in crate::service) fn select_existing(&mut self, state: &State) {
        if !self.selector.is_everything() {
            let rows = state.deployments.iter();
            let rows = rows.filter(|(_, row)| self.selector.matches(&row.meta.labels));
            self.selected = rows.map(|(at, _)| at.clone()).collect();
        }
    }

    /// Notes which deployments have the labels, before the changes of a revision are filtered. A deployment
    /// without them, such as a deleted one, still counts in the revision of that change.
    pub(in crate::service) fn select(&mut self, changes: &[RowChange]) {
        self.select_towards(changes, |change| &change.after);
    }

    /// The same for a reader that goes on to the `next` side of each change.
    pub(in crate::service) fn select_towards(
        &mut self,
        changes: &[RowChange],
        next: fn(&RowChange) -> &Option<Row>,
    ) {
        if self.selector.is_everything() {
            return;
        }
        for at in std::mem::take(&mut self.deselected) {
            self.selected.remove(&at);
        }
        for change in changes {
            let Key::Deployment(tenant, name) = &change.key else { continue };
            let at = (tenant.clone(), name.clone());
            if self.has_labels(&change.before) || self.has_labels(&change.after) {
                self.selected.insert(at.clone());
            }
            if !self.has_labels(next(change)) {
                self.deselected.push(at);
            }
        }
    }

    /// Whether a change passes.
    pub(in crate::service) fn passes_change(&self, change: &RowChange, sees_grants: bool) -> bool {
        self.passes_as(&change.key, change, sees_grants)
    }

    /// Whether the event of a change passes. A forward to a job changes only its host, but concerns the job too.
    pub(in crate::service) fn passes_event(&self, change: &RowChange) -> bool {
        self.passes_change(change, false)
            || forwarded_job(change)
                .is_some_and(|job| self.passes_as(&Key::Job(job.clone()), change, false))
            || source_of(&change.key).is_some_and(|source| self.passes_as(&source, change, false))
            || matches!(&change.key, Key::Volume(key) if {
                let (tenant, deployment) = (key.tenant.clone(), key.deployment.clone());
                self.passes_as(&Key::DeploymentCluster(tenant, deployment, key.cluster.clone()), change, false)
            })
    }

    fn passes_as(&self, key: &Key, change: &RowChange, sees_grants: bool) -> bool {
        let (deployment, cluster) = match key {
            Key::Deployment(_, name) => (Some(name), None),
            Key::DeploymentCluster(_, name, cluster) => (Some(name), Some(cluster)),
            Key::Job(key) => (Some(&key.deployment), Some(&key.cluster)),
            Key::Cluster(_, cluster) => (None, Some(cluster)),
            _ => (None, None),
        };
        let is = |wanted: &Option<Name>, name: Option<&Name>| {
            wanted.as_ref().is_none_or(|wanted| Some(wanted) == name)
        };
        self.passes(key, sees_grants)
            && is(&self.deployment, deployment)
            && is(&self.cluster, cluster)
            && self.host.as_ref().is_none_or(|host| is_on_host(change, host))
            && self.is_selected(key, change)
    }

    fn is_selected(&self, key: &Key, change: &RowChange) -> bool {
        self.selector.is_everything()
            || match key {
                Key::Job(key) => {
                    self.selected.contains(&(key.tenant.clone(), key.deployment.clone()))
                }
                Key::DeploymentCluster(tenant, name, _) => {
                    self.selected.contains(&(tenant.clone(), name.clone()))
                }
                _ => self.has_labels(&change.before) || self.has_labels(&change.after),
            }
    }

    fn has_labels(&self, row: &Option<Row>) -> bool {
        match row {
            Some(Row::Host(row)) => self.selector.matches_by(|key| row.label(key)),
            Some(Row::Cluster(row)) => self.selector.matches_by(|key| row.label(key)),
            _ => row.as_ref().and_then(labels).is_some_and(|labels| self.selector.matches(labels)),
        }
    }

    /// Whether the watch may show a row, and names its kind and resource.
    pub(super) fn passes(&self, key: &Key, sees_grants: bool) -> bool {
        let visible = match (&self.tenant, tenant_of(key)) {
            (Some(tenant), Some(of)) => of == tenant || PlantedBug::ShowOtherTenants.is_planted(),
            (Some(_), None) => false,
            (None, Some(_)) => true,
            (None, None) => sees_grants || matches!(key, Key::Node(_)),
        };
        visible
            && (self.kinds.is_empty() || self.kinds.contains(&api::resource::kind(key).into()))
            && (self.resources.is_empty() || self.resources.contains(key))
    }
}

fn name(field: &str, text: Option<&str>) -> Result<Option<Name>, Rejection> {
    let name = text.map(Name::new).transpose();
    name.map_err(|bad| bad_field(field, bad, format!("give the name of a {field}")))
}

/// Whether a change is about a host, or about a job with a copy on it before or after.
fn is_on_host(change: &RowChange, host: &Name) -> bool {
    let has_copy = |row: &Row| match row {
        Row::Job(job) => job.placements.iter().any(|placement| placement.host == *host),
        _ => false,
    };
    matches!(&change.key, Key::Host(_, name) | Key::Volume(model::VolumeKey { host: name, .. }) if name == host)
        || [&change.before, &change.after].into_iter().flatten().any(has_copy)
}

fn labels(row: &Row) -> Option<&Labels> {
    let meta = match row {
        Row::Tenant(row) => &row.meta,
        Row::Host(row) => &row.meta,
        Row::Image(row) => &row.meta,
        Row::Package(row) => &row.meta,
        Row::Deployment(row) => &row.meta,
        Row::Binding(row) => &row.meta,
        Row::Token(row) => &row.meta,
        Row::Provider(row) => &row.meta,
        Row::Node(row) => &row.meta,
        Row::Object(row) => &row.meta,
        _ => return None,
    };
    Some(&meta.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node::TestNode;
    use consensus::Ledger;
    use model::{Command, JobKey, Slot};
    use node_core::testing::{
        cluster, deployment, digest, host, image, name, package, spec, tenant,
    };

    fn job(deployment: &str) -> JobKey {
        JobKey {
            tenant: name("acme"),
            deployment: name(deployment),
            cluster: name("north"),
            application: name("web"),
            slot: Slot::Partition(0),
        }
    }

    /// The changed resources that pass a filter.
    fn passing(node: &TestNode, asked: v1::WatchRequest) -> BTreeSet<String> {
        let mut filter = Filter::read(&asked).unwrap();
        let mut events = node.context.ledger.watch(model::Revision(0)).unwrap();
        let mut found = BTreeSet::new();
        while let Some(event) = events.try_next() {
            let changes = event.unwrap().changes.clone();
            filter.select(&changes);
            let changes = changes.iter().filter(|change| filter.passes_change(change, true));
            found.extend(changes.filter_map(|change| api::resource::format(&change.key)));
        }
        found
    }

    #[tokio::test]
    async fn watch_filters_by_deployment_cluster_host_and_labels() {
        let node = TestNode::start().await;
        let basics = [
            tenant("acme"),
            host("acme", "h1"),
            host("acme", "h2"),
            cluster("acme", "north"),
            image("acme", digest(1)),
            package("acme", "shop", digest(1)),
        ];
        for command in basics {
            node.decide(command).await;
        }
        for (deployed, color) in [("mine", "blue"), ("other", "red")] {
            let mut command = deployment("acme", deployed, spec("shop", "north"));
            if let Command::ApplyDeployment { draft, .. } = &mut command {
                draft.labels.insert("color".to_owned(), color.to_owned());
            }
            node.decide(command).await;
            node.decide_as(model::Caller::System, Command::SyncJobs { keys: vec![job(deployed)] })
                .await;
        }
        let (tenant, deployment) = (name("acme"), name("mine"));
        node.decide(Command::DeleteDeployment { tenant, deployment, force: false }).await;
        node.decide_as(model::Caller::System, Command::SyncJobs { keys: vec![job("mine")] }).await;

        let all =
            |names: &[&str]| names.iter().map(|name| format!("tenants/acme/{name}")).collect();
        let mine: BTreeSet<String> =
            all(&["deployments/mine", "deployments/mine/clusters/north", "jobs/mine/north/web/0"]);
        let asked = v1::WatchRequest::default;
        let by_name = v1::WatchRequest { deployment: Some("mine".to_owned()), ..asked() };
        assert_eq!(passing(&node, by_name), mine);
        let by_labels = v1::WatchRequest { selector: "color=blue".to_owned(), ..asked() };
        assert_eq!(passing(&node, by_labels), mine, "its job still passes when it is deleted");
        let by_host = v1::WatchRequest { host: Some("h1".to_owned()), ..asked() };
        assert_eq!(passing(&node, by_host), all(&["hosts/h1"]));
        let by_cluster = v1::WatchRequest { cluster: Some("north".to_owned()), ..asked() };
        assert_eq!(passing(&node, by_cluster).len(), 5, "the cluster, and two of each deployment");
    }
}
