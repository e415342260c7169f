//! Whole commits on a node: drift, order, approvals, guards, roles, files and Compose projects.

mod environments;
mod reset;

mod secrets;

use super::{FetchedCommit, Pass, PlanOptions, SyncResult, Work};
use crate::{
    changes::{ChangeApplier, folder, folder::FolderError},
    tests::node::TestNode,
};
use SyncResult::{Applied, Rejected, Waiting};
use api::{status::ClientError, v1};
use artifact::tree::{Entry, Tree};
use consensus::Ledger;
use model::{
    Caller, Command, CommitError, CommitInfo, CommitResult, Deployment, Draft, DriverKind,
    GitSource, ManagedKey, ObjectSpec, Role, SourceCommand, SourceStep, SourceSync, State,
};
use node_core::{
    Folders, NodeContext, SingleNodeGroup,
    access::AuthorizedCall,
    testing,
    testing::{digest, draft, name, tenant},
};
use node_fleet::rollback;
use node_registry::Artifacts;
use std::{sync::Arc, time::Duration};
use storage::disk::real::RealDisk;
use tokio::time::Instant;
use tonic::Status;

type Files = Vec<(&'static str, Vec<u8>)>;

/// The tenant `acme` with the source `stores`, and two clusters without hosts. Images 1 and 2 are containers.
struct Fleet {
    node: TestNode,
    changes: ChangeApplier,
    _blobs: tempfile::TempDir,
}

fn source(own: &str, roles: &[Role]) -> Command {
    let url = "https://git.example.com/fleet.git".to_owned();
    let spec =
        ObjectSpec::GitSource(GitSource { url, roles: roles.to_vec(), ..Default::default() });
    Command::ApplyObject { tenant: name("acme"), draft: draft(own), spec: Box::new(spec) }
}

fn store(own: &str) -> Command {
    let draft = Draft { labels: [("tier".to_owned(), "store".to_owned())].into(), ..draft(own) };
    Command::ApplyCluster { tenant: name("acme"), draft, spec: Default::default() }
}

/// A file with one manifest for each of `manifests`, which lack only `apiVersion`.
fn yaml(manifests: &[&str]) -> Vec<u8> {
    let document = |fields: &&str| format!("---\n{{apiVersion: muster/v1, {fields}}}\n");
    manifests.iter().map(document).collect::<String>().into_bytes()
}

fn package(version: &str, driver: &str, image: &str) -> String {
    let web = format!(
        "{{name: web, version: 1.0.0, numPartitions: 1, driver: {driver}, image: '{image}'}}"
    );
    format!(
        "kind: Package, metadata: {{name: shop}}, spec: {{version: '{version}', applications: [{web}]}}"
    )
}

fn deployment(own: &str, what: &str, tier: &str) -> String {
    format!(
        "kind: Deployment, metadata: {{name: {own}}}, spec: {{{what}, targets: {{selector: {{tier: {tier}}}}}}}"
    )
}

/// A deployment before its package, whose image has the number of its version.
fn shop(version: u8, tier: &str) -> Files {
    let deployment = deployment("shop", &format!("package: shop, version: '{version}'"), tier);
    let package = package(&version.to_string(), "container", &digest(version).to_string());
    vec![("shop.yaml", yaml(&[&deployment, &package]))]
}

fn region() -> Files {
    vec![("region.yaml", yaml(&["kind: Region, metadata: {name: west}, spec: {}"]))]
}

impl Fleet {
    async fn start() -> Self {
        let node = TestNode::start().await;
        for command in [tenant("acme"), store("north"), store("south")] {
            node.decide(command).await;
        }
        for number in [1, 2] {
            let mut image = testing::image("acme", digest(number));
            if let Command::RegisterImage { application, .. } = &mut image {
                application.driver = DriverKind::Container;
            }
            node.decide(image).await;
        }
        node.decide_as(Caller::System, source("stores", &[])).await;
        let blobs = tempfile::tempdir().unwrap();
        let folders = Arc::new(Folders::new(blobs.path()));
        let context = NodeContext { folders, ..node.context.clone() };
        let group = Arc::new(SingleNodeGroup(context.ledger.clone()));
        let disk = RealDisk::start(&Default::default()).unwrap();
        let images = Artifacts::open(context.clone(), group, disk).await.unwrap();
        Self { node, changes: ChangeApplier::new(context, Some(images)), _blobs: blobs }
    }

    fn state(&self) -> State {
        self.node.context.ledger.read(State::clone)
    }

    fn progress(&self) -> SourceSync {
        self.state().source_sync(&name("acme"), &name("stores")).unwrap().clone()
    }

    fn shop(&self) -> Option<Deployment> {
        let state = self.state();
        let row = state.deployment(&name("acme"), &name("shop"));
        row.filter(|row| row.meta.deletion.is_none()).cloned()
    }

    fn errors(&self) -> Vec<CommitError> {
        match self.progress().commits.remove(0).result {
            CommitResult::Rejected { errors, .. } => errors,
            other => panic!("{other:?}"),
        }
    }

    fn fetch(&self, source: &str, id: &str, files: &Files) -> FetchedCommit {
        let (tenant, source, mut tree) = (name("acme"), name(source), Tree::new(1 << 20));
        for (path, bytes) in files {
            let entry = Entry::File { bytes: bytes.clone().into(), executable: false };
            tree.insert(path, entry).unwrap();
        }
        tree.mark_loaded("");
        let folder = folder::read(self.changes.schema().unwrap(), &tree, "", &tenant, None);
        let folder = folder.map_err(|error| match error {
            FolderError::Invalid(errors) => errors,
            other => panic!("{other:?}"),
        });
        let guard = self.state().source_guard(&tenant, &source).unwrap();
        let (subject, author) = ("Edit".to_owned(), "Ann".to_owned());
        let info = CommitInfo { id: id.repeat(40), subject, author, ..Default::default() };
        let (history, tree) = (Vec::new(), Arc::new(tree));
        FetchedCommit { tenant, source, guard, info, history, tree, folder }
    }

    async fn finish(&self, commit: FetchedCommit) -> Result<SyncResult, Status> {
        let deadline = Instant::now() + Duration::from_secs(20);
        Box::pin(self.changes.sync_commit(commit, deadline)).await
    }

    async fn expect(&self, id: &str, files: &Files, expected: SyncResult) {
        let result = self.finish(self.fetch("stores", id, files)).await.unwrap();
        assert_eq!(result, expected, "{:?}", self.progress().commits.first());
    }

    /// The plan for a caller without any role. It has to store nothing.
    async fn plan(&self, id: &str, files: &Files, options: PlanOptions) -> v1::SourcePlan {
        let before = self.state().globals.revision;
        let call = AuthorizedCall::for_test(Caller::Operator(name("vic")), ());
        let plan = self.changes.plan_commit(&call, self.fetch("stores", id, files), options);
        let plan = Box::pin(plan).await.unwrap();
        assert_eq!(self.state().globals.revision, before);
        plan
    }

    async fn ask(&self, step: SourceStep) {
        let command = SourceCommand { tenant: name("acme"), source: name("stores"), step };
        self.node.decide(Command::Source(Box::new(command))).await;
    }

    async fn approve(&self, id: &str, files: &Files, keep: bool) -> v1::SourcePlan {
        let plan = self.plan(id, files, PlanOptions { keep, ..Default::default() }).await;
        let (commit, plan_id) = (plan.commit.clone(), plan.plan_id.clone());
        self.ask(SourceStep::Approve { commit, plan_id, keep }).await;
        plan
    }
}

#[tokio::test]
async fn rollback_outlasts_unrelated_commits_and_renamed_files_but_not_a_reset() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    fleet.expect("b", &shop(2, "store"), Applied).await;
    assert_eq!(fleet.shop().unwrap().note.reason, "bbbbbbb Edit (Ann)");
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    fleet.node.decide(rollback::command(&fleet.state(), &asked).unwrap()).await;

    let moved = [vec![("apps/web.yaml", shop(2, "store").remove(0).1)], region()].concat();
    fleet.expect("c", &moved, Applied).await;
    assert_eq!(fleet.shop().unwrap().spec.version, "1");
    let managed = &fleet.progress().inventory[&ManagedKey::Deployment(name("shop"))];
    assert_eq!((managed.file.as_str(), managed.drift.is_some()), ("apps/web.yaml", true));
    let revision = fleet.state().globals.revision;
    fleet.expect("c", &moved, Applied).await;
    assert_eq!(fleet.state().globals.revision, revision, "nothing new enters the log");

    let plan = fleet.plan("c", &moved, PlanOptions { reset: true, ..Default::default() }).await;
    assert_eq!((plan.overwritten.len(), plan.unchanged), (1, 2));
    fleet.ask(SourceStep::Request { reset: true }).await;
    fleet.expect("c", &moved, Applied).await;
    assert_eq!(fleet.shop().unwrap().spec.version, "2");
}

#[tokio::test]
async fn reset_removes_a_dropped_field_that_a_rollback_has_brought_back() {
    let fleet = Fleet::start().await;
    let what = "package: shop, version: '1', overrides: {web: {env: {DEBUG: 'on'}}}";
    let package = package("1", "container", &digest(1).to_string());
    let first = vec![("shop.yaml", yaml(&[&deployment("shop", what, "store"), &package]))];
    let has_variable =
        || fleet.shop().unwrap().spec.overrides.values().any(|own| own.env.contains_key("DEBUG"));
    fleet.expect("a", &first, Applied).await;
    fleet.expect("b", &shop(1, "store"), Applied).await;
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    fleet.node.decide(rollback::command(&fleet.state(), &asked).unwrap()).await;
    assert!(has_variable());
    fleet.ask(SourceStep::Request { reset: true }).await;
    fleet.expect("b", &shop(1, "store"), Applied).await;
    assert!(!has_variable());
}

#[tokio::test]
async fn mistyped_selector_waits_for_an_approval_of_its_present_plan() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let (before, typo) = (fleet.shop().unwrap().spec, [shop(1, "stroe"), region()].concat());
    fleet.expect("b", &typo, Waiting).await;
    let revision = fleet.state().globals.revision;
    fleet.expect("b", &typo, Waiting).await;
    assert_eq!(fleet.state().globals.revision, revision);
    assert!(
        fleet.state().object(&name("acme"), model::ObjectKind::Region, &name("west")).is_none()
    );

    let plan = fleet.approve("b", &typo, false).await;
    let removals = vec!["application web of shop is removed from 2 clusters (north, south)".into()];
    let waiting = CommitResult::Waiting { plan_id: plan.plan_id, removals };
    assert_eq!((&fleet.progress().commits[0].result, plan.clusters_losing), (&waiting, 2));
    fleet.node.decide(store("east")).await;
    fleet.expect("b", &typo, Waiting).await;
    assert_eq!(fleet.shop().unwrap().spec, before);

    assert_eq!(fleet.approve("b", &typo, false).await.clusters_losing, 3);
    fleet.expect("b", &typo, Applied).await;
    assert_ne!(fleet.shop().unwrap().spec, before);
}

#[tokio::test]
async fn missing_deployment_is_deleted_or_kept_as_approved_and_its_package_stays() {
    let fleet = Fleet::start().await;
    for (first, second, keep) in [("a", "b", true), ("c", "d", false)] {
        fleet.expect(first, &shop(1, "store"), Applied).await;
        fleet.expect(second, &region(), Waiting).await;
        let usual = fleet.plan(second, &region(), PlanOptions::default()).await;
        let plan = fleet.approve(second, &region(), keep).await;
        assert_eq!((&plan.plan_id, plan.waits), (&usual.plan_id, true));
        assert_eq!((plan.deleted.is_empty(), plan.removals.is_empty()), (keep, keep));
        assert_eq!(plan.released.len(), usize::from(keep), "the package is not listed");
        fleet.expect(second, &region(), Applied).await;
        assert_eq!((fleet.shop().is_some(), fleet.progress().inventory.len()), (keep, 1));
        assert!(fleet.state().package(&name("acme"), &name("shop"), "1").is_some());
    }
}

#[tokio::test]
async fn any_order_works_and_a_route_can_get_another_name() {
    let fleet = Fleet::start().await;
    let files = |route: &str, [a, b]: [&str; 2]| -> Files {
        let all = yaml(&[
            &format!("kind: Route, metadata: {{name: {route}}}, spec: {{deployment: shop}}"),
            &format!("kind: Cluster, metadata: {{name: a}}, spec: {{members: [{a}]}}"),
            &format!("kind: Cluster, metadata: {{name: b}}, spec: {{members: [{b}]}}"),
            "kind: Host, metadata: {name: h1}, spec: {site: oslo}",
            "kind: Site, metadata: {name: oslo}, spec: {region: norway}",
            "kind: Region, metadata: {name: norway}, spec: {parent: europe}",
            "kind: Region, metadata: {name: europe}, spec: {}",
        ]);
        vec![("all.yaml", all)]
    };
    let with_shop = [shop(1, "store"), files("old", ["", "h1"])].concat();
    let plan = fleet.plan("a", &with_shop, PlanOptions::default()).await;
    let outcomes = plan.changes.unwrap().outcomes;
    let place = |end: &str| outcomes.iter().position(|own| own.resource.ends_with(end)).unwrap();
    assert!(place("/clusters/b") < place("/deployments/shop"), "{outcomes:?}");
    fleet.expect("a", &files("old", ["", "h1"]), Applied).await;
    fleet.expect("b", &files("new", ["h1", ""]), Applied).await;
    let (state, acme) = (fleet.state(), name("acme"));
    assert_eq!(state.cluster_of(&acme, &name("h1")), Some(&name("a")));
    assert_eq!(state.routes(&acme).map(|(own, _)| own.as_str()).collect::<Vec<_>>(), ["new"]);
}

#[tokio::test]
async fn approval_that_keeps_resources_lets_a_route_get_another_name() {
    let fleet = Fleet::start().await;
    let route = |own: &str| -> Files {
        let route = format!("kind: Route, metadata: {{name: {own}}}, spec: {{deployment: shop}}");
        vec![("route.yaml", yaml(&[&route]))]
    };
    fleet.expect("a", &[shop(1, "store"), route("old")].concat(), Applied).await;
    fleet.expect("b", &route("new"), Waiting).await;
    let plan = fleet.approve("b", &route("new"), true).await;
    assert_eq!(plan.deleted, ["tenants/acme/routes/old"]);
    fleet.expect("b", &route("new"), Applied).await;
    let (state, acme) = (fleet.state(), name("acme"));
    assert_eq!(state.routes(&acme).map(|(own, _)| own.as_str()).collect::<Vec<_>>(), ["new"]);
    assert!(fleet.shop().is_some());
}

#[tokio::test]
async fn outdated_fetches_missing_roles_and_other_sources_change_nothing() {
    let fleet = Fleet::start().await;
    let [slow, twice] =
        [("a", 1), ("b", 2)].map(|(id, n)| fleet.fetch("stores", id, &shop(n, "store")));
    fleet.expect("b", &shop(2, "store"), Applied).await;
    for commit in [slow, twice] {
        assert_eq!(ClientError::from(fleet.finish(commit).await.unwrap_err()).reason, "CONFLICT");
    }

    fleet.node.decide_as(Caller::System, source("other", &[])).await;
    assert_eq!(fleet.finish(fleet.fetch("other", "c", &region())).await.unwrap(), Applied);
    fleet.expect("d", &[shop(1, "store"), region()].concat(), Rejected).await;
    let error = fleet.errors().remove(0);
    assert_eq!((&*error.file, error.line, &*error.reason), ("region.yaml", 2, "OTHER_SOURCE"));

    fleet.node.decide_as(Caller::System, source("stores", &[Role::Exec])).await;
    fleet.expect("e", &shop(1, "store"), Rejected).await;
    let error = fleet.errors().remove(0);
    assert_eq!((&*error.file, error.line, &*error.reason), ("shop.yaml", 2, "ROLE"));
    assert_eq!(fleet.shop().unwrap().spec.version, "2");
}

#[tokio::test]
async fn image_of_a_repository_is_stored_only_with_a_valid_commit() {
    let fleet = Fleet::start().await;
    let files = |used: &str| -> Files {
        let what = format!("package: {used}, version: '1'");
        let manifests =
            yaml(&[&package("1", "exec", "./web.zip"), &deployment("shop", &what, "store")]);
        vec![("shop.yaml", manifests), ("web.zip", testing::image_bytes())]
    };
    let images = fleet.state().images.len();
    fleet.expect("a", &files("shpo"), Rejected).await;
    fleet.plan("b", &files("shop"), PlanOptions::default()).await;
    assert_eq!(fleet.state().images.len(), images);
    fleet.expect("b", &files("shop"), Applied).await;
    assert_eq!(fleet.state().images.len(), images + 1);
}

#[tokio::test]
async fn offline_plan_has_stand_ins_for_images() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let package = package("2", "container", "registry.invalid/web:2");
    let deployment = deployment("shop", "package: shop, version: '2'", "store");
    let files = vec![("shop.yaml", yaml(&[&package, &deployment]))];
    let plan = fleet.plan("", &files, PlanOptions { offline: true, ..Default::default() }).await;
    let changes = plan.changes.unwrap();
    assert!(changes.warnings.iter().any(|warning| warning.code == "IMAGE_NOT_CHECKED"));
    assert_eq!((changes.outcomes.len(), plan.waits), (2, false));
    assert!(format!("{:?}", changes.outcomes).contains("registry.invalid/web:2"), "{changes:?}");
}

#[tokio::test]
async fn compose_project_keeps_its_passwords_and_a_plan_confirms_no_guess() {
    let fleet = Fleet::start().await;
    let project = |password: &str| -> Files {
        let db = format!("image: '{}', environment: {{DB_PASSWORD: $PW}}", digest(1));
        let text = format!(
            "services:\n  db: {{{db}, volumes: ['data:/data']}}\nvolumes: {{data: {{}}}}\n"
        );
        vec![
            ("shop.yaml", yaml(&[&deployment("shop", "compose: ./shop/compose.yaml", "store")])),
            ("shop/compose.yaml", text.into_bytes()),
            ("shop/.env", format!("PW={password}\n").into_bytes()),
        ]
    };
    fleet.expect("a", &project("first-Pw"), Applied).await;
    let first = fleet.shop().unwrap().spec.version;
    let offline = PlanOptions { offline: true, ..Default::default() };
    let right = fleet.plan("", &project("first-Pw"), offline).await;
    assert_eq!(right, fleet.plan("", &project("wrong-Pw"), offline).await);
    assert_eq!(right.changes.unwrap().outcomes, []);

    let plan = fleet.plan("b", &project("other-Pw"), PlanOptions::default()).await;
    assert!(!format!("{plan:?}").contains("-Pw"), "{plan:?}");
    let emptied = fleet.plan("b", &project(""), PlanOptions::default()).await;
    assert!(emptied.removals[0].text.contains("loses the value of $PW"), "{emptied:?}");
    let report = &emptied.changes.unwrap().reports[0];
    assert_eq!(
        (report.files[0].path.as_str(), &report.losses[0].names[0][..]),
        ("shop/.env", "PW")
    );
    fleet.expect("e", &project(""), Waiting).await;
    fleet.expect("b", &project("other-Pw"), Applied).await;
    assert_ne!(fleet.shop().unwrap().spec.version, first);

    fleet.expect("c", &region(), Waiting).await;
    let plan = fleet.approve("c", &region(), false).await;
    assert!(plan.removals[0].text.starts_with("volume "), "{plan:?}");
    fleet.expect("c", &region(), Applied).await;
    assert!(fleet.shop().is_none());
    assert!(crate::changes::compose::has_passwords(&fleet.state(), &name("acme"), &name("shop")));
}

#[tokio::test]
async fn manifests_keep_their_passwords_and_a_plan_confirms_no_guess() {
    let fleet = Fleet::start().await;
    let files = |password: &str| -> Files {
        let env = format!("env: {{DB_PASSWORD: {password}}}");
        let package = package("1", &format!("container, {env}"), &digest(1).to_string());
        let what = format!("package: shop, version: '1', overrides: {{web: {{{env}}}}}");
        vec![("shop.yaml", yaml(&[&deployment("shop", &what, "store"), &package]))]
    };
    fleet.expect("a", &files("first-Pw"), Applied).await;
    let stored = format!("{:?}", fleet.shop().unwrap().spec);
    assert!(stored.contains("DB_PASSWORD") && !stored.contains("-Pw"), "{stored}");
    let offline = PlanOptions { offline: true, ..Default::default() };
    let right = fleet.plan("", &files("first-Pw"), offline).await;
    assert_eq!(right, fleet.plan("", &files("wrong-Pw"), offline).await);
}

#[tokio::test]
async fn password_can_stay_out_of_git_and_warnings_name_files_from_the_top() {
    let fleet = Fleet::start().await;
    let project = |value: &str| -> Files {
        let db = format!("image: '{}', cpu_shares: 2, environment: {{PW: '{value}'}}", digest(1));
        let what = "compose: ./shop, overrides: {db: {env: {PW: {secret: {name: own, key: pw}}}}}";
        vec![
            ("shop.yaml", yaml(&[&deployment("shop", what, "store")])),
            ("shop/compose.yaml", format!("services:\n  db: {{{db}}}\n").into_bytes()),
            ("map.yaml", b"kind: ConfigMap\n".to_vec()),
        ]
    };
    fleet.expect("a", &project("${PW}"), Rejected).await;
    fleet.expect("b", &project("${PW:-}"), Applied).await;
    let (state, row, acme) = (fleet.state(), fleet.shop().unwrap(), name("acme"));
    let workloads = state.workloads_of(&acme, &row.meta.name, row.workload_revision);
    let values = workloads.flat_map(|(_, workload)| workload.env.get("PW"));
    assert_eq!(Vec::from_iter(model::named_secrets(values)), [(&name("own"), "pw")]);

    let warnings = fleet.progress().commits.remove(0).warnings;
    let place = |start: &str| warnings.iter().position(|own| own.message.starts_with(start));
    assert!(place("shop/compose.yaml:2: ").is_some(), "{warnings:?}");
    assert_eq!(place("map.yaml"), Some(warnings.len() - 1));
}

#[tokio::test]
async fn reset_that_waits_ends_with_its_commit() {
    let fleet = Fleet::start().await;
    let other = deployment("other", "package: shop, version: '1'", "store");
    let other: Files = vec![("other.yaml", yaml(&[&other]))];
    fleet.expect("a", &[shop(1, "store"), other.clone()].concat(), Applied).await;
    let both = [shop(2, "store"), other].concat();
    fleet.expect("b", &both, Applied).await;
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    fleet.node.decide(rollback::command(&fleet.state(), &asked).unwrap()).await;
    fleet.ask(SourceStep::Request { reset: true }).await;
    fleet.expect("c", &shop(2, "store"), Waiting).await;
    let plan = fleet.plan("c", &shop(2, "store"), PlanOptions::default()).await;
    assert_eq!(plan.overwritten.len(), 1);
    fleet.expect("d", &both, Applied).await;
    assert_eq!((&*fleet.shop().unwrap().spec.version, fleet.progress().reset), ("1", false));
}

#[tokio::test]
async fn swap_of_paths_or_hosts_asks_for_two_commits() {
    let fleet = Fleet::start().await;
    let files = |numbers: [u8; 2]| -> Files {
        let of = |(own, n): (&str, u8)| {
            yaml(&[
                &format!(
                    "kind: Route, metadata: {{name: {own}}}, spec: {{deployment: shop, path: /p{n}}}"
                ),
                &format!("kind: Cluster, metadata: {{name: {own}}}, spec: {{members: [h{n}]}}"),
                &format!("kind: Host, metadata: {{name: h{n}}}, spec: {{}}"),
            ])
        };
        vec![("all.yaml", ["a", "b"].into_iter().zip(numbers).flat_map(of).collect())]
    };
    fleet.expect("a", &files([1, 2]), Applied).await;
    fleet.expect("b", &files([2, 1]), Rejected).await;
    let errors = fleet.errors();
    let explained = errors.iter().filter(|error| error.remedy.contains("two commits"));
    assert_eq!(explained.count(), 4, "{errors:?}");
}

#[tokio::test]
async fn cluster_that_comes_after_the_trial_fails_the_batch() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let (changes, commit) = (&fleet.changes, fleet.fetch("stores", "b", &shop(1, "stroe")));
    let deadline = Instant::now() + Duration::from_secs(20);
    let (work, folder) =
        Work::new(&fleet.state(), commit, PlanOptions::default(), deadline).unwrap();
    let work = Arc::new(work);
    let (selection, files) =
        changes.select(&work, folder.unwrap(), fleet.state(), true).await.unwrap();
    let prepared = Box::pin(changes.prepare(&work, &selection, &files, Pass::Real)).await.unwrap();
    let mut trial = changes.try_commit(&work, &prepared).await.unwrap();
    fleet.node.decide(store("east")).await;
    let result = changes.propose_commit(&work, &selection, &mut trial).await.unwrap();
    assert_eq!(result.unwrap_err().code, "CONFLICT");
}

#[tokio::test]
async fn chart_of_a_repository_is_stored_and_its_release_is_data() {
    let fleet = Fleet::start().await;
    let deployment = deployment("shop", "package: shop, version: '1'", "store");
    let files: Files = vec![
        ("shop.yaml", yaml(&[&package("1", "helm", "./web"), &deployment])),
        ("web/Chart.yaml", b"apiVersion: v2\nname: web\nversion: 1.0.0\n".to_vec()),
        (
            "web/templates/map.yaml",
            b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: web}\n".to_vec(),
        ),
    ];
    let images = fleet.state().images.len();
    fleet.expect("a", &files, Applied).await;
    assert_eq!(fleet.state().images.len(), images + 1);
    let plan = fleet.plan("b", &region(), PlanOptions::default()).await;
    assert!(plan.waits && plan.removals[0].text.contains("is uninstalled"), "{plan:?}");
}

#[tokio::test]
async fn database_waits_before_it_goes_out_of_use_and_is_never_deleted() {
    let fleet = Fleet::start().await;
    let files = |server: &str, tier: &str| -> Files {
        let database = format!(
            "kind: Database, metadata: {{name: shop}}, spec: {{targets: {{selector: {{tier: {tier}}}}}, \
             server: {{address: '{server}.example.com:5432'}}, admin: {{secret: db}}, \
             database: shop, schema: sales, owner: shop_owner, user: shop_app}}"
        );
        vec![("db.yaml", yaml(&[&database]))]
    };
    fleet.expect("a", &files("db", "store"), Applied).await;
    fleet.expect("b", &files("bd", "store"), Waiting).await;
    fleet.expect("c", &files("db", "stroe"), Waiting).await;
    fleet.expect("d", &region(), Applied).await;
    let (state, kind) = (fleet.state(), model::ObjectKind::Database);
    assert!(state.object(&name("acme"), kind, &name("shop")).is_some());
}

#[tokio::test]
async fn manifest_says_whether_a_path_that_looks_like_data_is_shipped() {
    let fleet = Fleet::start().await;
    let project = |compose: &str| -> Files {
        let text =
            format!("services:\n  db: {{image: '{}', volumes: ['./data:/data']}}\n", digest(1));
        vec![
            ("shop.yaml", yaml(&[&deployment("shop", compose, "store")])),
            ("compose.yaml", text.into_bytes()),
            ("data/PG_VERSION", b"17".to_vec()),
        ]
    };
    fleet.expect("a", &project("compose: ."), Rejected).await;
    assert!(fleet.errors()[0].remedy.contains("spec.compose"), "{:?}", fleet.errors());
    fleet.expect("b", &project("compose: {path: ., volume: [./data]}"), Applied).await;
}
