//! Release managers. In one of four runs they make products of the first tenant's packages, certify and revoke
//! their versions, and make clusters production.

use super::acts::PACKAGES;
use crate::model_only::simulation::ModelSimulation;
use crate::names::{draft, name};
use model::{ClusterSpec, Command, ObjectSpec, PRODUCTION, Product, ReleaseCommand, ReleaseKey};

fn key(package: u64, version: u64) -> ReleaseKey {
    ReleaseKey::new(&name("acme"), &name(&format!("package-{package}")), &format!("{version}.0.0"))
}

/// Creates all products and submits all versions.
fn products() -> Command {
    let mut commands = Vec::new();
    for package in 0..PACKAGES {
        let ReleaseKey { tenant, product, .. } = key(package, 1);
        let spec = Box::new(ObjectSpec::Product(Product::default()));
        commands.push(Command::ApplyObject { tenant, draft: draft(product.as_str()), spec });
        let submit = |version| ReleaseCommand::Submit {
            key: key(package, version),
            from_versions: Vec::new(),
        };
        commands.extend((1..4).map(|version| Command::Release(submit(version).into())));
    }
    Command::Batch(commands)
}

impl ModelSimulation {
    pub(super) fn release_act(&mut self, number: u64) {
        if self.settings.seed % 4 != 3 {
            return;
        }
        for _ in 0..3 {
            let command = self.release_command();
            self.trace.line(self.now, || format!("act {number}: {command:?}"));
            self.ask(command, false);
        }
    }

    fn release_command(&mut self) -> Command {
        let key = key(self.rng.below(PACKAGES), self.rng.range(1, 3));
        let Some(seen) = self.nodes[0].state.releases.get(&key).map(|release| release.revision)
        else {
            return products();
        };
        let (reason, statement) = ("a test".to_owned(), "signed".to_owned());
        match self.rng.below(8) {
            0..=3 => Command::Release(
                ReleaseCommand::Certify { key, reason, overrides: true, seen, statement }.into(),
            ),
            4 | 5 => Command::Release(ReleaseCommand::Revoke { key, reason, statement }.into()),
            _ => {
                let cluster = ["north", "south"][self.rng.index(2)];
                let mut draft = draft(cluster);
                draft.labels.extend(
                    self.rng
                        .permille(500)
                        .then(|| ("environment".to_owned(), PRODUCTION.to_owned())),
                );
                let spec = ClusterSpec::of(self.home_members(cluster));
                Command::ApplyCluster { tenant: key.tenant, draft, spec }
            }
        }
    }
}
