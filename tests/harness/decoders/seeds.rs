//! The generated files of the corpora: valid examples written by the product's code, and invalid ones made by
//! hand. `UPDATE_GOLDENFILES=1 cargo test --test corpora` writes them again.

mod disk;
mod peers;

use super::{certificates, fleet, images};
use agent::agent_state::StateRecord;
use api::{
    convert::{self, draft, host, job, session},
    json::Schema,
    page, v1,
};
use bytes::Bytes;
use model::{
    Caller, Command, Key, Order, Rejection, RequestId, Revision, RowChange, State, Timestamp,
};
use prost::Message;
use std::{fs, path::Path};
use storage::codec;
use zip::CompressionMethod;

/// Name and content.
type File = (String, Vec<u8>);

/// The examples by corpus.
pub fn all() -> Vec<(&'static str, Vec<File>)> {
    vec![
        ("requests", requests()),
        ("messages", messages()),
        ("json", json()),
        ("statuses", statuses()),
        ("documents", documents()),
        ("settings", settings()),
        ("texts", texts()),
        ("certificates", named(certificates::examples())),
        ("images", zips()),
        ("descriptors", descriptors()),
        ("modules", modules()),
        ("segments", disk::segments()),
        ("snapshots", disk::snapshots()),
        ("memory", disk::memory()),
        ("uploads", disk::uploads()),
        ("values", values()),
        ("scripts", scripts()),
        ("peers", peers::peers()),
        ("backups", disk::backups()),
    ]
}

fn named<T: Into<Vec<u8>>>(files: Vec<(&str, T)>) -> Vec<File> {
    files.into_iter().map(|(name, bytes)| (name.to_owned(), bytes.into())).collect()
}

fn of(kind: u8, rest: impl AsRef<[u8]>) -> Vec<u8> {
    [&[kind], rest.as_ref()].concat()
}

#[expect(clippy::too_many_lines, reason = "a table with a line or two for each request")]
fn requests() -> Vec<File> {
    let drafts: Vec<_> = fleet::commands().iter().filter_map(draft::document).collect();
    let mut files = Vec::new();
    let mut add =
        |name: &str, kind: u8, message: Vec<u8>| files.push((name.to_owned(), of(kind, message)));
    let documents = v1::ApplyRequest {
        documents: drafts.clone(),
        request_id: api::request_id::format(&request_id()),
        ..Default::default()
    };
    add("good-apply", 0, documents.encode_to_vec());
    for draft in drafts {
        use v1::document::Draft;
        match draft.draft.expect("a draft") {
            Draft::Tenant(tenant) => {
                let request = v1::ApplyTenantRequest { tenant: Some(tenant), ..Default::default() };
                add("good-tenant", 1, request.encode_to_vec());
            }
            Draft::Host(host) => {
                let request = v1::ApplyHostRequest { host: Some(host), ..Default::default() };
                add("good-host", 2, request.encode_to_vec());
            }
            Draft::Cluster(cluster) => {
                let request =
                    v1::ApplyClusterRequest { cluster: Some(cluster), ..Default::default() };
                add("good-cluster", 3, request.encode_to_vec());
            }
            Draft::Package(package) => {
                let request =
                    v1::ApplyPackageRequest { package: Some(package), ..Default::default() };
                add("good-package", 4, request.encode_to_vec());
            }
            Draft::Deployment(deployment) => {
                let request = v1::ApplyDeploymentRequest {
                    deployment: Some(deployment),
                    ..Default::default()
                };
                add("good-deployment", 5, request.encode_to_vec());
            }
            Draft::RoleBinding(binding) => {
                let request = v1::ApplyRoleBindingRequest {
                    role_binding: Some(binding),
                    ..Default::default()
                };
                add("good-binding", 6, request.encode_to_vec());
            }
            // These kinds are applied by `Apply` alone.
            Draft::Object(_) | Draft::IdentityProvider(_) => {}
        }
    }
    for (name, resource) in RESOURCES {
        let request = v1::DeleteRequest { resource: (*resource).to_owned(), ..Default::default() };
        add(&format!("good-delete-{name}"), 7, request.encode_to_vec());
    }
    let (host, deployment) = ("tenants/acme/hosts/edge-1", "tenants/acme/deployments/shop");
    let request =
        v1::CordonHostRequest { resource: host.into(), cordoned: true, ..Default::default() };
    add("good-cordon", 8, request.encode_to_vec());
    let request =
        v1::DeclareHostLostRequest { resource: host.into(), lost: true, ..Default::default() };
    add("good-declare-lost", 9, request.encode_to_vec());
    let request = v1::DistrustHostRequest {
        resource: host.into(),
        reason: "stolen".into(),
        ..Default::default()
    };
    add("good-distrust", 10, request.encode_to_vec());
    let request = v1::RetryDeploymentRequest { resource: deployment.into(), ..Default::default() };
    add("good-retry", 11, request.encode_to_vec());
    let request = v1::RetryJobRequest { resource: JOB.into(), ..Default::default() };
    add("good-retry-job", 12, request.encode_to_vec());
    let kind = Some(convert::access::token_kind_to_proto(&model::TokenKind::Node));
    add("good-token", 13, v1::CreateTokenRequest { kind, ttl_ms: 60_000, uses: 1 }.encode_to_vec());
    let request = v1::ListRequest {
        tenant: "acme".into(),
        page_size: 10,
        selector: "site=hall-4".into(),
        page_token: page::encode(
            &page::PageCursor { revision: Revision(9), resource: host.into() },
            "list",
        ),
        ..Default::default()
    };
    add("good-list", 14, request.encode_to_vec());
    let profile = host::profile_to_proto(&fleet::profile());
    let message = |message| v1::AgentMessage { message: Some(message) }.encode_to_vec();
    let hello = v1::Hello { profile: Some(profile.clone()), protocol: 1, ..Default::default() };
    add("good-hello", 15, message(v1::agent_message::Message::Hello(hello)));
    add("good-profile", 15, message(v1::agent_message::Message::Profile(profile)));
    let items = reports().iter().map(session::report_to_proto).collect();
    let reports = v1::Reports { sequence: 1, items };
    add("good-reports", 15, message(v1::agent_message::Message::Reports(reports)));
    let request =
        v1::EnrolRequest { token: token(), host: Some("edge-9".into()), ..Default::default() };
    add("good-enrol", 16, request.encode_to_vec());
    let request = v1::WatchRequest {
        tenant: "acme".into(),
        resources: vec![host.into()],
        ..Default::default()
    };
    add("good-watch", 17, request.encode_to_vec());
    let job = Some(job::key_to_proto(&reports_key()));
    add(
        "good-logs",
        18,
        v1::ReadLogsRequest { job, follow: true, ..Default::default() }.encode_to_vec(),
    );
    let digest = model::Digest([7; 32]).to_string();
    let request =
        v1::BeginUploadRequest { tenant: "acme".into(), digest: digest.clone(), size_bytes: 9 };
    add("good-begin-upload", 19, request.encode_to_vec());
    let data = Bytes::from_static(b"chunk");
    let request = v1::WriteChunkRequest {
        tenant: "acme".into(),
        upload_id: "acme-1".into(),
        offset: 0,
        data,
        digest: digest.clone(),
    };
    add("good-chunk", 20, request.encode_to_vec());
    let deep = [[0x0a, 0x7f].repeat(60), vec![0; 8]].concat();
    add("bad-deep", 0, deep);
    add("bad-length", 0, vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    add("bad-utf8", 14, vec![0x0a, 2, 0xff, 0xfe]);
    add(
        "bad-digest",
        19,
        v1::BeginUploadRequest { digest: "sha256:00".into(), ..Default::default() }.encode_to_vec(),
    );
    files
}

const JOB: &str = "tenants/acme/jobs/shop/north/web/0";

/// Resources that can be deleted.
const RESOURCES: &[(&str, &str)] = &[
    ("tenant", "tenants/acme"),
    ("host", "tenants/acme/hosts/edge-2"),
    ("cluster", "tenants/acme/clusters/north"),
    ("package", "tenants/acme/packages/shop/versions/1.0"),
    ("deployment", "tenants/acme/deployments/shop"),
    ("binding", "bindings/root"),
    ("token", "tokens/join"),
    ("node", "nodes/1"),
];

fn request_id() -> RequestId {
    RequestId::new(Timestamp(fleet::NOW_MS), 7)
}

fn token() -> String {
    let entropy = identity::SystemEntropy::new();
    identity::JoinToken::generate([3; 32], &entropy).expect("a token").to_string()
}

fn reports() -> Vec<model::Report> {
    let reports = fleet::reports(&fleet::fleet());
    let items = reports.into_iter().flat_map(|command| match command {
        Command::ReportJobs { items, .. } => items,
        _ => Vec::new(),
    });
    items.collect()
}

fn reports_key() -> model::JobKey {
    reports().swap_remove(0).key
}

fn messages() -> Vec<File> {
    let state = fleet::fleet();
    let mut files = Vec::new();
    let mut known = Vec::new();
    let mut add = |name: String, kind: u8, message: Vec<u8>| files.push((name, of(kind, message)));
    for (key, row) in state.rows() {
        let kind = convert_name(&key);
        if let (Some(resource), false) = (convert::row(&key, &row), known.contains(&kind)) {
            add(format!("good-{kind}"), 0, resource.encode_to_vec());
            known.push(kind);
        }
    }
    let order = order(&state);
    add("good-order".into(), 1, session::order_to_proto(&order).encode_to_vec());
    let report = reports().swap_remove(0);
    add("good-report".into(), 2, session::report_to_proto(&report).encode_to_vec());
    let refused = rejection();
    let taken = session::taken_to_proto(3, &[Ok(()), Err(refused.clone())]);
    add("good-taken".into(), 3, taken.encode_to_vec());
    add("good-rejection".into(), 4, convert::rejection::to_proto(&refused).encode_to_vec());
    let profile = host::profile_to_proto(&fleet::profile());
    add("good-host-profile".into(), 5, profile.encode_to_vec());
    let drafts =
        fleet::commands().into_iter().filter_map(|command| draft::document(&command)).enumerate();
    for (number, draft) in drafts {
        add(format!("good-draft-{number}"), 6, draft.encode_to_vec());
    }
    let removed = session::removed_to_proto(&report.key, report.assignment);
    add("good-removed".into(), 7, removed.encode_to_vec());
    add(
        "good-workload".into(),
        8,
        job::workload_to_proto(&order.scheduled.workload).encode_to_vec(),
    );
    let kind = convert::access::token_kind_to_proto(&model::TokenKind::Agent {
        rules: Default::default(),
        tenant: fleet::name("acme"),
    });
    add("good-token-kind".into(), 9, kind.encode_to_vec());
    let bookmark = convert::watch::bookmark(Revision(4), Timestamp(fleet::NOW_MS));
    add("good-bookmark".into(), 10, bookmark.encode_to_vec());
    add("bad-empty".into(), 0, Vec::new());
    add("bad-time".into(), 0, far_time().encode_to_vec());
    files
}

/// The order for an agent whose host runs a job.
fn order(state: &State) -> Order {
    let (key, job) = state.jobs.iter().next().expect("a job");
    let copy = job.placements.last().expect("a copy");
    Order {
        key: key.clone(),
        assignment: copy.assignment,
        scheduled: copy.scheduled.clone(),
        data_elsewhere: true,
        rules: Default::default(),
        deployment: None,
    }
}

/// A tenant with a creation time before 1970.
fn far_time() -> v1::Resource {
    let created_at = Some(prost_types::Timestamp { seconds: i64::MIN, nanos: i32::MIN });
    let meta = Some(v1::Meta { created_at, ..Default::default() });
    let tenant = v1::Tenant { meta, ..Default::default() };
    v1::Resource { resource: Some(v1::resource::Resource::Tenant(tenant)) }
}

fn convert_name(key: &Key) -> String {
    let text = format!("{:?}", api::resource::kind(key));
    text.to_lowercase()
}

fn rejection() -> Rejection {
    let delete = Command::DeleteTenant { tenant: fleet::name("nobody") };
    let refused = fleet::decide(Caller::Operator(fleet::name("root")), &delete).outcome.result;
    refused.expect_err("there is no such tenant")
}

fn json() -> Vec<File> {
    let schema = Schema::load().expect("the descriptors are whole");
    let state = fleet::fleet();
    let mut files = Vec::new();
    for (key, row) in state.rows() {
        let name = format!("good-{}", convert_name(&key));
        if let Some(resource) = convert::row(&key, &row)
            && !files.iter().any(|(known, _)| *known == name)
        {
            let text = schema.write(&resource).expect("it can be shown").to_string();
            files.push((name, of(b'r', text)));
        }
    }
    for (number, command) in fleet::commands().iter().enumerate() {
        if let Some(document) = draft::document(command) {
            let text = schema.write(&document).expect("it can be shown").to_string();
            files.push((format!("good-draft-{number}"), of(b'd', text)));
        }
    }
    let deep = format!("{}{}", "[".repeat(5_000), "]".repeat(5_000));
    files.extend(named(vec![
        ("bad-deep", of(b'd', deep)),
        ("bad-number", of(b'h', r#"{"capacity": {"cpu_millis": 1e400}}"#)),
        ("bad-field", of(b'd', r#"{"nothing": 1}"#)),
        ("bad-time", of(b'w', r#"{"time": "2001-02-29T00:00:00Z"}"#)),
        ("bad-twice", of(b'd', r#"{"tenant": {"resource": "tenants/a"}, "host": {}}"#)),
    ]));
    files
}

fn statuses() -> Vec<File> {
    let refused = api::status::rejected(&rejection());
    let code = refused.code() as u8;
    let huge = [0x12, 0xff, 0xff, 0xff, 0x7f];
    named(vec![
        ("good-rejection", of(code, refused.details())),
        ("good-overloaded", of(8, api::status::overloaded().details())),
        ("good-lagged", of(8, api::status::lagged(Revision(9)).details())),
        ("bad-length", of(3, huge)),
        ("bad-empty", of(13, [])),
    ])
}

/// Reads a file of the examples.
fn example(path: &str) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").join(path);
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn documents() -> Vec<File> {
    let whole = include_str!("seeds/whole.yaml");
    let bomb = (0..12).fold("a: &a0 [x, x]\n".to_owned(), |text, at| {
        let next = at + 1;
        text + &format!("b{next}: &a{next} [{}]\n", vec![format!("*a{at}"); 9].join(", "))
    });
    let head = "apiVersion: muster/v1\nkind: Tenant\nmetadata:\n";
    named(vec![
        ("good-shop", example("shop.yaml")),
        ("good-whole", whole.as_bytes().to_vec()),
        (
            "good-json",
            br#"{"apiVersion": "muster/v1", "kind": "Tenant", "metadata": {"name": "a"}}"#.to_vec(),
        ),
        ("bad-aliases", format!("{head}  name: &a acme\n{bomb}").into_bytes()),
        ("bad-deep-flow", format!("{head}  name: {}", "[".repeat(20_000)).into_bytes()),
        (
            "bad-deep-block",
            (0..400).map(|at| format!("{}a:\n", " ".repeat(at))).collect::<String>().into_bytes(),
        ),
        ("bad-merge", format!("{head}  <<: *nothing\n  name: a").into_bytes()),
        ("bad-utf8", [head.as_bytes(), b"  name: \xff\xfe"].concat()),
        ("bad-twice", format!("{head}  name: a\n  name: b").into_bytes()),
        ("good-binary", format!("{head}  name: !!binary aGVsbG8=").into_bytes()),
        ("bad-empty", Vec::new()),
    ])
}

fn settings() -> Vec<File> {
    let node = r#"{"format": 1, "cluster_id": "c", "node_id": 3, "bootstrap": false,
        "peers": ["127.0.0.1:7401"], "learner": false, "log": "used"}"#;
    let client =
        r#"{"servers": ["127.0.0.1:7400"], "cluster_id": "c", "tenant": "acme", "more": 1}"#;
    named(vec![
        ("good-node", of(b'n', node)),
        ("good-client", of(b'c', client)),
        ("good-toml", of(b't', node::Config::default().to_toml())),
        (
            "good-environment",
            of(b'e', "MUSTER_SERVER__CALLS_MAX=7\nMUSTER_NODE__DATA=/data\nX=1\n"),
        ),
        ("bad-node-newer", of(b'n', r#"{"format": 4294967295}"#)),
        ("bad-node-deep", of(b'n', "[".repeat(10_000))),
        ("bad-client", of(b'c', r#"{"servers": 1}"#)),
        ("bad-toml-zero", of(b't', "[server]\ncalls_max = 0\n")),
        ("bad-toml-deep", of(b't', format!("a = {}", "[".repeat(10_000)))),
        ("bad-toml-dots", of(b't', format!("{}a = 1", "a.".repeat(5_000)))),
        ("bad-environment", of(b'e', "MUSTER_SERVER__CALLS_MAX=-1\n")),
    ])
}

fn texts() -> Vec<File> {
    let entropy = format!("{}", model::Digest([7; 32]));
    let after = page::PageCursor { revision: Revision(9), resource: JOB.to_owned() };
    let selector = "site=hall-4, zone==a,empty=";
    named(vec![
        ("good-name", "edge-1".to_owned()),
        ("good-digest", entropy),
        ("good-selector", selector.to_owned()),
        ("good-job", JOB.to_owned()),
        ("good-image", format!("tenants/acme/images/{}", model::Digest([9; 32]))),
        ("good-package", "tenants/acme/packages/shop/versions/1.0+b-2".to_owned()),
        ("good-binding", "tenants/acme/bindings/root".to_owned()),
        ("good-request-id", api::request_id::format(&request_id())),
        ("good-page", page::encode(&after, "hosts acme")),
        ("good-token", token()),
        ("good-principal", "system:agent:acme/edge-1".to_owned()),
        ("good-role", "admin".to_owned()),
        ("good-bytes", "64MiB".to_owned()),
        ("good-span", "250ms".to_owned()),
        ("good-cron", "*/15 2-4 1,31 jan-jun mon".to_owned()),
        ("good-cpu", "250m".to_owned()),
        ("good-set", "a in (b, c),!d,e!=f".to_owned()),
        ("bad-selector", "a in (b, c".to_owned()),
        ("bad-name", "-Edge 1-".to_owned()),
        ("bad-long", "a=".repeat(4_000)),
        ("bad-bytes", "99999999999999999999//GiB".to_owned()),
        ("bad-path", "tenants/../hosts/x".to_owned()),
        ("bad-token", token().replace("::", ":")),
        ("bad-wide", "\u{202e}\u{ff11}０ms".to_owned()),
    ])
}

/// The smallest valid `application.json`.
const APPLICATION: &str = r#"{"schema_version": 1, "name": "shop", "version": "1.2.3", "driver": "exec",
    "num_partitions": 2, "on_disconnect": "stop", "stop_grace_ms": 0,
    "limits": {"cpu_millis": 250, "memory_bytes": 1048576},
    "modules": {"cart": {"args": ["-v"], "env": {"LEVEL": "debug"}}}}"#;
const CART: &str = r#"{"name": "cart", "version": "1.0.0", "dependencies": {}}"#;
const SHELL: &str = "#!/bin/sh\n";

fn zips() -> Vec<File> {
    let base: &[(&str, &[u8])] = &[
        ("application.json", APPLICATION.as_bytes()),
        ("cart/package.json", CART.as_bytes()),
        ("cart/package.exe.x86_64", SHELL.as_bytes()),
    ];
    let with = |name: &str, content: &[u8]| {
        images::zipped(&[base, &[(name, content)]].concat(), CompressionMethod::Deflated)
    };
    let stored = images::zipped(base, CompressionMethod::Stored);
    let cut = stored[..stored.len() - 30].to_vec();
    let mut lies = stored.clone();
    // The sizes in the first local header.
    lies[18..26].copy_from_slice(&[0xff; 8]);
    named(vec![
        ("good-stored", stored.clone()),
        ("good-deflated", with("web/static.json", br#"{"name": "web"}"#)),
        (
            "good-static",
            images::zipped(
                &[base, &[("w/static.json", br#"{"name": "w"}"#), ("w/a/b.html", b"hello")]]
                    .concat(),
                CompressionMethod::Deflated,
            ),
        ),
        ("bad-slip", with("../escape", b"x")),
        ("bad-absolute", with("/etc/passwd", b"x")),
        ("bad-backslash", with("cart\\..\\x", b"x")),
        ("bad-bomb", with("cart/zeroes", &vec![0; 1 << 20])),
        ("bad-cut", cut),
        ("bad-sizes", lies),
        ("bad-prefix", [b"#!/bin/sh\n".to_vec(), stored.clone()].concat()),
        ("bad-suffix", [stored, b"more".to_vec()].concat()),
        ("bad-empty", images::zipped(&[], CompressionMethod::Stored)),
    ])
}

fn descriptors() -> Vec<File> {
    let static_json = r#"{"name": "web"}"#;
    let template = r#"{"name": "empty", "data": {}}"#;
    let joined = |texts: &[&str]| texts.join("\0").into_bytes();
    let deep = "[".repeat(20_000);
    named(vec![
        ("good-two", joined(&[APPLICATION, CART])),
        ("good-four", joined(&[APPLICATION, CART, template, static_json])),
        ("bad-twice", joined(&[&APPLICATION.replacen('{', r#"{"name": "x", "#, 1), CART])),
        ("bad-deep", joined(&[&deep, CART])),
        ("bad-deep-module", joined(&[APPLICATION, &deep])),
        (
            "bad-partitions",
            joined(&[&APPLICATION.replace(": 2,", ": 99999999999999999999,"), CART]),
        ),
        ("bad-cycle", joined(&[APPLICATION, &CART.replace("{}", r#"{"cart": "*"}"#)])),
        ("bad-version", joined(&[APPLICATION, &CART.replace("1.0.0", "1.0.0.0")])),
    ])
}

/// An image without layers, as `docker save` writes it.
fn container_archive() -> Vec<u8> {
    let files = [
        ("c", r#"{"architecture":"amd64","os":"linux","rootfs":{"diff_ids":[]}}"#),
        ("manifest.json", r#"[{"Config":"c","Layers":[]}]"#),
    ];
    let mut tar = Vec::new();
    for (path, text) in files {
        let (before, after) =
            artifact::archive::frame(path, text.len() as u64).expect("a short path");
        tar.extend([before, text.into(), after].concat());
    }
    tar
}

fn modules() -> Vec<File> {
    let wasm = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x0a\x01\x06_start\0\0\x0a\x04\x01\x02\0\x0b";
    let long = b"\0asm\x01\0\0\0\x02\xff\xff\xff\xff\x0f\x01";
    let mut elf = vec![0; 64];
    elf[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
    named(vec![
        ("good-wasm", of(b'w', wasm)),
        ("good-script", of(b'e', SHELL)),
        ("good-container-name", of(b'c', format!("# cache\nshop/cache@sha256:{:064}\n", 0))),
        ("good-container-archive", of(b'c', container_archive())),
        ("bad-container-tag", of(b'c', "shop/cache:7")),
        ("bad-length", of(b'w', long)),
        ("bad-cut", of(b'w', &wasm[..wasm.len() - 9])),
        ("bad-elf", of(b'e', elf)),
        ("bad-empty", of(b'w', [])),
    ])
}

fn values() -> Vec<File> {
    let state = fleet::fleet();
    let mut files = Vec::new();
    let encoded = |value: Result<Vec<u8>, storage::Fault>| value.expect("it can be written");
    for (number, command) in fleet::commands().iter().enumerate() {
        files.push((format!("good-command-{number}"), of(b'c', encoded(codec::encode(command)))));
    }
    let batch = Command::Batch(fleet::commands());
    files.push(("good-batch".to_owned(), of(b'c', encoded(codec::encode(&batch)))));
    let mut known: Vec<String> = Vec::new();
    for (key, row) in state.rows() {
        let kind = format!("{key:?}").chars().take_while(char::is_ascii_alphanumeric).collect();
        if !known.contains(&kind) {
            files.push((
                format!("good-row-{kind}"),
                of(b'r', encoded(codec::encode(&(&key, &row)))),
            ));
            known.push(kind);
        }
    }
    let tenant = Command::ApplyTenant { draft: tenant_draft("b"), display_name: "B".to_owned() };
    let applied = fleet::decide(Caller::System, &tenant);
    files.push(("good-outcome".into(), of(b'o', encoded(codec::encode(&applied.outcome)))));
    files.push(("good-event".into(), of(b'e', encoded(codec::encode(&applied.events[0])))));
    let change: &RowChange = &applied.changes[0];
    files.push(("good-change".into(), of(b'k', encoded(codec::encode(change)))));
    let report = reports().swap_remove(0);
    files.push(("good-report".into(), of(b's', encoded(codec::encode(&report)))));
    let record = StateRecord::Reported { report };
    files.push(("good-record".into(), of(b'm', encoded(codec::encode(&record)))));
    files.push(("good-globals".into(), of(b'g', encoded(codec::encode(&state.globals)))));
    // A batch of a batch of a batch: each level costs its writer two bytes.
    let deep = [vec![1], [0, 1].repeat(50_000), vec![0, 0]].concat();
    files.push(("bad-deep".into(), of(b'c', deep)));
    let deep = [vec![1, 7, 0], [2, 1].repeat(50_000)].concat();
    files.push(("bad-deep-outcome".into(), of(b'o', deep)));
    let huge = [&[1, 0, 253][..], &u64::MAX.to_le_bytes()].concat();
    files.push(("bad-length".into(), of(b'c', huge)));
    let mut rows = state.rows();
    let (key, (_, row)) = (rows.next().expect("a row").0, rows.last().expect("another"));
    files.push(("found-row-of-another-kind".into(), of(b'r', encoded(codec::encode(&(key, row))))));
    files
}

fn scripts() -> Vec<File> {
    let line = "site=x down 6h; 8% hosts of cluster=north reboot; at 10m leader killed 5s; follower cut in \
        from node=2 1h; 3 hosts slow 300ms to nodes 1500ms; nodes clock off -10s; host=a disk full";
    let file =
        "[[fault]]\nat = '10m'\nwhat = 'site=x cut out 6h'\n[[fault]]\nwhat = '2 nodes down'\n";
    named(vec![
        ("good-line", of(b'l', line)),
        ("good-nothing", of(b'l', "")),
        ("good-file", of(b'f', file)),
        ("bad-word", of(b'l', "leader killed; site=x dwn 6h")),
        ("bad-time", of(b'l', "hosts down 18446744073709551615d")),
        ("bad-number", of(b'l', "4294967296 hosts down")),
        ("bad-file", of(b'f', "[[fault]]\nwhen = '3s'\nwhat = 'leader killed'")),
        ("bad-twice", of(b'f', "[[fault]]\nat = '3s'\nwhat = 'at 5s leader killed'")),
    ])
}

fn tenant_draft(text: &str) -> model::Draft {
    model::Draft {
        name: fleet::name(text),
        labels: Default::default(),
        annotations: Default::default(),
        if_revision: None,
    }
}
