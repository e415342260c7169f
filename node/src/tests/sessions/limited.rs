//! Reads, actions and streams of `meyer`, whose role is limited to the cluster `north`.

use super::{fixture::RunningAgent, *};
use api::{
    status::ClientError,
    v1::{alerts_client::AlertsClient, clusters_client::ClustersClient, jobs_client::JobsClient},
};
use model::{ClusterSpec, DeploymentSpec, JobKey, Labels, RoleLimit, Targets};
use node_core::testing::{deployment, draft, spec};
use std::collections::BTreeSet;
use tonic::Status;

const OWN: &str = "shop/north/web/0";
const HIDDEN: &str = "shop/south/web/0";

fn franchise(owner: &str) -> Labels {
    Labels::from([("franchise".to_owned(), owner.to_owned())])
}

/// Gives a cluster to a franchisee. Only `north` has a host.
pub(super) async fn give(fixture: &SessionFixture, cluster: &str, owner: &str) {
    let draft = model::Draft { labels: franchise(owner), ..draft(cluster) };
    let spec = ClusterSpec::of((cluster == "north").then(|| name("edge")).into_iter().collect());
    fixture.asks(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
}

/// Gives `who` a role in the clusters with `franchise=WHO`.
pub(super) async fn bind(fixture: &SessionFixture, who: &str, role: Role) {
    let limit = RoleLimit { selector: franchise(who).into(), deployments: BTreeSet::new() };
    fixture.as_node(Command::bind_limited(name(who), name("acme"), role, limit)).await;
}

/// `shop` runs on `north`, and has a job on `south`, which belongs to `lee`.
async fn start() -> (SessionFixture, JobKey, RunningAgent) {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    for (cluster, owner) in [("north", "meyer"), ("south", "lee")] {
        give(&fixture, cluster, owner).await;
        bind(&fixture, owner, Role::Support).await;
    }
    let agent = fixture.agent(&TestMachine::new()).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let targets = Targets::Clusters([name("north"), name("south")].into());
    let both = DeploymentSpec { targets, ..spec("shop", "north") };
    fixture.asks(deployment("acme", "shop", both)).await;
    let other = JobKey { cluster: name("south"), ..key.clone() };
    fixture.as_node(Command::SyncJobs { keys: vec![other.clone()] }).await;
    assert!(fixture.job(&other).is_some());
    (fixture, key, agent)
}

fn reason<T>(result: Result<T, Status>) -> String {
    result.err().map(|status| ClientError::from(status).reason).unwrap_or_default()
}

/// The reason for which a restart by `meyer` is rejected; empty if it is not.
async fn restart(fixture: &SessionFixture, resource: &str, cluster: Option<&str>) -> String {
    let (resource, cluster) = (format!("tenants/acme/{resource}"), cluster.map(str::to_owned));
    let asked = v1::RestartJobRequest { resource, cluster, ..Default::default() };
    reason(JobsClient::new(fixture.channel(operator("meyer"))).restart(asked).await)
}

#[tokio::test(start_paused = true)]
async fn support_restarts_only_its_own_jobs_although_it_may_view_all() {
    let (fixture, key, _agent) = Box::pin(start()).await;
    fixture.as_node(Command::bind_role(name("meyer"), Scope::Cluster, Role::Viewer)).await;
    let mut jobs = JobsClient::new(fixture.channel(operator("meyer")));
    let resource = format!("tenants/acme/jobs/{HIDDEN}");
    jobs.get(v1::GetRequest { resource: resource.clone(), ..Default::default() }).await.unwrap();
    let retry = v1::RetryJobRequest { resource, ..Default::default() };
    assert_eq!(reason(jobs.retry(retry).await), "UNKNOWN_JOB");
    assert_eq!(restart(&fixture, &format!("jobs/{HIDDEN}"), None).await, "UNKNOWN_JOB");
    assert_eq!(restart(&fixture, "deployments/shop", Some("south")).await, "ROLE");

    assert_eq!(restart(&fixture, &format!("jobs/{OWN}"), None).await, "");
    assert!(fixture.job(&key).unwrap().placements[0].restarted.0.0 > 0);
    assert_eq!(restart(&fixture, "deployments/shop", None).await, "ROLE");

    let limit = RoleLimit { deployments: [name("shop")].into(), ..RoleLimit::default() };
    fixture.as_node(Command::bind_limited(name("meyer"), name("acme"), Role::Support, limit)).await;
    assert_eq!(restart(&fixture, "deployments/shop", None).await, "");
    let (state, _) = fixture.context.fork();
    assert!(!state.deployment(&key.tenant, &key.deployment).unwrap().restart.as_ref().unwrap().now);
}

#[tokio::test(start_paused = true)]
async fn limited_list_reads_neither_the_past_nor_the_pages_of_others() {
    let (fixture, _, _agent) = Box::pin(start()).await;
    fixture.as_node(Command::bind_role(name("ann"), Scope::Cluster, Role::Viewer)).await;
    let [mut all, mut own] =
        ["ann", "meyer"].map(|who| ClustersClient::new(fixture.channel(operator(who))));
    let first = v1::ListRequest { tenant: "acme".to_owned(), page_size: 1, ..Default::default() };
    let page = own.list(first.clone()).await.unwrap().into_inner();
    assert_eq!((page.clusters.len(), page.next_page_token.as_str()), (1, ""));
    let page_token = all.list(first.clone()).await.unwrap().into_inner().next_page_token;
    let second = v1::ListRequest { page_token, ..first.clone() };
    assert!(own.list(second.clone()).await.unwrap().into_inner().clusters.is_empty());
    assert_eq!(all.list(second).await.unwrap().into_inner().clusters.len(), 1);
    assert_eq!(reason(own.list(v1::ListRequest { at: "1".to_owned(), ..first }).await), "ROLE");
}

#[tokio::test(start_paused = true)]
async fn silence_of_support_is_short_and_keeps_to_its_own_places_and_names() {
    let (fixture, _, _agent) = Box::pin(start()).await;
    let silence = async |who: &str, name: &str, cluster: Option<&str>, duration: &str| {
        let spec = v1::SilenceSpec {
            cluster: cluster.map(str::to_owned),
            deployment: Some("shop".to_owned()),
            reason: "closed".to_owned(),
            ..Default::default()
        };
        let (tenant, name, duration) = ("acme".to_owned(), name.to_owned(), duration.to_owned());
        let asked =
            v1::SilenceRequest { tenant, name, spec: Some(spec), duration, ..Default::default() };
        let answer = AlertsClient::new(fixture.channel(operator(who))).silence(asked).await;
        answer.map(|own| own.into_inner().resource.rsplit('/').next().unwrap().to_owned())
    };
    assert_eq!(reason(silence("meyer", "", Some("north"), "25h").await), "ROLE");
    assert_eq!(reason(silence("meyer", "", None, "1h").await), "ROLE");
    assert_eq!(reason(silence("meyer", "", Some("south"), "1h").await), "UNKNOWN_CLUSTER");
    let of_lee = silence("lee", "closed", Some("south"), "24h").await.unwrap();
    let own = silence("meyer", "closed", Some("north"), "24h").await.unwrap();
    assert_ne!(own, of_lee);
    assert_ne!(silence("meyer", &of_lee, Some("north"), "1s").await.unwrap(), of_lee);
    assert_eq!(silence("meyer", &own, Some("north"), "1s").await.unwrap(), own);

    let end = async |name: &str| {
        let (tenant, name, duration) = ("acme".to_owned(), name.to_owned(), "0s".to_owned());
        let asked = v1::SilenceRequest { tenant, name, duration, ..Default::default() };
        reason(AlertsClient::new(fixture.channel(operator("meyer"))).silence(asked).await)
    };
    assert_eq!([end(&of_lee).await, end("missing").await, end(&own).await], ["ROLE", "ROLE", ""]);
    let (state, _) = fixture.context.fork();
    let has =
        |own: &str| state.object(&name("acme"), model::ObjectKind::Silence, &name(own)).is_some();
    assert!(has(&of_lee) && !has(&own));
}

#[tokio::test(start_paused = true)]
async fn log_ends_when_a_label_hides_its_job() {
    let (fixture, key, _agent) = Box::pin(start()).await;
    let job = Some(api::convert::job::key_to_proto(&key));
    let stream = v1::LogStream::Both.into();
    let asked = v1::ReadLogsRequest { job, stream, follow: true, ..Default::default() };
    let mut logs = LogsClient::new(fixture.channel(operator("meyer")));
    let mut chunks = logs.read(asked.clone()).await.unwrap().into_inner();
    // A chunk without data follows the stored output.
    while !chunks.message().await.unwrap().unwrap().data.is_empty() {}
    let (tenant, job) = ("acme".to_owned(), Some(OWN.to_owned()));
    let merged = v1::ReadLinesRequest { tenant, job, follow: true, ..Default::default() };
    let mut lines = logs.read_lines(merged).await.unwrap().into_inner();
    assert_eq!(lines.message().await.unwrap().unwrap().lines.len(), 2);

    give(&fixture, "north", "lee").await;
    assert_eq!(reason(chunks.message().await), "UNKNOWN_JOB");
    assert_eq!(reason(lines.message().await), "UNKNOWN_DEPLOYMENT");
    assert_eq!(reason(logs.read(asked).await), "UNKNOWN_JOB");
}

#[tokio::test(start_paused = true)]
async fn last_lines_stay_with_the_cluster_of_their_job() {
    let (fixture, key, _agent) = Box::pin(start()).await;
    let report = v1::LastLinesReport {
        key: Some(api::convert::job::key_to_proto(&key)),
        spec_revision: fixture.context.ledger.read(|state| state.globals.revision.0),
        ..Default::default()
    };
    let host = (name("acme"), name("edge"));
    assert!(node_sessions::last_lines::keep(&fixture.context, &host, report).await);
    for (who, expected) in [("meyer", 1), ("lee", 0)] {
        let (tenant, within) = ("acme".to_owned(), vec!["shop/north".to_owned()]);
        let asked = v1::ListLastLinesRequest { tenant, within, ..Default::default() };
        let found = LogsClient::new(fixture.channel(operator(who))).list_last_lines(asked).await;
        assert_eq!(found.unwrap().into_inner().failures.len(), expected, "{who}");
    }
}

#[tokio::test(start_paused = true)]
async fn settings_of_hidden_sites_are_in_no_override_package_or_silence() {
    let (fixture, _, _agent) = Box::pin(start()).await;
    let only_south = model::Override {
        env: [("PIN".to_owned(), model::Value::Literal("of-south".to_owned()))].into(),
        targets: Some(Targets::Selector(franchise("lee"))).into(),
        ..Default::default()
    };
    let kiosk = DeploymentSpec {
        targets: Targets::Clusters([name("north"), name("south")].into()),
        overrides: [(name("web"), only_south)].into(),
        ..spec("shop", "north")
    };
    let package = format!("packages/shop/versions/{}", kiosk.version);
    fixture.asks(deployment("acme", "kiosk", kiosk)).await;
    let silence = model::Silence {
        cluster: Some(name("north")),
        alert: "lost".to_owned(),
        cases: BTreeSet::from(["edge", "south", OWN, HIDDEN].map(str::to_owned)).into(),
        until: Some(fixture.context.clock.now().plus_ms(60_000)),
        reason: "closed".to_owned(),
        ..Default::default()
    };
    let wide = model::Silence {
        deployment: Some(name("shop")),
        until: silence.until,
        reason: "south is broken".to_owned(),
        ..Default::default()
    };
    for (own, silence) in [("own", silence), ("wide", wide)] {
        let spec = Box::new(model::ObjectSpec::Silence(silence));
        fixture.asks(Command::ApplyObject { tenant: name("acme"), draft: draft(own), spec }).await;
    }

    let get = |path: &str| v1::GetRequest {
        resource: format!("tenants/acme/{path}"),
        ..Default::default()
    };
    let channel = fixture.channel(operator("meyer"));
    let mut deployments = v1::deployments_client::DeploymentsClient::new(channel.clone());
    let shown = format!("{:?}", deployments.get(get("deployments/kiosk")).await.unwrap().get_ref());
    assert!(!shown.contains("south") && !shown.contains("\"lee\""), "{shown}");
    let mut packages = v1::packages_client::PackagesClient::new(channel.clone());
    assert_eq!(reason(packages.get(get(&package)).await), "UNKNOWN_PACKAGE");
    let (tenant, kind) = ("acme".to_owned(), "silences".to_owned());
    let asked = v1::ListObjectsRequest { tenant, kind, ..Default::default() };
    let listed = v1::objects_client::ObjectsClient::new(channel).list(asked).await;
    let shown = format!("{:?}", listed.unwrap().get_ref());
    assert!(shown.contains("edge") && shown.contains(OWN) && !shown.contains("south"), "{shown}");
    assert!(shown.contains("closed") && shown.contains("silences/wide"), "{shown}");

    let mut deployments =
        v1::deployments_client::DeploymentsClient::new(fixture.channel(operator("lee")));
    let shown = format!("{:?}", deployments.get(get("deployments/kiosk")).await.unwrap().get_ref());
    assert!(shown.contains("of-south"), "{shown}");
}
