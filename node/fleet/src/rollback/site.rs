//! The pin of one site, and its rollback.

use super::{
    data::{DataPlan, check_consent, migration_warning},
    target::{RollbackTarget, before_update, further_back, other_program},
};
use api::{reason::bad_field, v1};
use model::{
    Command, Deployment, InfrastructureCommand, Key, Name, PinAction, PinRequest, Rejection,
    Revision, RolloutPhase, State,
};
use node_core::rows::{deployment_named, unknown};

/// A deployment on the cluster that a request names.
struct Site<'a> {
    tenant: Name,
    row: &'a Deployment,
    cluster: Name,
}

impl<'a> Site<'a> {
    fn named(state: &'a State, resource: &str, cluster: &str) -> Result<Self, Rejection> {
        let (tenant, name) = deployment_named(state, resource)?;
        let missing = || unknown(&Key::Deployment(tenant.clone(), name.clone()));
        let row = state.deployment(&tenant, &name).ok_or_else(missing)?;
        let remedy = format!("choose one of the clusters in `muster rollout status {name}`");
        let invalid = |_| bad_field("cluster", "this is not the name of a cluster", &remedy);
        Ok(Self { cluster: Name::new(cluster).map_err(invalid)?, tenant, row })
    }

    fn command(&self, action: PinAction, reason: &str) -> Command {
        Command::Infrastructure(Box::new(InfrastructureCommand::Pin(PinRequest {
            tenant: self.tenant.clone(),
            deployment: self.row.meta.name.clone(),
            cluster: self.cluster.clone(),
            action,
            reason: reason.to_owned(),
        })))
    }

    /// The generation to return to. It is `None` if the log will reject the cluster or the number.
    fn target(&self, state: &State, asked: u64) -> Result<Option<RollbackTarget<'a>>, Rejection> {
        let row = self.row;
        let Some(part) = state.target(&self.tenant, row, &self.cluster) else { return Ok(None) };
        if asked > 0 {
            let listed = row.generations().into_iter().map(|(number, spec, _)| (number, spec));
            let mut all = listed.chain(row.specs().map(|(_, number, spec)| (number, spec)));
            let found = all.find(|(number, _)| *number == asked);
            return Ok(found.map(|(generation, spec)| RollbackTarget { generation, spec }));
        }
        let (generation, spec) = row.spec_at(row.revision_on(part));
        // The history lacks the passwords that a pin has got later.
        let plain = spec.without_later_passwords();
        let mut listed = row.revisions.iter().map(|past| &past.spec).chain([&row.spec]);
        let spec = listed.rfind(|listed| listed.runs_like(&plain)).unwrap_or(spec);
        let present = RollbackTarget { generation, spec };
        let pin = row.pins.sites.get(&self.cluster);
        let pin = pin.filter(|pin| pin.revision == row.revision_on(part));
        let has_returned = row.rollout.as_ref().is_some_and(|rollout| {
            rollout.phase == RolloutPhase::Held && (1..=rollout.wave).contains(&*part.wave)
        });
        // A command that is repeated, or follows an automatic return, must not go back twice.
        if pin.is_some_and(|pin| pin.takes_back.is_some() || !pin.failure.is_empty())
            || has_returned
        {
            return Ok(Some(present));
        }
        let stable = before_update(row)
            .filter(|stable| stable.generation < generation && !stable.spec.runs_like(spec));
        let first = stable.or_else(|| further_back(row, present));
        // The site keeps its passwords, so a generation that differs only in those takes nothing back.
        other_program(state, (&self.tenant, row), first, spec).map(Some).ok_or_else(|| {
            let name = &row.meta.name;
            let message = "no earlier generation with other settings is known to work";
            let remedy = format!("name a generation of `muster rollout history {name}` with --to");
            bad_field("generation", message, &remedy)
        })
    }

    fn data_plan<'b>(&self, state: &'b State, target: RollbackTarget<'_>) -> DataPlan<'b> {
        DataPlan::of(state, &self.tenant, self.row, Some(&self.cluster), target.spec)
    }

    /// A pinned site has the present passwords, whichever version it runs.
    fn password_warning(&self, state: &State, target: RollbackTarget<'_>) -> Option<v1::Warning> {
        let specs = [target.spec, self.row.proven_spec()];
        self.data_plan(state, target).password_warning(state, (&self.tenant, self.row), specs)
    }
}

/// The command for `Deployments.Pin`.
pub fn pin(state: &State, asked: &v1::PinRequest) -> Result<Command, Rejection> {
    let site = Site::named(state, &asked.resource, &asked.cluster)?;
    if !asked.roll_back && (asked.generation > 0 || asked.with_data) {
        let message = "only a rollback has a generation or restores data";
        return Err(bad_field("roll_back", message, "set it, or leave out those fields"));
    }
    if !asked.roll_back {
        return Ok(site.command(PinAction::Keep, &asked.reason));
    }
    let target = site.target(state, asked.generation)?;
    let generation = target.map_or(asked.generation, |target| target.generation);
    let pin = site.command(PinAction::RollBack(generation), &asked.reason);
    let Some(target) = target.filter(|_| asked.with_data) else { return Ok(pin) };
    let restore = site.data_plan(state, target).command(&site.tenant, &site.row.meta.name)?;
    if !asked.validate_only {
        check_consent(site.password_warning(state, target), &asked.allow_removal)?;
    }
    let commands = vec![pin, restore];
    Ok(match asked.at_revision {
        0 => Command::Batch(commands),
        since => Command::BatchSince { since: Revision(since), commands },
    })
}

/// The command for `Deployments.Unpin`.
pub fn unpin(state: &State, asked: &v1::UnpinRequest) -> Result<Command, Rejection> {
    let site = Site::named(state, &asked.resource, &asked.cluster)?;
    Ok(site.command(PinAction::Lift { now: asked.now }, ""))
}

/// The result of a pin and its warnings, from the state before it.
pub fn effect_of_pin(
    state: &State,
    asked: &v1::PinRequest,
) -> Option<(v1::RollbackResult, Vec<v1::Warning>)> {
    let site = Site::named(state, &asked.resource, &asked.cluster).ok()?;
    let Site { tenant, row, cluster } = &site;
    let (generation, spec) = row.spec_at(row.revision_on(state.target(tenant, row, cluster)?));
    let target = if asked.roll_back {
        site.target(state, asked.generation).ok()??
    } else {
        RollbackTarget { generation, spec }
    };
    let (name, generation) = (&row.meta.name, target.generation);
    let package = format!("{}@{}", target.spec.package, target.spec.version);
    let verb =
        if target.spec.runs_like(&spec.without_later_passwords()) || target.spec.runs_like(spec) {
            "stays on"
        } else {
            "returns to"
        };
    let text = format!(
        "cluster {cluster} {verb} {package} with the settings of generation {generation}, and gets no update until \
         `muster rollout unpin {name} --cluster {cluster}`"
    );
    let warnings = if asked.with_data {
        let mut warnings = site.data_plan(state, target).warnings(state, tenant, row);
        warnings.extend(site.password_warning(state, target));
        warnings
    } else {
        Vec::from_iter(migration_warning(state, (tenant, row), Some(cluster), [spec, target.spec]))
    };
    Some((v1::RollbackResult { generation, package, only_cancels: false, text }, warnings))
}
