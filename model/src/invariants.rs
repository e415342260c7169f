//! Invariants of every state between commands. This crate's tests, the simulation and a control
//! node's self-check all use this one list.

mod statuses;

use crate::{
    ContentName, ContentValue, Job, JobKey, Key, Name, OnDisconnect, Phase, ReplicaMode, Scope,
    Slot, State, Targets, TokenKind, WorkCursor, decide, limits, state::deadlines,
    state::index::ScopedName,
};
use std::{fmt::Display, sync::Arc};

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// Name of the invariant.
    pub invariant: &'static str,
    /// The rows that break it.
    pub detail: String,
}

/// All broken invariants of a state. Reads all rows.
pub fn check(state: &State) -> Vec<Violation> {
    let mut found = Violations(Vec::new());
    found.derived(state);
    found.owners(state);
    found.grants(state);
    found.members(state);
    found.targets(state);
    found.requirements(state);
    found.deletions(state);
    found.steps(state);
    for (key, job) in state.jobs.iter() {
        found.job(state, key, job);
    }
    found.statuses(state);
    found.0.extend(crate::source::violations(state));
    found.0
}

struct Violations(Vec<Violation>);

impl Violations {
    fn expect(&mut self, holds: bool, invariant: &'static str, detail: impl Display) {
        if !holds {
            self.0.push(Violation { invariant, detail: detail.to_string() });
        }
    }

    /// Indexes and hashes equal those computed from the rows.
    fn derived(&mut self, state: &State) {
        let rebuilt = State::load(state.globals.clone(), state.rows());
        self.expect(rebuilt.index == state.index, "index", "differs from what its rows give");
        self.expect(rebuilt.hash() == state.hash(), "hash", "differs from what its rows give");
        let shared = |state: &State| {
            let mut placed = state.index.jobs_by_host.values().flatten();
            placed.all(|key| state.jobs.own(key).is_some_and(|(own, _)| Arc::ptr_eq(own, key)))
        };
        self.expect(shared(state) && shared(&rebuilt), "sharing", "a job's key is there twice");
        self.expect(state.dirty.is_empty(), "conclusion", "something was not looked at");
        let requests = &state.requests;
        let oldest = requests.iter().next().map(|(id, _)| id.at);
        let known = oldest.is_none_or(|at| at >= state.globals.requests_from);
        let bounded = requests.len() <= limits::REQUESTS_MAX;
        self.expect(known && bounded, "requests", "remembered outside the window");
    }

    /// Every derived row has a live owner (specification 6.7, number 4).
    fn owners(&mut self, state: &State) {
        let tenant = |name: &Name| state.tenants.contains(name);
        for ((of, name), _) in state.hosts.iter() {
            self.expect(tenant(of), "orphan", format!("host {of}/{name}"));
        }
        for ((of, name), _) in state.clusters.iter() {
            self.expect(tenant(of), "orphan", format!("cluster {of}/{name}"));
        }
        for ((of, digest), _) in state.images.iter() {
            self.expect(tenant(of), "orphan", format!("image {of}/{digest}"));
        }
        let has_image = state.globals.host_programs.is_none() || state.host_programs().is_some();
        self.expect(has_image, "orphan", "the programs for hosts".to_owned());
        for ((of, name, version), row) in state.packages.iter() {
            let image = |digest| state.images.contains(&(of.clone(), digest));
            let whole = row.digests().into_iter().all(image);
            self.expect(tenant(of) && whole, "orphan", format!("package {of}/{name} {version}"));
        }
        for ((of, name), row) in state.deployments.iter() {
            let at = (of.clone(), row.spec.package.clone(), row.spec.version.clone());
            let held = tenant(of) && state.packages.contains(&at);
            self.expect(held, "orphan", format!("deployment {of}/{name}"));
            let whole = row.specs().all(|(_, _, spec)| {
                state.packages.contains(&(of.clone(), spec.package.clone(), spec.version.clone()))
            });
            self.expect(whole, "orphan", format!("earlier specs of deployment {of}/{name}"));
        }
        for ((of, deployment, cluster), _) in state.deployment_clusters.iter() {
            let held =
                state.deployment(of, deployment).is_some() && state.cluster(of, cluster).is_some();
            self.expect(held, "orphan", format!("part {of}/{deployment}/{cluster}"));
        }
        for ((of, deployment), _) in state.frozen.iter() {
            let held = state.deployment(of, deployment).is_some();
            self.expect(held, "orphan", format!("partitions of {of}/{deployment}"));
        }
        for ((of, repository, name), row) in state.contents.iter() {
            let used = match &row.value {
                ContentValue::Tag(manifest) => vec![ContentName::Manifest(manifest.clone())],
                ContentValue::Manifest(manifest) => manifest.uses.clone(),
                ContentValue::Blob(_) => Vec::new(),
            };
            let at = |used| (of.clone(), repository.clone(), used);
            let whole = used.into_iter().all(|used| state.contents.contains(&at(used)));
            self.expect(tenant(of) && whole, "orphan", format!("{name} of {of}/{repository}"));
        }
        for ((of, host), _) in state.tombstones.iter() {
            let held = tenant(of) && state.host(of, host).is_none();
            self.expect(held, "orphan", format!("tombstone {of}/{host}"));
        }
        for (key, copy) in state.volumes.iter() {
            let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
            let held = state.host(&key.tenant, &key.host).is_some()
                || copy.is_lost() && state.deployment_clusters.contains(&at);
            self.expect(held, "orphan", format!("volume {key} on {}", key.host));
        }
    }

    /// Every role binding and token has its tenant and its identity provider.
    fn grants(&mut self, state: &State) {
        let tenant = |name: &Name| state.tenants.contains(name);
        for ((operator, scope), row) in state.bindings.iter() {
            let held = match scope {
                Scope::Cluster => true,
                Scope::Tenant(name) => tenant(name),
            };
            let has_provider =
                row.selector().is_none_or(|of| state.providers.contains(&of.provider));
            self.expect(held && has_provider, "orphan", format!("binding of {operator}"));
            let roles = Vec::from_iter(row.roles());
            let checked = crate::access::check_limit((scope, &roles), row.limit.as_deref(), None);
            self.expect(checked.is_ok(), "role limit", format!("binding of {operator}"));
        }
        for (id, row) in state.tokens.iter() {
            let held = match &row.kind {
                TokenKind::Agent { tenant: name, .. } => tenant(name),
                TokenKind::Person(sign_in) => state.providers.contains(&sign_in.person.provider),
                TokenKind::Node
                | TokenKind::Operator { .. }
                | TokenKind::Api { .. }
                | TokenKind::SignIn(_) => true,
            };
            self.expect(held, "orphan", format!("token {id}"));
        }
    }

    /// A host is in at most one cluster, and every member exists.
    fn members(&mut self, state: &State) {
        for ((of, name), row) in state.clusters.iter() {
            for host in &row.spec.members {
                let here =
                    state.host(of, host).is_some() && state.cluster_of(of, host) == Some(name);
                self.expect(here, "membership", format!("host {host} of cluster {of}/{name}"));
            }
        }
    }

    /// A listed cluster is a target of its deployment unless it is being deleted.
    fn targets(&mut self, state: &State) {
        for ((of, name), row) in state.deployments.iter() {
            let any = state.deployment_clusters_of(of, name).any(|(_, part)| part.targeted);
            let going = row.meta.deletion.is_some();
            let known = going || row.targetless_since.is_none() == any;
            self.expect(known, "targets", format!("deployment {of}/{name} has targets: {any}"));
            let Targets::Clusters(clusters) = &row.spec.targets else { continue };
            if state.is_in_steps(of, name) {
                continue;
            }
            for cluster in clusters {
                let stays = state
                    .cluster(of, cluster)
                    .is_some_and(|cluster| cluster.meta.deletion.is_none());
                let at = (of.clone(), name.clone(), cluster.clone());
                let part = state.deployment_clusters.get(&at).is_some_and(|part| part.targeted);
                let right = going || part == stays;
                let held = state
                    .cluster(of, cluster)
                    .is_some_and(|cluster| state.is_held(of, row, cluster));
                self.expect(
                    right || held,
                    "targets",
                    format!("deployment {of}/{name} on {cluster}"),
                );
            }
        }
    }

    /// Each requirement has a provider, which is on exactly the clusters that it is meant for. One that muster created has a
    /// user.
    fn requirements(&mut self, state: &State) {
        for ((of, name), row) in
            state.deployments.iter().filter(|(_, row)| row.meta.deletion.is_none())
        {
            for requirement in row.specs().flat_map(|(.., spec)| state.requirements_of(of, spec)) {
                let provider = row
                    .links
                    .providers
                    .get(&requirement.package)
                    .and_then(|name| state.deployment(of, name));
                let holds = provider.is_some_and(|provider| {
                    provider.meta.deletion.is_none() && provider.spec.package == requirement.package
                });
                self.expect(
                    holds,
                    "requirements",
                    format!("deployment {of}/{name} has {requirement}"),
                );
            }
            let is_used = state.users_of(of, name).next().is_some();
            self.expect(
                is_used || !row.links.automatic,
                "requirements",
                format!("deployment {of}/{name} has a user"),
            );
            if !is_used && row.spec.targets != Targets::Required || state.is_in_steps(of, name) {
                continue;
            }
            for (_, cluster) in state.clusters.iter().filter(|((tenant, _), _)| tenant == of) {
                let is_meant = cluster.meta.deletion.is_none()
                    && state.is_meant_for(of, Some(row), &row.spec, cluster);
                let right = state.target(of, row, &cluster.meta.name).is_some() == is_meant
                    || state.is_held(of, row, cluster);
                self.expect(
                    right,
                    "requirements",
                    format!("deployment {of}/{name} on {}", cluster.meta.name),
                );
            }
        }
    }

    /// A deletion without blocking resources is done; any other one lists them.
    fn deletions(&mut self, state: &State) {
        let tenants = state.tenants.iter().map(|(at, row)| (Key::Tenant(at.clone()), &row.meta));
        let pair = |(a, b): &ScopedName| (a.clone(), b.clone());
        let hosts = state.hosts.iter().map(|(at, row)| {
            let (a, b) = pair(at);
            (Key::Host(a, b), &row.meta)
        });
        let clusters = state.clusters.iter().map(|(at, row)| {
            let (a, b) = pair(at);
            (Key::Cluster(a, b), &row.meta)
        });
        let deployments = state.deployments.iter().map(|(at, row)| {
            let (a, b) = pair(at);
            (Key::Deployment(a, b), &row.meta)
        });
        for (key, meta) in tenants.chain(hosts).chain(clusters).chain(deployments) {
            let Some(deletion) = &meta.deletion else { continue };
            let waiting_on = decide::waiting_on(state, &key);
            // The list of a host's unmoved volumes depends on too many rows to follow each change at once.
            let is_for_data = waiting_on.is_empty() && *deletion.moves_data && !deletion.force;
            let right = !deletion.waiting_on.is_empty()
                && (is_for_data || deletion.waiting_on == waiting_on);
            self.expect(right, "deletion", format!("{key} waits for {waiting_on:?}"));
        }
    }

    /// Recorded work has something left to do, and the lists of clusters are exactly those that it names.
    fn steps(&mut self, state: &State) {
        let mut named = Vec::new();
        for (name, row) in state.tenants.iter() {
            let is_open = row.pending.as_deref().is_none_or(|pending| {
                !pending.items.is_empty() && pending.cursor != WorkCursor::End
            });
            self.expect(is_open, "steps", format!("the work of tenant {name}"));
            let work = row.pending.iter().flat_map(|work| work.items.iter().chain(&work.later));
            named.extend(
                work.filter_map(crate::Work::cluster_list).map(|list| (name.clone(), list)),
            );
        }
        named.sort();
        let is_exact = state.cluster_lists.iter().map(|(at, _)| at).eq(&named);
        self.expect(is_exact, "steps", "the lists of clusters".to_owned());
    }

    fn job(&mut self, state: &State, key: &JobKey, job: &Job) {
        let part = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let part = state.deployment_clusters.get(&part);
        self.expect(part.is_some(), "orphan", format!("job {key}"));
        let left = job.active || !job.placements.is_empty();
        self.expect(left, "leftover", format!("job {key} is not to run and nowhere"));
        self.expect(job.due_at == deadlines::of_job(job), "due", format!("job {key}"));
        let frozen = part.and_then(|part| part.num_partitions.get(&key.application));
        let counted = match (job.workload.serving.copies, &key.slot) {
            (ReplicaMode::Partitions, Slot::Partition(n)) => {
                // A Compose service may have grown since.
                let is_compose = |package: &crate::Package| {
                    package.meta.annotations.contains_key(crate::COMPOSE_ANNOTATION)
                };
                frozen.is_some_and(|number| {
                    n < number || state.packages_of(&key.tenant).any(is_compose)
                })
            }
            (ReplicaMode::Stateless, Slot::Partition(_))
            | (ReplicaMode::EveryHost, Slot::Host(_)) => true,
            (_, Slot::Partition(_)) => !job.active,
            (_, Slot::Host(_) | Slot::Run(_)) => false,
        };
        self.expect(counted, "partitions", format!("job {key} of {frozen:?}"));
        self.copies(key, job);
        for (position, placement) in job.placements.iter().enumerate() {
            let what = || format!("job {key} copy {}", placement.assignment);
            let earlier = &job.placements[..position];
            let newest = earlier.iter().all(|other| {
                other.assignment < placement.assignment && other.host != placement.host
            });
            self.expect(newest, "assignment", what());
            let ordered = placement.assignment.0 <= placement.scheduled.revision.0
                && placement.scheduled.revision <= job.revision
                && job.revision <= state.globals.revision;
            self.expect(ordered, "revisions", what());
            let held = state.host(&key.tenant, &placement.host).is_some();
            self.expect(held, "orphan", what());
            let told = job.active || !placement.scheduled.active;
            self.expect(told, "retirement", what());
            let asked = !placement.scheduled.active || placement.scheduled.workload == job.workload;
            self.expect(asked, "order", what());
            if let Some(current) = &placement.current {
                let answers = current.order <= placement.scheduled.revision;
                let stable = !current.stable || current.phase == Phase::Running;
                self.expect(answers && stable, "report", what());
            }
        }
    }

    /// A `stop` job has one copy. A `keep_running` copy may exist beside `replace` copies from
    /// before that have the order to stop, never beside an active one.
    fn copies(&mut self, key: &JobKey, job: &Job) {
        let (mut stop, mut kept, mut active) = (0, 0, 0);
        for placement in &job.placements {
            match placement.scheduled.workload.on_disconnect {
                OnDisconnect::Stop => stop += 1,
                OnDisconnect::KeepRunning => kept += 1,
                OnDisconnect::Replace => {}
            }
            active += usize::from(placement.scheduled.active);
        }
        let copies = job.placements.len();
        let alone = stop == 0 || copies == 1;
        let single = kept == 0 || kept == 1 && active <= 1;
        self.expect(alone && single, "exclusive", format!("job {key} has {copies} copies"));
    }
}
