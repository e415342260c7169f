//! Manual changes, and the reset that removes them.

use super::{Applied, Files, Fleet, Waiting, deployment, package, shop, source, yaml};
use crate::changes::PlanOptions;
use api::{convert, v1};
use manifest::deploy::Source;
use model::{
    Application, Caller, Command, DeploymentSpec, Draft, Labels, ObjectKind, ObjectSpec, SourceStep,
};
use node_core::testing::{digest, draft, name};
use node_fleet::rollback;

const NORTH: &str = "kind: Cluster, metadata: {name: north, labels: {tier: store}}, spec: {}";

fn with_package() -> Files {
    let shop = deployment("shop", "package: shop, version: '1'", "store");
    vec![("shop.yaml", yaml(&[NORTH, &shop, &package("1", "container", &digest(1).to_string())]))]
}

fn with_compose() -> Files {
    let web = format!("image: '{}', environment: {{DB_PASSWORD: first-Pw}}", digest(1));
    vec![
        ("shop.yaml", yaml(&[NORTH, &deployment("shop", "compose: ./compose.yaml", "store")])),
        ("compose.yaml", format!("services:\n  web: {{{web}}}\n").into_bytes()),
    ]
}

impl Fleet {
    /// Runs `muster deploy`, with image 2 or with the present package.
    async fn deploy_by_hand(&self, has_image: bool, request: v1::DeployRequest) {
        let (state, spec) = (self.state(), self.shop().unwrap().spec);
        let image = &state.images.get(&(name("acme"), digest(2))).unwrap().application;
        let mut image = convert::package::application_to_proto(image);
        image.artifacts.insert("main".to_owned(), digest(2).to_string());
        let source = if has_image {
            Source::Image(Box::new(image))
        } else {
            Source::Package(spec.package, spec.version)
        };
        let (tenant, name, app) = ("acme".to_owned(), "shop".to_owned(), "web".to_owned());
        let request = v1::DeployRequest { tenant, name, app, ..request };
        let schema = self.changes.schema().unwrap();
        for change in manifest::deploy::deploy(schema, &state, &request, &source).unwrap() {
            self.node.decide(convert::draft::command(change.document).unwrap()).await;
        }
    }

    async fn change_by_hand(&self, choice: u64, number: u64) {
        let (tenant, row, plain) =
            (name("acme"), self.shop().unwrap(), v1::DeployRequest::default());
        let command = match choice {
            0 => return Box::pin(self.deploy_by_hand(true, plain)).await,
            1 => {
                let memory_bytes = Some((100 + number) << 20);
                return Box::pin(
                    self.deploy_by_hand(false, v1::DeployRequest { memory_bytes, ..plain }),
                )
                .await;
            }
            2 => {
                let resource = "tenants/acme/deployments/shop".to_owned();
                let asked =
                    v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
                let Ok(command) = rollback::command(&self.state(), &asked) else { return };
                if self.node.context.dry_run(Caller::System, &command).result.is_err() {
                    return;
                }
                command
            }
            3 => {
                let state = self.state();
                let meta = &state.cluster(&tenant, &name("north")).unwrap().meta;
                let (mut labels, annotations) = (meta.labels.clone(), meta.annotations.clone());
                labels.insert(format!("note-{number}"), "night".to_owned());
                let draft = Draft { labels, annotations, ..draft("north") };
                Command::ApplyCluster { tenant, draft, spec: Default::default() }
            }
            _ => {
                let mut spec = Box::new(row.spec);
                if choice == 4 {
                    spec.stopped.0 = true;
                } else {
                    let env = &mut spec.overrides.entry(name("web")).or_default().env;
                    env.insert(format!("NOTE_{number}"), model::Value::Literal("1".to_owned()));
                }
                let draft = Draft { annotations: row.meta.annotations, ..draft("shop") };
                Command::ApplyDeployment { tenant, draft, spec }
            }
        };
        self.node.decide(command).await;
    }

    /// All that the workloads follow from, without stops and without the names of keys, which differ by control plane.
    fn desired(&self) -> (DeploymentSpec, Vec<Application>, Labels) {
        let (state, acme, mut spec) = (self.state(), name("acme"), self.shop().unwrap().spec);
        let package = state.package(&acme, &spec.package, &spec.version).unwrap();
        let mut applications = package.applications.clone();
        for application in &mut applications {
            application.env.remove("DB_PASSWORD");
        }
        (spec.stopped.0, spec.version) = (false, String::new());
        (spec, applications, state.cluster(&acme, &name("north")).unwrap().meta.labels.clone())
    }

    fn drift(&self) -> Vec<v1::Drift> {
        let schema = self.changes.schema().unwrap();
        manifest::drift::of_source(schema, &self.state(), &name("acme"), &name("stores"))
    }
}

#[tokio::test]
async fn after_any_manual_changes_a_reset_gives_the_workloads_of_a_fresh_control_plane() {
    for files in [with_package(), with_compose()] {
        let (fresh, fleet) = (Fleet::start().await, Fleet::start().await);
        fresh.expect("a", &files, Applied).await;
        fleet.expect("a", &files, Applied).await;
        for seed in 1..=12_u64 {
            let mut random = seed;
            for step in 0..=seed % 4 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                // Each kind of change also comes first.
                let choice = if step == 0 { seed % 6 } else { (random >> 33) % 6 };
                Box::pin(fleet.change_by_hand(choice, seed)).await;
            }
            assert_eq!(fleet.drift().is_empty(), fleet.desired() == fresh.desired(), "seed {seed}");
            let was_stopped = fleet.shop().unwrap().spec.stopped;
            fleet.ask(SourceStep::Request { reset: true }).await;
            fleet.expect("a", &files, Applied).await;
            assert_eq!(fleet.desired(), fresh.desired(), "seed {seed}");
            assert_eq!(fleet.shop().unwrap().spec.stopped, was_stopped, "seed {seed}");
            assert_eq!(fleet.drift(), [], "seed {seed}");
        }
    }
}

#[tokio::test]
async fn hot_fix_outlasts_the_plan_of_an_unrelated_commit_and_its_reset_names_the_operator() {
    let (fleet, files) = (Fleet::start().await, with_compose());
    fleet.expect("a", &files, Applied).await;
    let first = fleet.shop().unwrap().spec.version;
    Box::pin(fleet.change_by_hand(0, 0)).await;
    let plan = fleet.plan("", &files, PlanOptions { offline: true, ..Default::default() }).await;
    assert_eq!((plan.overwritten.len(), plan.changes.unwrap().outcomes.len()), (0, 0));
    let mut labelled = files.clone();
    let own = deployment("shop, labels: {team: till}", "compose: ./compose.yaml", "store");
    labelled[0].1 = yaml(&[NORTH, &own]);
    let plan = fleet.plan("", &labelled, PlanOptions { offline: true, ..Default::default() }).await;
    assert_eq!(plan.overwritten.len(), 1, "the merge of a label undoes the hot fix");
    fleet.ask(SourceStep::Request { reset: true }).await;
    fleet.ask(SourceStep::Request { reset: false }).await;
    fleet.expect("a", &files, Applied).await;
    let row = fleet.shop().unwrap();
    assert_eq!(row.note.reason, "aaaaaaa reset of manual changes (root)");
    assert_eq!(row.spec.version, first);
}

/// A fleet whose deployment has a manual variable that the log has not noted, as after a commit of release 0.15.
async fn with_unnoted_variable() -> Fleet {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let row = fleet.shop().unwrap();
    let mut spec = Box::new(row.spec);
    let env = &mut spec.overrides.entry(name("web")).or_default().env;
    env.insert("DB_URL".to_owned(), model::Value::Literal("db".to_owned()));
    let draft = Draft { annotations: row.meta.annotations, ..draft("shop") };
    let command = Command::ApplyDeployment { tenant: name("acme"), draft, spec };
    fleet.node.decide_as(Caller::System, command).await;
    fleet
}

#[tokio::test]
async fn unnoted_field_is_drift_that_only_a_reset_or_an_approval_removes() {
    for resets in [true, false] {
        let fleet = Box::pin(with_unnoted_variable()).await;
        assert_eq!(fleet.drift()[0].changes[0].field, "spec.overrides.web.env.DB_URL");
        if resets {
            fleet.ask(SourceStep::Request { reset: true }).await;
        } else {
            fleet.expect("b", &shop(2, "store"), Waiting).await;
            let plan = fleet.approve("b", &shop(2, "store"), false).await;
            assert!(plan.removals[0].text.ends_with("omits: spec.overrides.web.env.DB_URL"));
        }
        fleet.expect("b", &shop(if resets { 1 } else { 2 }, "store"), Applied).await;
        assert!(fleet.shop().unwrap().spec.overrides.is_empty() && fleet.drift().is_empty());
    }
}

#[tokio::test]
async fn new_source_waits_unless_its_manifest_has_the_manual_fields() {
    let fleet = Box::pin(with_unnoted_variable()).await;
    let (tenant, kind) = (name("acme"), ObjectKind::GitSource);
    fleet.node.decide(Command::DeleteObject { tenant, kind, name: name("stores") }).await;
    fleet.node.decide_as(Caller::System, source("stores", &[])).await;
    fleet.expect("a", &shop(1, "store"), Waiting).await;
    let what = "package: shop, version: '1', overrides: {web: {env: {DB_URL: other}}}";
    let files = vec![("shop.yaml", yaml(&[&deployment("shop", what, "store")]))];
    fleet.expect("b", &files, Applied).await;
}

#[tokio::test]
async fn reset_of_a_task_keeps_the_digest_that_was_applied() {
    let fleet = Fleet::start().await;
    let task = |image: &str| -> Files {
        let spec =
            format!("image: '{image}', targets: {{clusters: [north]}}, schedule: '0 2 * * *'");
        vec![(
            "task.yaml",
            yaml(&[&format!("kind: Task, metadata: {{name: dump}}, spec: {{{spec}}}")]),
        )]
    };
    fleet.expect("a", &task(&digest(1).to_string()), Applied).await;
    let (tenant, dump, state) = (name("acme"), name("dump"), fleet.state());
    let mut spec = state.object(&tenant, ObjectKind::Task, &dump).unwrap().clone();
    let ObjectSpec::Task(own) = &mut spec else { unreachable!() };
    own.image = digest(2);
    let (draft, spec) = (draft("dump"), Box::new(spec));
    fleet.node.decide(Command::ApplyObject { tenant: tenant.clone(), draft, spec }).await;
    fleet.ask(SourceStep::Request { reset: true }).await;
    // The manifest counts as unchanged, but its image now stands for another digest, as a moved tag does.
    let mut commit = fleet.fetch("stores", "a", &task(&digest(2).to_string()));
    let applied = fleet.progress().inventory.into_values().next().unwrap();
    commit.folder.as_mut().unwrap().items[0].fingerprint = applied.fingerprint;
    assert_eq!(fleet.finish(commit).await.unwrap(), Applied);
    assert_eq!(fleet.state().task(&tenant, &dump).unwrap().image, digest(1));
}

#[tokio::test]
async fn stop_in_a_manual_manifest_does_not_become_a_field_of_git() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let (key, named) = ("muster/applied-fields".to_owned(), "/spec/stopped\n/spec/version");
    let draft = v1::DeploymentDraft {
        resource: "tenants/acme/deployments/shop".to_owned(),
        annotations: [(key.clone(), named.to_owned())].into(),
        ..Default::default()
    };
    let mut document = v1::Document { draft: Some(v1::document::Draft::Deployment(draft)) };
    manifest::drift::keep_operator_fields(&fleet.state(), &mut document);
    let Some(v1::document::Draft::Deployment(draft)) = document.draft else { unreachable!() };
    assert_eq!(draft.annotations[&key], "/spec/version");
}

#[tokio::test]
async fn revert_or_reset_repeats_a_one_time_task_only_with_an_approval() {
    let fleet = Fleet::start().await;
    let spec = format!("image: '{}', targets: {{clusters: [north]}}", digest(1));
    let task = yaml(&[&format!("kind: Task, metadata: {{name: wipe}}, spec: {{{spec}}}")]);
    let (with, without) = ([super::region(), vec![("task.yaml", task)]].concat(), super::region());
    fleet.expect("a", &with, Applied).await;
    fleet.expect("b", &without, Waiting).await;
    fleet.approve("b", &without, false).await;
    fleet.expect("b", &without, Applied).await;
    fleet.expect("c", &with, Waiting).await;
    let plan = fleet.approve("c", &with, false).await;
    assert!(plan.removals[0].text.contains("wipe may run a second time"), "{plan:?}");
    fleet.expect("c", &with, Applied).await;

    let (tenant, kind) = (name("acme"), ObjectKind::Task);
    fleet.node.decide(Command::DeleteObject { tenant, kind, name: name("wipe") }).await;
    fleet.ask(SourceStep::Request { reset: true }).await;
    fleet.expect("c", &with, Waiting).await;
}
