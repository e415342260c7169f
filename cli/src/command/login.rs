//! `muster login`: gets a certificate by single sign-on, or for an operator's join token. The hash in the token
//! authenticates the control node.

mod console;
mod sign_on;

pub(super) use sign_on::logout;

use crate::{
    client::request_id,
    command::change::confirm,
    failure::{Failure, exit},
    global::GlobalFlags,
    profile::{ClientFile, config_folder, write_client_file},
    render::Printer,
};
use api::{
    rpc::{self, Method},
    v1,
};
use identity::{
    ApiToken, CertificateBundle, CertificateRequest, JoinToken, Name, Principal, Secret,
};
use serde_json::json;
use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

/// Flags of `muster login`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster login https://muster.example.com\n  \
    muster login https://muster.example.com --provider github\n  \
    muster login --token MST10... --server 10.0.0.1:7400\n  \
    MUSTER_TOKEN=MST10... muster login --server 10.0.0.1:7400 --identity ./ann\n\
    \n\
    With a URL the command prints a code, and waits up to 10 minutes until you have\n\
    entered it in the console. The browser may be on another machine.")]
pub struct Arguments {
    /// Address of the web console, for single sign-on
    url: Option<String>,
    /// Join token of kind operator
    #[arg(long, env = "MUSTER_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    token: Option<String>,
    /// Identity provider of this CI job; its token comes from MUSTER_ID_TOKEN or from GitHub Actions
    #[arg(long, requires = "url", value_name = "NAME")]
    provider: Option<String>,
    /// Certificate authority of the web console, if this machine does not trust it
    #[arg(long, requires = "url", value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

pub(super) async fn run(arguments: Arguments, global: &GlobalFlags) -> Result<ExitCode, Failure> {
    let remedy = "run `muster login URL` with the address of the console, or `muster login --token \
                  TOKEN --server host:port`";
    match (&arguments.url, &arguments.token) {
        (None, Some(token)) => with_token(token, global).await,
        (None, None) => Err(Failure::usage("a URL or a token is missing".into(), remedy)),
        // A variable that was left in the environment does not prevent single sign-on.
        (Some(_), Some(token)) if global.token.as_ref().map(Secret::expose) != Some(token) => {
            Err(Failure::usage("a URL and --token exclude each other".into(), remedy).at("token"))
        }
        (Some(url), _) => {
            Box::pin(sign_on::login(url, &arguments, global)).await.map(|()| ExitCode::SUCCESS)
        }
    }
}

fn login_folder(global: &GlobalFlags) -> Result<PathBuf, Failure> {
    global.identity.clone().or_else(config_folder).ok_or_else(|| {
        let remedy = "name a folder for the login with --identity";
        Failure::usage("this user has no home folder".into(), remedy)
    })
}

fn internal(what: &str, error: String) -> Failure {
    Failure::of(exit::ERROR, "IDENTITY", format!("{what}: {error}"), "run the command again")
}

/// Generates a key. The node replaces the name in its request.
fn new_request() -> Result<CertificateRequest, Failure> {
    let anybody = Name::new("operator").map_err(|error| internal("the name", error.to_string()))?;
    CertificateRequest::generate(&Principal::Operator { name: anybody })
        .map_err(|error| internal("the key cannot be generated", error.to_string()))
}

fn store(folder: &Path, bundle: &CertificateBundle, file: &ClientFile) -> Result<(), Failure> {
    std::fs::create_dir_all(folder)
        .map_err(|error| internal("the folder cannot be created", error.to_string()))?;
    bundle
        .save(folder)
        .map_err(|error| internal("the certificate cannot be stored", error.to_string()))?;
    write_client_file(folder, file)
        .map_err(|error| internal("client.json cannot be written", error.to_string()))
}

async fn with_token(text: &str, global: &GlobalFlags) -> Result<ExitCode, Failure> {
    if text.trim().parse::<ApiToken>().is_ok() {
        let remedy = "set MUSTER_TOKEN to the token and MUSTER_SERVER to the address of a control \
                      node, and run the other commands without `muster login`";
        return Err(Failure::usage("an API token needs no login".into(), remedy).at("token"));
    }
    let token: JoinToken = text.parse().map_err(|error| {
        Failure::usage(format!("the token is invalid: {error}"), "copy the full token").at("token")
    })?;
    let folder = login_folder(global)?;
    let asks = !global.yes && io::stdin().is_terminal() && io::stderr().is_terminal();
    if asks && CertificateBundle::exists(&folder) {
        confirm(&format!("this replaces the identity in {}", folder.display()))?;
    }
    if global.server.is_empty() {
        let message = "no control node is specified".into();
        return Err(Failure::usage(message, "add --server host:port").at("server"));
    }
    let limit = Duration::from_secs(global.timeout);
    let enrolled = tokio::time::timeout(limit, enrol(&token, text, global)).await;
    let (bundle, file) = enrolled.map_err(|_| {
        let message = "no control node answered in time".to_owned();
        let remedy = "check that it is running and reachable, or raise --timeout";
        Failure::of(exit::ERROR, "TIMEOUT", message, remedy).at("server")
    })??;
    sign_on::replace(&folder, &bundle, &file, global).await?;
    let operator = bundle.identity().principal.to_string();
    let printer = Printer::new(global);
    if printer.is_structured() {
        printer.document(&json!({ "operator": operator, "identity": folder }))?;
    }
    let folder = folder.display();
    printer.say(&format!("logged in as {operator}; the certificate is in {folder}"));
    Ok(ExitCode::SUCCESS)
}

async fn enrol(
    token: &JoinToken,
    text: &str,
    global: &GlobalFlags,
) -> Result<(CertificateBundle, ClientFile), Failure> {
    let request = new_request()?;
    let enrol = v1::EnrolRequest {
        token: text.to_owned(),
        csr_pem: request.request_pem().to_owned(),
        kind: v1::EnrolKind::Operator.into(),
        request_id: request_id()?,
        ..v1::EnrolRequest::default()
    };
    let mut last = None;
    // A silent server must leave time for the next one, and for its own error.
    let step = Duration::from_secs((global.timeout / 3 / global.server.len() as u64).max(2));
    for addr in &global.server {
        let channel = crate::dial::pinned(addr, token.authority_sha256(), step)?;
        match rpc::enrol::Enrol.send(channel, enrol.clone(), None).await {
            Ok(response) => {
                let bundle =
                    request.complete(&response.cert_pem, &response.ca_pem).map_err(|error| {
                        internal("the certificate cannot be used", error.to_string())
                    })?;
                let (cluster_id, tenant) = (response.cluster_id, global.tenant.clone());
                let mut file = ClientFile { cluster_id, tenant, ..ClientFile::default() };
                file.learn(addr, response.peers.into_iter().map(|peer| peer.client_addr));
                return Ok((bundle, file));
            }
            Err(status) => last = Some(Failure::from_status(&status)),
        }
    }
    Err(last.unwrap_or_else(|| internal("no control node was tried", "--server is empty".into())))
}
