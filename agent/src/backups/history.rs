//! Lists the backups in a repository for an operator, on the call that commands in jobs use.

use std::sync::{Arc, Mutex};

use api::v1;
use model::{BackupOrder, Rejection, rejection::Code};

use super::{BackupHost, operations::may_be_absent};

/// Most backups in an answer.
const BACKUPS_MAX: usize = 1_000;

/// Reads the repositories of this host's orders. Clones share the orders.
#[derive(Clone)]
pub(crate) struct HistoryReader {
    host: Arc<BackupHost>,
    orders: Arc<Mutex<Vec<BackupOrder>>>,
}

impl HistoryReader {
    pub(super) fn new(host: Arc<BackupHost>) -> Self {
        Self { host, orders: Arc::default() }
    }

    pub(super) fn follow<'a>(&self, orders: impl Iterator<Item = &'a BackupOrder>) {
        *storage::lock(&self.orders) = orders.cloned().collect();
    }

    /// The complete backups of `DEPLOYMENT/CLUSTER`, the newest first.
    pub(crate) async fn list(&self, name: &str) -> Result<v1::BackupHistory, Rejection> {
        let (deployment, cluster) = name.split_once('/').unwrap_or_default();
        let mut orders = storage::lock(&self.orders).clone();
        orders.retain(|order| order.cluster.as_str() == cluster);
        // A deployment that was renamed or deleted has no order, but its repository may have one.
        let order = orders.into_iter().max_by_key(|order| order.deployment.as_str() == deployment);
        let order = order.zip(model::Name::new(deployment).ok());
        let order = order.map(|(order, deployment)| BackupOrder { deployment, ..order });
        let order = order.ok_or_else(|| {
            Code::NoBackup.reject(format!("host {} has no backup order for {name}", self.host.name))
        })?;
        let mut backups = Vec::new();
        for one in order.for_each_repository() {
            let all = match self.host.backups(&one).await {
                Err(error) if may_be_absent(&order, &error) => continue,
                // A thief may have damaged it, which must not hide the later backups.
                Err(error) if one.repository != order.repository && !backups.is_empty() => {
                    tracing::warn!(error = %self.host.cleaned(&error), "could not read a retired repository");
                    continue;
                }
                listed => listed.map_err(|error| Rejection {
                    remedy: error.cause.remedy().to_owned(),
                    ..Code::BackupFailed.reject(self.host.cleaned(&error).failure().to_string())
                })?,
            };
            backups.extend(all.iter().map(|(id, record)| {
                let backup = record.backup(id, &one.repository, 0);
                api::convert::backup::to_proto(&backup, record.host.as_str())
            }));
        }
        backups.truncate(BACKUPS_MAX);
        let cluster = order.cluster.to_string();
        Ok(v1::BackupHistory { backups, cluster, warning: None })
    }
}
