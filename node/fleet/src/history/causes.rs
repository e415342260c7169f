//! The changes that came just before a problem and touched its clusters.
//!
//! Every open overview asks for them, for each problem. The past does not change, so the journal is read again only when
//! the problem has changed, and the problem is looked at less often as that gets more costly.

use super::{
    ChangeLog,
    changes::End,
    fields,
    fields::{FIELDS_MAX, one_line},
};
use crate::{FleetView, ProblemScope};
use api::{convert::time_to_proto, v1};
use model::{Key, Name, ObjectKind, Revision, Timestamp, Uid};
use node_core::{
    journal::JournalEntry,
    past::{Moment, timeline::Found},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::ControlFlow,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Status;

/// Changes count if they came at most this long before the oldest case, in ms.
const BEFORE_MS: u64 = 3_600_000;
/// Most changes of a problem.
const CAUSES_MAX: usize = 10;
/// Most problems whose changes a node keeps.
const KEPT_MAX: usize = 256;
/// An answer is repeated without a look for this many times the time that it took, up to [`FRESH_MAX`].
const FRESH_FACTOR: u32 = 500;
const FRESH_MAX: Duration = Duration::from_secs(30);

/// The closeness of a change to a problem, the closest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// It began the update or the operation, however long ago.
    Origin,
    /// The last drain of one of its hosts. Drains move the jobs that others depend on.
    Drain,
    /// The deployment or other resource that has the problem.
    Subject,
    /// Its package or one of its secrets.
    Ingredient,
    /// One of its clusters, hosts, sites or regions, or an operation there.
    Place,
    /// Another deployment on its clusters.
    Neighbour,
}

/// The changes before one problem, the closest first.
#[derive(Default)]
pub struct Causes {
    changes: Vec<v1::ResourceChange>,
    incomplete_before: Option<Timestamp>,
}

impl Causes {
    /// The closest changes, the newest first.
    pub fn page(&self, size: usize) -> v1::ListChangesResponse {
        let mut changes: Vec<_> = self.changes.iter().take(size).cloned().collect();
        changes.sort_by_key(|change| Reverse(change.revision));
        let incomplete_before = self.incomplete_before.and_then(time_to_proto);
        v1::ListChangesResponse { changes, incomplete_before, ..Default::default() }
    }
}

struct Kept {
    /// The hash of the problem's scope.
    scope: u64,
    fresh_until: Instant,
    causes: Arc<Causes>,
}

type KeptCauses = BTreeMap<(Uid, String), Kept>;

/// The last answers, by tenant and problem.
#[derive(Default)]
pub struct CauseCache(Mutex<KeptCauses>);

impl CauseCache {
    fn lock(&self) -> MutexGuard<'_, KeptCauses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer, if it needs no look at the problem.
    pub fn fresh(&self, tenant: Uid, problem: &str) -> Option<Arc<Causes>> {
        let all = self.lock();
        let kept = all.get(&(tenant, problem.to_owned()))?;
        (Instant::now() < kept.fresh_until).then(|| kept.causes.clone())
    }

    /// Looks at a problem. One that has ended, or whose beginning is unknown, has no changes.
    pub fn look(&self, log: &ChangeLog<'_>, problem: &str) -> Result<Arc<Causes>, Status> {
        let (began, view) = (Instant::now(), log.view);
        let Some((tenant, scope)) = view.state.tenants.get(view.tenant).zip(view.scope_of(problem))
        else {
            return Ok(Arc::default());
        };
        let key = (tenant.meta.uid, problem.to_owned());
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&scope);
        let known =
            self.lock().get(&key).filter(|kept| kept.scope == hash).map(|kept| kept.causes.clone());
        let causes = match known {
            Some(causes) => causes,
            None => Arc::new(log.causes(&scope)?),
        };
        let fresh_until = Instant::now() + (began.elapsed() * FRESH_FACTOR).min(FRESH_MAX);
        let mut all = self.lock();
        all.insert(key, Kept { scope: hash, fresh_until, causes: causes.clone() });
        if all.len() > KEPT_MAX {
            let stalest = all.iter().min_by_key(|(_, kept)| kept.fresh_until);
            if let Some(key) = stalest.map(|(key, _)| key.clone()) {
                all.remove(&key);
            }
        }
        Ok(causes)
    }
}

/// The resources that a problem has to do with.
struct Related<'a> {
    scope: &'a ProblemScope,
    ranks: BTreeMap<Key, Rank>,
    /// The revisions that began its update and the operations on its hosts.
    origins: BTreeSet<Revision>,
}

impl<'a> Related<'a> {
    fn of(view: FleetView<'_>, scope: &'a ProblemScope, since: Timestamp) -> Self {
        let FleetView { state, tenant, .. } = view;
        let (mut ranks, mut operations) = (BTreeMap::new(), BTreeSet::new());
        let object = |kind, name: &Name| Key::Object(tenant.clone(), kind, name.clone());
        let mut add = |key: Key, rank: Rank| {
            ranks.entry(key).or_insert(rank);
        };
        let mut users = Vec::new();
        if let Some(row) = scope.deployment.as_ref().and_then(|name| state.deployment(tenant, name))
        {
            add(Key::Deployment(tenant.clone(), row.meta.name.clone()), Rank::Subject);
            for (.., spec) in row.specs() {
                let package =
                    Key::Package(tenant.clone(), spec.package.clone(), spec.version.clone());
                add(package, Rank::Ingredient);
            }
            users.push(format!("deployments/{}", row.meta.name));
        }
        if let Some((kind, name)) = &scope.object {
            add(object(*kind, name), Rank::Subject);
            users.push(format!("{}/{name}", kind.plural()));
        }
        for (secret, all) in state.users_of_secrets(tenant) {
            if users.iter().any(|user| all.contains(user)) {
                add(object(ObjectKind::Secret, &secret), Rank::Ingredient);
            }
        }
        let clusters = scope.clusters.iter().filter_map(|name| state.cluster(tenant, name));
        let members = clusters.flat_map(|row| &row.spec.members);
        for host in members.chain(&scope.hosts).filter_map(|name| state.host(tenant, name)) {
            add(Key::Host(tenant.clone(), host.meta.name.clone()), Rank::Place);
            let sites = host.site.iter();
            for place in sites.flat_map(|site| state.ancestry(tenant, ObjectKind::Site, site)) {
                add(object(place.spec.kind(), &place.meta.name), Rank::Place);
            }
            // An operation may have waited for its window for days.
            let begun = host.runs.iter().filter(|run| run.id > Revision(0));
            for run in begun.filter(|run| run.since.0.abs_diff(since.0) <= BEFORE_MS) {
                add(object(ObjectKind::Operation, &run.operation), Rank::Place);
                operations.insert(run.uid.revision);
            }
        }
        for cluster in &scope.clusters {
            add(Key::Cluster(tenant.clone(), cluster.clone()), Rank::Place);
            for name in state.deployments_on(tenant, cluster) {
                add(Key::Deployment(tenant.clone(), name.clone()), Rank::Neighbour);
            }
        }
        let origins = operations.into_iter().rev().take(3).chain(scope.update).collect();
        Self { scope, ranks, origins }
    }

    /// The rank of each row that an entry changes.
    fn in_entry<'b>(&'b self, entry: &'b JournalEntry) -> impl Fn(&Key) -> Option<Rank> + 'b {
        // These may have left the clusters since.
        let (mut deployments, mut clusters) = (BTreeSet::new(), BTreeSet::new());
        for change in entry.changes.iter() {
            let Key::DeploymentCluster(_, deployment, cluster) = &change.key else { continue };
            if self.scope.clusters.contains(cluster) {
                deployments.insert(deployment);
            } else if self.scope.clusters.is_empty()
                && self.scope.deployment.as_ref() == Some(deployment)
            {
                clusters.insert(cluster);
            }
        }
        let is_origin = self.origins.contains(&entry.revision);
        move |key: &Key| {
            let rank = self.ranks.get(key).copied().or(match key {
                Key::Deployment(_, name) if deployments.contains(name) => Some(Rank::Neighbour),
                Key::Cluster(_, name) if clusters.contains(name) => Some(Rank::Place),
                _ => None,
            })?;
            let is_operation = matches!(key, Key::Object(_, ObjectKind::Operation, _));
            Some(if is_origin && (rank < Rank::Place || is_operation) {
                Rank::Origin
            } else {
                rank
            })
        }
    }
}

/// The closest changes so far: by rank, then the newest first, then in the order of their rows.
type Closest = BTreeMap<(Rank, Reverse<u64>, usize), v1::ResourceChange>;

impl ChangeLog<'_> {
    fn causes(&self, scope: &ProblemScope) -> Result<Causes, Status> {
        let Some(since) = scope.since else { return Ok(Causes::default()) };
        let (related, mut closest) = (Related::of(self.view, scope, since), Closest::new());
        let mut visit = |entry: &JournalEntry| {
            self.add_causes(&related, entry, &mut closest);
            ControlFlow::Continue(())
        };
        let (last, incomplete_before) = match self.timeline.find(Moment::Time(since))? {
            Found::Before(oldest) => (Revision(0), Some(oldest.time)),
            Found::At(point) => {
                let begin = Moment::Time(Timestamp(since.0.saturating_sub(BEFORE_MS)));
                let incomplete =
                    match self.walk((self.floor(Some(begin))?, point.revision), &mut visit)? {
                        End::Done => None,
                        End::Paused(next) => Some(self.timeline.first_from(next.next())?.time),
                        End::Compacted(time) => Some(time),
                    };
                (point.revision, incomplete)
            }
        };
        // A job that failed before the update may belong to it now.
        let is_earlier = |origin: &&Revision| **origin <= last || scope.update == Some(**origin);
        for origin in related.origins.iter().filter(is_earlier) {
            self.walk((Revision(origin.0.saturating_sub(1)), *origin), &mut visit)?;
        }
        let mut changes: Vec<_> = closest.into_values().collect();
        if changes.iter().all(|change| Some(Revision(change.revision)) != scope.update) {
            changes.splice(..0, self.update_from_state(scope));
            changes.truncate(CAUSES_MAX);
        }
        Ok(Causes { changes, incomplete_before })
    }

    fn add_causes(&self, related: &Related<'_>, entry: &JournalEntry, closest: &mut Closest) {
        let rank_of = related.in_entry(entry);
        for (row, change) in entry.changes.iter().enumerate() {
            let Some(rank) = rank_of(&change.key) else { continue };
            let revision = Reverse(entry.revision.0);
            // The newest entries come first. Earlier drains must not crowd out all other changes.
            let is_last_drain = fields::begins_drain(change)
                && closest
                    .keys()
                    .all(|key| key.0 != Rank::Drain || *key == (Rank::Drain, revision, row));
            let place = (if is_last_drain { Rank::Drain } else { rank }, revision, row);
            let is_too_far = closest.len() >= CAUSES_MAX
                && closest.last_key_value().is_some_and(|(last, _)| *last < place);
            if is_too_far || !fields::may_matter(change, self.view.tenant) {
                continue;
            }
            closest
                .extend(fields::describe(self.schema, entry, change).map(|found| (place, found)));
            if closest.len() > CAUSES_MAX {
                closest.pop_last();
            }
        }
    }

    /// The change that began an update, from the deployment's own notes. The waves of a large fleet can push it out of
    /// the journal.
    fn update_from_state(&self, scope: &ProblemScope) -> Option<v1::ResourceChange> {
        let FleetView { state, tenant, .. } = self.view;
        let row = state.deployment(tenant, scope.deployment.as_ref()?)?;
        let revision = scope.update.filter(|revision| *revision == row.meta.spec_revision)?;
        let specs = [row.spec_at(row.rollout.as_deref()?.stable).1, &row.spec];
        let mut changes =
            manifest::history::between_specs(self.schema, state, (tenant, row), specs, usize::MAX);
        let changes_total = u32::try_from(changes.len()).ok().filter(|total| *total > 0)?;
        changes.truncate(FIELDS_MAX);
        Some(v1::ResourceChange {
            revision: revision.0,
            time: time_to_proto(row.note.at),
            caller: Some(row.note.by.clone()).filter(|by| !by.is_empty())?,
            resource: api::resource::format(&Key::Deployment(
                tenant.clone(),
                row.meta.name.clone(),
            ))?,
            action: "changed".to_owned(),
            changes,
            changes_total,
            reason: one_line(&row.note.reason),
            commit: String::new(),
        })
    }
}
