//! Databases: hosts set one up, deployments wait for it, and users change its passwords and drop it.

use super::{
    features::{Feature, TENANT, apply_object},
    providers::PROVIDER,
    task_runs::{self, carry_out},
};
use crate::{model_only::simulation::ModelSimulation, names::name, rng::Rng};
use model::{
    Admin, ChangePhase, Command, Database, DatabaseField, DatabaseServer, DeploymentSpec, Digest,
    ObjectSpec, PASSWORD_SEED, SealedValue, Secret, State, Targets, TaskCommand, TaskOwner,
    Timestamp, Value,
};

pub(super) const FEATURE: Feature =
    Feature { name: "databases", found, deployment, request, work, unfinished, ..Feature::EMPTY };

const DATABASE: &str = "orders";
/// The secret from which the passwords of the database are derived.
const PASSWORDS: &str = "orders-passwords";

pub(super) fn secret(secret: &str, key: &str, byte: u8) -> Command {
    let value = SealedValue { key: 1, digest: Digest([byte; 32]), sealed: vec![byte; 32] };
    let values = [(key.to_owned(), value)].into();
    apply_object(secret, ObjectSpec::Secret(Secret { values, ..Secret::default() }))
}

/// The database, in the provider's application or on a server outside the clusters.
fn database(in_provider: bool) -> Command {
    let server = if in_provider {
        DatabaseServer::Application {
            deployment: name(PROVIDER),
            application: name("web"),
            port: None,
        }
    } else {
        DatabaseServer::Address { host: "sql.example".to_owned(), port: 5432 }
    };
    let spec = Database {
        extensions: Default::default(),
        targets: Targets::Clusters([name("north"), name("south")].into()),
        server,
        tls: Default::default(),
        ca: String::new(),
        admin: Admin { user: "postgres".into(), secret: name("admin"), key: "password".into() },
        database: "shop".into(),
        schema: "app".into(),
        owner: "owner".into(),
        user: "user".into(),
        passwords: None,
    };
    apply_object(DATABASE, ObjectSpec::Database(spec))
}

fn found() -> Vec<Command> {
    vec![secret("admin", "password", 0), secret(PASSWORDS, PASSWORD_SEED, 0), database(false)]
}

fn deployment(rng: &mut Rng, spec: &mut DeploymentSpec) {
    if rng.permille(300) {
        let url = Value::DatabaseRef { name: name(DATABASE), field: DatabaseField::Url };
        spec.overrides.entry(name("web")).or_default().env.insert("SHOP_URL".to_owned(), url);
    }
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, own) = (name(TENANT), name(DATABASE));
    if state.database(&tenant, &own).is_none() {
        let passwords = secret(PASSWORDS, PASSWORD_SEED, 0);
        return Some(Command::Batch(vec![passwords, database(rng.permille(500))]));
    }
    let command = match rng.below(8) {
        0..=2 => return Some(secret(PASSWORDS, PASSWORD_SEED, rng.below(256) as u8)),
        3 | 4 => return Some(database(rng.permille(500))),
        5 => TaskCommand::DropDatabase { tenant, name: own },
        _ => TaskCommand::Retry { tenant, owner: TaskOwner::Database(own), cluster: None },
    };
    Some(Command::Task(Box::new(command)))
}

/// The jobs of a cluster may still be watched, and no cluster waits for a first wave that does not exist.
fn unfinished(state: &State, now: Timestamp) -> Option<String> {
    let changes =
        || state.tasks.iter().filter_map(|(key, row)| Some((key, row.database_change.as_deref()?)));
    let open = changes().find(|(_, change)| match change.phase {
        ChangePhase::Restarting(since) => since.is_some(),
        ChangePhase::Queued(_) => changes().all(|(_, other)| other.first.is_none()),
        _ => false,
    });
    open.map(|(key, change)| format!("the change of {key} is {:?}", change.phase))
        .or_else(|| task_runs::unfinished(state, now))
}

fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    carry_out(world, (node, host), |owner| matches!(owner, TaskOwner::Database(_)));
}
