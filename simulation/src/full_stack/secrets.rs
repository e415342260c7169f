//! A secret for the jobs of a deployment, after convergence: hosts get it, and no disk has its value in plain text.

use super::{control::ControlMachine, simulation::FullSimulation, users};
use crate::{names::name, scenario::Simulation as _};
use consensus::Ledger as _;
use model::{Command, Override, State, Targets, Value};
use std::{collections::BTreeSet, path::Path};
use storage::Disk as _;

/// The value. Nothing else contains it.
const MARKER: &str = "q7XvMarker";

impl FullSimulation {
    /// The state of a member.
    fn state(&self) -> State {
        let ledger = self.members().find_map(ControlMachine::ledger);
        ledger.map(|ledger| ledger.read(State::clone)).unwrap_or_default()
    }

    /// Sets a secret, gives it to jobs, waits until they run, and searches all disks.
    pub(super) async fn keep_a_secret(&mut self) {
        let clusters: BTreeSet<_> =
            self.state().clusters.iter().map(|((_, name), _)| name.clone()).collect();
        // Users may have deleted all.
        if clusters.is_empty() {
            return;
        }
        let Command::ApplyDeployment { tenant, mut draft, mut spec } =
            users::deployment(0, 1, Targets::Clusters(clusters))
        else {
            return;
        };
        draft.name = name("sealed");
        let value = Value::SecretRef {
            path: Default::default(),
            name: name("sealed"),
            key: "value".into(),
            file: false.into(),
        };
        let env = [("VALUE".to_owned(), value)].into();
        spec.overrides.insert(name("web"), Override { env, ..Override::default() });
        let asked = self.ask(Command::ApplyDeployment { tenant, draft, spec }).await;
        let is_deployed = asked.is_some_and(|outcome| outcome.result.is_ok());
        let users = self.users.clone();
        let set = users
            .sets_secret(&mut self.rng, "tenants/acme/secrets/sealed", ("value", MARKER))
            .await;
        if !is_deployed || set.is_err() {
            return self
                .recorder()
                .fail("secrets", format!("deployed: {is_deployed}, set: {set:?}"));
        }
        self.heal().await;
        if self.recorder().is_broken() {
            return;
        }
        let nodes = self.members().map(|control| control.disk());
        let edges = self.edges.iter().map(|edge| &edge.disk);
        // As it is, in hexadecimal, and as JSON has bytes.
        let digits: String = MARKER.bytes().map(|byte| format!("{byte:02x}")).collect();
        let numbers: Vec<_> = MARKER.bytes().map(|byte| byte.to_string()).collect();
        let forms = [MARKER.to_owned(), digits, numbers.join(",")];
        for disk in nodes.chain(edges) {
            if let Some(path) = forms.iter().find_map(|form| disk.find(form.as_bytes())) {
                let detail = format!("{} has the value of a secret", path.display());
                return self.recorder().fail("secrets", detail);
            }
        }
        let state = self.state();
        for edge in self.edges_in_service() {
            let (tenant, host) = &edge.at;
            let mut orders = state.orders(tenant, host).into_iter();
            let asked = orders
                .any(|order| order.key.deployment == name("sealed") && order.scheduled.active);
            let file = Path::new(super::edge::FOLDER).join("secrets.sealed");
            if asked && !edge.disk.exists(&file).await.unwrap_or_default() {
                self.recorder()
                    .fail("secrets", format!("{host} did not keep the secret of its job"));
            }
        }
    }
}
