//! Requests for every method, from the names of the fields in its descriptor, and the other paths of the web port.
//!
//! No request names a registry or a server that the node would call.

use super::fleets::BUILT;
use api::{json::Schema, rest::RestCall};
use hyper::Method;
use model::ObjectKind;
use node_core::testing::{digest, image_bytes};
use serde_json::{Value, json};

/// The address of both nodes.
pub(super) const PUBLIC_HOST: &str = "muster.example.com";
/// A permitted name, one that both fleets may hide, and one that only the first fleet has.
const SITES: [&str; 3] = ["meyer-1", "huber-1", "covert-ant-1"];
const DEPLOYMENTS: [&str; 3] = ["shop", "menuboard", "covert-ant"];
/// Deployments on sites.
const TARGETS: [(&str, &str); 7] = [
    ("shop", "meyer-1"),
    ("shop", "meyer-2"),
    ("shop", "huber-1"),
    ("shop", "covert-ant-2"),
    ("menuboard", "huber-1"),
    ("covert-ant", "meyer-1"),
    ("covert-ant", "covert-ant-1"),
];
/// Fields that choose the subject of a request.
const SUBJECTS: [&str; 5] = ["resource", "kind", "job", "documents", "files"];
/// Parts of the names of fields that stay empty: they name other servers, wait for agents, or ask for a signature.
const UNFILLED: [&str; 10] = [
    "image",
    "reference",
    "source",
    "url",
    "address",
    "compose",
    "follow",
    "lasting",
    "request_id",
    "page_token",
];

/// A field by its path, with a value.
pub(super) type Filling = (Vec<String>, Value);

/// The requests of one method.
pub(super) struct Requests {
    /// One for each subject. The first has only the tenant.
    pub(super) seeds: Vec<Value>,
    /// Each changes one field of a seed.
    pub(super) variations: Vec<Filling>,
}

impl Requests {
    pub(super) fn of(schema: &Schema, method: &str, written: &[(&str, Value)]) -> Self {
        let Some(call) = RestCall::find(schema, &Method::POST, method) else {
            return Self { seeds: vec![json!({})], variations: Vec::new() };
        };
        let fits = |request: &Value| call.request(request.to_string().into(), false).is_ok();
        let base = Some(json!({"tenant": "acme"})).filter(fits).unwrap_or_else(|| json!({}));
        // A value is tried alone and in a list, and the parser decides which has the field's type.
        let fitting = |(path, value): Filling| {
            let both = [(path.clone(), value.clone()), (path, json!([value]))];
            both.into_iter().find(|filling| fits(&filled(&base, filling)))
        };
        let (subjects, variations): (Vec<_>, Vec<_>) = fillings(schema, method)
            .into_iter()
            .filter_map(fitting)
            .partition(|(path, _)| SUBJECTS.contains(&path[path.len() - 1].as_str()));
        let mut seeds = vec![base.clone()];
        seeds.extend(written.iter().filter(|(of, _)| *of == method).map(|(_, own)| own.clone()));
        seeds.extend(subjects.iter().map(|subject| filled(&base, subject)));
        Self { seeds, variations }
    }
}

pub(super) fn filled(request: &Value, (path, value): &Filling) -> Value {
    let mut request = request.clone();
    *path.iter().fold(&mut request, |inner, field| &mut inner[field]) = value.clone();
    request
}

/// Values for all fields of a request, and for the fields of known names one level below.
fn fillings(schema: &Schema, method: &str) -> Vec<Filling> {
    let (service, method) = method.split_once('/').unwrap();
    let any = schema.descriptor("muster.v1.GetRequest").unwrap();
    let service = any.parent_pool().get_service_by_name(&format!("muster.v1.{service}")).unwrap();
    let input = service.methods().find(|own| own.name() == method).unwrap().input();
    let mut all = Vec::new();
    for field in input.fields().filter(|field| is_filled(field.name())) {
        let (kind, outer) = (field.kind(), field.name().to_owned());
        let mut values = values_of(&outer);
        if let Some(words) = kind.as_enum() {
            values = words.values().map(|word| json!(word.name())).collect();
        } else if values.is_empty() {
            values = vec![json!("meyer"), json!("covert"), json!("*"), json!(true), json!(1)];
        }
        all.extend(values.into_iter().map(|value| (vec![outer.clone()], value)));
        let Some(message) = kind.as_message().filter(|_| !field.is_map()) else { continue };
        // A subject is filled as a whole.
        for inner in message.fields().filter(|_| !SUBJECTS.contains(&outer.as_str())) {
            let path = vec![outer.clone(), inner.name().to_owned()];
            all.extend(values_of(inner.name()).into_iter().map(|value| (path.clone(), value)));
        }
    }
    all
}

fn is_filled(field: &str) -> bool {
    // "resource" ends with "source".
    !UNFILLED.iter().any(|part| field.replace("resource", "").contains(part))
}

/// The values for a field of a known name.
fn values_of(field: &str) -> Vec<Value> {
    let texts = |all: &[&str]| Vec::from_iter(all.iter().map(|text| json!(text)));
    let names = |all: &[&str]| texts(&[all, &["*", ""]].concat());
    let jobs = TARGETS.map(|(deployment, site)| json!(format!("{deployment}/{site}/web/0")));
    let hosts = ["meyer-1-a", "huber-1-a", "covert-ant-1-a", "covert-ant-3-a"];
    match field {
        "resource" | "resources" => resources().into_iter().map(Value::from).collect(),
        "tenant" => texts(&["*", ""]),
        "cluster" | "clusters" | "site" => names(&SITES),
        "host" | "hosts" | "cases" => names(&hosts),
        "deployment" | "deployments" | "product" => names(&DEPLOYMENTS),
        "name" => names(&["shop", "covert-ant", "covert-ant-1"]),
        "package" => names(&["shop", "shop@1", "covert-ant", "covert-ant@1"]),
        "jobs" => [names(&DEPLOYMENTS), jobs.to_vec()].concat(),
        "job" => [TARGETS.map(job_key), jobs].concat(),
        "kind" => {
            let views = ["hosts", "clusters", "deployments", "targets", "jobs", "volumes"];
            let objects = [ObjectKind::Silence, ObjectKind::Window, ObjectKind::Notifier];
            [texts(&views), texts(&objects.map(ObjectKind::plural))].concat()
        }
        "selector" => {
            let mut all = names(&["kind=shop", "franchise!=meyer", "franchise=covert-ant"]);
            all.extend([json!({"kind": "shop"}), json!({"franchise": "covert-ant"})]);
            all
        }
        "group_by" => texts(&["franchise", "kind", "covert-ant", ""]),
        "order_by" => texts(&["health", "-since", "cpu"]),
        "alert" | "key" | "problem" => {
            texts(&["lost", "jobs", "jobs/shop", "jobs/shop/web/CRASHED", "jobs/covert-ant"])
        }
        "notifier" => texts(&["ops"]),
        "digest" => vec![json!(digest(1).to_string())],
        "at" | "since" | "until" => {
            vec![json!((BUILT + 1).to_string()), json!("2027-01-15T08:00:30Z")]
        }
        "documents" => Vec::from_iter(DEPLOYMENTS.map(|own| json!({"deployment": draft(own)}))),
        "files" => Vec::from_iter(DEPLOYMENTS.map(manifest)),
        _ if field.ends_with("revision") => vec![json!(1), json!(BUILT + 1)],
        _ => Vec::new(),
    }
}

fn resources() -> Vec<String> {
    let mut all = Vec::from_iter(SITES.map(|site| format!("hosts/{site}-a")));
    all.extend(SITES.map(|site| format!("clusters/{site}")));
    all.extend(DEPLOYMENTS.map(|own| format!("deployments/{own}")));
    all.extend(DEPLOYMENTS.map(|own| format!("packages/{own}/versions/1")));
    all.extend(TARGETS.map(|(own, site)| format!("jobs/{own}/{site}/web/0")));
    all.extend(SITES.map(|site| format!("deployments/shop/clusters/{site}")));
    let objects = [ObjectKind::Silence, ObjectKind::Window];
    all.extend(objects.map(|kind| format!("{}/covert-ant-1", kind.plural())));
    all.extend(["hosts/*".to_owned(), "deployments/".to_owned(), format!("images/{}", digest(1))]);
    let below = all.iter().map(|rest| format!("tenants/acme/{rest}"));
    below.chain(["tenants/acme".to_owned()]).collect()
}

fn job_key((deployment, cluster): (&str, &str)) -> Value {
    json!({"tenant": "acme", "deployment": deployment, "cluster": cluster, "application": "web", "partition": 0})
}

fn draft(own: &str) -> Value {
    let spec = json!({"package": own, "version": "1", "targets": {"selector": {"kind": "shop"}}});
    json!({"resource": format!("tenants/acme/deployments/{own}"), "spec": spec})
}

fn manifest(own: &str) -> Value {
    let text = json!({"apiVersion": "muster/v1", "kind": "Deployment", "metadata": {"name": own},
        "spec": draft(own)["spec"]});
    json!({"name": "deployment.yaml", "text": text.to_string()})
}

/// Valid requests that need several fields or an earlier call. Each caller begins with them, in this order.
/// `pushed` is the digest of the image `shop:1`.
pub(super) fn written(pushed: &str) -> Vec<(&'static str, Value)> {
    let (shop, bytes) = ("tenants/acme/deployments/shop", image_bytes());
    let application = json!({"name": "web", "version": "2", "driver": "exec", "num_partitions": 1,
        "artifacts": {"main": digest(1).to_string()}, "on_disconnect": "keep_running", "stop_grace_ms": 1_000,
        "limits": {"cpu_millis": 100, "memory_bytes": 16_777_216}});
    let package =
        json!({"resource": "tenants/acme/packages/shop/versions/2", "applications": [application]});
    // The node looks for a name with its own address nowhere else.
    let image =
        |own: &str| json!({"tenant": "acme", "reference": format!("{PUBLIC_HOST}/acme/{own}:1")});
    let digest = artifact::Digest::of(&bytes);
    let (id, digest) = (format!("acme-{}", digest.to_hex()), digest.to_string());
    let silence = |spec: Value| json!({"tenant": "acme", "duration": "1h", "spec": spec});
    vec![
        (
            "Deployments/Deploy",
            json!({"tenant": "acme", "name": "shop", "keep_version": true, "env": {"STEP": "2"},
                "canary": {"clusters": ["meyer-1"]}}),
        ),
        ("Deployments/Promote", json!({"resource": shop, "generation": 2, "force": true})),
        ("Deployments/Rollback", json!({"resource": shop})),
        ("Deployments/Deploy", json!({"tenant": "acme", "name": "shop", "package": "shop@1"})),
        ("Packages/Apply", json!({"package": package})),
        ("Artifacts/Resolve", image("shop")),
        ("Artifacts/Resolve", image("covert-ant")),
        ("Artifacts/Download", json!({"tenant": "acme", "digest": pushed})),
        (
            "Artifacts/BeginUpload",
            json!({"tenant": "acme", "digest": digest, "size_bytes": bytes.len()}),
        ),
        ("Artifacts/GetUpload", json!({"tenant": "acme", "digest": digest})),
        (
            "Artifacts/WriteChunk",
            json!({"tenant": "acme", "digest": digest, "upload_id": id, "data": hex::encode(&bytes)}),
        ),
        ("Artifacts/FinishUpload", json!({"tenant": "acme", "digest": digest, "upload_id": id})),
        ("Alerts/Silence", silence(json!({"reason": "repair", "cluster": "meyer-1"}))),
        ("Alerts/Silence", silence(json!({"reason": "repair", "deployment": "shop"}))),
        ("Alerts/Silence", silence(json!({"reason": "repair", "all": true}))),
        ("Exec/Tunnel", json!({"tenant": "acme", "host": "meyer-1-a", "address": "camera:80"})),
    ]
}

/// The verbs and paths beside the methods. The sign-on paths have no caller, and would call the provider.
pub(super) fn web_paths() -> Vec<(&'static str, String)> {
    let plain = "/ /ui/ /ui/api.js /healthz /readyz /metrics /openapi.json /schema.json /install.sh \
        /install/muster/0 /terminal /v1 /v1/tenants /v1/tenants/acme/hosts /v1/tenants/acme/jobs \
        /v2/ /v2/_catalog /v2/_catalog?n=1 /npm/acme/-/ping /npm/acme/-/whoami /npm/acme/-/v1/search?text=a";
    let mut all = Vec::from_iter(plain.split(' ').map(|path| ("GET", path.to_owned())));
    all.extend([("HEAD", "/install/muster".to_owned()), ("GET", outbound::TUNNEL_PATH.to_owned())]);
    for resource in resources() {
        all.extend(["GET", "DELETE"].map(|verb| (verb, format!("/v1/{resource}"))));
    }
    // Each fleet has a repository of its own name, whose layer is that name.
    let layer = artifact::Digest::of(b"covert-ant");
    for own in DEPLOYMENTS {
        all.extend([
            ("GET", format!("/v2/acme/{own}/tags/list")),
            ("GET", format!("/v2/acme/{own}/manifests/1")),
            ("GET", format!("/v2/acme/{own}/blobs/{layer}")),
            ("GET", format!("/v2/acme/{own}/referrers/{layer}")),
            ("POST", format!("/v2/acme/{own}/blobs/uploads/?mount={layer}&from=acme/covert-ant")),
            ("POST", format!("/v2/acme/{own}/blobs/uploads/?mount={layer}")),
            ("PUT", format!("/v2/acme/{own}/manifests/2")),
            ("DELETE", format!("/v2/acme/{own}/manifests/1")),
            ("GET", format!("/npm/acme/{own}")),
            ("PUT", format!("/npm/acme/{own}")),
            ("POST", format!("/hooks/git/acme/{own}")),
        ]);
    }
    all
}
