//! Answers a registry's challenge with the credentials that `docker login` has stored.

use super::{RemoteRepository, failure};
use crate::failure::Failure;
use artifact::registry::{bearer_authorization, challenge_field};
use base64::{Engine, engine::general_purpose::STANDARD};
use identity::{Secret, basic_authorization};
use reqwest::{Method, Url, header::AUTHORIZATION};
use serde_json::Value;
use std::{
    env, fs,
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
};

impl RemoteRepository {
    /// The header `Authorization` for a challenge; `None` without credentials that the registry accepts.
    pub(super) async fn log_in(
        &self,
        challenge: &str,
        only_pulls: bool,
    ) -> Result<Option<Secret<String>>, Failure> {
        let basic =
            stored(&self.host)?.map(|(user, password)| basic_authorization(&user, &password));
        let (scheme, fields) = challenge.split_once(' ').unwrap_or((challenge, ""));
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Ok(basic.map(Secret::new));
        }
        let realm = challenge_field(fields, "realm").and_then(|realm| Url::parse(realm).ok());
        let Some(realm) =
            realm.filter(|realm| realm.scheme() == "https" || self.base.scheme() == "http")
        else {
            return Err(failure(
                &self.host,
                "names no token service with HTTPS",
                "correct the settings of the registry",
            ));
        };
        let scope =
            format!("repository:{}:{}", self.name, if only_pulls { "pull" } else { "pull,push" });
        let mut request = self.http.request(Method::GET, realm).query(&[("scope", scope)]);
        request = request.query(&[("service", challenge_field(fields, "service"))]);
        if let Some(basic) = basic {
            request = request.header(AUTHORIZATION, basic);
        }
        let answer = request.send().await.map_err(|error| self.unreachable(&error))?;
        let text = answer.bytes().await.map_err(|error| self.unreachable(&error))?;
        Ok(bearer_authorization(&text).map(Secret::new))
    }
}

/// User name and password for a registry, from Docker's `config.json` or the helper that it names.
fn stored(host: &str) -> Result<Option<(String, String)>, Failure> {
    let folder = env::var_os("DOCKER_CONFIG")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".docker")));
    let path = folder.unwrap_or_default().join("config.json");
    let Ok(text) = fs::read(&path) else { return Ok(None) };
    // Without the parser's message, which may quote a password.
    let config: Value = serde_json::from_slice(&text).map_err(|error| {
        Failure::usage(
            format!("{} is not JSON: line {}", path.display(), error.line()),
            "run `docker login` again",
        )
    })?;
    let key = if host == "docker.io" { "https://index.docker.io/v1/" } else { host };
    let helper = config["credHelpers"][key].as_str().or(config["credsStore"].as_str());
    if let Some(found) = helper.map(|helper| ask(helper, key)).transpose()?.flatten() {
        return Ok(Some(found));
    }
    let host_of = |name: &str| {
        name.rsplit("://").next().and_then(|rest| rest.split('/').next()).map(str::to_owned)
    };
    let mut all = config["auths"].as_object().into_iter().flatten();
    Ok(all.find(|(name, _)| host_of(name) == host_of(key)).and_then(|(_, entry)| {
        let pair = String::from_utf8(STANDARD.decode(entry["auth"].as_str()?).ok()?).ok()?;
        pair.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()))
    }))
}

fn ask(helper: &str, key: &str) -> Result<Option<(String, String)>, Failure> {
    let program = format!("docker-credential-{helper}");
    let child =
        Command::new(&program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let child = child.map_err(|error| {
        Failure::usage(
            format!("cannot start {program}: {error}"),
            "install it, or remove it from Docker's config.json",
        )
    })?;
    Ok(answer_of(child, key))
}

fn answer_of(mut child: std::process::Child, key: &str) -> Option<(String, String)> {
    let written = child.stdin.take().map(|mut input| input.write_all(key.as_bytes()));
    let answer: Value = serde_json::from_slice(&child.wait_with_output().ok()?.stdout).ok()?;
    written?.ok()?;
    Some((answer["Username"].as_str()?.to_owned(), answer["Secret"].as_str()?.to_owned()))
}
