//! Lists with usage. The rows come from one fork of the state, and no thread waits for other nodes.

use super::Fleet;
use crate::service::usage::peers::{Collected, collect};
use api::v1;
use node_core::{blocking::aside, grpc_status::rejected, limits::QuotaOwner, usage::TenantUsage};
use node_fleet::{FleetView, RouteFacts};
use tokio::time::Instant;
use tonic::Status;

impl Fleet {
    pub(super) async fn list_with_usage(
        &self,
        asked: v1::ListFleetRequest,
        limits: Option<model::RoleLimits>,
        deadline: Instant,
    ) -> Result<v1::ListFleetResponse, Status> {
        let (context, first) = (&self.context, asked.clone());
        let planned = self.look_within(&asked.tenant, limits, deadline, move |view, _| {
            let fork = Box::new(view.state.clone());
            Ok((fork, view.tenant.clone(), view.now, view.usage_request(&first)?))
        });
        let (state, tenant, state_time, needed) = planned.await?;
        let Collected { records, mut silent } = match &needed {
            Some(needed) => collect(context, &tenant, needed, &[]).await,
            None => Collected::default(),
        };
        let has_recent = needed.is_some_and(|needed| needed.with_recent);
        let lacks_recent = asked.kind == "hosts" && !has_recent;
        let asks_host = asked.ask_host && asked.kind == "jobs";
        let host = asked.host.as_deref().filter(|_| asks_host);
        let host = host.and_then(|host| model::Name::new(host).ok());
        let party = QuotaOwner::Tenant(tenant.clone());
        let turn = context.turns.views.wait(&party, 1, deadline).await?;
        let (own, name, fork) = (context.clone(), tenant.clone(), state.clone());
        let listed = aside(move || {
            let _turn = turn;
            let usage = TenantUsage::merge(&fork, &name, own.clock.now(), records);
            let routes = RouteFacts::of(&own, &fork, &name);
            let view =
                FleetView { routes: Some(&routes), ..FleetView::new(&fork, &name, state_time) };
            let mut list = view.list_with(&asked, Some(&usage)).map_err(rejected)?;
            if has_recent {
                list.rows.iter_mut().for_each(|row| usage.add_recent(row));
            }
            Ok::<_, Status>(list)
        });
        let mut list = listed.await??;
        if let Some(host) = host {
            let key = (tenant.clone(), host);
            Box::pin(self.add_further_jobs(&state, &key, &mut list.rows, deadline)).await;
        }
        // The order needed many hosts, but only the page needs their last hour.
        if lacks_recent && !list.rows.is_empty() {
            let of_page = v1::PeerUsageRequest {
                tenant: tenant.to_string(),
                hosts: list.rows.iter().map(|row| row.name.clone()).collect(),
                with_jobs: false,
                with_recent: true,
            };
            let page = collect(context, &tenant, &of_page, &silent).await;
            let usage = TenantUsage::merge(&state, &tenant, context.clock.now(), page.records);
            list.rows.iter_mut().for_each(|row| usage.add_recent(row));
            silent = page.silent;
        }
        list.silent_nodes = silent.iter().map(|node| node.0).collect();
        Ok(list)
    }
}
