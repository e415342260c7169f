//! Single sign-on of browsers, against a provider on loopback.

mod logins;
mod problems;
mod provider;
mod stock;

use super::{Answer, Client, client, start};
use crate::tests::node::TestNode;
use consensus::Ledger;
use identity::TestSigner;
use model::{Command, PeopleBinding, PeopleSelector, ProviderSpec, Revision, Role, Scope, State};
use node_core::testing::{draft, name};
use provider::{Fields, Provider, SECRET, fields};
use serde_json::{Value, json};
use std::time::Duration;

const CONSOLE: &str = "https://muster.example.com";

/// A node with the provider `company`, whose group `ops` operates tenant acme.
struct Company {
    node: TestNode,
    provider: Provider,
    /// The API token of a local admin.
    admin_token: Option<String>,
}

/// A browser's tab that is at the provider.
struct Tab {
    cookie: String,
    request: Fields,
}

/// The two headers of a browser that has signed in.
struct Browser {
    header: String,
    cookie: String,
}

/// Lets time pass for the node's caches and timeouts.
async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

/// Changes fields of an object. Null removes one.
fn changed(mut object: Value, changes: &Value) -> Value {
    let all = object.as_object_mut().unwrap();
    all.extend(changes.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    object
}

/// The parameters with which an answer leads to the console.
fn result_of(answer: &Answer) -> Fields {
    assert_eq!(answer.status, 303);
    fields(answer.header("location").strip_prefix("/ui/#").unwrap())
}

impl Company {
    async fn start() -> Self {
        let company = Self::without_secret().await;
        assert_eq!(company.set_secret(SECRET).await.status, 200);
        company
    }

    async fn without_secret() -> Self {
        let (node, provider) = (start().await, Provider::start().await);
        let admin_token = client(&node, "root", Role::Admin).await.password;
        node.bind("root", Scope::Cluster, Role::Admin).await;
        let company = Self { node, provider, admin_token };
        company.apply("company", company.spec()).await;
        company.bind("ops", "company", ("groups", "ops")).await;
        company
    }

    fn spec(&self) -> ProviderSpec {
        ProviderSpec {
            issuer: self.provider.issuer.clone(),
            client_id: "muster".to_owned(),
            console_url: CONSOLE.to_owned(),
            ..ProviderSpec::default()
        }
    }

    async fn apply(&self, provider: &str, spec: ProviderSpec) {
        self.node
            .decide(Command::ApplyProvider { draft: draft(provider), spec: Box::new(spec) })
            .await;
    }

    async fn bind(&self, binding: &str, provider: &str, (claim, value): (&str, &str)) {
        let claims = [(claim.to_owned(), value.to_owned())].into();
        let binding = PeopleBinding {
            name: name(binding),
            scope: Scope::Tenant(name("acme")),
            role: Role::Operator,
            more_roles: Default::default(),
            limit: Default::default(),
            people: PeopleSelector { provider: name(provider), claims },
        };
        self.node.decide(Command::BindPeople(Box::new(binding))).await;
    }

    fn admin(&self) -> Client<'_> {
        Client { node: &self.node, password: self.admin_token.clone() }
    }

    fn anonymous(&self) -> Client<'_> {
        Client { node: &self.node, password: None }
    }

    async fn set_secret(&self, secret: &str) -> Answer {
        let body = json!({ "resource": "providers/company", "secret": hex::encode(secret) });
        self.admin().send(("POST", "/v1/IdentityProviders/SetSecret"), &[], body.to_string()).await
    }

    async fn problem(&self) -> String {
        let provider = self.admin().get("/v1/providers/company").await.json();
        provider["problem"].as_str().unwrap().to_owned()
    }

    fn revision(&self) -> Revision {
        self.node.context.ledger.read(|state| state.globals.revision)
    }

    /// The same control plane at another node, which has this state.
    async fn at_another_node(&self, state: State) -> Self {
        let node = self.node.successor(state, false).await;
        Self { node, provider: self.provider.clone(), admin_token: self.admin_token.clone() }
    }

    async fn open_tab(&self, parameters: &str) -> Tab {
        let answer =
            self.anonymous().get(&format!("/auth/start?provider=company{parameters}")).await;
        self.tab_of(&answer)
    }

    /// The tab of an answer that leads to the provider.
    fn tab_of(&self, answer: &Answer) -> Tab {
        let (page, request) = answer.header("location").split_once('?').unwrap();
        assert_eq!(page, format!("{}/authorize", self.provider.issuer));
        let attributes = "; Path=/; Max-Age=900; HttpOnly; SameSite=Lax; Secure";
        let cookie = answer.header("set-cookie").strip_suffix(attributes).unwrap();
        Tab { cookie: cookie.to_owned(), request: fields(request) }
    }

    fn claims(&self, tab: &Tab, changes: &Value) -> Value {
        let usual = json!({
            "iss": self.provider.issuer, "aud": ["muster"], "sub": "17", "nonce": tab.request["nonce"],
            "exp": self.node.context.clock.now().0 / 1_000 + 300,
            "email": "ann@example.com", "email_verified": true, "groups": ["staff", "ops"],
        });
        changed(usual, changes)
    }

    /// The provider's code for a token with the usual claims and these changes.
    fn code(&self, tab: &Tab, changes: &Value) -> String {
        self.provider.grant(&tab.request, self.provider.sign(&self.claims(tab, changes)))
    }

    async fn callback(&self, tab: &Tab, cookie: &str, parameters: &str) -> Answer {
        let path = format!("/auth/callback?state={}&{parameters}", tab.request["state"]);
        self.anonymous().send(("GET", &path), &[("cookie", cookie)], "").await
    }

    async fn come_back(&self, tab: &Tab, code: &str) -> Fields {
        result_of(&self.callback(tab, &tab.cookie, &format!("code={code}")).await)
    }

    /// The link of a whole flow, or the code of its error.
    async fn link(&self, changes: Value) -> Result<String, String> {
        let tab = self.open_tab("").await;
        let mut result = self.come_back(&tab, &self.code(&tab, &changes)).await;
        result.remove("code").ok_or_else(|| result["error"].clone())
    }

    async fn browser(&self, changes: Value) -> Browser {
        let body = json!({ "secret": self.link(changes).await.unwrap() }).to_string();
        let answer = self.anonymous().send(("POST", "/auth/sign-in"), &[], body).await;
        let cookie = answer.header("set-cookie").split(';').next().unwrap().to_owned();
        Browser { header: answer.json()["header"].as_str().unwrap().to_owned(), cookie }
    }

    async fn call(&self, browser: &Browser, method: &str, body: Value) -> Answer {
        let headers =
            [("muster-sign-in", browser.header.as_str()), ("cookie", browser.cookie.as_str())];
        self.anonymous().send(("POST", &format!("/v1/{method}")), &headers, body.to_string()).await
    }
}

#[tokio::test]
async fn a_member_of_a_group_signs_in() {
    let company = Company::start().await;
    let listed = company.anonymous().get("/auth/providers").await.json();
    let url = format!("{CONSOLE}/auth/start?provider=company");
    assert_eq!(
        listed["providers"],
        json!([{ "name": "company", "display_name": "company", "url": url }])
    );
    assert!(company.provider.settings().requests.is_empty());

    let request = company.open_tab("").await.request;
    assert_eq!(request["scope"], "openid email groups");
    assert_eq!(request["redirect_uri"], format!("{CONSOLE}/auth/callback"));
    assert_eq!((&*request["policy"], &*request["code_challenge_method"]), ("staff", "S256"));
    let browser = company.browser(json!({})).await;
    let caller = company.call(&browser, "Callers/Get", json!({})).await.json();
    assert_eq!(
        (&caller["name"], &caller["tenants"]),
        (&json!("ann@example.com"), &json!(["acme"]))
    );
    assert_eq!(
        company.provider.settings().requests,
        ["/.well-known/openid-configuration", "/keys", "/token"]
    );
}

#[tokio::test]
async fn a_wrong_token_signs_nobody_in_and_writes_nothing() {
    let company = Company::start().await;
    company.bind("bob", "company", ("email", "bob@example.com")).await;
    let before = company.revision();
    for (changes, error) in [
        (json!({ "iss": "https://other.example.com" }), "TOKEN_INVALID"),
        (json!({ "aud": "other" }), "TOKEN_INVALID"),
        (json!({ "exp": 1_000 }), "TOKEN_INVALID"),
        (json!({ "nonce": "other" }), "TOKEN_INVALID"),
        (json!({ "groups": ["staff"] }), "NO_ROLE"),
        (json!({ "groups": null, "email": "bob@example.com", "email_verified": false }), "NO_ROLE"),
        (json!({ "groups": null, "_claim_names": { "groups": "src1" } }), "GROUPS_OMITTED"),
        (json!({ "groups": null, "hasgroups": true }), "GROUPS_OMITTED"),
    ] {
        assert_eq!(company.link(changes.clone()).await.unwrap_err(), error, "{changes}");
    }
    let stranger = TestSigner::generate("k1").unwrap();
    for algorithm in ["ES256", "HS256", "none"] {
        skip(3).await;
        let tab = company.open_tab("").await;
        let header = json!({ "alg": algorithm, "kid": "k1" });
        let token = stranger.sign_with_header(&header, &company.claims(&tab, &json!({}))).unwrap();
        let code = company.provider.grant(&tab.request, token);
        assert_eq!(company.come_back(&tab, &code).await["error"], "TOKEN_INVALID", "{algorithm}");
    }
    assert_eq!(company.revision(), before);
}

#[tokio::test]
async fn only_the_browser_that_began_finishes_and_only_once() {
    let company = Company::start().await;
    let (own, other) = (company.open_tab("").await, company.open_tab("&popup=1").await);
    let code = company.code(&own, &json!({}));
    let parameters = format!("code={code}");
    let (own_name, _) = own.cookie.split_once('=').unwrap();
    let renamed = format!("{own_name}={}", other.cookie.split_once('=').unwrap().1);
    let planted = own.cookie.strip_prefix("__Host-").unwrap();
    for cookie in ["", other.cookie.as_str(), renamed.as_str(), planted] {
        let result = result_of(&company.callback(&own, cookie, &parameters).await);
        assert_eq!(result["error"], "SIGN_ON_EXPIRED", "{cookie}");
    }
    assert_eq!(company.provider.count("/token"), 0);
    let late = company.callback(&other, "", &parameters).await;
    assert_eq!(late.header("location"), "/ui/#error=SIGN_ON_EXPIRED&popup=1");

    let answer = company.callback(&own, &own.cookie, &parameters).await;
    assert!(result_of(&answer).contains_key("code"));
    assert!(answer.header("set-cookie").starts_with(&format!("{own_name}=; Path=/; Max-Age=0;")));
    assert_eq!(company.come_back(&own, &code).await["error"], "PROVIDER_REFUSED");
    let stolen = company.code(&company.open_tab("").await, &json!({}));
    assert_eq!(company.come_back(&other, &stolen).await["error"], "PROVIDER_REFUSED");
    assert_eq!(company.problem().await, "", "any caller can send a wrong code");
}

#[tokio::test]
async fn several_tabs_finish_at_any_node_and_return_to_their_pages() {
    let company = Company::start().await;
    let mut tabs = Vec::new();
    for (parameters, expected) in [
        ("&return=%23/acme/hosts%3Fq%3Da%26b", "return=%23/acme/hosts?q=a%26b"),
        ("&popup=1", "popup=1"),
        ("&return=https://other.example.com", ""),
        ("&return=//other.example.com", ""),
        ("&return=%23code%3Dx", ""),
        ("&return=%23/%0D%0Aheader", ""),
    ] {
        tabs.push((company.open_tab(parameters).await, expected));
    }
    let cookies = tabs.iter().map(|(tab, _)| tab.cookie.as_str()).collect::<Vec<_>>().join("; ");
    let other = company.at_another_node(company.node.context.ledger.read(State::clone)).await;
    for (tab, expected) in &tabs {
        let parameters = format!("code={}", other.code(tab, &json!({})));
        let mut result = result_of(&other.callback(tab, &cookies, &parameters).await);
        assert!(result.remove("code").is_some());
        assert_eq!(result, fields(expected));
    }
    let path = ("GET", "/auth/start?provider=company");
    let next = company.anonymous().send(path, &[("cookie", cookies.as_str())], "").await;
    let set = next.headers.get_all("set-cookie").iter().map(|value| value.to_str().unwrap());
    let removed: Vec<_> = set.filter_map(|cookie| Some(cookie.split_once("=;")?.0)).collect();
    assert_eq!(removed, [1, 0].map(|at: usize| tabs[at].0.cookie.split_once('=').unwrap().0));
}

#[tokio::test]
async fn a_refusal_or_a_changed_provider_ends_the_flow_without_an_exchange() {
    let company = Company::start().await;
    let tab = company.open_tab("").await;
    for (parameters, error) in [
        ("error=access_denied&error_description=call+me", "PROVIDER_REFUSED"),
        ("code=x&iss=https://other.example.com", "PROVIDER_REFUSED"),
        ("error=invalid_request&error_description=call+me", "PROVIDER_MISCONFIGURED"),
        ("error=server_error", "PROVIDER_UNREACHABLE"),
    ] {
        let answer = company.callback(&tab, &tab.cookie, parameters).await;
        assert_eq!(answer.header("location"), format!("/ui/#error={error}"));
    }
    assert_eq!(company.problem().await, "", "any caller can forge these answers");
    company
        .apply("company", ProviderSpec { client_id: "other".to_owned(), ..company.spec() })
        .await;
    assert_eq!(company.come_back(&tab, "x").await["error"], "SIGN_ON_EXPIRED");
    assert_eq!(company.provider.count("/token"), 0);
}

#[tokio::test]
async fn the_client_proves_itself_in_a_way_that_the_provider_offers() {
    for method in ["client_secret_post", "none"] {
        let company = Company::without_secret().await;
        company.provider.settings().method = method;
        company.provider.settings().description["token_endpoint_auth_methods_supported"] =
            json!([method]);
        if method != "none" {
            company.set_secret(SECRET).await;
        }
        assert_eq!(company.problem().await, "", "{method}");
        company.link(json!({})).await.unwrap();
    }
}

#[tokio::test]
async fn missing_groups_come_from_the_userinfo_of_the_same_person() {
    let company = Company::start().await;
    let thin = json!({ "groups": null });
    company.provider.settings().userinfo = json!({ "sub": "18", "groups": ["ops"] });
    assert_eq!(company.link(thin.clone()).await.unwrap_err(), "PROVIDER_MISCONFIGURED");
    company.provider.settings().userinfo = json!({ "sub": "17", "groups": ["ops"] });
    company.link(thin.clone()).await.unwrap();

    company.provider.settings().userinfo = Value::Null;
    company.bind("ann", "company", ("sub", "17")).await;
    company.link(thin).await.unwrap();
    assert!(company.problem().await.contains("/userinfo"), "the person lacks the roles of groups");
}

#[tokio::test]
async fn a_person_with_more_groups_than_fit_keeps_those_that_give_roles() {
    let company = Company::start().await;
    let groups = |count: usize| {
        let all = (0..count).map(|number| format!("{number:036}"));
        all.chain(["ops".to_owned()]).collect::<Vec<_>>()
    };
    company.link(json!({ "groups": groups(500) })).await.unwrap();
    company.provider.settings().userinfo = json!({ "sub": "17", "groups": groups(5_000) });
    let browser = company.browser(json!({ "groups": null })).await;
    assert_eq!(
        company.call(&browser, "Callers/Get", json!({})).await.json()["tenants"],
        json!(["acme"])
    );
}
