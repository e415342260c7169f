//! The rules for silences of the role `support`.
//!
//! Their names end with a digest of their author. So nobody but an operator can replace another person's silence, and
//! no name collides with a hidden one.

use crate::service::limited::beyond_support;
use model::{
    Caller, Key, Name, Object, ObjectKind, ObjectSpec, Rejection, RoleLimits, Silence, State,
    Timestamp,
};
use node_core::{NodeContext, rows::unknown};

/// A day, and the second to which an end is rounded.
const LONGEST_MS: u64 = 86_401_000;

/// A caller who silences without the role `operator`.
pub(super) struct Support<'a> {
    whole: &'a State,
    limits: Option<RoleLimits>,
    /// The last part of the names of its silences.
    suffix: String,
}

impl<'a> Support<'a> {
    pub(super) fn new(
        context: &NodeContext,
        whole: &'a State,
        caller: &Caller,
        limits: Option<RoleLimits>,
    ) -> Self {
        let author = match caller {
            // People may choose their names.
            Caller::Person { sign_in, provider, .. } => {
                let own = whole.person_sign_in(sign_in, whole.globals.time);
                let subject = own.map_or(sign_in.as_str(), |own| own.person.subject.as_str());
                format!("person:{provider}/{subject}")
            }
            other => other.to_string(),
        };
        let digest = context.authority.sealing_keys().digest(&["silence"], author.as_bytes());
        Self { whole, limits, suffix: format!("-{}", hex::encode(&digest[..4])) }
    }

    /// The name under which its silence is stored.
    pub(super) fn name(&self, asked: String) -> String {
        if asked.ends_with(&self.suffix) { asked } else { asked + &self.suffix }
    }

    /// Rejects the name of a silence that is not the caller's to replace or end.
    pub(super) fn check_own(
        &self,
        (tenant, name): (&Name, &Name),
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let ask = "ask somebody with the role operator";
        if !name.as_str().ends_with(&self.suffix) {
            let message = "the role support ends only its own silences";
            let remedy = format!(
                "write the whole name of one of yours, which ends with {}, or {ask}",
                self.suffix
            );
            return Err(beyond_support("name", message, &remedy));
        }
        let stored = self.whole.object(tenant, ObjectKind::Silence, name);
        if matches!(stored, Some(ObjectSpec::Silence(own)) if is_long(own, now)) {
            return Err(beyond_support("name", "an operator has extended this silence", ask));
        }
        Ok(())
    }

    /// Rejects a silence that lasts too long, or that covers more than the caller's limits. `visible` has its places.
    pub(super) fn check(
        &self,
        visible: &State,
        (tenant, name): (&Name, &Name),
        silence: &mut Silence,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        if is_long(silence, now) {
            let message = "a silence of the role support ends within a day";
            return Err(beyond_support("duration", message, "give a duration of at most 24h"));
        }
        self.check_own((tenant, name), now)?;
        let Some(limits) = &self.limits else { return Ok(()) };
        if silence.window.is_some() {
            let message = "a limited role cannot use windows";
            return Err(beyond_support("spec.window", message, "leave out the window"));
        }
        // The silence must not follow a host into another cluster.
        if let (None, Some(host)) = (&silence.cluster, &silence.host) {
            silence.cluster = visible.cluster_of(tenant, host).cloned();
        }
        if let Some(name) = &silence.cluster
            && visible.cluster(tenant, name).is_none()
        {
            return Err(unknown(&Key::Cluster(tenant.clone(), name.clone())));
        }
        if is_within(visible, tenant, limits, silence) {
            return Ok(());
        }
        let (field, remedy) = match (&silence.cluster, &silence.deployment) {
            (Some(_), Some(_)) => {
                ("spec.deployment", "name a deployment that your role has on this cluster")
            }
            (cluster, None)
                if cluster.is_some()
                    || limits.iter().all(|limit| !limit.deployments.is_empty()) =>
            {
                ("spec.deployment", "add one of your deployments with --deployment")
            }
            _ => ("spec.cluster", "add one of your clusters with --cluster"),
        };
        let message = "your role is limited, and this silence covers more than that";
        Err(beyond_support(field, message, &format!("{remedy}; `muster role can` lists them")))
    }
}

fn is_long(silence: &Silence, now: Timestamp) -> bool {
    silence.until.is_none_or(|end| end > now.plus_ms(LONGEST_MS))
}

/// Whether a silence can apply to nothing outside `limits`.
fn is_within(visible: &State, tenant: &Name, limits: &RoleLimits, silence: &Silence) -> bool {
    let of_host = || visible.cluster_of(tenant, silence.host.as_ref()?);
    let cluster = silence.cluster.as_ref().or_else(of_host);
    match (cluster.and_then(|name| visible.cluster(tenant, name)), &silence.deployment) {
        (Some(cluster), Some(deployment)) => limits.permits(cluster, deployment),
        (Some(cluster), None) => limits.permits_cluster(cluster),
        (None, Some(deployment)) => limits.permits_deployment(deployment),
        (None, None) => false,
    }
}

/// A silence without its reason, if that may be about what the reader of `visible` does not see.
pub(crate) fn without_foreign_reason(
    visible: &State,
    tenant: &Name,
    row: &Object,
) -> Option<Object> {
    let ObjectSpec::Silence(silence) = &row.spec else { return None };
    if is_within(visible, tenant, visible.narrowed_to()?, silence) {
        return None;
    }
    let spec = ObjectSpec::Silence(Silence { reason: String::new(), ..silence.clone() });
    Some(Object { spec, ..row.clone() })
}
