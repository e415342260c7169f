//! `muster login URL` and `muster logout`. A person approves the key of this machine in the console, and a CI job
//! shows its ID token. The certificate ends with the sign-in.

use super::{
    Arguments,
    console::{Console, TOKEN_BACKOFF, github_token},
    internal, login_folder, new_request, store,
};
use crate::{
    client::{Client, now_ms},
    command::require_consent,
    failure::{Failure, exit},
    global::GlobalFlags,
    profile::{ClientFile, read_client_file},
    render::{Printer, duration, say},
};
use api::{rpc, v1};
use identity::{CertificateBundle, Name, Principal};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{env, path::Path, time::Duration};

/// Time for a person to approve the code.
const APPROVAL_WAIT: Duration = Duration::from_secs(600);
/// The first and the last call of a login take at most this many seconds.
const CALL_SECONDS_MAX: u64 = 10;

/// The answer to an approved login.
#[derive(Default, Deserialize)]
struct Granted {
    cert_pem: String,
    ca_pem: String,
    cluster_id: String,
    servers: Vec<String>,
    name: String,
    expires_at: Value,
    tenants: Vec<String>,
}

pub(super) async fn login(
    url: &str,
    arguments: &Arguments,
    global: &GlobalFlags,
) -> Result<(), Failure> {
    let timeout = Duration::from_secs(global.timeout);
    let console = Console::new(url, arguments.ca_file.as_deref(), timeout)?;
    let folder = login_folder(global)?;
    protect_operator(&folder, "replaces", global)?;
    let request = new_request()?;
    let answer = match &arguments.provider {
        Some(provider) => as_job(&console, provider, request.request_pem(), timeout).await?,
        None => as_person(&console, request.request_pem()).await?,
    };
    let granted: Granted = serde_json::from_value(answer).map_err(|error| {
        let message = format!("the answer of the console cannot be read: {error}");
        Failure::of(exit::ERROR, "ANSWER", message, "use the CLI of the control nodes' release")
    })?;
    let bundle = request
        .complete(&granted.cert_pem, &granted.ca_pem)
        .map_err(|error| internal("the certificate cannot be used", error.to_string()))?;
    let earlier = read_client_file(&folder).unwrap_or_default();
    let mut file = client_file(earlier, &granted, &global.server, global.tenant.clone());
    file.login = Some(command_line(&console.base, arguments));
    replace(&folder, &bundle, &file, global).await?;
    probe(&folder, global).await.map_err(|failure| {
        failure.with_context(&format!("logged in as {}, but the first call failed", granted.name))
    })?;

    let printer = Printer::new(global);
    if printer.is_structured() {
        return printer.document(&json!({
            "operator": granted.name, "identity": folder, "tenant": file.tenant,
            "expires_at": granted.expires_at,
        }));
    }
    let left = duration(bundle.not_after_ms().saturating_sub(now_ms()));
    let place = folder.display();
    printer
        .say(&format!("logged in as {} for {left}; the certificate is in {place}", granted.name));
    if let Some(tenant) = &file.tenant {
        printer.say(&format!("commands use the tenant {tenant}"));
    }
    Ok(())
}

pub(in crate::command) async fn logout(global: &GlobalFlags) -> Result<(), Failure> {
    let (folder, printer) = (login_folder(global)?, Printer::new(global));
    let existed = CertificateBundle::exists(&folder);
    let mut has_ended = false;
    if existed {
        protect_operator(&folder, "deletes", global)?;
        // The key must leave this machine even if no control node answers.
        if person_in(&folder).is_some() {
            match end_sign_in(impatient_client(&folder, global)).await {
                Ok(()) => has_ended = true,
                Err(failure) => printer.say(&format!(
                    "warning: the sign-in and its passes may stay valid until they expire: {}",
                    failure.message
                )),
            }
        }
        CertificateBundle::delete(&folder)
            .map_err(|error| internal("the key cannot be deleted", error.to_string()))?;
    }
    if printer.is_structured() {
        return printer.document(
            &json!({ "identity": folder, "changed": existed, "sign_in_ended": has_ended }),
        );
    }
    let done = if existed { "deleted the key and the certificate" } else { "there is no login" };
    let ended = if has_ended { "the sign-in has ended; " } else { "" };
    printer.say(&format!("{ended}{done} in {}", folder.display()));
    Ok(())
}

/// Stores a new login, and then ends the sign-in of the one that it replaces: without its key, no logout could.
pub(super) async fn replace(
    folder: &Path,
    bundle: &CertificateBundle,
    file: &ClientFile,
    global: &GlobalFlags,
) -> Result<(), Failure> {
    // --server names the control plane of the new login, which may be another one.
    let is_same = read_client_file(folder).is_ok_and(|old| old.cluster_id == file.cluster_id);
    let server = if is_same { file.servers.clone() } else { Vec::new() };
    let earlier = person_in(folder)
        .filter(|person| *person != bundle.identity().principal)
        .map(|_| impatient_client(folder, &GlobalFlags { server, ..global.clone() }));
    store(folder, bundle, file)?;
    if let Some(client) = earlier
        && let Err(failure) = Box::pin(end_sign_in(client)).await
    {
        say(&format!(
            "warning: the earlier login and its passes may stay valid until they expire: {}",
            failure.message
        ));
    }
    Ok(())
}

/// The holder of the certificate in a folder, if it names a sign-in.
fn person_in(folder: &Path) -> Option<Principal> {
    let principal = CertificateBundle::load(folder).ok()?.identity().principal.clone();
    matches!(principal, Principal::Person { .. }).then_some(principal)
}

/// Ends the sign-in of a client. One that has ended already is not an error.
async fn end_sign_in(client: Result<Client, Failure>) -> Result<(), Failure> {
    let answer = match client {
        Ok(client) => client.call(rpc::logins::End, v1::EndLoginRequest {}).await.map(drop),
        Err(failure) => Err(failure),
    };
    match answer {
        Err(failure)
            if !matches!(failure.reason.as_str(), "SIGN_IN_ENDED" | "CERTIFICATE_ENDED") =>
        {
            Err(failure)
        }
        _ => Ok(()),
    }
}

fn impatient_client(folder: &Path, global: &GlobalFlags) -> Result<Client, Failure> {
    let timeout = global.timeout.min(CALL_SECONDS_MAX);
    let identity = Some(folder.to_owned());
    Client::open(&GlobalFlags { identity, timeout, token: None, ..global.clone() })
}

/// Asks before the key of a local operator is lost. It may be the only way in while the provider is down.
fn protect_operator(folder: &Path, verb: &str, global: &GlobalFlags) -> Result<(), Failure> {
    if global.yes || !CertificateBundle::exists(folder) {
        return Ok(());
    }
    let holder = match CertificateBundle::load(folder).map(|own| own.identity().principal.clone()) {
        Ok(Principal::Person { .. }) => return Ok(()),
        Ok(principal) => format!(" of {principal}"),
        Err(_) => String::new(),
    };
    let question = format!("this {verb} the identity{holder} in {}", folder.display());
    require_consent(&question).map_err(|failure| {
        failure.with_remedy("name another folder with --identity to keep it, or add --yes")
    })
}

async fn as_person(console: &Console, csr_pem: &str) -> Result<Value, Failure> {
    let code = identity::login_code(csr_pem)
        .map_err(|error| internal("the code cannot be computed", error.to_string()))?;
    let request = json!({ "csr_pem": csr_pem });
    let answer = console.login(&request).await?;
    if answer["pending"] != true {
        return Ok(answer);
    }
    let page = answer["url"].as_str().unwrap_or(&console.base);
    let minutes = APPROVAL_WAIT.as_secs() / 60;
    // The login cannot end without these lines, so they are printed for every output format.
    say(&format!(
        "Open this address in a browser on any machine:\n  {page}\nand enter this code:\n  {code}\n\
         Waiting up to {minutes} minutes for the approval."
    ));
    console.approval(&request, APPROVAL_WAIT).await
}

async fn as_job(
    console: &Console,
    provider: &str,
    csr_pem: &str,
    timeout: Duration,
) -> Result<Value, Failure> {
    Name::new(provider).map_err(|error| {
        let remedy = "use a name that `muster get providers` lists";
        Failure::usage(format!("the name of the provider is invalid: {error}"), remedy)
            .at("provider")
    })?;
    let variable = |name: &str| {
        let value = env::var(name).unwrap_or_default();
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    };
    let github =
        variable("ACTIONS_ID_TOKEN_REQUEST_URL").zip(variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN"));
    let id_token = match (variable("MUSTER_ID_TOKEN"), github) {
        (Some(token), _) => token,
        (None, Some((url, bearer))) => {
            let audience = console.audience(provider).await?;
            github_token((&url, &bearer), &audience, (timeout, TOKEN_BACKOFF)).await?
        }
        (None, None) => {
            let remedy = "on GitHub give the job the permission `id-token: write`; on GitLab set \
                          MUSTER_ID_TOKEN with `id_tokens`, and elsewhere to the job's token; \
                          a person omits --provider";
            return Err(Failure::usage("this job has no ID token".into(), remedy).at("provider"));
        }
    };
    console.login(&json!({ "csr_pem": csr_pem, "provider": provider, "id_token": id_token })).await
}

/// The servers and the tenant of a new login. Those of an earlier login to the same control plane stay, because
/// logins are repeated every day.
fn client_file(
    earlier: ClientFile,
    granted: &Granted,
    servers: &[String],
    tenant: Option<String>,
) -> ClientFile {
    let is_same = earlier.cluster_id == granted.cluster_id;
    let mut file = if is_same { earlier } else { ClientFile::default() };
    file.cluster_id.clone_from(&granted.cluster_id);
    if servers.is_empty() {
        let first = file.servers.first().cloned().unwrap_or_default();
        file.learn(&first, granted.servers.iter().cloned());
    } else {
        file.servers = servers.to_vec();
    }
    let kept = file.tenant.take().filter(|tenant| granted.tenants.contains(tenant));
    let only = granted.tenants.first().filter(|_| granted.tenants.len() == 1).cloned();
    file.tenant = tenant.or(kept).or(only);
    file
}

/// The command that repeats a login.
fn command_line(base: &str, arguments: &Arguments) -> String {
    let mut line = format!("muster login {base}");
    if let Some(provider) = &arguments.provider {
        line += &format!(" --provider {provider}");
    }
    if let Some(path) = arguments.ca_file.as_ref().and_then(|path| path.canonicalize().ok()) {
        line += &format!(" --ca-file '{}'", path.display());
    }
    line
}

/// Tries the certificate. A proxy often exposes the console, but not the port that all other commands use.
async fn probe(folder: &Path, global: &GlobalFlags) -> Result<(), Failure> {
    let client = impatient_client(folder, global)?;
    match client.call(rpc::callers::Get, v1::GetCallerRequest::default()).await {
        Err(failure) if failure.reason == "UNREACHABLE" => Err(failure.with_remedy(
            "commands use the client port (gRPC) of the control nodes, not the console's address: \
             open a way to it, and name another address with --server host:port",
        )),
        answer => answer.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn granted(cluster: &str, tenants: &[&str]) -> Granted {
        let (servers, tenants) = (all(&["inside:1"]), all(tenants));
        Granted { cluster_id: cluster.into(), servers, tenants, ..Granted::default() }
    }

    #[test]
    fn only_tenant_is_chosen_and_flags_win() {
        let new = |tenants: &[&str], servers: &[&str], tenant: Option<&str>| {
            let (granted, tenant) = (granted("c1", tenants), tenant.map(str::to_owned));
            let file = client_file(ClientFile::default(), &granted, &all(servers), tenant);
            (file.servers, file.tenant)
        };
        assert_eq!(new(&["a"], &[], None), (all(&["inside:1"]), Some("a".into())));
        assert_eq!(new(&["a", "b"], &[], None).1, None);
        assert_eq!(new(&["a"], &["tunnel:1"], Some("b")), (all(&["tunnel:1"]), Some("b".into())));
    }

    #[test]
    fn next_login_keeps_servers_and_tenant_of_the_same_control_plane_only() {
        let first = granted("c1", &["a", "b"]);
        let first =
            client_file(ClientFile::default(), &first, &all(&["tunnel:1"]), Some("b".into()));
        let next = |cluster: &str, tenants: &[&str]| {
            let file = client_file(first.clone(), &granted(cluster, tenants), &[], None);
            (file.servers, file.tenant)
        };
        assert_eq!(next("c1", &["a", "b"]), (all(&["tunnel:1", "inside:1"]), Some("b".into())));
        assert_eq!(next("c1", &["a"]).1, Some("a".into()));
        assert_eq!(next("c2", &["a", "b"]), (all(&["inside:1"]), None));
    }
}
