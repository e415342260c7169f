//! Rules up to feature level 14.

use crate::{
    Cluster, Deployment, Name,
    decide::Decision,
    infrastructure::serial::{DIGITS, PHRASES, WORDS},
};

/// Every change of a cluster renewed flags at once, and each change of a flag renews orders.
pub(crate) fn flag_on(decision: &mut Decision<'_>, tenant: &Name, forms: &[Option<Cluster>]) {
    let state = &decision.state;
    let is_concerned = |row: &&Deployment| {
        let mut production = forms.iter().flatten().filter(|cluster| cluster.is_production());
        production.any(|cluster| {
            row.spec.targets.includes(&cluster.meta.name, cluster)
                || state.users_of(tenant, &row.meta.name).next().is_some()
        })
    };
    let concerned = state.deployments_of(tenant).filter(is_concerned);
    for deployment in concerned.map(|row| row.meta.name.clone()).collect::<Vec<_>>() {
        decision.flag(tenant, &deployment);
    }
}

/// Every text that began like a placeholder of a serial number was one.
pub(crate) fn is_placeholder(text: &str) -> bool {
    PHRASES.iter().chain(&WORDS).chain(&DIGITS).any(|start| text.starts_with(start))
}
