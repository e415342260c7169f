//! CSV files of hosts.

use super::{send, start, state};
use api::{
    status::{ClientError, manifest_errors},
    v1,
};
use node_core::testing::name;

fn sheet(text: &str) -> v1::ApplyManifestsRequest {
    v1::ApplyManifestsRequest {
        tenant: "acme".into(),
        sheet: "hosts.csv".into(),
        data: text.to_owned().into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn sheet_is_planned_and_applied_and_a_second_import_changes_nothing() {
    let node = start().await;
    send(&node, sheet("name,cluster\ntill-9,north\n")).await.unwrap();
    let text = "Name,S/N,Site,Cluster,Address\nTill 1,123456789204817,Köln,North,\"Main Street 1\nA, B, C, D, E\"\n";
    let before = state(&node).rows_hash();
    let plan = v1::ApplyManifestsRequest { validate_only: true, ..sheet(text) };
    let plan = send(&node, plan).await.unwrap();
    assert!(
        plan.warnings.iter().any(|warning| warning.message.ends_with("\"Köln\" becomes koeln"))
    );
    assert_eq!((plan.sheet_parts, state(&node).rows_hash()), (1, before));
    for is_first in [true, false] {
        let outcomes = send(&node, sheet(text)).await.unwrap().outcomes;
        assert_eq!(
            outcomes.iter().map(|outcome| outcome.changed).collect::<Vec<_>>(),
            [is_first; 3]
        );
    }
    let (state, tenant) = (state(&node), name("acme"));
    assert_eq!(state.host(&tenant, &name("till-1")).unwrap().site, Some(name("koeln")));
    assert_eq!(state.cluster(&tenant, &name("north")).unwrap().spec.members.len(), 2);
}

#[tokio::test]
async fn rejection_names_the_line_and_column_of_the_sheet() {
    let node = start().await;
    send(&node, sheet("name,serial\ntill-1,SN-1\n")).await.unwrap();
    let before = state(&node).rows_hash();
    let text = "name,serial,notes\ntill-2,SN-2,\"a\nb\"\ntill-3,SN-1,\n";
    let status = send(&node, sheet(text)).await.unwrap_err();
    let error = manifest_errors::read(&status).unwrap().errors.remove(0);
    assert_eq!((&*error.reason, error.line, &*error.field), ("EXISTS", 4, "serial"));
    assert_eq!(ClientError::from(status).metadata["document"], "hosts.csv");
    assert_eq!(state(&node).rows_hash(), before);
}
