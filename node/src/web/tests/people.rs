//! People of an identity provider at both ports: their roles, and the end of everything that they hold.

use super::*;
use crate::sign_on::sign_in;
use api::{status::ClientError, v1};
use identity::{CertificateRequest, Principal};
use model::{Person, PersonSignIn, PersonUse};
use node_core::testing::{draft, operator};

const MANIFESTS: &str = "\
{apiVersion: muster/v1, kind: RoleBinding, metadata: {name: ops},
 spec: {role: operator, tenant: acme, provider: company, claims: {team: 4711}}}
---
{apiVersion: muster/v1, kind: IdentityProvider, metadata: {name: company},
 spec: {issuer: 'https://login.example.com', clientId: muster, consoleUrl: 'https://muster.example.com/'}}
";

async fn apply(node: &TestNode, who: &str, text: &str) -> Result<v1::ApplyResponse, tonic::Status> {
    let files = vec![v1::ManifestFile { name: "access.yaml".to_owned(), text: text.to_owned() }];
    let mut client = v1::apply_client::ApplyClient::new(node.client(Some(operator(who))));
    let answer = client.apply_manifests(v1::ApplyManifestsRequest { files, ..Default::default() });
    answer.await.map(tonic::Response::into_inner)
}

/// A node with the provider, its binding and the local admin `root`.
async fn with_provider() -> TestNode {
    let node = start().await;
    node.bind("root", Scope::Cluster, Role::Admin).await;
    apply(&node, "root", MANIFESTS).await.unwrap();
    node
}

/// The login of a person whose name is that of the local admin.
async fn log_in(node: &TestNode, life_ms: u64) -> Principal {
    let person = Person {
        provider: name("company"),
        issuer: "https://login.example.com".to_owned(),
        subject: "17".to_owned(),
        name: "root".to_owned(),
        claims: [("team".to_owned(), ["4711".to_owned()].into())].into(),
    };
    let ends_at = node.context.clock.now().plus_ms(life_ms);
    let own = PersonSignIn { person, used_by: PersonUse::Cli, parent: None, ends_at };
    let created = sign_in::create_for_person(&node.context, own, None, node.context.longest());
    Principal::Person { sign_in: name(created.await.unwrap().0.id()) }
}

async fn who_is(node: &TestNode, principal: &Principal) -> Result<v1::CallerInfo, ClientError> {
    let mut client = v1::callers_client::CallersClient::new(node.client(Some(principal.clone())));
    let answer = client.get(v1::GetCallerRequest { tenant: "acme".to_owned() }).await;
    answer.map(tonic::Response::into_inner).map_err(ClientError::from)
}

async fn watch(node: &TestNode, principal: &Principal) -> tonic::Streaming<v1::WatchEvent> {
    let mut client = v1::watch_client::WatchClient::new(node.client(Some(principal.clone())));
    let asked = v1::WatchRequest { tenant: "acme".to_owned(), ..Default::default() };
    client.watch(asked).await.unwrap().into_inner()
}

#[tokio::test]
async fn a_person_has_the_roles_of_the_claims_and_none_of_the_name() {
    let node = with_provider().await;
    let person = log_in(&node, 60_000).await;
    let info = who_is(&node, &person).await.unwrap();
    assert_eq!((info.name.as_str(), info.provider.as_str()), ("root", "company"));
    assert_eq!(info.roles, [i32::from(v1::Role::Operator)]);
    assert_eq!(info.tenants, ["acme"]);
    assert_eq!(info.subject, "17");
    assert!(who_is(&node, &operator("ops")).await.unwrap().roles.is_empty());

    let channel = node.client(Some(person.clone()));
    let mut tokens = v1::tokens_client::TokensClient::new(channel.clone());
    let denied = ClientError::from(tokens.list(v1::ListRequest::default()).await.unwrap_err());
    assert!(denied.reason == "ROLE" && denied.remedy.contains("claims"), "{denied:?}");
    let csr_pem = CertificateRequest::generate(&person).unwrap().request_pem().to_owned();
    let mut enrol = v1::enrol_client::EnrolClient::new(channel);
    let denied = ClientError::from(enrol.renew(v1::RenewRequest { csr_pem }).await.unwrap_err());
    assert!(denied.reason == "CALLER" && denied.remedy.contains("muster login"), "{denied:?}");

    let mut events = watch(&node, &person).await;
    let caller = node.context.caller_of(&person).unwrap();
    let (tenant, host) = (name("acme"), draft("h1"));
    node.decide_as(caller, Command::ApplyHost { tenant, draft: host, site: None, zone: None })
        .await;
    assert_eq!(events.message().await.unwrap().unwrap().caller, "person:root (company)");
    let mut journal = v1::events_client::EventsClient::new(node.client(Some(person.clone())));
    for (by, is_found) in [("Root", true), ("root (company)", true), ("root (other)", false)] {
        let (tenant, operator) = ("acme".to_owned(), by.to_owned());
        let asked = v1::ListEventsRequest { tenant, operator, ..Default::default() };
        let listed = journal.list(asked).await.unwrap().into_inner().events;
        assert_eq!(
            listed.iter().any(|event| event.caller.starts_with("person:")),
            is_found,
            "{by}"
        );
    }
    let scope = Scope::Tenant(name("acme"));
    node.decide(Command::UnbindRole { operator: name("ops"), scope }).await;
    assert_eq!(events.message().await.unwrap_err().code(), tonic::Code::NotFound);
}

#[tokio::test]
async fn revoking_a_person_ends_the_login_its_browser_its_pass_and_its_watch() {
    let node = with_provider().await;
    let person = log_in(&node, 60_000).await;
    let mut callers = v1::callers_client::CallersClient::new(node.client(Some(person.clone())));
    let link = callers.create_link(v1::CreateLinkRequest::default()).await.unwrap().into_inner();
    let code = link.url.strip_prefix("https://muster.example.com/ui/#code=").unwrap();
    let anonymous = Client { node: &node, password: None };
    let body = json!({ "secret": code }).to_string();
    let begun = anonymous.send(("POST", "/auth/sign-in"), &[], body.clone()).await;
    assert_eq!(anonymous.send(("POST", "/auth/sign-in"), &[], body).await.status, 401);
    let header = begun.json()["header"].as_str().unwrap().to_owned();
    let cookie = begun.header("set-cookie").split(';').next().unwrap();
    let browser = [("muster-sign-in", header.as_str()), ("cookie", cookie)];
    let pass = node.bundle(person.clone()).pass(u64::MAX, None).unwrap();
    let docker = Client { node: &node, password: Some(pass.expose().clone()) };
    let statuses = async || {
        let console = anonymous.send(("POST", "/v1/Callers/Get"), &browser, "{}").await;
        (console.status, docker.get("/v2/").await.status)
    };
    assert_eq!(statuses().await, (200, 200));
    let mut events = watch(&node, &person).await;

    let mut tokens = v1::tokens_client::TokensClient::new(node.client(Some(operator("root"))));
    let asked = v1::RevokePersonRequest { person: "root".to_owned(), ..Default::default() };
    let trial = v1::RevokePersonRequest { validate_only: true, ..asked.clone() };
    assert_eq!(tokens.revoke_person(trial).await.unwrap().into_inner().revoked.len(), 2);
    let person_in_full = "root (company)".to_owned();
    let trial =
        v1::RevokePersonRequest { person: person_in_full, validate_only: true, ..asked.clone() };
    assert_eq!(tokens.revoke_person(trial).await.unwrap().into_inner().revoked.len(), 2);
    let npm_logout = format!("/npm/acme/-/user/token/{}", pass.expose());
    assert_eq!(docker.send(("DELETE", &npm_logout), &[], "").await.status, 200);
    assert_eq!(statuses().await, (200, 200));
    let revoked = tokens.revoke_person(asked).await.unwrap().into_inner().revoked;
    assert_eq!(revoked.iter().map(|token| token.owner.as_str()).collect::<Vec<_>>(), ["root"; 2]);
    assert_eq!(revoked[0].expires_at, revoked[1].expires_at, "the browser inherits the end");
    assert_eq!(statuses().await, (401, 401));
    assert_eq!(events.message().await.unwrap_err().code(), tonic::Code::Unauthenticated);
    let ended = who_is(&node, &person).await.unwrap_err();
    assert!(ended.reason == "SIGN_IN_ENDED" && ended.remedy.contains("muster login"), "{ended:?}");
}

#[tokio::test]
async fn a_logout_ends_only_its_own_login() {
    let node = with_provider().await;
    let (laptop, desktop) = (log_in(&node, 60_000).await, log_in(&node, 60_000).await);
    let mut local = v1::logins_client::LoginsClient::new(node.client(Some(operator("root"))));
    let refused = local.end(v1::EndLoginRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let mut own = v1::logins_client::LoginsClient::new(node.client(Some(laptop.clone())));
    own.end(v1::EndLoginRequest {}).await.unwrap();
    assert_eq!(who_is(&node, &laptop).await.unwrap_err().reason, "SIGN_IN_ENDED");
    assert_eq!(who_is(&node, &desktop).await.unwrap().name, "root");
}

#[tokio::test]
async fn a_sign_in_expires_although_nothing_is_written_and_its_certificate_lasts() {
    let mut config = node_core::Config::default();
    config.watch.bookmark_ms = 20;
    let node = TestNode::start_with(config).await;
    node.decide(tenant("acme")).await;
    node.bind("root", Scope::Cluster, Role::Admin).await;
    apply(&node, "root", MANIFESTS).await.unwrap();
    let person = log_in(&node, 1_000).await;
    let mut client = v1::watch_client::WatchClient::new(node.client(Some(person.clone())));
    // On a slow machine the sign-in is over before the watch begins.
    let ended = match client
        .watch(v1::WatchRequest { tenant: "acme".to_owned(), ..Default::default() })
        .await
    {
        Ok(events) => events.into_inner().message().await.unwrap_err(),
        Err(ended) => ended,
    };
    assert_eq!(ClientError::from(ended).reason, "SIGN_IN_ENDED");
    assert_eq!(who_is(&node, &person).await.unwrap_err().reason, "SIGN_IN_ENDED");
}

#[tokio::test]
async fn only_an_admin_everywhere_applies_a_provider_and_learns_what_another_issuer_does() {
    let node = with_provider().await;
    node.bind("local", Scope::Tenant(name("acme")), Role::Admin).await;
    let (_, provider) = MANIFESTS.split_once("---\n").unwrap();
    let moved = provider.replace("login.example.com", "other.example.com");
    let denied = apply(&node, "local", &moved).await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied);
    assert!(apply(&node, "root", MANIFESTS).await.unwrap().warnings.is_empty());
    let warnings = apply(&node, "root", &moved).await.unwrap().warnings;
    assert!(warnings[0].message.ends_with("roles of tenants/acme/bindings/ops"), "{warnings:?}");
}

#[tokio::test]
async fn a_grant_adds_roles_only_for_the_same_people() {
    let node = with_provider().await;
    let channel = node.client(Some(operator("root")));
    let mut bindings = v1::role_bindings_client::RoleBindingsClient::new(channel);
    for (team, is_granted) in [(Some("99"), false), (None, false), (Some("4711"), true)] {
        let role_binding = Some(v1::RoleBindingDraft {
            resource: "tenants/acme/bindings/ops".to_owned(),
            role: v1::Role::ReleaseManager.into(),
            provider: team.map(|_| "company".to_owned()),
            claims: team.map(|team| ("team".to_owned(), team.to_owned())).into_iter().collect(),
            ..Default::default()
        });
        let asked = v1::ApplyRoleBindingRequest { role_binding, ..Default::default() };
        let code = bindings.grant(asked).await.err().map(|status| status.code());
        assert_eq!(code, (!is_granted).then_some(tonic::Code::AlreadyExists), "{team:?}");
    }
    let roles = who_is(&node, &log_in(&node, 60_000).await).await.unwrap().roles;
    assert_eq!(roles, [v1::Role::ReleaseManager, v1::Role::Operator].map(i32::from));
}
