//! `muster secret`: sets secrets and shows their names. Values are never read back.

mod values;

pub(super) use values::without_last_newline;

use crate::{
    command::{
        Session, delete, get,
        wait::{Awaited, WaitFlag},
    },
    failure::Failure,
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use std::collections::BTreeMap;

/// The kind of secrets.
pub(super) const SECRET: ResourceKind = ResourceKind::Simple("secret");

/// Verbs of `muster secret`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Set values of a secret; other keys are left unchanged
    #[command(after_help = "Examples:\n  \
        muster secret set db user=shop password < password.txt\n  \
        muster secret set db --from-env-file db.env\n  \
        muster secret set tls --from-file tls.key --from-file tls.crt=server.pem\n  \
        muster secret set db password=s3cret\n\
        \n\
        A value on the command line is visible to other users of this machine, and stays in\n\
        the shell's history. A changed value restarts the jobs that use it, like an update.")]
    Set(SetSecretArguments),
    /// List the secrets with their keys and users, without values
    #[command(after_help = "Examples:\n  \
        muster secret list")]
    List,
    /// Show the keys and users of a secret, without values
    #[command(after_help = "Examples:\n  \
        muster secret describe db")]
    Describe {
        /// Name of the secret
        name: String,
    },
    /// Delete an unused secret
    #[command(after_help = "Examples:\n  \
        muster secret delete db")]
    Delete {
        /// Name of the secret
        name: String,
    },
    /// Encrypt all secrets of the tenant with a new key; restarts no job
    #[command(after_help = "Examples:\n  \
        muster secret rotate-keys --tenant acme")]
    RotateKeys,
    /// Print the tenant's public age key, for which SOPS encrypts the secrets in Git
    #[command(after_help = "Examples:\n  \
        muster secret public-key --tenant acme")]
    PublicKey,
}

/// Arguments of `muster secret set`.
#[derive(Debug, clap::Args)]
pub struct SetSecretArguments {
    /// Name of the secret
    name: String,
    /// A value; KEY alone reads it from standard input
    #[arg(value_name = "KEY[=VALUE]")]
    values: Vec<String>,
    /// Read a value from a file; its name is the key if none is given
    #[arg(long, value_name = "[KEY=]FILE")]
    from_file: Vec<String>,
    /// Read values from a file with lines KEY=VALUE; - is standard input
    #[arg(long, value_name = "FILE")]
    from_env_file: Vec<String>,
    /// Remove a value
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
    /// Keep the secret only in the memory of hosts; after a reboot its jobs wait for the control nodes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    memory_only: Option<bool>,
    /// Ignore maintenance windows and freezes in the restarts that it causes
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Set(arguments) => set(session, arguments).await,
        Verb::List => get::list(session, SECRET, ListFilter::default()).await,
        Verb::Describe { name } => get::details(session, SECRET, &name).await,
        Verb::Delete { name } => {
            let resource = SECRET.resource(&session.client.tenant().await?, &name)?;
            delete::remove_resource(session, SECRET, &resource, false).await
        }
        Verb::RotateKeys => rotate(session).await,
        Verb::PublicKey => print_public_key(session).await,
    }
}

async fn set(session: &Session, arguments: SetSecretArguments) -> Result<(), Failure> {
    let SetSecretArguments {
        name,
        values,
        from_file,
        from_env_file,
        remove,
        memory_only,
        now,
        wait,
    } = arguments;
    let values = values::read(&values, &from_file, &from_env_file)?;
    if values.is_empty() && remove.is_empty() && memory_only.is_none() {
        let remedy =
            "write KEY=VALUE, or KEY and pipe its value, or use --from-file or --from-env-file";
        return Err(Failure::usage("no value is given".into(), remedy).at("values"));
    }
    let tenant = session.client.tenant().await?;
    let resource = SECRET.resource(&tenant, &name)?;
    let values: BTreeMap<_, _> =
        values.into_iter().map(|(key, value)| (key, value.into())).collect();
    let request =
        v1::SetSecretRequest { resource, values, remove, memory_only, now, ..Default::default() };
    let outcome = send(session, request.clone()).await?;
    let Some(span) = wait.span(session) else { return Ok(()) };
    let secret = get::read(session, SECRET, &name).await?;
    let users = secret["spec"]["used_by"].as_array().into_iter().flatten();
    let users = users.filter_map(|user| user.as_str()?.strip_prefix("deployments/"));
    let users = users.map(|user| format!("tenants/{tenant}/deployments/{user}"));
    let users =
        users.map(|user| Awaited::affected(&user, (v1::WaitGoal::Secret, outcome.revision)));
    super::wait::for_all(session, users.collect(), span).await?;
    // Only the control plane can tell whether the secret still has these values.
    let trial =
        v1::SetSecretRequest { validate_only: true, remove: Vec::new(), now: false, ..request };
    if !trial.values.is_empty() && session.client.call(rpc::secrets::Set, trial).await?.changed {
        return Err(super::wait::failure_of_secret(session, &outcome).await);
    }
    Ok(())
}

/// Sets a secret, and prints the outcome.
pub(super) async fn send(
    session: &Session,
    request: v1::SetSecretRequest,
) -> Result<v1::Outcome, Failure> {
    let outcome = session.change(async |validate_only| {
        let request = v1::SetSecretRequest { validate_only, ..request.clone() };
        // The same values again change nothing.
        session.client.call_as(CallKind::Idempotent, rpc::secrets::Set, request).await
    });
    let outcome = outcome.await?;
    session.print_changed(&outcome, "set").map(|()| outcome)
}

async fn rotate(session: &Session) -> Result<(), Failure> {
    let request = v1::RotateKeysRequest { tenant: session.client.tenant().await? };
    let made =
        session.client.call_as(CallKind::Idempotent, rpc::secrets::RotateKeys, request).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&made)?);
    }
    let secrets = if made.secrets == 1 { "secret" } else { "secrets" };
    session.printer.text(&format!("a new key encrypts {} {secrets}\n", made.secrets))
}

async fn print_public_key(session: &Session) -> Result<(), Failure> {
    let request = v1::GetPublicKeyRequest { tenant: session.client.tenant().await? };
    let key = session.client.call(rpc::secrets::GetPublicKey, request).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&key)?);
    }
    session.printer.text(&format!("{}\n", key.recipient))
}
