//! The index of what resources of simple kinds refer to, and the function that writes their specs.

use super::{Object, ObjectKind, ObjectSpec};
use crate::{Name, State, WindowScope, route::RouteIndex, state::counted::OrdSet};
use std::sync::Arc;

/// Something that a spec names. It need not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reference {
    /// The region that a site or region lies in, or the place of a window.
    Place(WindowScope),
    /// The window of a silence.
    Window(Name),
    /// The deployment of a route.
    Deployment(Name),
    /// The secret with the certificate of a route.
    Certificate(Name),
    /// The host and the path of a route.
    Address(String, String),
}

/// Derived from the specs of resources of simple kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObjectIndex {
    /// (tenant, reference, kind and name of the resource that has it).
    references: OrdSet<(Name, Reference, ObjectKind, Name)>,
    pub(crate) routes: RouteIndex,
}

fn references(row: &Object) -> Vec<Reference> {
    match &row.spec {
        ObjectSpec::Window(window) => vec![Reference::Place(window.place.clone())],
        ObjectSpec::Silence(silence) => {
            Vec::from_iter(silence.window.clone().map(Reference::Window))
        }
        ObjectSpec::Route(route) => {
            let mut all = vec![
                Reference::Deployment(route.deployment.clone()),
                Reference::Address(route.host.clone(), route.path.clone()),
            ];
            all.extend(route.tls_secret.clone().map(Reference::Certificate));
            all
        }
        _ => Vec::from_iter(row.region().cloned().map(WindowScope::Region).map(Reference::Place)),
    }
}

impl State {
    /// Writes or removes a resource of a simple kind. Every change of a spec has to pass here.
    pub(crate) fn put_object(&mut self, at: (Name, ObjectKind, Name), row: Option<Arc<Object>>) {
        let before = self.objects.get_arc(&at).cloned();
        for (row, holds) in [(&before, false), (&row, true)] {
            let Some(row) = row else { continue };
            let index = Arc::make_mut(&mut self.index.objects);
            for reference in references(row) {
                let entry = (at.0.clone(), reference, at.1, at.2.clone());
                if holds {
                    index.references.insert(entry);
                } else {
                    index.references.remove(&entry);
                }
            }
            if let ObjectSpec::Route(route) = &row.spec {
                index.routes.count(&at.0, route, holds);
            }
        }
        match row {
            Some(row) => self.objects.put_arc(at, row),
            None => drop(self.objects.remove(&at)),
        }
    }

    /// The resources of a tenant that have a reference, by kind and name.
    pub(crate) fn referrers(
        &self,
        tenant: &Name,
        reference: Reference,
    ) -> impl Iterator<Item = &Object> + use<'_> {
        let first = (tenant.clone(), reference, ObjectKind::ALL[0], Name::first());
        let all = self.index.objects.references.range(first.clone()..);
        let own = all.take_while(move |(of, named, ..)| *of == first.0 && *named == first.1);
        own.filter_map(move |(of, _, kind, name)| {
            self.objects.get(&(of.clone(), *kind, name.clone()))
        })
    }
}
