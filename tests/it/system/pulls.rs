//! Pulls from a registry that breaks connections, limits requests, fails, and disappears.

use super::chart_repositories::serve_http;
use crate::{BINARY, runtime};
use artifact::Digest;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tests::{Cluster, ClusterSettings, OperatorClient, until};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const LAYER_BYTES: usize = 300_000;
/// The connection breaks after this many bytes of a body.
const BREAKS_AFTER: usize = 70_000;

/// The content and the behaviour of the registry.
#[derive(Default)]
struct Upstream {
    /// Media type and bytes, by tag or digest.
    content: BTreeMap<String, (&'static str, Vec<u8>)>,
    /// Statuses for the next requests.
    errors: Vec<u16>,
    /// Bytes sent, by tag or digest.
    sent: BTreeMap<String, usize>,
}

impl Upstream {
    fn add(&mut self, media_type: &'static str, bytes: Vec<u8>) -> Value {
        let (digest, size) = (Digest::of(&bytes).to_string(), bytes.len());
        self.content.insert(digest.clone(), (media_type, bytes));
        json!({ "mediaType": media_type, "digest": digest, "size": size })
    }

    /// Adds `web:1` for these architectures, and returns the digests of their layers.
    fn publish(&mut self, architectures: [&str; 2]) -> [String; 2] {
        let mut images = Vec::new();
        let layers = architectures.map(|architecture| {
            let layer = self.add(
                "application/vnd.oci.image.layer.v1.tar",
                architecture.bytes().cycle().take(LAYER_BYTES).collect(),
            );
            let platform = json!({ "architecture": architecture, "os": "linux" });
            let mut config = platform.clone();
            config["rootfs"] = json!({ "type": "layers", "diff_ids": [layer["digest"]] });
            let config =
                self.add("application/vnd.oci.image.config.v1+json", config.to_string().into());
            let mut image = self.add(
                MANIFEST,
                json!({ "schemaVersion": 2, "config": config, "layers": [layer] })
                    .to_string()
                    .into(),
            );
            image["platform"] = platform;
            images.push(image);
            layer["digest"].as_str().unwrap().to_owned()
        });
        let index = json!({ "schemaVersion": 2, "manifests": images }).to_string().into_bytes();
        self.add(INDEX, index.clone());
        self.content.insert("1".to_owned(), (INDEX, index));
        layers
    }

    fn answer(&mut self, head: &[String]) -> Vec<u8> {
        let name = head[0].split(' ').nth(1).and_then(|path| path.rsplit('/').next()).unwrap();
        let range = head.iter().find_map(|line| line.strip_prefix("range: bytes="));
        let from: usize = range.map_or(0, |range| range.trim_end_matches('-').parse().unwrap());
        if let Some(status) = self.errors.pop() {
            let wait = if status == 429 { "Retry-After: 3600\r\n" } else { "" };
            return format!(
                "HTTP/1.1 {status} No\r\n{wait}Content-Length: 0\r\nConnection: close\r\n\r\n"
            )
            .into();
        }
        let (media_type, bytes) = &self.content[name];
        let (status, rest) = (if from > 0 { 206 } else { 200 }, &bytes[from..]);
        let head = format!(
            "HTTP/1.1 {status} OK\r\nContent-Type: {media_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            rest.len()
        );
        let body = &rest[..rest.len().min(BREAKS_AFTER)];
        *self.sent.entry(name.to_owned()).or_default() += body.len();
        [head.as_bytes(), body].concat()
    }
}

#[test]
fn pulls_resume_retry_and_never_take_an_old_copy_silently() {
    let (runtime, upstream) = (runtime(), Arc::new(Mutex::new(Upstream::default())));
    let is_arm = cfg!(target_arch = "aarch64");
    let [own, other] = upstream.lock().unwrap().publish(if is_arm {
        ["arm64", "amd64"]
    } else {
        ["amd64", "arm64"]
    });
    let shared = upstream.clone();
    let (address, server) = serve_http(&runtime, move |head| shared.lock().unwrap().answer(head));
    let mut settings = ClusterSettings::new(1);
    settings.env.insert("MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(), format!("[\"{address}\"]"));
    let mut cluster = Cluster::start(BINARY, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "h1", &[]);
    cluster.kill_agent(0);
    cluster.cli(&["cluster", "create", "north"]).ok();
    let deploy = || cluster.cli(&["deploy", &format!("{address}/web:1"), "--cluster", "north"]);
    let sent = |digest: &String| upstream.lock().unwrap().sent.get(digest).copied();

    upstream.lock().unwrap().errors = vec![502, 503];
    deploy().ok();
    assert_eq!(
        (sent(&own), sent(&other)),
        (Some(LAYER_BYTES), None),
        "each byte once, for the hosts that exist"
    );

    let arch = if is_arm { "x86_64" } else { "aarch64" };
    until("the host has another architecture", 60, || {
        runtime.block_on(OperatorClient::connect_as_agent(&cluster, 0, arch))
    });
    let is_complete = || {
        let images = cluster.cli(&["get", "images", "-o", "json"]).json();
        tests::number(&images["items"][0]["size_bytes"]) > Some(2 * LAYER_BYTES as u64)
    };
    until("its image is fetched without a deploy", 60, is_complete);

    upstream.lock().unwrap().errors = vec![429];
    let limited = deploy();
    assert!(limited.code != 0 && limited.stderr.contains("429"), "{}", limited.stderr);

    server.abort();
    assert!(runtime.block_on(server).is_err());
    let offline = deploy();
    assert!(
        offline.code == 0 && offline.stderr.contains("the copy of an earlier pull"),
        "{}",
        offline.stderr
    );
}
