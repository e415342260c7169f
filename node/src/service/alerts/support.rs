//! The rules for silences of the role `support`.
//!
//! Their names end with a digest of their author. So nobody but an operator can replace another person's silence, and
//! no name collides with a hidden one.

use crate::service::limited::beyond_support;
use model::{
    Caller, Key, Name, ObjectKind, ObjectSpec, Rejection, RoleLimits, Silence, State, Timestamp,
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

    /// Rejects a silence that lasts too long, or that covers more than the caller's limits. `visible` has its places.
    pub(super) fn check(
        &self,
        visible: &State,
        (tenant, name): (&Name, &Name),
        silence: &mut Silence,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let is_long = |own: &Silence| own.until.is_none_or(|end| end > now.plus_ms(LONGEST_MS));
        let ask = "ask somebody with the role operator";
        if is_long(silence) {
            let message = "a silence of the role support ends within a day";
            return Err(beyond_support("duration", message, "give a duration of at most 24h"));
        }
        let stored = self.whole.objects.get(&(tenant.clone(), ObjectKind::Silence, name.clone()));
        if stored.is_some_and(|row| matches!(&row.spec, ObjectSpec::Silence(own) if is_long(own))) {
            return Err(beyond_support("name", "an operator has extended this silence", ask));
        }
        let Some(limits) = &self.limits else { return Ok(()) };
        if silence.window.is_some() {
            let message = "a limited role cannot use windows";
            return Err(beyond_support("spec.window", message, "leave out the window"));
        }
        // The silence must not follow a host into another cluster.
        if let (None, Some(host)) = (&silence.cluster, &silence.host) {
            silence.cluster = visible.cluster_of(tenant, host).cloned();
        }
        let cluster = silence.cluster.as_ref().map(|name| {
            let missing = || unknown(&Key::Cluster(tenant.clone(), name.clone()));
            visible.cluster(tenant, name).ok_or_else(missing)
        });
        let is_permitted = match (cluster.transpose()?, &silence.deployment) {
            (Some(cluster), Some(deployment)) => limits.permits(cluster, deployment),
            (Some(cluster), None) => limits.permits_cluster(cluster),
            (None, Some(deployment)) => limits.permits_deployment(deployment),
            (None, None) => false,
        };
        if is_permitted {
            return Ok(());
        }
        let message = "your role is limited, and this silence covers more than that";
        let remedy = "name one of your clusters, one of your deployments, or both; `muster role can` lists them";
        Err(beyond_support("spec.cluster", message, remedy))
    }
}
