//! Sign-ins, the content policy, events and metrics.

use super::*;
use model::{SignIn, limits::SIGN_INS_MAX};
use node_core::testing::{cluster, host};

/// The two halves of a sign-in.
struct Browser {
    header: String,
    cookie: String,
}

async fn sign_in(node: &TestNode, secret: &str) -> Result<Browser, u16> {
    let answer = Client { node, password: None }
        .send(("POST", "/auth/sign-in"), &[], json!({ "secret": secret }).to_string())
        .await;
    let cookie = answer
        .header("set-cookie")
        .strip_suffix("; Path=/; Max-Age=43200; HttpOnly; SameSite=Strict; Secure")
        .ok_or(answer.status)?;
    assert!(cookie.starts_with("__Host-"));
    Ok(Browser {
        header: answer.json()["header"].as_str().unwrap().to_owned(),
        cookie: cookie.to_owned(),
    })
}

impl Browser {
    async fn status(&self, node: &TestNode, path: &str, more: &[(&str, &str)]) -> u16 {
        let own = [
            ("muster-sign-in", self.header.as_str()),
            ("cookie", "theme=dark"),
            ("cookie", &self.cookie),
            ("host", "a:1"),
        ];
        Client { node, password: None }
            .send(("POST", path), &[&own, more].concat(), "{}")
            .await
            .status
    }

    async fn is_in(&self, node: &TestNode) -> bool {
        self.status(node, "/v1/Callers/Get", &[]).await == 200
    }
}

#[tokio::test]
async fn a_sign_in_needs_both_halves_and_its_own_origin() {
    let node = start().await;
    let ann = client(&node, "ann", Role::Viewer).await;
    let browser = sign_in(&node, ann.password.as_ref().unwrap()).await.unwrap();
    let (anonymous, call) = (Client { node: &node, password: None }, ("POST", "/v1/Callers/Get"));
    for half in [("cookie", &browser.cookie), ("muster-sign-in", &browser.header)] {
        assert_eq!(anonymous.send(call, &[(half.0, half.1)], "").await.status, 401);
    }
    let origins: [(&[_], _); 4] = [
        (&[("origin", "https://a:1")], 200),
        (&[("origin", "https://a:2")], 403),
        (&[("origin", "https://a:1"), ("sec-fetch-site", "same-site")], 403),
        // Behind a proxy that changes the host.
        (&[("origin", "https://proxy"), ("sec-fetch-site", "same-origin")], 200),
    ];
    for (headers, status) in origins {
        assert_eq!(browser.status(&node, call.1, headers).await, status, "{headers:?}");
    }
    let whole = format!("{}{}", browser.header, browser.cookie.split('=').nth(1).unwrap());
    assert_eq!(sign_in(&node, &whole).await.err(), Some(401), "a sign-in does not renew itself");
    let bearer = Client { node: &node, password: Some(whole) };
    assert_eq!((bearer.get(call.1).await.status, bearer.get("/v2/").await.status), (401, 401));
    assert_eq!(browser.status(&node, "/v2/", &[]).await, 401);
    assert_eq!(browser.status(&node, "/v1/Callers/CreateLink", &[]).await, 400);
    assert_eq!(browser.status(&node, "/auth/sign-out", &[]).await, 200);
    assert!(!browser.is_in(&node).await);
}

#[tokio::test]
async fn a_link_works_once_and_sign_ins_end_with_their_token_or_their_number() {
    let node = start().await;
    let link = SignIn { name: name("bob"), link: true, parent: None };
    let code = crate::sign_on::sign_in::create(&node.context, link, None, node.context.longest())
        .await
        .unwrap()
        .0
        .to_string();
    let (one, other) = tokio::join!(sign_in(&node, &code), sign_in(&node, &code));
    assert_eq!(
        [one.as_ref().err(), other.as_ref().err()].into_iter().flatten().collect::<Vec<_>>(),
        [&401]
    );
    let (bob, token) =
        (one.or(other).unwrap(), client(&node, "ann", Role::Viewer).await.password.unwrap());
    let mut all = Vec::new();
    for _ in 0..=SIGN_INS_MAX {
        all.push(sign_in(&node, &token).await.unwrap());
    }
    assert!(!all[0].is_in(&node).await && all[1].is_in(&node).await);
    node.decide(Command::RevokeToken { id: name(token.split('.').nth(1).unwrap()) }).await;
    assert!(!all[1].is_in(&node).await && bob.is_in(&node).await);
    assert_eq!(node.context.ledger.read(|state| state.tokens.len()), 1);
}

#[tokio::test]
async fn only_the_console_is_a_page() {
    let mut config = node_core::Config::default();
    config.web.embedded = &[("index.html", &[b' '; 2_000])];
    let node = TestNode::start_with(config).await;
    node.decide(tenant("acme")).await;
    let ci = client(&node, "ci", Role::Operator).await;
    let blob = format!("/v2/acme/web/blobs/{}", ci.push_blob("acme/web", b"<script>").await);
    for path in
        [blob.as_str(), "/v1", "/openapi.json", "/ui/../index.html", "/ui/missing.js", "/nothing"]
    {
        assert_eq!(
            ci.get(path).await.header("content-security-policy"),
            "sandbox; default-src 'none'",
            "{path}"
        );
    }
    let page = ci
        .send(
            ("PUT", "/v2/acme/web/manifests/page"),
            &[("content-type", "text/html")],
            "{\"schemaVersion\": 2}",
        )
        .await;
    assert_eq!((page.status, ci.get("/").await.header(LOCATION)), (400, "/ui/"));
    let index = ci.send(("GET", "/ui/"), &[("accept-encoding", "br, gzip;q=0.5")], "").await;
    assert!(
        index.header("content-security-policy").contains("trusted-types 'none'")
            && index.body.len() < 100
    );
    assert_eq!(
        ci.send(("GET", "/ui/"), &[("accept-encoding", "gzip;q=0")], "").await.body.len(),
        2_000
    );
    assert_eq!(
        ci.send(("GET", "/ui/"), &[("if-none-match", index.header("etag"))], "").await.status,
        304
    );
}

#[tokio::test]
async fn pages_of_events_have_each_event_of_their_tenant_once() {
    let node = start().await;
    for number in 0..250 {
        node.decide(host(if number % 5 == 0 { "other" } else { "acme" }, &format!("h{number}")))
            .await;
    }
    let (ann, mut names, mut next) =
        (client(&node, "ann", Role::Viewer).await, Vec::new(), json!(0));
    loop {
        let page = ann
            .get(&format!(
                "/v1/Events/List?tenant=acme&operator=root&page_size=70&up_to_revision={next}"
            ))
            .await
            .json();
        names.extend(
            page["events"]
                .as_array()
                .unwrap()
                .iter()
                .map(|event| event["resource"].as_str().unwrap().to_owned()),
        );
        next = page["next_revision"].clone();
        if next == 0 {
            break;
        }
    }
    let hosts = (0..250)
        .rev()
        .filter(|number| number % 5 != 0)
        .map(|number| format!("tenants/acme/hosts/h{number}"));
    assert_eq!(names, hosts.chain(["tenants/acme".to_owned()]).collect::<Vec<_>>());
    assert_eq!(
        ann.get("/v1/Events/List?tenant=acme&operator=ann").await.json()["events"],
        json!([])
    );
    assert_eq!(
        ann.get("/v1/Callers/Get?tenant=other").await.json(),
        json!({ "name": "ann", "provider": "", "subject": "", "roles": [], "methods": [], "limits": [], "limited_methods": [], "tenants": ["acme"] })
    );
}

#[tokio::test]
async fn a_new_tenant_has_no_events_of_an_earlier_one_of_its_name() {
    let node = start().await;
    node.decide(host("acme", "earlier")).await;
    node.decide(Command::DeleteTenant { tenant: name("acme") }).await;
    node.decide(tenant("acme")).await;
    let page =
        client(&node, "ann", Role::Viewer).await.get("/v1/Events/List?tenant=acme").await.json();
    assert_eq!(
        (page["events"].as_array().unwrap().len(), &page["next_revision"]),
        (1, &json!(0)),
        "{page}"
    );
}

#[tokio::test]
async fn the_series_of_a_cluster_go_with_it() {
    let node = start().await;
    let ann = client(&node, "ann", Role::Viewer).await;
    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    node.decide(cluster("acme", "north")).await;
    let series = async || String::from_utf8(ann.get("/metrics").await.body.into()).unwrap();
    assert!(
        series().await.contains(
            "muster_cluster_health{tenant=\"acme\",cluster=\"north\",health=\"idle\"} 1\n"
        )
    );
    let problem = "muster_problem_cases{tenant=\"acme\",kind=\"new\",health=\"idle\"} 1\n";
    assert!(series().await.contains(problem));
    node.decide(Command::DeleteCluster {
        tenant: name("acme"),
        cluster: name("north"),
        force: false,
        keep_releases: false.into(),
    })
    .await;
    let left = series().await;
    assert!(!left.contains("north"), "{left}");
    let rules = include_str!("../../../../docs/alerts.yaml")
        .split(|c: char| !c.is_ascii_lowercase() && c != '_');
    rules
        .filter(|word| word.starts_with("muster_"))
        .for_each(|metric| assert!(left.contains(&format!("# TYPE {metric} ")), "{metric}"));
}
