//! The script that makes a host of a machine, and the line that runs it.

use api::reason::bad_field;
use consensus::Ledger;
use model::{Grant, limits::HOST_PATHS_MAX};
use node_core::{blocking::aside, grpc_status::rejected};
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

/// The script names the programs by their hashes, so it changes with each of them.
const CHANGED: &str = "error: the install script has changed, as after an upgrade: print a new line with muster host add";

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

pub(crate) async fn script_text(artifacts: &Artifacts) -> Result<String, Status> {
    let programs = programs(artifacts).await?.into_iter();
    let words: Vec<_> =
        programs.map(|(name, program)| format!("{name}={}", program.digest.to_hex())).collect();
    let text = include_str!("../../packaging/install.sh")
        .replace("@PROGRAMS@", &words.join(" "))
        .replace("@UNIT@\n", include_str!("../../packaging/muster-agent.service"))
        .replace("@SETTINGS@\n", include_str!("../../packaging/agent.toml"));
    Ok(text)
}

/// Reads the field `allow` of a request for the line.
pub(crate) fn grants(texts: &[String]) -> Result<BTreeSet<Grant>, Status> {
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
    texts.iter().map(read).collect()
}

/// The end of the line. The script is the same for all lines, so the machine's owner sees here all that it allows.
fn allow_words(grants: &BTreeSet<Grant>) -> String {
    let flag = (!grants.is_empty()).then(|| " --allow".to_owned());
    flag.into_iter().chain(grants.iter().map(Grant::shell_word)).collect::<Vec<_>>().join(" ")
}

/// The command that runs the script, with `@TOKEN@` in the place of a join token; empty if the web port is not open. The
/// caller can verify this node, and the new machine cannot, so the line has the hash of the script. It
/// therefore works with any certificate: the node's own, a public one, or that of a proxy that inspects TLS.
pub(crate) async fn install_line(
    artifacts: &Artifacts,
    tenant: &model::Name,
    grants: &BTreeSet<Grant>,
) -> Result<String, Status> {
    let context = artifacts.context();
    let Some(url) = context.web_url().filter(|_| !context.web_addr().is_empty()) else {
        return Ok(String::new());
    };
    let text = script_text(artifacts).await?;
    let sha256 = artifact::Digest::of(text.as_bytes()).to_hex();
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
    let [script, url, servers] = [format!("{url}/install.sh"), url, servers.join(",")]
        .map(|word| format!("'{}'", word.replace('\'', "")));
    Ok(format!(
        "f=$(mktemp) && for try in 1 2 3; do curl -fsSgk --connect-timeout 30 -y 30 -o \"$f\" {script} \
         || {WGET_PROXY} wget -qO \"$f\" -t 1 -T 30 --no-check-certificate {script} && break; done \
         && echo \"{sha256}  $f\" | {{ sha256sum -c --status || {{ echo '{CHANGED}' >&2; false; }}; }} \
         && MUSTER_TENANT={tenant} MUSTER_TOKEN=@TOKEN@ sh \"$f\" {url} {servers}{}",
        allow_words(grants)
    ))
}

#[cfg(test)]
mod tests;
