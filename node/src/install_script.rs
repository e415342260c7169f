//! The script that makes a host of a machine, and the line that runs it.

use api::{reason::bad_field, v1};
use base64::{Engine, engine::general_purpose::STANDARD};
use consensus::Ledger;
use identity::Authority;
use model::{Grant, limits::HOST_PATHS_MAX};
use node_core::{blocking::aside, grpc_status::rejected, rows::name_in};
use node_registry::{
    Artifacts,
    programs::{Program, Programs},
};
use std::{collections::BTreeSet, env::consts::ARCH, io, io::Read};
use tokio::sync::OnceCell;
use tonic::Status;

/// It stays readable when a package replaces the file.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

pub(crate) const CHUNK_BYTES: usize = 1 << 16;

/// The start of the payload type of the script's signature. It keeps a line from running any other signed statement.
const PAYLOAD_TYPE: &str = "muster-install/";

/// Each run of a line chooses a nonce, which ends the payload type. Otherwise the network could replay an earlier
/// script, with programs that an admin has withdrawn.
const NONCE_BYTES: usize = 16;

const UNVERIFIED: &str = "error: the install script has changed, and openssl is missing or rejects its signature: print a new line with muster host add";

/// The permission with which a machine consents to be configured by the control plane.
const MANAGED: &str = "managed";

/// Unlike curl, wget reads these variables only in lower case.
const WGET_PROXY: &str =
    "https_proxy=${https_proxy:-${HTTPS_PROXY-}} no_proxy=${no_proxy:-${NO_PROXY-}}";

pub(crate) fn unreadable(error: &io::Error) -> Status {
    Status::internal(format!("could not read the program: {error}"))
}

fn digest_of_own_program() -> io::Result<artifact::Digest> {
    let (mut file, mut hasher, mut chunk) =
        (std::fs::File::open(OWN_PROGRAM)?, artifact::Hasher::new(), vec![0; CHUNK_BYTES]);
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hasher.finish()),
            count => hasher.update(&chunk[..count]),
        }
    }
}

pub(crate) async fn programs(artifacts: &Artifacts) -> Result<Programs, Status> {
    static DIGEST: OnceCell<artifact::Digest> = OnceCell::const_new();
    // A backup has no images, and machines like this node can still join after a restore.
    let mut programs = artifacts.host_programs().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the install script offers only this node's own program");
        Programs::new()
    });
    if !programs.contains_key(ARCH) {
        let hash = async || aside(digest_of_own_program).await?.map_err(|error| unreadable(&error));
        let digest = *DIGEST.get_or_try_init(hash).await?;
        programs.insert(ARCH, Program { digest, path: OWN_PROGRAM.into() });
    }
    Ok(programs)
}

async fn script_text(artifacts: &Artifacts) -> Result<String, Status> {
    let programs = programs(artifacts).await?.into_iter();
    let words: Vec<_> =
        programs.map(|(name, program)| format!("{name}={}", program.digest.to_hex())).collect();
    let text = include_str!("../../packaging/install.sh")
        .replace("@PROGRAMS@", &words.join(" "))
        .replace("@UNIT@\n", include_str!("../../packaging/muster-agent.service"))
        .replace("@SETTINGS@\n", include_str!("../../packaging/agent.toml"));
    Ok(text)
}

/// The script as the web port serves it for the query of a URL.
pub(crate) async fn signed_script(artifacts: &Artifacts, query: &str) -> Result<String, Status> {
    signed(&script_text(artifacts).await?, nonce_in(query), &artifacts.context().authority)
}

/// Empty unless the query has a well-formed one, so that a caller chooses no other signed text.
fn nonce_in(query: &str) -> &str {
    let is_nonce = |text: &&str| {
        text.len() == 2 * NONCE_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    query.split('&').find_map(|pair| pair.strip_prefix("nonce=")).filter(is_nonce).unwrap_or("")
}

/// Appends the signature as a comment. A second download could reach another node, with another script.
fn signed(script: &str, nonce: &str, authority: &Authority) -> Result<String, Status> {
    let signature = authority.sign_statement(&format!("{PAYLOAD_TYPE}{nonce}"), script);
    let signature = signature.map_err(|error| Status::internal(error.to_string()))?;
    Ok(format!("{script}# {}\n", STANDARD.encode(signature)))
}

/// Reads the field `allow` of a request for the line, apart from the consent.
fn grants(texts: &[String]) -> Result<BTreeSet<Grant>, Status> {
    let wrong = |message: String, remedy| rejected(bad_field("allow", &message, remedy));
    if texts.len() > HOST_PATHS_MAX {
        let message = format!("a line has at most {HOST_PATHS_MAX} permissions");
        return Err(wrong(message, "allow a folder in place of the paths below it"));
    }
    let read = |text: &String| {
        // Clients would put the token there.
        let grant = if text.contains("@TOKEN@") { Err("remove @TOKEN@") } else { text.parse() };
        let shown: String = text.chars().take(80).collect();
        grant.map_err(|rule| wrong(format!("{shown:?} is not a permission for containers"), rule))
    };
    texts.iter().filter(|text| *text != MANAGED).map(read).collect()
}

/// The end of the line. The script is the same for all lines, so the machine's owner sees here all that it allows.
fn allow_words(grants: &BTreeSet<Grant>, is_locked: bool) -> String {
    let consent = (!is_locked).then(|| MANAGED.to_owned());
    let words = Vec::from_iter(consent.into_iter().chain(grants.iter().map(Grant::shell_word)));
    if words.is_empty() { String::new() } else { format!(" --allow {}", words.join(" ")) }
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', ""))
}

/// The start of the line, which leaves the verified script in `$f`.
///
/// It checks no certificate, so it works with any proxy and any clock. The hash proves the present script, also on
/// a minimal system without `openssl`. The authority's key, which never changes, proves every later one.
fn download_command(url: &str, script: &str, authority: &Authority) -> String {
    let url = quoted(&format!("{url}/install.sh")) + "\"?nonce=$n\"";
    let sha256 = artifact::Digest::of(script.as_bytes()).to_hex();
    let key = STANDARD.encode(authority.public_key());
    let type_bytes = PAYLOAD_TYPE.len() + 2 * NONCE_BYTES;
    format!(
        "f=$(mktemp) && n=$(od -An -v -N{NONCE_BYTES} -tx1 /dev/urandom | tr -d ' ') \
         && for try in 1 2 3; do curl -fsSgk --connect-timeout 30 -y 30 -o \"$f\" {url} \
         || {WGET_PROXY} wget -qO \"$f\" -t 1 -T 30 --no-check-certificate {url} && break; done \
         && s=$(sed -n '$s/^# //p' \"$f\") && sed -i '$d' \"$f\" \
         && {{ echo \"{sha256}  $f\" | sha256sum -c --status \
         || {{ d=$(mktemp -d) && echo {key} | base64 -d >\"$d/key\" && echo \"$s\" | base64 -d >\"$d/sig\" \
         && printf 'DSSEv1 {type_bytes} {PAYLOAD_TYPE}%s %s ' \"$n\" \"$(wc -c <\"$f\")\" | cat - \"$f\" \
         | openssl dgst -sha256 -keyform DER -verify \"$d/key\" -signature \"$d/sig\" >/dev/null; }} \
         || {{ echo '{UNVERIFIED}' >&2; false; }}; }}"
    )
}

fn user_data(image_line: &str) -> String {
    include_str!("../../packaging/cloud-init.yaml").replace("@LINE@", image_line)
}

/// The addresses at which an agent looks for the control nodes.
fn servers(artifacts: &Artifacts) -> String {
    let context = artifacts.context();
    let mut servers: Vec<String> = Vec::new();
    let direct = context.ledger.read(|state| {
        state.nodes.iter().map(|(_, node)| node.client_addr.clone()).collect::<Vec<_>>()
    });
    let tunnel = Some(context.config.web.tunnel_url()).filter(|url| !url.is_empty());
    // Nodes behind one balancer have the same address.
    for server in direct.into_iter().chain(tunnel) {
        if !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers.join(",")
}

/// The command that runs the script, with `@TOKEN@` in the place of a join token; empty if the web port is not open.
pub(crate) async fn install_line(
    artifacts: &Artifacts,
    request: &v1::InstallLineRequest,
) -> Result<v1::InstallLine, Status> {
    let tenant = name_in("tenant", &request.tenant)?;
    let grants = grants(&request.allow)?;
    if request.locked && request.allow.iter().any(|text| text == MANAGED) {
        let message = "a locked host cannot be managed";
        return Err(rejected(bad_field("allow", message, "remove one of the two")));
    }
    let settings = Grant::settings(&grants)
        .into_iter()
        .map(|(key, value)| format!("{}.{key}={value}", Grant::section(key)))
        .chain((!request.locked).then(|| "host.managed=true".to_owned()))
        .collect();
    let context = artifacts.context();
    let Some(url) = context.web_url().filter(|_| !context.web_addr().is_empty()) else {
        return Ok(v1::InstallLine { settings, ..Default::default() });
    };
    let script = script_text(artifacts).await?;
    let start = format!(
        "{} && MUSTER_TENANT={tenant} MUSTER_TOKEN=@TOKEN@ sh \"$f\" {} {}",
        download_command(&url, &script, &context.authority),
        quoted(&url),
        quoted(&servers(artifacts))
    );
    let allow = allow_words(&grants, request.locked);
    let image_line = format!("{start} --for-image{allow}");
    let user_data = user_data(&image_line);
    let line = if request.for_image { image_line } else { format!("{start}{allow}") };
    Ok(v1::InstallLine { line, settings, user_data })
}

#[cfg(test)]
mod tests;
