//! Runs the steps of a scenario, in either simulation.

use super::{
    RunningCopy, Scenario, Target, Targets,
    assertions::Baseline,
    file::Step,
    grammar::{Assertion, DeploymentTargets, HostSelector, UserCommand},
    targets::{chosen, others},
};
use crate::{
    names::{draft, name},
    rng::Rng,
    script::{Fault, FaultKind},
};
use model::{ClusterSpec, Command, DeploymentSpec, Name, NodeId, Outcome, State, Targets as Where};
use std::time::Duration;

/// Time between two checks, in ms.
const LOOK_MS: u64 = 100;

/// Time limit for finding a target of a fault, in ms.
const CHOICE_MS: u64 = 10_000;

/// The simulated cluster at one moment.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSnapshot {
    /// The newest state among running nodes.
    pub(crate) state: State,
    /// Copies whose guards run.
    pub(crate) copies: std::collections::BTreeSet<RunningCopy>,
    /// The leader, if there is one.
    pub(crate) leader: Option<NodeId>,
    /// The work of the control plane so far, by its name in assertions.
    pub(crate) costs: std::collections::BTreeMap<&'static str, u64>,
}

/// A simulation that can run scenarios. The methods return errors of the scenario as texts. The simulation
/// itself notes violations of its oracles, which also end the scenario.
pub(crate) trait Simulation {
    /// Why this simulation cannot inject a fault; `None` if it can.
    fn cannot(fault: &Fault) -> Option<&'static str>;
    /// The cluster now; `None` while no node runs.
    fn snapshot(&mut self) -> Option<ClusterSnapshot>;
    /// Simulated time, in ms.
    fn now_ms(&self) -> u64;
    /// Lets time pass. `false` after a violation.
    async fn pass(&mut self, ms: u64) -> bool;
    /// Repeats a request until it has an answer, for a minute at most.
    async fn ask(&mut self, command: Command) -> Option<Outcome>;
    /// Injects a fault at a target. `more` has the other ends of its links and the duration.
    async fn strike(
        &mut self,
        target: &Target,
        what: &FaultKind,
        more: (&Targets, Option<Duration>),
    );
    /// Ends all faults.
    async fn mend(&mut self);
}

/// Runs a scenario.
///
/// # Errors
/// A step went another way than the scenario says. A violation is no error here: the simulation notes it.
pub(crate) async fn run_steps<S: Simulation>(
    scenario: &Scenario,
    simulation: &mut S,
) -> Result<(), String> {
    for fault in scenario.faults() {
        if let Some(why) = S::cannot(fault) {
            return Err(format!("this simulation cannot do {fault:?}: {why}"));
        }
    }
    let mut interpreter = Interpreter {
        simulation,
        baseline: Baseline::default(),
        faults: 0,
        seed: scenario.seed,
        is_over: false,
    };
    interpreter.steps(&scenario.steps, "").await
}

struct Interpreter<'a, S> {
    simulation: &'a mut S,
    baseline: Baseline,
    faults: u64,
    seed: u64,
    /// An oracle reported a violation: no further step runs.
    is_over: bool,
}

type StepResult = Result<(), String>;

impl<S: Simulation> Interpreter<'_, S> {
    async fn steps(&mut self, steps: &[Step], place: &str) -> StepResult {
        for (number, step) in steps.iter().enumerate() {
            if self.is_over {
                return Ok(());
            }
            let place = format!("{place}step {number}");
            let went = match step {
                Step::Times(times, inner) => {
                    for time in 0..*times {
                        // Boxed, because steps contain steps.
                        Box::pin(self.steps(inner, &format!("{place}, time {time}, "))).await?;
                    }
                    Ok(())
                }
                step => self.step(step).await,
            };
            went.map_err(|why| format!("{place}: {why}"))?;
        }
        Ok(())
    }

    async fn step(&mut self, step: &Step) -> StepResult {
        match step {
            Step::Ask(ask, refused) => self.ask(ask, refused.as_deref()).await,
            Step::Until { assertions, not_before, within } => {
                self.until(assertions, (*not_before, *within)).await
            }
            Step::Holds(assertions) => self.check(assertions),
            Step::Pass(time) => {
                self.pass(time.as_millis() as u64).await;
                Ok(())
            }
            Step::Fault(fault) => self.fault(fault).await,
            Step::Mend => {
                self.simulation.mend().await;
                Ok(())
            }
            Step::Note => {
                self.baseline = Baseline::note(&self.snapshot()?);
                Ok(())
            }
            Step::Times(..) => Ok(()),
        }
    }

    async fn pass(&mut self, ms: u64) {
        self.is_over |= !self.simulation.pass(ms).await;
    }

    fn snapshot(&mut self) -> Result<ClusterSnapshot, String> {
        self.simulation.snapshot().ok_or_else(|| "no control node is up".to_owned())
    }

    fn check(&mut self, assertions: &[Assertion]) -> StepResult {
        let snapshot = self.snapshot()?;
        assertions.iter().try_for_each(|assertion| assertion.check(&snapshot, &self.baseline))
    }

    async fn until(
        &mut self,
        assertions: &[Assertion],
        (after, within): (Duration, Duration),
    ) -> StepResult {
        let began = self.simulation.now_ms();
        loop {
            let passed = Duration::from_millis(self.simulation.now_ms() - began);
            match self.check(assertions) {
                Ok(()) if passed < after => {
                    return Err(format!(
                        "the assertions hold after {passed:?}, which is before {after:?}"
                    ));
                }
                Ok(()) => return Ok(()),
                Err(why) if passed >= within => return Err(format!("after {within:?} {why}")),
                Err(_) => {}
            }
            self.pass(LOOK_MS).await;
            if self.is_over {
                return Ok(());
            }
        }
    }

    async fn fault(&mut self, fault: &Fault) -> StepResult {
        self.faults += 1;
        let mut rng = Rng::of(self.seed, self.faults);
        let until = self.simulation.now_ms() + CHOICE_MS;
        // The cluster may have no leader for a moment.
        let (snapshot, targets) = loop {
            let snapshot = self.snapshot();
            match snapshot.and_then(|snapshot| {
                Ok((chosen(&fault.target, &snapshot, &mut rng.clone())?, snapshot))
            }) {
                Ok((targets, snapshot)) => break (snapshot, targets),
                Err(why) if self.is_over || self.simulation.now_ms() >= until => return Err(why),
                Err(_) => self.pass(LOOK_MS).await,
            }
        };
        for target in targets {
            let other = match &fault.what {
                FaultKind::Cut(_, Some(other)) | FaultKind::Slow(_, Some(other)) => Some(other),
                _ => None,
            };
            let mut ends = match other {
                Some(other) => chosen(other, &snapshot, &mut rng)?,
                None => others(&target, &snapshot),
            };
            ends.remove(&target);
            self.simulation.strike(&target, &fault.what, (&ends, fault.lasts)).await;
            self.baseline.faulted.insert(target);
        }
        Ok(())
    }

    async fn ask(&mut self, ask: &UserCommand, refused: Option<&str>) -> StepResult {
        let command = self.command(ask)?;
        let Some(outcome) = self.simulation.ask(command).await else {
            // A violation also ends the wait.
            self.pass(0).await;
            return if self.is_over { Ok(()) } else { Err("the request got no answer".to_owned()) };
        };
        match (outcome.result, refused) {
            (Ok(_), None) => Ok(()),
            (Err(rejection), Some(code)) if rejection.code == code => Ok(()),
            (Ok(_), Some(code)) => {
                Err(format!("the request succeeded instead of failing with {code}"))
            }
            (Err(rejection), _) => {
                Err(format!("rejected: {} {}", rejection.code, rejection.message))
            }
        }
    }

    fn command(&mut self, ask: &UserCommand) -> Result<Command, String> {
        let tenant = name("acme");
        Ok(match ask.clone() {
            UserCommand::Deploy { deployment, package, version, on } => {
                deploy(deployment, (package, version), on)
            }
            UserCommand::Rollback(shop) => {
                let spec = spec_before(&self.snapshot()?.state, &shop);
                let spec = spec.ok_or_else(|| format!("{shop} has no earlier spec"))?;
                Command::ApplyDeployment { tenant, draft: draft(shop.as_str()), spec }
            }
            UserCommand::Cluster { cluster, members, environment } => Command::ApplyCluster {
                tenant,
                draft: draft(cluster.as_str()),
                spec: ClusterSpec {
                    environment,
                    members: members.into_iter().collect(),
                    ..Default::default()
                },
            },
            UserCommand::Sites => sites(&self.snapshot()?.state),
            UserCommand::Tenant(tenant) => {
                let display_name = tenant.to_string();
                Command::ApplyTenant { draft: draft(tenant.as_str()), display_name }
            }
            UserCommand::DeleteDeployment(deployment, force) => {
                Command::DeleteDeployment { tenant, deployment, force }
            }
            UserCommand::DeleteCluster(cluster, force) => {
                Command::DeleteCluster { tenant, cluster, force, keep_releases: false.into() }
            }
            UserCommand::DeleteTenant(tenant) => Command::DeleteTenant { tenant },
            UserCommand::DeleteHost(HostSelector::Named(host), force) => {
                Command::DeleteHost { tenant, host, force }
            }
            UserCommand::DeleteHost(HostSelector::Old(shop), force) => {
                let host = old_copy(&self.snapshot()?.state, &shop);
                let host = host.ok_or_else(|| format!("{shop} has no old copy"))?;
                self.baseline.faulted.insert(Target::Host(host.clone()));
                // The agents of the model move no data, so the deletion would wait for it.
                let drain = Command::CordonHost {
                    tenant: tenant.clone(),
                    host: host.clone(),
                    cordoned: true,
                    drain: true.into(),
                    without_data: true.into(),
                };
                Command::Batch(vec![drain, Command::DeleteHost { tenant, host, force }])
            }
            UserCommand::Cordon(host, cordoned) => Command::CordonHost {
                tenant,
                host,
                cordoned,
                drain: Default::default(),
                without_data: false.into(),
            },
            UserCommand::Distrust(host) => {
                Command::DistrustHost { tenant, host, reason: "a scenario".to_owned() }
            }
        })
    }
}

fn sites(state: &State) -> Command {
    let apply = |(tenant, cluster): &(Name, Name), spec| Command::ApplyCluster {
        tenant: tenant.clone(),
        draft: draft(cluster.as_str()),
        spec,
    };
    let emptied = state.clusters.iter().map(|(key, _)| apply(key, ClusterSpec::default()));
    let sites = state.hosts.iter().map(|(key, _)| {
        let spec = ClusterSpec::of([key.1.clone()].into());
        apply(key, ClusterSpec { environment: Some(name("site")), ..spec })
    });
    Command::Batch(emptied.chain(sites).collect())
}

fn deploy(deployment: Name, (package, version): (Name, String), on: DeploymentTargets) -> Command {
    let targets = match on {
        DeploymentTargets::Clusters(clusters) => Where::Clusters(clusters.into_iter().collect()),
        DeploymentTargets::Label(label, value) => {
            Where::Selector([(label, value)].into_iter().collect())
        }
    };
    Command::ApplyDeployment {
        tenant: name("acme"),
        draft: draft(deployment.as_str()),
        spec: Box::new(DeploymentSpec::new(package, version, targets)),
    }
}

/// The spec that a rollback applies: the newest one before the current generation, as in the deployments
/// service.
fn spec_before(state: &State, shop: &Name) -> Option<Box<DeploymentSpec>> {
    let row = state.deployment(&name("acme"), shop)?;
    let before =
        row.revisions.iter().rfind(|revision| revision.generation < row.meta.generation)?;
    Some(Box::new(before.spec.clone()))
}

/// The host of a copy that does not run the newest spec.
fn old_copy(state: &State, shop: &Name) -> Option<Name> {
    let jobs = || state.jobs.iter().filter(|(key, _)| key.deployment == *shop).map(|(_, job)| job);
    let newest = jobs().map(|job| job.workload.spec_revision).max()?;
    let old = jobs().find(|job| job.workload.spec_revision != newest)?;
    Some(old.placements.last()?.host.clone())
}
