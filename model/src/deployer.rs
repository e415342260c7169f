//! The changes that the role `deployer` may make. These are functions of a state, which a node asks before it proposes a command.
//!
//! A command is judged twice: by what it asks for, so that no rejection tells of hidden resources, and by the rows that
//! it changes on a fork. Both are allow-lists. `needs` compares what two specs get, and `repositories` is about images.

mod charts;
mod needs;
mod repositories;

use crate::{
    COMPOSE_ANNOTATION, Caller, Class, Command, Deployment, DeploymentSpec, Draft,
    InfrastructureCommand, Meta, NOW_ANNOTATION, Name, Object, ObjectKind, ObjectSpec,
    ROLLBACK_ANNOTATION, Rejection, Role, RoleLimits, Row, RowChange, State, Strategy,
};
use std::collections::{BTreeMap, BTreeSet};

type CheckResult = Result<(), Rejection>;

/// A caller that changes a tenant only as a deployer. Without such a binding it may do nothing.
pub struct Deployer<'a> {
    state: &'a State,
    tenant: &'a Name,
    caller: &'a Caller,
    limits: RoleLimits,
    /// The registries for which the control nodes have a login of their own.
    node_logins: Vec<&'a str>,
}

fn require(holds: bool, field: &str, change: &str) -> CheckResult {
    if holds { Ok(()) } else { Err(Deployer::refusal(field, change)) }
}

impl<'a> Deployer<'a> {
    /// `None` for an operator of the whole tenant.
    pub fn new(
        state: &'a State,
        (tenant, caller): (&'a Name, &'a Caller),
        node_logins: Vec<&'a str>,
    ) -> Option<Self> {
        let limits = state.limits_of(caller, tenant, Role::Deployer)?;
        Some(Self { state, tenant, caller, limits, node_logins })
    }

    /// The rejection of a change that needs an operator.
    pub fn refusal(field: &str, change: &str) -> Rejection {
        Rejection {
            class: Class::PermissionDenied,
            code: "ROLE".to_owned(),
            message: format!("the role deployer cannot {change}"),
            field: field.to_owned(),
            remedy: "an operator can make this change".to_owned(),
            details: BTreeMap::new(),
        }
    }

    /// Whether it has a binding with the role.
    pub fn is_bound(&self) -> bool {
        !self.limits.is_empty()
    }

    /// Its own deployments, or all others.
    fn deployments(&self, are_own: bool) -> impl Iterator<Item = &Deployment> {
        let all = self.state.deployments_of(self.tenant);
        all.filter(move |row| self.limits.permits_deployment(&row.meta.name) == are_own)
    }

    /// One of its deployments. Another one gets the same refusal as a missing one.
    pub fn deployment(&self, name: &str) -> Result<&Deployment, Rejection> {
        self.deployments(true).find(|row| row.meta.name.as_str() == name).ok_or_else(|| {
            Self::refusal("name", "create a deployment, or change one that it does not name")
        })
    }

    /// Rejects a package that none of its deployments has.
    pub fn check_package(&self, name: &str) -> CheckResult {
        let is_used = self.deployments(true).any(|row| row.spec.package.as_str() == name);
        require(is_used, "package", "use a package that its deployments do not have")
    }

    /// Whether only its deployments have a package. One with that name would share the secret of its passwords.
    fn owns_package(&self, name: &str) -> bool {
        self.check_package(name).is_ok()
            && !self.deployments(false).any(|row| {
                row.meta.name.as_str() == name
                    || row.specs().any(|(.., spec)| spec.package.as_str() == name)
            })
    }

    /// Judges what a command asks for. None may be urgent, not even a rollback.
    pub fn check_command(&self, command: &Command, is_rollback: bool) -> CheckResult {
        let own = |name: &Name| self.deployment(name.as_str()).map(drop);
        match command {
            Command::Batch(all) | Command::BatchSince { commands: all, .. } => {
                all.iter().try_for_each(|member| self.check_command(member, is_rollback))
            }
            Command::ApplyDeployment { draft, spec, .. } => {
                let row = self.deployment(draft.name.as_str())?;
                Self::check_draft(row, draft, is_rollback)?;
                self.check_spec(&row.spec, spec)?;
                self.check_needs(row, spec)?;
                self.check_images(row, spec)
            }
            Command::ApplyPackage { draft: Draft { name, .. }, .. }
            | Command::DeletePackage { package: name, .. } => self.check_package(name.as_str()),
            // The rows tell whose secret it is.
            Command::ApplyObject { spec, .. } if spec.kind() == ObjectKind::Secret => Ok(()),
            Command::DeleteObject { kind: ObjectKind::Secret, .. } => Ok(()),
            Command::PauseRollout { deployment, .. }
            | Command::RetryDeployment { deployment, .. } => own(deployment),
            Command::Infrastructure(inner) => match &**inner {
                InfrastructureCommand::Promote { deployment, .. } => own(deployment),
                InfrastructureCommand::UpdateNow { .. } => Self::check_not_urgent(true),
                _ => Err(Self::refusal("kind", "make this kind of change")),
            },
            Command::Volume(_) => Err(Self::refusal("with_data", "replace the data of volumes")),
            _ => Err(Self::refusal("kind", "make this kind of change")),
        }
    }

    /// Rejects the option `now`.
    pub fn check_not_urgent(now: bool) -> CheckResult {
        require(!now, "now", "override freezes and maintenance windows")
    }

    fn check_draft(row: &Deployment, draft: &Draft, is_rollback: bool) -> CheckResult {
        let Draft { name: _, labels, annotations, if_revision } = draft;
        // With this guard the log rejects the command if somebody changes the judged row first.
        require(if_revision.is_some(), "if_revision", "change a deployment without a revision")?;
        require(*labels == row.meta.labels, "metadata.labels", "change labels")?;
        Self::check_not_urgent(
            annotations.contains_key(NOW_ANNOTATION)
                || !is_rollback && annotations.contains_key(ROLLBACK_ANNOTATION),
        )
    }

    /// The fields that only an operator changes. Each field is named, so that a new one has to choose its side.
    fn check_spec(&self, old: &DeploymentSpec, new: &DeploymentSpec) -> CheckResult {
        let DeploymentSpec {
            package,
            targets,
            strategy,
            stopped,
            stopped_on,
            follows_certified,
            overrides,
            // `needs` judges the effect of these.
            version: _,
            profile: _,
            parameters: _,
            on_clusters: _,
            restarts: _,
            restarts_of: _,
        } = new;
        require(*package == old.package, "spec.package", "change the package")?;
        require(*targets == old.targets, "spec.targets", "change the targets")?;
        let is_alike = (stopped, stopped_on) == (&old.stopped, &old.stopped_on);
        require(is_alike, "spec.stopped", "stop or start a deployment")?;
        let is_alike = *follows_certified == old.follows_certified;
        require(is_alike, "spec.follow", "change whether a deployment follows its product")?;
        let [was, is] = [&old.overrides, overrides].map(|all| {
            Vec::from_iter(all.iter().filter_map(|(name, own)| Some((name, own.targets.as_ref()?))))
        });
        require(was == is, "spec.overrides", "change the targets of an application")?;
        let [was, is] = [old, new].map(|spec| {
            let all = self.state.requirements_of(self.tenant, spec).into_iter();
            BTreeSet::from_iter(all.map(ToString::to_string))
        });
        let is_alike = was == is || self.state.package_of(self.tenant, new).is_none();
        require(is_alike, "spec.requires", "change which packages are required")?;
        check_strategy(&old.strategy, strategy)
    }

    /// Judges the rows that a command has changed on a fork of the state.
    pub fn check_rows(&self, changes: &[RowChange]) -> CheckResult {
        changes.iter().try_for_each(|change| self.check_row(change))
    }

    fn check_row(&self, change: &RowChange) -> CheckResult {
        let sides = [change.before.as_ref(), change.after.as_ref()];
        let other = |holds: bool| require(holds, "kind", "change other resources");
        // Statuses may change, and a deletion that somebody else has begun may end.
        let is_kept = |was: &Meta| match sides.map(|side| side.and_then(meta_of)) {
            [Some(_), Some(is)] => is.generation == was.generation && is.deletion == was.deletion,
            _ => was.deletion.is_some(),
        };
        let Some(row) = sides[0].or(sides[1]) else { return Ok(()) };
        match row {
            Row::Deployment(own) if self.deployment(own.meta.name.as_str()).is_ok() => Ok(()),
            Row::Deployment(_) | Row::Tenant(_) | Row::Host(_) | Row::Cluster(_) => {
                other(meta_of(row).is_some_and(is_kept))
            }
            Row::Package(own) => {
                let [was, is] = sides.map(|side| {
                    side.and_then(meta_of).map(|meta| (&meta.labels, &meta.annotations))
                });
                let is_extension = sides.iter().any(
                    |side| matches!(side, Some(Row::Package(package)) if package.is_extension()),
                );
                require(was == is || !is_extension, "metadata.labels", "change an extension")?;
                if let (Some(Row::Package(written)), true) = (sides[1], was != is) {
                    self.check_sources(written)?;
                }
                // A new version changes nothing for others, unless they can roll back to a deleted one of that name.
                let is_new = was.is_none()
                    && !self.deployments(false).flat_map(|row| &row.revisions).any(|past| {
                        past.spec.package == own.meta.name && past.spec.version == own.version
                    });
                if was == is || self.owns_package(own.meta.name.as_str()) {
                    return Ok(());
                }
                require(is_new, "package", "change a package that another deployment uses")?;
                self.check_shared_version(own)
            }
            Row::Object(own) => {
                let is_owner =
                    |name: &str| self.deployment(name).is_ok() || self.owns_package(name);
                let is_own = ["compose", "files"]
                    .into_iter()
                    .any(|purpose| owner_of(own, purpose).is_some_and(is_owner));
                other(is_own || is_kept(&own.meta))?;
                self.check_passwords(own, sides[1])
            }
            Row::Binding(_)
            | Row::Token(_)
            | Row::Node(_)
            | Row::RemovedNode(_)
            | Row::Provider(_)
            | Row::Content(_) => other(false),
            // These follow from the rows above.
            Row::Image(_)
            | Row::DeploymentCluster(_)
            | Row::Job(_)
            | Row::Tombstone(_)
            | Row::Request(_)
            | Row::Frozen(_)
            | Row::Release(_)
            | Row::Run(_)
            | Row::Volume(_)
            | Row::Task(_)
            | Row::TaskRun(_)
            | Row::Alert(_)
            | Row::Delivery(_)
            | Row::Sync(_)
            | Row::ClusterList(_)
            | Row::Backup(_) => Ok(()),
        }
    }
}

fn meta_of(row: &Row) -> Option<&Meta> {
    Some(match row {
        Row::Tenant(own) => &own.meta,
        Row::Host(own) => &own.meta,
        Row::Cluster(own) => &own.meta,
        Row::Package(own) => &own.meta,
        Row::Deployment(own) => &own.meta,
        Row::Object(own) => &own.meta,
        _ => return None,
    })
}

/// The deployment or package for which a node has made this secret: with its passwords, or with its kept files.
fn owner_of<'a>(row: &'a Object, purpose: &str) -> Option<&'a str> {
    let owner = row.meta.annotations.get(COMPOSE_ANNOTATION)?.as_str();
    let has_form = row.meta.name.as_str().starts_with(&format!("{owner:.46}-{purpose}-"));
    (has_form && matches!(row.spec, ObjectSpec::Secret(_))).then_some(owner)
}

fn check_strategy(old: &Strategy, new: &Strategy) -> CheckResult {
    let Strategy {
        respect_maintenance,
        ignore_windows,
        restore_data,
        before_update,
        rehearse,
        max_unavailable: _,
        waves: _,
        on_failure: _,
        max_surge: _,
        progress_deadline_ms: _,
    } = new;
    let is_alike =
        (respect_maintenance, ignore_windows) == (&old.respect_maintenance, &old.ignore_windows);
    require(is_alike, "spec.strategy", "change whether updates wait for windows")?;
    require(**rehearse || !*old.rehearse, "spec.strategy", "turn rehearsals off")?;
    let is_alike = (restore_data, before_update) == (&old.restore_data, &old.before_update);
    require(is_alike, "spec.strategy", "change how updates copy and restore data")
}
