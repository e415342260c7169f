//! The claims of charts on a host without a session.

use super::*;
use crate::driver::{JobState, ReleaseState};
use crate::executor::observed_job;
use crate::volumes::VolumeStore;
use crate::volumes::claims::{Claims, job_of, testing::FakeClaims};

#[tokio::test]
async fn replaced_claim_is_noticed_without_control() {
    let mut bench = Bench::new(|_| {}).await;
    let claim = crate::volumes::tests::key("db/north/db/0/claim:shop/data-db-0");
    let store = Arc::new(VolumeStore::new(bench.folder.path().to_owned(), Vec::new()));
    let claims = FakeClaims::of(&store);
    claims.create(&claim, FakeClaims::DEFINITION).unwrap();
    bench.core.tasks.volumes = Some(store);
    let chart = JobState { release: Some(ReleaseState::Present), ..JobState::prepared() };
    let chart = observed_job((Assignment(1), Revision(1)), &chart);
    bench.core.found.insert(job_of(&claim).unwrap(), chart);

    // Without an answer of Kubernetes, the loss stands.
    for (uid, is_down, is_lost) in [("a", false, false), ("b", false, true), ("b", true, true)] {
        claims.cluster().claims[0].uid = uid.to_owned();
        claims.cluster().is_down = is_down;
        bench.core.probe_jobs();
        let checked = bench.core.volumes.finished().await.unwrap();
        bench.core.volumes.take(checked);
        assert_eq!(bench.core.volumes.lost_claims.contains(&claim), is_lost, "{uid} {is_down}");
    }
}
