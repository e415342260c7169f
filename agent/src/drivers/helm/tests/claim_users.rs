//! The changes of pods after which the driver lists the claims.

use std::sync::Arc;

use futures::FutureExt;
use serde_json::json;

use super::Cluster;
use crate::volumes::VolumeStore;

#[tokio::test]
async fn only_a_changed_pod_with_a_claim_has_the_claims_listed() {
    let Cluster { folder, mut driver, .. } = Cluster::new("").await;
    let store = Arc::new(VolumeStore::new(folder.path().to_owned(), Vec::new()));
    let name = model::Name::new("acme").unwrap();
    driver.use_volumes(store, name.clone(), name, Arc::default());
    // Nothing below yields, so the driver's own task takes no wake-up.
    let wake = driver.volumes.as_ref().unwrap().1.wake.clone();
    let mut users = Vec::new();
    for (own, other, is_woken) in [("1", "2", true), ("1", "3", false), ("4", "3", true)] {
        let spec = json!({ "volumes": [{ "persistentVolumeClaim": { "claimName": "data" } }] });
        let user = json!({ "metadata": { "resourceVersion": own }, "spec": spec });
        let bystander = json!({ "metadata": { "resourceVersion": other } });
        users = driver.follow_claims_of(&[&user, &bystander], Some(&users));
        assert_eq!(wake.notified().now_or_never().is_some(), is_woken, "{own} {other}");
    }
}
