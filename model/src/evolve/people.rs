//! Events about identity providers and the bindings of their people.

use super::StateWriter;
use crate::{IdentityProvider, Meta, PeopleBinding, PeopleEvent};

impl StateWriter<'_> {
    pub(super) fn people_changed(&mut self, event: &PeopleEvent) {
        match event {
            PeopleEvent::ProviderApplied { written, spec } => {
                let before = self.state.providers.get(&written.name);
                let row = IdentityProvider {
                    meta: Meta::written(before.map(|row| &row.meta), written, self.context),
                    spec: spec.clone(),
                    secret: before.and_then(|row| row.secret.clone()),
                };
                self.state.providers.put(written.name.clone(), row);
            }
            PeopleEvent::SecretSet { name, secret } => {
                let Some(mut row) = self.state.providers.get(name).cloned() else { return };
                row.secret.clone_from(secret);
                row.meta.touch(self.context);
                self.state.providers.put(name.clone(), row);
            }
            PeopleEvent::ProviderRemoved { name } => {
                self.state.providers.remove(name);
            }
            PeopleEvent::Bound { binding, created } => {
                let PeopleBinding { name, scope, role, more_roles, people, limit } = binding;
                self.role_bound(
                    (name, scope),
                    (*role, more_roles, limit),
                    Some(people.clone()),
                    *created,
                );
            }
        }
    }
}
