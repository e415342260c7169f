//! The packages, images and simple resources that visible rows need. Secrets have no values.

use super::{Narrowing, deployment::cut_targets, shared_meta};
use crate::{
    Key, Name, Object, ObjectKind, ObjectSpec, Row, Silence, State, TaskControl, TaskOwner,
    WindowScope, named_secrets,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The key of a route's secret that holds the public certificate, whose end is a problem.
const CERTIFICATE: &str = "tls.crt";

/// The simple resources that visible rows refer to.
type References = BTreeSet<(ObjectKind, Name)>;

impl Narrowing<'_> {
    pub(super) fn write_shared(self, view: &mut State) {
        let mut wanted = self.catalog(view);
        let mut references = self.references(view);
        // Other kinds refer to secrets, so these come last.
        let others = ObjectKind::ALL.iter().copied().filter(|kind| *kind != ObjectKind::Secret);
        for kind in others.chain([ObjectKind::Secret]) {
            for row in self.whole.objects_of(self.tenant, kind) {
                let Some(row) = self.object(view, row, &references) else { continue };
                let secrets = self.secrets_of(view, &row).into_iter();
                references.extend(secrets.map(|name| (ObjectKind::Secret, name)));
                let key = Key::Object(self.tenant.clone(), kind, row.meta.name.clone());
                wanted.insert(key, Row::Object(Arc::new(row)));
            }
        }
        let images = view.images.iter().map(|((a, b), _)| Key::Image(a.clone(), *b));
        let packages = view.packages.iter();
        let packages = packages.map(|((a, b, c), _)| Key::Package(a.clone(), b.clone(), c.clone()));
        let objects = view.objects.iter();
        let objects = objects.map(|((a, kind, b), _)| Key::Object(a.clone(), *kind, b.clone()));
        let all = images.chain(packages).chain(objects);
        for key in Vec::from_iter(all.filter(|key| !wanted.contains_key(key))) {
            view.put_visible(key, None);
        }
        for (key, row) in wanted {
            if view.row(&key).as_ref() != Some(&row) {
                view.put_visible(key, Some(row));
            }
        }
    }

    /// The packages of all generations of visible deployments, with their images.
    fn catalog(self, view: &State) -> BTreeMap<Key, Row> {
        let (tenant, mut keys) = (self.tenant, BTreeSet::new());
        for row in view.deployments_of(tenant) {
            let earlier = row.revisions.iter().map(|earlier| &earlier.spec);
            for spec in row.specs().map(|(.., spec)| spec).chain(earlier) {
                let Some(package) = self.whole.package_of(tenant, spec) else { continue };
                let images = package.applications.iter().flat_map(|own| own.artifacts.values());
                keys.extend(images.map(|digest| Key::Image(tenant.clone(), *digest)));
                keys.insert(Key::Package(
                    tenant.clone(),
                    spec.package.clone(),
                    spec.version.clone(),
                ));
            }
        }
        keys.into_iter().filter_map(|key| self.whole.row(&key).map(|row| (key, row))).collect()
    }

    /// The places and operations of visible hosts, and the secrets of visible deployments.
    fn references(self, view: &State) -> References {
        let (tenant, mut all) = (self.tenant, References::new());
        for (_, host) in view.hosts.iter() {
            all.extend(host.runs.iter().map(|run| (ObjectKind::Operation, run.operation.clone())));
            if let Some(site) = &host.site {
                let places = self.whole.ancestry(tenant, ObjectKind::Site, site);
                all.extend(places.map(|row| (row.spec.kind(), row.meta.name.clone())));
            }
        }
        for row in view.deployments_of(tenant) {
            let of_sites = row
                .specs()
                .flat_map(|(at, ..)| view.site_secrets_at((tenant, row), at, (None, None)));
            let values = of_sites.map(|(_, value)| value).chain(view.secrets_of(tenant, row));
            all.extend(values.map(|(name, _)| (ObjectKind::Secret, name)));
        }
        all
    }

    /// The secrets whose absence would be a problem of a visible resource.
    fn secrets_of(self, view: &State, row: &Object) -> Vec<Name> {
        match &row.spec {
            ObjectSpec::Route(route) => Vec::from_iter(route.tls_secret.clone()),
            ObjectSpec::Task(task) => {
                named_secrets(task.env.values()).map(|(name, _)| name.clone()).collect()
            }
            ObjectSpec::Database(own) => {
                own.secret(&row.meta.name).into_iter().chain([own.admin.secret.clone()]).collect()
            }
            ObjectSpec::BackupPolicy(policy) => {
                let clusters = view.clusters_of(self.tenant);
                let logins = clusters.filter_map(|cluster| policy.login_of(&cluster.meta.name));
                logins.chain(policy.credentials.clone()).chain([policy.password.clone()]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The visible form of a simple resource.
    fn object(self, view: &State, row: &Object, references: &References) -> Option<Object> {
        if !self.shows_object(view, row, references) {
            return None;
        }
        let (tenant, mut spec, mut previous) =
            (self.tenant, row.spec.clone(), row.previous.clone());
        let has_host = |name: &Name| view.host(tenant, name).is_some();
        let has_cluster = |name: &Name| view.cluster(tenant, name).is_some();
        previous.iter_mut().for_each(|earlier| earlier.value.sealed.clear());
        match &mut spec {
            ObjectSpec::Secret(secret) => {
                let name = Some(&row.meta.name);
                let is_served =
                    self.whole.routes(tenant).any(|(_, own)| own.tls_secret.as_ref() == name);
                for (key, value) in &mut secret.values {
                    if !is_served || key != CERTIFICATE {
                        value.sealed.clear();
                    }
                }
            }
            ObjectSpec::Task(task) => {
                task.hosts.retain(has_host);
                let targets = task.targets.take();
                task.targets = targets.map(|all| cut_targets((view, tenant), &all, has_cluster));
            }
            ObjectSpec::Database(database) => {
                database.targets = cut_targets((view, tenant), &database.targets, has_cluster);
            }
            ObjectSpec::Operation(operation) => {
                operation.hosts.retain(has_host);
                operation.delete_data.retain(|host, _| has_host(host));
            }
            ObjectSpec::BackupPolicy(policy) => {
                policy.deployments.retain(|name, _| view.deployment(tenant, name).is_some());
                policy.checks.retain(|name, _| view.deployment(tenant, name).is_some());
            }
            // `present` lists all cases of an alert, whatever the place of the silence.
            ObjectSpec::Silence(silence) if !silence.cases.is_empty() => {
                let alert = &silence.alert;
                silence.cases.0.retain(|case| case == alert || self.shows_case(view, case));
                if silence.cases.is_empty() {
                    return None;
                }
            }
            _ => {}
        }
        let control = TaskControl {
            by: row.control.by.clone(),
            cancelled: row.control.cancelled,
            dropping: row.control.dropping,
            ..TaskControl::default()
        };
        let (meta, calendars) = (shared_meta(&row.meta), row.calendars.clone());
        Some(Object { meta, spec, previous, control: control.into(), calendars })
    }

    fn shows_object(self, view: &State, row: &Object, references: &References) -> bool {
        let (tenant, name) = (self.tenant, &row.meta.name);
        let has_deployment = |name: &Name| view.deployment(tenant, name).is_some();
        match &row.spec {
            ObjectSpec::Secret(_)
            | ObjectSpec::Region(_)
            | ObjectSpec::Site(_)
            | ObjectSpec::Operation(_) => references.contains(&(row.spec.kind(), name.clone())),
            ObjectSpec::Task(_) | ObjectSpec::Database(_) => TaskOwner::of(row.spec.kind(), name)
                .is_some_and(|owner| view.targets_of(tenant, &owner, None).next().is_some()),
            ObjectSpec::Route(route) => has_deployment(&route.deployment),
            ObjectSpec::BackupPolicy(policy) => policy.deployments.keys().any(has_deployment),
            ObjectSpec::Window(window) => self.shows_place(view, &window.place, references),
            ObjectSpec::Silence(silence) => self.shows_silence(view, silence, references),
            ObjectSpec::Registry(_)
            | ObjectSpec::Product(_)
            | ObjectSpec::Subscription(_)
            | ObjectSpec::Validator(_)
            | ObjectSpec::Policy(_)
            | ObjectSpec::Notifier(_)
            | ObjectSpec::LogSink(_)
            | ObjectSpec::GitSource(_)
            | ObjectSpec::HostConfig(_) => false,
        }
    }

    /// A case is a resource, `DEPLOYMENT/CLUSTER/..` for a job or volume, or `KIND/DEPLOYMENT/..` for a problem.
    fn shows_case(self, view: &State, case: &str) -> bool {
        let (tenant, mut names) = (self.tenant, case.split('/').map(Name::new));
        match (names.next(), names.next()) {
            (Some(Ok(name)), None) => {
                view.host(tenant, &name).is_some()
                    || view.cluster(tenant, &name).is_some()
                    || view.deployment(tenant, &name).is_some()
            }
            (Some(Ok(first)), Some(Ok(second))) => {
                self.whole.deployment(tenant, &first).is_none()
                    && self.limits.permits_deployment(&second)
                    || view.deployment_clusters.contains(&(tenant.clone(), first, second))
            }
            _ => false,
        }
    }

    fn shows_place(self, view: &State, place: &WindowScope, references: &References) -> bool {
        match place {
            WindowScope::Tenant => true,
            WindowScope::Region(name) => references.contains(&(ObjectKind::Region, name.clone())),
            WindowScope::Site(name) => references.contains(&(ObjectKind::Site, name.clone())),
            WindowScope::Cluster(name) => view.cluster(self.tenant, name).is_some(),
            WindowScope::Host(name) => view.host(self.tenant, name).is_some(),
        }
    }

    /// A silence names only visible things. Its alert and cases may name any, so with those it has to lie within the limits.
    fn shows_silence(self, view: &State, silence: &Silence, references: &References) -> bool {
        let (tenant, deployment) = (self.tenant, silence.deployment.as_ref());
        let places = [
            silence.region.clone().map(WindowScope::Region),
            silence.site.clone().map(WindowScope::Site),
            silence.cluster.clone().map(WindowScope::Cluster),
            silence.host.clone().map(WindowScope::Host),
        ];
        let of_host = || view.cluster_of(tenant, silence.host.as_ref()?);
        let cluster = silence.cluster.as_ref().or_else(of_host);
        let is_within = deployment.is_some_and(|name| self.limits.permits_deployment(name))
            || cluster.and_then(|name| view.cluster(tenant, name)).is_some_and(|cluster| {
                self.limits.permits_cluster(cluster)
                    || deployment.is_some_and(|name| self.limits.permits(cluster, name))
            });
        let selects = |cluster: &crate::Cluster| {
            silence.selector.iter().all(|(key, value)| cluster.label(key) == Some(value.as_str()))
        };
        let is_general = silence.alert.is_empty() && silence.cases.is_empty();
        places.iter().flatten().all(|place| self.shows_place(view, place, references))
            && deployment.is_none_or(|name| view.deployment(tenant, name).is_some())
            && (is_within || is_general && view.clusters_of(tenant).any(selects))
    }
}
