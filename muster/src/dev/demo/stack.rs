//! The demo's Compose stack, on machines that can run containers. Its image is made of the machine's own shell.

use super::write;
use crate::dev::{
    cluster::{DevCluster, TENANT, text},
    report::items,
};
use anyhow::{Context, Result, ensure};
use artifact::Digest;
use outbound::{Client, Limits, Tls};
use reqwest::{Method, header::CONTENT_TYPE};
use serde_json::json;
use std::{collections::BTreeSet, fs, path::Path, process::Command, time::Duration};

pub(super) const NAME: &str = "orders";
const PROGRAMS: [&str; 2] = ["/bin/sh", "/bin/sleep"];
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// A tar file with the programs and their libraries.
fn layer() -> Result<Vec<u8>> {
    // It fails for a static program, which needs no library.
    let listed = Command::new("ldd").args(PROGRAMS).output().context("run ldd")?.stdout;
    let listed = String::from_utf8_lossy(&listed);
    let libraries =
        listed.split_whitespace().filter(|word| word.starts_with('/') && !word.ends_with(':'));
    let mut archive = tar::Builder::new(Vec::new());
    for path in BTreeSet::from_iter(libraries.chain(PROGRAMS)) {
        let (bytes, mut header) =
            (fs::read(path).with_context(|| format!("read {path}"))?, tar::Header::new_gnu());
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        archive.append_data(&mut header, &path[1..], &bytes[..])?;
    }
    Ok(archive.into_inner()?)
}

async fn push_image(registry: &str) -> Result<()> {
    let client = Client::new(&Tls::from_file(None)?, Limits::Total(Duration::from_secs(30)))?;
    let send = async |method, path: String, (kind, body): (&str, Vec<u8>)| -> Result<()> {
        let request = client.request(method, format!("http://{registry}/v2/{TENANT}/shell/{path}"));
        client
            .send_or_bypass(request.header(CONTENT_TYPE, kind).body(body))
            .await?
            .error_for_status()?;
        Ok(())
    };
    let layer = layer()?;
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let rootfs = json!({ "type": "layers", "diff_ids": [Digest::of(&layer).to_string()] });
    let config = json!({ "os": "linux", "architecture": architecture, "rootfs": rootfs, "config": { "Env": ["PATH=/bin"] } });
    let mut parts = Vec::new();
    for (kind, bytes) in
        [("config.v1+json", config.to_string().into_bytes()), ("layer.v1.tar", layer)]
    {
        let (kind, digest) =
            (format!("application/vnd.oci.image.{kind}"), Digest::of(&bytes).to_string());
        parts.push(json!({ "mediaType": kind, "digest": digest, "size": bytes.len() }));
        send(
            Method::POST,
            format!("blobs/uploads/?digest={digest}"),
            ("application/octet-stream", bytes),
        )
        .await?;
    }
    let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": parts[0], "layers": [parts[1]] });
    send(
        Method::PUT,
        "manifests/1.0".to_owned(),
        (MANIFEST_TYPE, manifest.to_string().into_bytes()),
    )
    .await
}

/// Deploys it to the stores with a cold room, whose agents are in contact.
pub(super) async fn deploy(cluster: &DevCluster, folder: &Path) -> Result<()> {
    let cli = cluster.cli();
    let hosts = cli.json(&["-t", TENANT, "get", "hosts"]).await?;
    let mut drivers =
        items(&hosts).iter().flat_map(|host| host["drivers"].as_array().into_iter().flatten());
    ensure!(
        drivers.any(|driver| driver == "container"),
        "this machine cannot run containers, and `muster describe host oslo-1` says why"
    );
    push_image(&cluster.registry()).await.context("its image could not be made")?;
    let file = folder.join("compose.yaml");
    write(&file, include_str!("compose.yaml"))?;
    let values = ["--var=STORE=${cluster.name}", "--var=RING=${cluster.labels.ring}"];
    let words = ["-t", TENANT, "deploy", &text(&file)?, "--selector=cold-room=true", "--yes"];
    cli.run(&[&words[..], &values].concat()).await.map(drop)
}

/// Waits until it runs. Otherwise it is removed, so that the demo has only the problems that it explains.
pub(super) async fn settle(cluster: &DevCluster) -> Result<()> {
    let cli = cluster.cli();
    let waited = cli.run(&["-t", TENANT, "status", NAME, "--wait=45s"]).await;
    if waited.is_err() {
        cli.run(&["-t", TENANT, "delete", "deployment", NAME, "--volumes", "--yes"]).await?;
    }
    waited.map(drop).context("its containers did not start")
}
