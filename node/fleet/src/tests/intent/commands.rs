//! The commands of an operator, as a control node proposes them.

use super::Sites;
use crate::rollback;
use api::v1;
use model::{
    Caller, ClusterOverride, Command, Deployment, DeploymentSpec, InfrastructureCommand,
    ObjectSpec, Override, SealedValue, Secret, Targets, Value,
};
use node_core::testing::{deployment, digest, draft, name, spec};

pub(in crate::tests) fn clusters(numbers: &[u8]) -> Targets {
    Targets::Clusters(numbers.iter().map(|number| name(&format!("c0{number}"))).collect())
}

impl Sites {
    /// Version 2 runs on three clusters. Those with an old scanner have the variable `OLD`.
    pub(in crate::tests) fn running() -> Self {
        let mut sites = Self::new();
        sites.set_password(0);
        let env = [("OLD".to_owned(), Value::Literal("yes".to_owned()))].into();
        let entry = ClusterOverride {
            clusters: Targets::Selector([("scanner".to_owned(), "old".to_owned())].into()),
            overrides: [(name("web"), Override { env, ..Default::default() })].into(),
            profile: Default::default(),
            parameters: Default::default(),
        };
        let mut spec = spec("shop", "c01");
        (spec.version, spec.targets) = ("2".to_owned(), clusters(&[1, 2, 3]));
        spec.on_clusters.push(entry);
        spec.overrides.entry(name("web")).or_default().num_partitions = Some(1);
        sites.fleet.user(deployment("acme", "shop", spec));
        (0..3).for_each(|_| sites.step());
        sites
    }

    pub(in crate::tests) fn row(&self) -> &Deployment {
        self.fleet.state.deployment(&name("acme"), &name("shop")).unwrap()
    }

    pub(in crate::tests) fn verdict(&self, goal: v1::WaitGoal, revision: u64) -> v1::Verdict {
        let change = v1::AwaitedChange { revision, goal: goal.into(), ..Default::default() };
        self.fleet.view().judge(self.row(), None, &change).verdict.unwrap()
    }

    /// Changes the spec, and returns the revision of that change.
    pub(in crate::tests) fn change(&mut self, change: impl FnOnce(&mut DeploymentSpec)) -> u64 {
        let mut spec = self.row().spec.clone();
        change(&mut spec);
        self.fleet.user(deployment("acme", "shop", spec));
        self.fleet.state.globals.revision.0
    }

    pub(in crate::tests) fn deploy(&mut self, version: &str) -> u64 {
        self.change(|spec| spec.version = version.to_owned())
    }

    /// Returns the revision of the change, or the rejection.
    pub(in crate::tests) fn deploy_canary(
        &mut self,
        version: &str,
        canary: &str,
    ) -> Result<u64, String> {
        self.attempt(&self.canary(version, canary))
    }

    pub(in crate::tests) fn canary(&self, version: &str, canary: &str) -> Command {
        let spec = DeploymentSpec { version: version.to_owned(), ..self.row().spec.clone() };
        let mut command = deployment("acme", "shop", spec);
        let Command::ApplyDeployment { draft, .. } = &mut command else { unreachable!() };
        draft.annotations.insert(model::CANARY_ANNOTATION.to_owned(), canary.to_owned());
        command
    }

    pub(in crate::tests) fn promote(
        &mut self,
        generation: u64,
        force: bool,
    ) -> Result<u64, String> {
        let (tenant, deployment) = (name("acme"), name("shop"));
        let promote = InfrastructureCommand::Promote { tenant, deployment, generation, force };
        self.attempt(&Command::Infrastructure(Box::new(promote)))
    }

    pub(in crate::tests) fn attempt(&mut self, command: &Command) -> Result<u64, String> {
        let result = self.fleet.apply(Caller::Operator(name("ann")), command).result;
        result.map(|_| self.fleet.state.globals.revision.0).map_err(|rejection| rejection.message)
    }

    pub(in crate::tests) fn scale(&mut self, replicas: u32) -> u64 {
        self.change(|spec| {
            spec.overrides.entry(name("web")).or_default().num_partitions = Some(replicas);
        })
    }

    pub(in crate::tests) fn set_password(&mut self, number: u8) {
        self.fleet.user(Self::password(number));
    }

    pub(in crate::tests) fn password(number: u8) -> Command {
        let value =
            SealedValue { key: 1, digest: digest(number), sealed: number.to_string().into() };
        let values = [("password".to_owned(), value)].into();
        let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only: false }));
        Command::ApplyObject { tenant: name("acme"), draft: draft("db"), spec }
    }

    /// Says whether `c01` has an old scanner.
    pub(in crate::tests) fn label(&mut self, is_old: bool) {
        let (tenant, mut draft) = (name("acme"), draft("c01"));
        let spec = self.fleet.state.cluster(&tenant, &draft.name).unwrap().spec.clone();
        draft.labels.insert("scanner".to_owned(), if is_old { "old" } else { "new" }.to_owned());
        self.fleet.user(Command::ApplyCluster { tenant, draft, spec });
    }

    /// Returns whether the restart is accepted.
    pub(in crate::tests) fn restart(&mut self) -> bool {
        let (tenant, deployment) = (name("acme"), name("shop"));
        if !self.fleet.state.is_behind(&tenant, self.row()) {
            self.change(|spec| spec.restarts.0 += 1);
            return true;
        }
        let scope = Default::default();
        let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
        let command = Command::Infrastructure(Box::new(restart));
        self.fleet.apply(Caller::Operator(name("ann")), &command).result.is_ok()
    }

    /// Returns the answer with the codes of its warnings, unless the rollback is rejected.
    pub(in crate::tests) fn roll_back(
        &mut self,
        generation: u64,
        with_targets: bool,
    ) -> Option<(v1::RollbackResult, Vec<String>)> {
        let resource = "tenants/acme/deployments/shop".to_owned();
        let asked = v1::RollbackDeploymentRequest {
            resource,
            generation,
            with_targets,
            ..Default::default()
        };
        let command = rollback::command(&self.fleet.state, &asked).ok()?;
        let (result, warnings) =
            rollback::effect(&self.fleet.state, &name("acme"), &name("shop"), &asked)?;
        self.fleet.must(Caller::Operator(name("bob")), command);
        Some((result, warnings.into_iter().map(|warning| warning.code).collect()))
    }
}
