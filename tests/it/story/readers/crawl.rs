//! Makes every call of the table of methods that reads, or is open to viewers. The values of a request follow from the names
//! of its fields, so a new call needs no line here.

use api::{
    access::{RequiredScope, TABLE},
    json::Schema,
};
use futures::{StreamExt, stream};
use model::{ObjectKind, Role};
use serde_json::Value;
use std::{collections::BTreeSet, fs, path::Path, time::Duration};
use tokio::{runtime::Runtime, time::timeout};

/// A stream that sends nothing for this long has sent what there is.
const QUIET: Duration = Duration::from_millis(1_500);

/// The answer to a valid `GitSources/GetPlan`, because no Git server runs here. `story::gitops` gets real plans.
const NO_SERVER: &str = "source fleet cannot be read";

type Query = Vec<(String, String)>;

pub(in crate::story) struct Reader {
    schema: Schema,
    runtime: Runtime,
    client: reqwest::Client,
    url: String,
    token: String,
}

/// The alternatives for a field that a request needs.
fn values(field: &str, resources: &BTreeSet<String>) -> Vec<Query> {
    let parts = |kind: &'static str| {
        let all = resources.iter().map(|resource| resource.split('/').collect::<Vec<_>>());
        all.filter(move |parts| parts.get(2) == Some(&kind))
    };
    let plain: Vec<String> = match field {
        "resource" => resources.iter().cloned().collect(),
        "tenant" => ["acme", "east", "west"].map(String::from).into(),
        "kind" => {
            let objects = ObjectKind::ALL.iter().map(|kind| kind.plural());
            let kinds = objects.chain(["hosts", "clusters", "deployments", "jobs"]);
            // The kind of a rehearsal is optional, and none of these.
            let named = kinds.map(|kind| vec![(field.to_owned(), kind.to_owned())]);
            return named.chain([Query::new()]).collect();
        }
        "digest" => parts("images").map(|parts| parts[3].to_owned()).collect(),
        "package" => parts("packages").map(|parts| format!("{}@{}", parts[3], parts[5])).collect(),
        "name" => vec!["log".to_owned()],
        "url" => vec!["http://shop.example.com/".to_owned()],
        "job" => {
            let names = ["tenant", "deployment", "cluster", "application", "partition"];
            let key = |parts: Vec<&str>| {
                let values = [parts[1]].into_iter().chain(parts[3..].iter().copied());
                names
                    .iter()
                    .zip(values)
                    .map(|(name, value)| (format!("job.{name}"), value.to_owned()))
                    .collect()
            };
            return parts("jobs").map(key).chain([Query::new()]).collect();
        }
        _ => return vec![Query::new()],
    };
    let plain: BTreeSet<_> = plain.into_iter().collect();
    plain.into_iter().map(|value| vec![(field.to_owned(), value)]).collect()
}

/// The settings of a field that may make a request valid, or its answer larger. One of another type is just rejected.
fn options(field: &str, past: &str) -> Option<(String, String)> {
    let value = match field {
        "resource" | "tenant" | "stale" | "at_least" | "page_size" | "page_token" | "selector" => {
            return None;
        }
        "at" => past,
        // The denied calls of this crawl would fill a page of the audit log.
        "outcome" => "done",
        "after" => "start",
        "from_revision" => "0",
        "cluster" => "edge",
        "deployment" => "shop",
        "operator" => "*",
        _ => "true",
    };
    Some((field.to_owned(), value.to_owned()))
}

impl Reader {
    pub(in crate::story) fn new(url: &str, authority: &Path, token: String) -> Self {
        let tls = identity::service_config(&fs::read_to_string(authority).unwrap()).unwrap();
        let client = reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls).build();
        let (runtime, client) = (Runtime::new().unwrap(), client.unwrap());
        let schema = Schema::load().unwrap();
        Self { schema, runtime, client, url: url.to_owned(), token: token.trim().to_owned() }
    }

    fn takes_get(&self, path: &str) -> bool {
        let path = &path["/v1/".len()..];
        api::rest::RestCall::find(&self.schema, &reqwest::Method::GET, path).is_some()
    }

    /// The status and the text of an answer.
    async fn get(&self, path: &str, query: &Query) -> (u16, String) {
        let url = format!("{}{path}", self.url);
        let request = if path.starts_with("/v2/") || self.takes_get(path) {
            self.client.get(url)
        } else {
            self.client.post(url).header("content-type", "application/json").body("{}")
        };
        let request = request.query(query);
        let mut response = request.bearer_auth(&self.token).send().await.unwrap();
        let (mut text, mut last) = (Vec::new(), None);
        // A summary is repeated for ever.
        while let Ok(Ok(Some(part))) = timeout(QUIET, response.chunk()).await {
            text.extend_from_slice(&part);
            if last.get_or_insert_with(tokio::time::Instant::now).elapsed() > 4 * QUIET {
                break;
            }
        }
        (response.status().as_u16(), String::from_utf8_lossy(&text).into_owned())
    }

    /// The names of all resources of all tenants that ever existed.
    pub(in crate::story) fn resources(&self) -> BTreeSet<String> {
        let query = Query::from_iter(options("from_revision", ""));
        let (_, events) = self.runtime.block_on(self.get("/v1/Watch/Watch", &query));
        let events = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let names = events.filter_map(|event| Some(event["name"].as_str()?.to_owned()));
        names.filter(|name| name.starts_with("tenants/")).collect()
    }

    /// The lines with a text in the logs of acme.
    pub(in crate::story) fn search(&self, text: &str) -> String {
        let query = [("tenant", "acme"), ("text", text)];
        let query =
            Query::from_iter(query.map(|(field, value)| (field.to_owned(), value.to_owned())));
        let (status, lines) = self.runtime.block_on(self.get("/v1/Logs/ReadLines", &query));
        assert_eq!(status, 200, "{lines}");
        lines
    }

    /// Pulls every image among `resources` from every repository, with its blobs. Returns each request with its answer.
    pub(in crate::story) fn pull_all(&self, resources: &BTreeSet<String>) -> Vec<(String, String)> {
        let mut answers = Vec::new();
        let mut get = |path: String| {
            let (_, text) = self.runtime.block_on(self.get(&path, &Query::new()));
            let document = serde_json::from_str::<Value>(&text).unwrap_or_default();
            answers.push((path, text));
            document
        };
        let catalog = get("/v2/_catalog".to_owned());
        for name in catalog["repositories"].as_array().unwrap().iter().filter_map(Value::as_str) {
            get(format!("/v2/{name}/tags/list"));
            for (_, digest) in values("digest", resources).concat() {
                get(format!("/v2/{name}/referrers/{digest}"));
                let manifest = get(format!("/v2/{name}/manifests/{digest}"));
                let parts = manifest["layers"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .chain([&manifest["config"]]);
                for blob in parts.filter_map(|part| part["digest"].as_str()) {
                    get(format!("/v2/{name}/blobs/{blob}"));
                }
            }
        }
        answers
    }

    /// Returns each request with its answer, and the calls of viewers that never succeeded. `past` is an earlier revision.
    pub(in crate::story) fn read_all(
        &self,
        resources: &BTreeSet<String>,
        past: &str,
    ) -> (Vec<(String, String)>, Vec<String>) {
        let index: &Value = &api::rest::index(&self.schema);
        let calls = TABLE.iter().map(|(path, needs)| (path.replace("/muster.v1.", "/v1/"), needs));
        // The index has the calls of operators. `Objects/Delete` checks the role of each kind itself.
        let calls = calls.filter(|(path, _)| index[path].is_array() && !path.ends_with("/Delete"));
        let calls =
            calls.filter(|(path, needs)| needs.role == Some(Role::Viewer) || self.takes_get(path));
        let all = stream::iter(calls).map(|(path, needs)| async move {
            let mut fields: Vec<_> =
                index[&path].as_array().unwrap().iter().filter_map(Value::as_str).collect();
            // There it is a filter, and would hide the records without a resource.
            fields.retain(|field| (path.as_str(), *field) != ("/v1/Audit/List", "resource"));
            let answers = self.call(&path, &fields, resources, past).await;
            let is_for_viewers =
                needs.role == Some(Role::Viewer) && needs.scope != RequiredScope::Cluster;
            // Only a chart has pods, and this story has no Kubernetes. A POST may need more than a query.
            let is_for_viewers =
                is_for_viewers && path != "/v1/Logs/ListPods" && self.takes_get(&path);
            let is_refused = is_for_viewers
                && answers
                    .iter()
                    .all(|(_, (status, text))| *status != 200 && !text.contains(NO_SERVER));
            let refusal = is_refused.then(|| format!("{:?}", answers.first()));
            (answers.into_iter().map(|(call, (_, text))| (call, text)).collect::<Vec<_>>(), refusal)
        });
        let all: Vec<_> = self.runtime.block_on(all.buffer_unordered(4).collect());
        let (answers, refused): (Vec<_>, Vec<_>) = all.into_iter().unzip();
        (answers.concat(), refused.into_iter().flatten().collect())
    }

    /// Tries all values of the needed fields, and then each option that is accepted, alone and with all others.
    async fn call(
        &self,
        path: &str,
        fields: &[&str],
        resources: &BTreeSet<String>,
        past: &str,
    ) -> Vec<(String, (u16, String))> {
        let mut queries = vec![Query::new()];
        for field in fields {
            let values = values(field, resources);
            let with = |query: &Query| {
                values.iter().map(|value| [&query[..], value].concat()).collect::<Vec<_>>()
            };
            queries = queries.iter().flat_map(with).collect();
        }
        // Without the others, as for a list of all tenants.
        queries.push(Query::new());
        let all = stream::iter(queries).map(|query| async move {
            let mut answers = vec![(query.clone(), self.get(path, &query).await)];
            let is_free = |(field, _): &(String, String)| query.iter().all(|(set, _)| set != field);
            let is_worth_more = answers[0].1.0 == 200 || !fields.contains(&"resource");
            let options = fields
                .iter()
                .filter_map(|field| options(field, past))
                .filter(|option| is_worth_more && is_free(option));
            let tried = options.map(|option| async {
                let query = [query.clone(), vec![option]].concat();
                (query.clone(), self.get(path, &query).await)
            });
            answers.extend(futures::future::join_all(tried).await);
            let accepted = answers[1..].iter().filter(|(_, (status, _))| *status == 200);
            let accepted = accepted.filter_map(|(query, _)| query.last().cloned());
            let flags = accepted.filter(|(field, _)| {
                !["host", "cluster", "deployment", "at"].contains(&field.as_str())
            });
            let together: Query = query.iter().cloned().chain(flags).collect();
            if together.len() > query.len() + 1 {
                answers.push((together.clone(), self.get(path, &together).await));
            }
            answers
        });
        let all: Vec<_> = all.buffer_unordered(4).collect().await;
        all.into_iter()
            .flatten()
            .map(|(query, answer)| (format!("{path} {query:?}"), answer))
            .collect()
    }
}
