//! The certificates of routes, which proxies get without a restart.

use crate::{Deployment, DriverKind, Name, Revision, State, Value, object::references::Reference};

impl Value {
    /// Whether a variable is the file from which a proxy reads the certificate or the key of a route.
    pub fn is_certificate_file(&self, variable: &str) -> bool {
        let Self::SecretRef { name, key, file, .. } = self else { return false };
        **file && super::tls_variables(name).iter().any(|own| own.0 == variable && own.1 == key)
    }
}

impl State {
    /// Whether a deployment has a value of a secret only as the certificate of a route, in files that its agents replace.
    pub(crate) fn renews_in_place(
        &self,
        (tenant, row): (&Name, &Deployment),
        revision: Revision,
        (secret, key): &(Name, String),
    ) -> bool {
        if self.is_before(15) {
            return false;
        }
        let is_routed =
            self.referrers(tenant, Reference::Certificate(secret.clone())).next().is_some();
        if !is_routed {
            return false;
        }
        let is_meant = |value: &Value| matches!(value, Value::SecretRef { name, key: own, .. } if name == secret && own == key);
        let uses = self
            .variables_at(tenant, row, revision)
            .into_iter()
            .filter(|variable| is_meant(variable));
        let workloads = self.workloads_of(tenant, &row.meta.name, revision);
        let files = workloads
            .filter(|(_, workload)| {
                matches!(workload.driver, DriverKind::Exec | DriverKind::Container)
            })
            .flat_map(|(_, workload)| &workload.env)
            .filter(|(variable, value)| is_meant(value) && value.is_certificate_file(variable));
        let mut copies = self.jobs_of(tenant, &row.meta.name).flat_map(|(_, job)| &job.placements);
        files.count() == uses.count()
            && copies.all(|copy| {
                self.host(tenant, &copy.host)
                    .is_some_and(|host| !self.serves_agent_before(host, 15))
            })
    }
}
