//! Restores of the claims of a chart, which only the agent keeps down.

use model::{JobKey, Slot, UpdateTerms};

use super::*;
use crate::reconcile::ChartUsers;

#[tokio::test(start_paused = true)]
async fn chart_is_down_from_the_exchange_until_the_order_ends() {
    let update = Some(UpdateTerms { revision: Revision(20), ..UpdateTerms::default() }).into();
    let mut site = Site::new(BackupOrder { hold: true, update, ..hourly() }).await;
    let [tenant, deployment, cluster, application] =
        ["acme", "shop", "north", "db"].map(|name| Name::new(name).unwrap());
    let job = JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) };
    site.users.charts = Some(ChartUsers { has_pods: true });
    site.restore = Some(v1::RestoreOrder {
        id: 21,
        deployment: "shop".to_owned(),
        cluster: "north".to_owned(),
        volumes: vec!["db/0/claim:shop/data".to_owned()],
        kept: 9,
        step: RestoreStep::Exchange.into(),
        ..Default::default()
    });
    site.send_orders();
    site.pass_minutes(1).await;
    assert_eq!(site.count("put_back"), 0);
    site.restart().await;
    assert!(site.runner.holds_chart(&job));

    site.users.charts = Some(ChartUsers { has_pods: false });
    site.send_orders();
    site.pass_minutes(1).await;
    assert_eq!(site.restore_report.state(), State::Done);
    assert!(site.runner.holds_chart(&job));
    site.restore = None;
    site.send_orders();
    assert!(!site.runner.holds_chart(&job));
}
