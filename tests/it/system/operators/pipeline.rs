//! A pipeline has only an API token with the role deployer, and the address of the control plane.

use super::error;
use crate::{BINARY, acme_of, system::waits::muster};
use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};
use tests::{ClusterSettings, CommandOutput, until};

/// Writes an application repository, whose build fails if it gets the token. Returns the command that pushes it.
fn build(root: &Path, name: &str, version: u32) -> String {
    let folder = root.join(name);
    let description = format!(r#""name": "{name}", "version": "{version}.0.0""#);
    let script = "#!/bin/sh\n[ -z \"$MUSTER_TOKEN\" ] || exit 1\n\
                  cp run.sh \"$MUSTER_OUT/package.exe.$(uname -m)\"\n";
    fs::create_dir_all(folder.join(name)).unwrap();
    fs::write(
        folder.join("application.json"),
        format!(r#"{{"schema_version": 1, {description}}}"#),
    )
    .unwrap();
    for (file, text) in [
        ("package.json", format!("{{{description}}}")),
        ("build.sh", script.to_owned()),
        ("run.sh", format!("#!/bin/sh\necho version {version}\nexec sleep 600\n")),
    ] {
        fs::write(folder.join(name).join(file), text).unwrap();
    }
    format!("image build {} --push --tag {name}:{version}", folder.display())
}

#[test]
fn pipeline_updates_only_its_deployment_until_its_token_is_revoked() {
    let cluster = acme_of(BINARY, ClusterSettings::steady(1), 1);
    let (root, home) = (cluster.root(), tempfile::tempdir().unwrap());
    for name in ["till", "other"] {
        muster(&cluster, &build(root, name, 1)).ok();
        muster(&cluster, &format!("deploy {name}:1 --name {name} --cluster north")).ok();
    }
    muster(&cluster, "role bind ci deployer --deployment till").ok();
    let token = cluster.token(&["--kind", "api", "--name", "ci"]);
    let command = |token: &str, line: &str| {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).env_clear().env("PATH", env::var_os("PATH").unwrap());
        command.env("HOME", home.path()).env("MUSTER_TOKEN", format!("{token}\n"));
        command.env("MUSTER_SERVER", format!("https://{}", cluster.web_addr(0)));
        command
    };
    let run = |token: &str, line: &str| CommandOutput::of(&command(token, line).output().unwrap());

    run(&token, &build(root, "till", 2)).ok();
    let refused = run(&token, &build(root, "other", 2));
    assert!(refused.code != 0 && refused.stderr.contains("such as till"), "{refused:?}");
    run(
        &token,
        &format!("deploy till:2 --name till --wait 2m --server {}", cluster.client_addr(0)),
    )
    .ok();
    assert_eq!(run(&token, "deploy till:2 --name other").code, 1);
    let unknown = run(&token, &format!("deploy sha256:{} --name till", "0".repeat(64)));
    assert!(unknown.stderr.contains("there is no image"), "{unknown:?}");
    assert_ne!(run(&token, "ui").code, 0, "a link would outlive the token");
    until("the audit log names the operator", 30, || {
        muster(&cluster, "audit --by ci").ok().contains("till")
    });

    let admin =
        format!("get tenants --identity {}", cluster.nodes[0].folder.join("admin").display());
    let join = cluster.token(&["--kind", "node"]);
    run(&join, &admin).ok();
    for (value, line, said) in [
        ("", admin.as_str(), "MUSTER_TOKEN is empty"),
        (&token[..20], admin.as_str(), "is not of the form"),
        (join.as_str(), "get tenants", "holds a join token"),
        (token.as_str(), "login", "needs no login"),
    ] {
        let refused = run(value, line);
        assert!(refused.code == 2 && refused.stderr.contains(said), "{refused:?}");
        assert!(!refused.stderr.contains(&token[12..20]), "{refused:?}");
    }

    let mut logs = command(&token, "logs till -f").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("version 2")));
    muster(&cluster, &format!("token revoke {}", token.split('.').nth(1).unwrap())).ok();
    until("the followed log ends", 30, || logs.try_wait().unwrap().is_some());
    assert!(!logs.wait().unwrap().success());
    assert_eq!(error(&run(&token, &format!("{admin} -o json")))["reason"], "TOKEN");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0, "nothing is stored");
}
