//! Plans of files, and the commits that a caller may ask for.

use crate::tests::node::TestNode;
use api::{
    status::{ClientError, manifest_errors},
    v1::{self, git_sources_client::GitSourcesClient},
};
use consensus::Ledger;
use model::{Caller, Command, GitSource, ObjectSpec, Role, Scope};
use node_core::testing::{draft, name, operator, tenant};
use tonic::{Status, transport::Channel};

const SOURCE: &str = "tenants/acme/gitsources/stores";
const CLUSTER: &str = "apiVersion: muster/v1\nkind: Cluster\nmetadata: {name: north}\n";

/// A node with a source that has not fetched anything, and the client of a viewer.
async fn start() -> (TestNode, GitSourcesClient<Channel>) {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let (url, path) = ("https://git.invalid/fleet.git".to_owned(), "stores".to_owned());
    let spec = GitSource { url, path, paused: true, ..Default::default() };
    let spec = Box::new(ObjectSpec::GitSource(spec));
    let source = Command::ApplyObject { tenant: name("acme"), draft: draft("stores"), spec };
    node.decide_as(Caller::System, source).await;
    node.bind("ci", Scope::Tenant(name("acme")), Role::Viewer).await;
    let client = GitSourcesClient::new(node.client(Some(operator("ci"))));
    (node, client)
}

/// Sends each part of a file in a message of its own.
async fn plan(
    client: &mut GitSourcesClient<Channel>,
    parts: &[(&str, &str)],
    complete: &[&str],
) -> Result<v1::SourcePlan, Status> {
    let mut messages = vec![v1::PlanFilesRequest {
        resource: SOURCE.to_owned(),
        files: Vec::new(),
        complete: complete.iter().map(|path| (*path).to_owned()).collect(),
    }];
    for (path, text) in parts {
        let (path, data) = ((*path).to_owned(), text.as_bytes().to_vec().into());
        let files = vec![v1::TreeFile { path, data, ..Default::default() }];
        messages.push(v1::PlanFilesRequest { files, ..Default::default() });
    }
    client.plan_files(tokio_stream::iter(messages)).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn viewer_gets_the_plan_of_files_and_nothing_is_stored() {
    let (node, mut client) = start().await;
    let revision = || node.context.ledger.read(|state| state.globals.revision);
    let (before, (head, tail)) = (revision(), CLUSTER.split_at(30));
    let parts = [("stores/north.yaml", head), ("stores/north.yaml", tail)];
    assert_eq!(plan(&mut client, &parts, &[]).await.unwrap().missing, ["stores"]);
    let outcomes = plan(&mut client, &parts, &["stores"]).await.unwrap().changes.unwrap().outcomes;
    assert_eq!(outcomes[0].resource, "tenants/acme/clusters/north");
    assert_eq!(revision(), before);
}

#[tokio::test]
async fn empty_folder_bad_path_and_unrecorded_commit_are_errors() {
    let (_node, mut client) = start().await;
    let empty = plan(&mut client, &[("stores/.keep", "")], &["stores"]).await.unwrap_err();
    assert_eq!(manifest_errors::read(&empty).unwrap().errors[0].file, "stores");
    let outside = plan(&mut client, &[("../north.yaml", CLUSTER)], &["stores"]).await.unwrap_err();
    assert_eq!(ClientError::from(outside).field, "files");
    let (resource, commit) = (SOURCE.to_owned(), "a".repeat(40));
    let other = client.get_plan(v1::SourcePlanRequest { resource, commit, ..Default::default() });
    assert_eq!(ClientError::from(other.await.unwrap_err()).field, "commit");
}
