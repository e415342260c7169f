//! Limited callers make every call in two fleets that differ only in what is hidden from them, and get equal answers.
//!
//! The methods come from the access table and their requests from the descriptors, so a new method is covered at once.
//! Both nodes have the same stopped clock, authority and random numbers.

mod fleets;
mod requests;

use super::*;
use api::{
    access::{AccessRule, RequiredScope, TABLE},
    json::Schema,
};
use fleets::{Hiding, TWINS};
use model::{
    Caller, Clock, Key, PeopleBinding, PeopleSelector, Person, PersonSignIn, PersonUse,
    ProviderSpec, RoleLimit, Row, Timestamp,
};
use node_core::testing::{context, draft, host};
use requests::{Requests, filled};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// These methods have passed all checks of access with an answer that contains this text: the fleets have no agents.
const NEEDS_AGENT: [(&str, &str); 3] = [
    ("Exec/Tunnel", "HOST_NOT_CONNECTED"),
    ("Logs/ListPods", "is not a chart"),
    ("Logs/Read", "HOST_NOT_CONNECTED"),
];
/// It ends the sign-in of a person, so it comes last.
const LOGOUT: &str = "Logins/End";
const ISSUER: &str = "https://login.example.com";

/// The headers that prove a caller.
type Login = Vec<(&'static str, String)>;

/// A name with its bindings. With several, it is a person who has them through groups.
struct Limited(&'static str, Vec<(Role, RoleLimit)>);

fn callers(hiding: Hiding) -> Vec<Limited> {
    let limit = |franchise: Option<&str>, deployment: Option<&str>| {
        let labels = franchise.map(|value| ("franchise".to_owned(), value.to_owned()));
        let selector = labels.into_iter().collect::<model::Labels>().into();
        RoleLimit { selector, deployments: deployment.map(name).into_iter().collect() }
    };
    let (meyer, shop) = (limit(Some("meyer"), None), limit(None, Some("shop")));
    let one = |who, role, limit: &RoleLimit| Limited(who, vec![(role, limit.clone())]);
    match hiding {
        Hiding::Sites => vec![
            one("site-viewer", Role::Viewer, &meyer),
            one("site-tunnel", Role::Tunnel, &meyer),
            one("site-support", Role::Support, &meyer),
            Limited(
                "person",
                vec![(Role::Support, meyer), (Role::Viewer, limit(None, Some("menuboard")))],
            ),
        ],
        // The deployer is first, because it promotes the second generation.
        Hiding::Deployments => vec![
            one("pipeline", Role::Deployer, &shop),
            one("shop-viewer", Role::Viewer, &shop),
            one("shop-support", Role::Support, &shop),
        ],
        Hiding::Both => vec![one("both", Role::Support, &limit(Some("meyer"), Some("shop")))],
    }
}

/// The words in the names that a caller must not learn. Those of the first fleet alone are in requests, which may store
/// them, so only the comparison finds them.
fn hidden_words(by_selector: bool, by_deployment: bool) -> Vec<&'static str> {
    let words =
        [Some(TWINS[1]), by_selector.then_some("huber"), by_deployment.then_some("menuboard")];
    words.into_iter().flatten().collect()
}

struct StoppedClock(Timestamp);

impl Clock for StoppedClock {
    fn now(&self) -> Timestamp {
        self.0
    }
}

#[derive(Default)]
struct CountingEntropy(AtomicU64);

impl identity::Entropy for CountingEntropy {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), identity::EntropyError> {
        for part in buffer.chunks_mut(32) {
            let bytes = sha2::Sha256::digest(self.0.fetch_add(1, Relaxed).to_be_bytes());
            let length = part.len();
            part.copy_from_slice(&bytes[..length]);
        }
        Ok(())
    }
}

/// The node of one fleet.
struct Twin {
    node: TestNode,
    entropy: Arc<CountingEntropy>,
    logins: BTreeMap<&'static str, Login>,
}

impl Twin {
    async fn start(own: &str, hiding: Hiding, other: Option<&Self>) -> Self {
        let (state, folder) = (fleets::build(own, hiding), tempfile::tempdir().unwrap());
        let mut config = node_core::Config::default();
        // The hosts have no sessions, and must not be lost during the test.
        config.lease.ttl_ms = 3_600_000;
        config.artifacts.uploads_max = 1_000;
        config.web.public_url = format!("https://{}", requests::PUBLIC_HOST);
        let clock = Arc::new(StoppedClock(state.globals.time));
        let mut context = context(config, state, clock, folder.path());
        let entropy = Arc::new(CountingEntropy::default());
        context.entropy = entropy.clone();
        if let Some(other) = other {
            context.authority = other.node.context.authority.clone();
        }
        let node = Box::pin(TestNode::start_in(context, folder)).await;
        // The journal and the registry get hidden entries too.
        node.decide(host("acme", &format!("{own}-spare"))).await;
        for repository in ["shop", own] {
            Box::pin(push_container(&node, (repository, "1"), repository)).await;
        }
        let mut logins = BTreeMap::from([("all", token_login(&node, "all").await)]);
        for Limited(who, bindings) in callers(hiding) {
            if let [(role, limit)] = &bindings[..] {
                logins.insert(who, token_login(&node, who).await);
                let bind = Command::bind_limited(name(who), name("acme"), *role, limit.clone());
                node.decide(bind).await;
            } else {
                logins.insert(who, Box::pin(person_login(&node, bindings)).await);
            }
        }
        Self { node, entropy, logins }
    }

    /// The answer, with only the first message of a stream.
    async fn send(&self, who: &str, (verb, path): (&str, &str), body: &str) -> Answer {
        let mut request = Request::builder().method(verb).uri(path);
        for (header, value) in &self.logins[who] {
            request = request.header(*header, value);
        }
        let request = request.body(full(body.to_owned())).unwrap();
        let answer = async {
            let (parts, mut body) = self.node.web.clone().answer(request).await.into_parts();
            let first = body.frame().await.and_then(|frame| frame.ok()?.into_data().ok());
            let body = first.unwrap_or_default();
            Answer { status: parts.status.as_u16(), headers: parts.headers, body }
        };
        let answer = tokio::time::timeout(Duration::from_secs(60), answer).await;
        answer.unwrap_or_else(|_| panic!("{who} got no answer to {verb} {path} {body}"))
    }

    fn rows_with(&self, words: &[&str]) -> BTreeMap<Key, Row> {
        let state = self.node.context.fork().0;
        let is_hidden = |key: &Key| words.iter().any(|word| format!("{key:?}").contains(word));
        state.rows().filter(|(key, _)| is_hidden(key)).collect()
    }
}

/// The token of an operator who views the whole tenant.
async fn token_login(node: &TestNode, who: &str) -> Login {
    let token = client(node, who, Role::Viewer).await.password.unwrap();
    vec![("authorization", format!("Bearer {token}"))]
}

/// The browser of a person who is in one group for each binding.
async fn person_login(node: &TestNode, bindings: Vec<(Role, RoleLimit)>) -> Login {
    let spec = Box::new(ProviderSpec {
        issuer: ISSUER.to_owned(),
        client_id: "muster".to_owned(),
        console_url: "https://muster.example.com/".to_owned(),
        ..Default::default()
    });
    node.decide(Command::ApplyProvider { draft: draft("company"), spec }).await;
    let groups = BTreeSet::from_iter(bindings.iter().map(|(role, _)| role.to_string()));
    for (role, limit) in bindings {
        let claims = [("groups".to_owned(), role.to_string())].into();
        let binding = PeopleBinding {
            name: name(role.as_str()),
            scope: Scope::Tenant(name("acme")),
            role,
            more_roles: Default::default(),
            people: PeopleSelector { provider: name("company"), claims },
            limit: Some(Box::new(limit)).into(),
        };
        node.decide(Command::BindPeople(Box::new(binding))).await;
    }
    let person = Person {
        provider: name("company"),
        issuer: ISSUER.to_owned(),
        subject: "17".to_owned(),
        name: "person".to_owned(),
        claims: [("groups".to_owned(), groups)].into(),
    };
    let (context, used_by) = (&node.context, PersonUse::Link);
    let ends_at = context.clock.now().plus_ms(3_600_000);
    let link = PersonSignIn { person, used_by, parent: None, ends_at };
    let link = crate::sign_on::sign_in::create_for_person(context, link, None, context.longest());
    let body = json!({"secret": link.await.unwrap().0.to_string()}).to_string();
    let begun = Client { node, password: None }.send(("POST", "/auth/sign-in"), &[], body).await;
    let cookie = begun.header("set-cookie").split(';').next().unwrap().to_owned();
    let header = begun.json()["header"].as_str().unwrap().to_owned();
    vec![("muster-sign-in", header), ("cookie", cookie)]
}

/// All that is wrong, so that one run shows it.
#[derive(Default)]
struct Findings {
    /// The number of cases and the first one, by caller, method and fault.
    wrong: BTreeMap<String, (usize, String)>,
    succeeded: BTreeSet<String>,
    /// By methods, to explain why one never succeeded.
    refusals: BTreeMap<String, BTreeSet<String>>,
    calls: u64,
}

impl Findings {
    fn add(&mut self, fault: String, case: String) {
        self.wrong.entry(fault).or_insert((0, case)).0 += 1;
    }
}

/// One caller at both nodes.
struct Comparison<'a> {
    twins: &'a [Twin; 2],
    caller: &'a Limited,
    findings: &'a mut Findings,
}

impl Comparison<'_> {
    /// Sends a request to both nodes, and returns the first one's answer.
    async fn compare(&mut self, (verb, path): (&str, &str), body: &str) -> Answer {
        let (Limited(who, bindings), [one, other]) = (self.caller, self.twins);
        self.findings.calls += 1;
        for twin in self.twins {
            twin.entropy.0.store(self.findings.calls << 16, Relaxed);
        }
        let answer = Box::pin(one.send(who, (verb, path), body)).await;
        let second = Box::pin(other.send(who, (verb, path), body)).await;
        let (left, right) = (normalized(path, &answer), normalized(path, &second));
        let asked = format!("{verb} {path} {body}");
        let mut note = |fault: &str, shown: String| {
            let case = format!("{who}: {}\n{shown}", excerpt(&asked, 0));
            self.findings.add(format!("{verb} {path} {fault}"), case);
        };
        if left != right {
            let at = left.bytes().zip(right.bytes()).take_while(|(a, b)| a == b).count();
            note("differs", format!("< {}\n> {}", excerpt(&left, at), excerpt(&right, at)));
        }
        let limits = || bindings.iter().map(|(_, limit)| limit);
        let by_deployment = limits().all(|limit| !limit.deployments.is_empty());
        for word in hidden_words(limits().all(RoleLimit::has_selector), by_deployment) {
            if let Some(at) = right.find(word).filter(|_| !asked.contains(word)) {
                note(&format!("reveals {word}"), format!("> {}", excerpt(&right, at)));
            }
        }
        answer
    }

    /// Calls a method, and asks for all further pages. Returns the status of the first.
    async fn call(&mut self, method: &str, request: &Value) -> u16 {
        let (path, body) = (format!("/v1/{method}"), request.to_string());
        let mut answer = self.compare(("POST", &path), &body).await;
        let (status, text) = (answer.status, String::from_utf8_lossy(&answer.body).into_owned());
        let has_passed = NEEDS_AGENT.iter().any(|(own, end)| *own == method && text.contains(end));
        if has_passed || status == 200 && !text.starts_with("{\"error\"") {
            self.findings.succeeded.insert(method.to_owned());
        } else if status != 403 {
            self.findings.refusals.entry(method.to_owned()).or_default().insert(excerpt(&text, 0));
        }
        while request["page_size"] == 1
            && let Some(token) = next_page_token(&answer)
        {
            // The node then has the whole state of this revision for the next page of somebody else.
            for twin in self.twins {
                Box::pin(twin.send("all", ("POST", &path), &body)).await;
            }
            let next = filled(request, &(vec!["page_token".to_owned()], token.into()));
            answer = self.compare(("POST", &path), &next.to_string()).await;
        }
        if has_passed { 200 } else { status }
    }

    async fn call_all(&mut self, (method, rule): (&str, &AccessRule), requests: &Requests) {
        let has_role = |role| self.caller.1.iter().any(|(own, _)| own.includes(role));
        let is_open = matches!(rule.scope, RequiredScope::Any)
            || rule.limited && rule.role.is_none_or(has_role);
        let (mut accepted, mut is_refused) = (Vec::new(), false);
        for seed in requests.seeds.iter().take(if is_open { usize::MAX } else { 4 }) {
            match self.call(method, seed).await {
                403 | 404 => is_refused = true,
                400 => {}
                _ => accepted.push(seed),
            }
        }
        if !is_open {
            if !is_refused || !accepted.is_empty() {
                let case = format!("{}: {accepted:?}", self.caller.0);
                self.findings.add(format!("{method} is not refused"), case);
            }
            return;
        }
        if accepted.is_empty() {
            accepted.push(&requests.seeds[0]);
        }
        // Each variation meets about two of the seeds, and other ones for each caller.
        let (stride, shift) = (accepted.len().div_ceil(2), self.findings.calls as usize);
        for (at, variation) in requests.variations.iter().enumerate() {
            for seed in accepted.iter().skip((at + shift) % stride).step_by(stride) {
                self.call(method, &filled(seed, variation)).await;
            }
        }
    }

    async fn run(&mut self, methods: &[(&str, &AccessRule, Requests)], written: &[(&str, Value)]) {
        for (method, request) in written {
            if self.call(method, request).await == 200 && method.starts_with("Deployments/") {
                for twin in self.twins {
                    let step =
                        Command::AdvanceRollout { tenant: name("acme"), deployment: name("shop") };
                    twin.node.decide_as(Caller::System, step).await;
                }
            }
        }
        for (verb, path) in requests::web_paths() {
            self.compare((verb, &path), "").await;
        }
        for (method, rule, requests) in methods {
            Box::pin(self.call_all((*method, *rule), requests)).await;
        }
    }
}

fn next_page_token(answer: &Answer) -> Option<String> {
    let page: Value = serde_json::from_slice(&answer.body).ok()?;
    page["next_page_token"].as_str().filter(|token| !token.is_empty()).map(str::to_owned)
}

/// An answer without the only two things that may differ: revisions, and the random signature of the install script.
fn normalized(path: &str, answer: &Answer) -> String {
    fn drop_revisions(value: &mut Value) {
        if let Value::Object(fields) = value {
            fields.retain(|field, _| !field.ends_with("revision"));
            fields.values_mut().for_each(drop_revisions);
        } else if let Value::Array(items) = value {
            items.iter_mut().for_each(drop_revisions);
        }
    }
    let mut text = String::from_utf8_lossy(&answer.body).into_owned();
    if path == "/install.sh" {
        text.truncate(text.rfind("\n# ").unwrap_or(text.len()));
    } else if path.starts_with("/v1/")
        && let Ok(mut value) = serde_json::from_str::<Value>(&text)
    {
        drop_revisions(&mut value);
        text = value.to_string();
    }
    format!("{} {text} {:?}", answer.status, answer.headers)
}

/// The text around a position.
fn excerpt(text: &str, at: usize) -> String {
    let bytes = &text.as_bytes()[at.saturating_sub(120)..text.len().min(at + 240)];
    String::from_utf8_lossy(bytes).trim_end().to_owned()
}

/// Checks that an unlimited viewer sees the hidden rows, so that equal answers mean something.
async fn check_difference(twins: &[Twin; 2], findings: &mut Findings) {
    let lists = ["Hosts", "Clusters", "Deployments", "Jobs", "Volumes", "Alerts"];
    let lists = lists.map(|service| format!("/v1/{service}/List"));
    for path in lists.iter().map(String::as_str).chain(["/v1/Fleet/GetSummary"]) {
        let mut texts = BTreeSet::new();
        for twin in twins {
            let answer = Box::pin(twin.send("all", ("POST", path), r#"{"tenant":"acme"}"#)).await;
            texts.insert(answer.body);
        }
        if texts.len() < 2 {
            findings.add(format!("{path} is equal for an unlimited viewer"), format!("{texts:?}"));
        }
    }
}

#[tokio::test]
async fn limited_callers_cannot_tell_two_fleets_apart() {
    let pushed = Box::pin(push_container(&Box::pin(start()).await, ("shop", "1"), "shop")).await;
    let (schema, written) = (Schema::load().unwrap(), requests::written(&pushed));
    let mut methods = Vec::from_iter(TABLE.iter().map(|(path, rule)| {
        let method = path.trim_start_matches("/muster.v1.");
        (method, rule, Requests::of(&schema, method, &written))
    }));
    methods.sort_by_key(|(method, ..)| *method == LOGOUT);
    let mut findings = Findings::default();
    for hiding in [Hiding::Sites, Hiding::Deployments, Hiding::Both] {
        let first = Box::pin(Twin::start(TWINS[0], hiding, None)).await;
        let second = Box::pin(Twin::start(TWINS[1], hiding, Some(&first))).await;
        let twins = [first, second];
        let mut words = hidden_words(hiding != Hiding::Deployments, hiding != Hiding::Sites);
        words.push(TWINS[0]);
        let before = twins.each_ref().map(|twin| twin.rows_with(&words));
        check_difference(&twins, &mut findings).await;
        for caller in &callers(hiding) {
            let mut comparison = Comparison { twins: &twins, caller, findings: &mut findings };
            Box::pin(comparison.run(&methods, &written)).await;
        }
        for (twin, before) in twins.iter().zip(before) {
            let after = twin.rows_with(&words);
            for (key, row) in before {
                if after.get(&key) != Some(&row) {
                    findings.add(format!("the hidden row {key:?} has changed"), String::new());
                }
            }
        }
    }
    for (method, rule, _) in &methods {
        if rule.limited && !findings.succeeded.contains(*method) {
            let refusals = findings.refusals.remove(*method).unwrap_or_default();
            let case = Vec::from_iter(refusals.into_iter().take(6)).join("\n");
            findings.add(format!("{method} never succeeds: add a request to `written`"), case);
        }
    }
    let wrong = findings.wrong.iter();
    let wrong =
        Vec::from_iter(wrong.map(|(fault, (count, case))| format!("{fault} ({count})\n{case}")));
    assert!(wrong.is_empty(), "in {} calls:\n\n{}", findings.calls, wrong.join("\n\n"));
}
