//! Plans that sites rehearse.

use super::*;
use api::v1::{backups_client::BackupsClient, rehearsal_entry::State as EntryState};
use model::{BackupKey, Key, RoleLimit, VolumeCommand, VolumeId};
use node_fleet::testing::Fleet;

fn stack(variable: &str, clusters: &[&str]) -> v1::DeployRequest {
    stack_with("ttyUSB0", variable, clusters)
}

fn stack_with(device: &str, variable: &str, clusters: &[&str]) -> v1::DeployRequest {
    let services = format!(
        "  db: {{image: IMAGE, environment: {{{variable}}}}}\n  \
         scale: {{image: IMAGE, devices: [/dev/{device}]}}\n"
    );
    let services = services.replace("IMAGE", &format!("'{}'", digest(2)));
    let names = clusters.iter().map(ToString::to_string).collect();
    let targets = Some(v1::targets::Targets::Clusters(v1::ClusterNames { names }));
    let (name, targets) = ("stack".to_owned(), Some(v1::Targets { targets }));
    v1::DeployRequest { name, targets, ..request(project(&services, &[])) }
}

fn plan(variable: &str) -> v1::DeployRequest {
    v1::DeployRequest { validate_only: true, rehearse: true, ..stack(variable, &["c01", "c02"]) }
}

/// `stack` is deployed to `c01`, and has data there.
async fn deployed() -> TestNode {
    let (mut config, folder) = (node_core::Config::default(), tempfile::tempdir().unwrap());
    config.lease.ttl_ms = 3_600_000;
    let clock = std::sync::Arc::new(node_core::clock::SystemClock);
    let context = testing::context(config, Fleet::connected().state, clock, folder.path());
    let node = Box::pin(TestNode::start_in(context, folder)).await;
    let mut image = testing::image("acme", digest(2));
    if let Command::RegisterImage { application, .. } = &mut image {
        application.driver = DriverKind::Container;
    }
    node.decide(image).await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Operator).await;
    let [tenant, deployment, cluster, host] = ["acme", "stack", "c01", "h01"].map(name);
    send(&node, stack("MODE: one", &["c01"])).await.unwrap();
    let data =
        BackupKey { tenant, deployment, cluster, host }.volume(VolumeId::Named(name("data")));
    let import = Command::Volume(Box::new(VolumeCommand::Imported(data)));
    node.decide_as(Caller::Operator(name("ann")), import).await;
    node
}

#[tokio::test]
async fn rehearsed_plan_stores_only_its_requests() {
    let node = Box::pin(deployed()).await;
    let others = || {
        let all = state(&node);
        let rows = all.rows().filter(|(key, _)| !matches!(key, Key::Backup(_)));
        rows.collect::<BTreeMap<_, _>>()
    };
    let (before, answer) = (others(), send(&node, plan("MODE: two")).await.unwrap());
    assert!(answer.warnings.iter().any(|own| own.message.contains("leave out scale")));
    let sites = answer.rehearsed.unwrap().rehearsals;
    assert_eq!(sites[0].state(), EntryState::Waiting, "{sites:?}");
    assert_eq!(sites[1].message, "it is not deployed there yet");

    let refused = send(&node, plan("DB_PASSWORD: new-Pw-123")).await.unwrap().rehearsed.unwrap();
    assert!(refused.rehearsals[0].message.contains("new secret values"), "{refused:?}");
    assert_eq!(others(), before);
    let all = v1::ListRehearsalsRequest { tenant: "acme".into(), ..Default::default() };
    let listed = BackupsClient::new(node.client(Some(operator("ann")))).list_rehearsals(all).await;
    assert_eq!(listed.unwrap().into_inner().rehearsals, sites[..1]);
    let resource = "tenants/acme/deployments/stack".to_owned();
    let record = v1::BackupsRequest { resource, ..Default::default() };
    let forgotten = BackupsClient::new(node.client(Some(operator("ann")))).forget(record).await;
    assert!(forgotten.unwrap_err().message().contains("no backup of stack is known"));
}

#[tokio::test]
async fn change_of_only_a_left_out_application_is_not_rehearsed() {
    let (node, change) = (Box::pin(deployed()).await, stack_with("ttyUSB1", "MODE: one", &["c01"]));
    let plan = v1::DeployRequest { validate_only: true, rehearse: true, ..change };
    let sites = send(&node, plan).await.unwrap().rehearsed.unwrap().rehearsals;
    assert_eq!(sites[0].state(), EntryState::NotRehearsed, "{sites:?}");
    assert_eq!(sites[0].message, "it changes only scale, which is left out: it uses a device");
}

#[tokio::test]
async fn only_an_operator_rehearses_and_only_a_plan() {
    let node = Box::pin(deployed()).await;
    let limit = RoleLimit { deployments: [name("stack")].into(), ..RoleLimit::default() };
    node.decide(Command::bind_limited(name("ci"), name("acme"), Role::Deployer, limit)).await;
    let denied = Box::pin(deployments(&node, "ci").deploy(plan("MODE: two"))).await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied);
    let real = v1::DeployRequest { validate_only: false, ..plan("MODE: two") };
    assert_eq!(refusal(&node, real).await.field, "rehearse");
}
