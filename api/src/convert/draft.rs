//! Converts drafts (a user's specification of a resource) to commands, and back.

use super::{
    access::{
        binding_key, limit_to_proto, limited_from_proto, role_from_proto, role_to_proto,
        roles_from_proto, roles_to_proto,
    },
    catalog, cluster,
    deployment::{spec_from_proto, spec_to_proto},
    field::{self, FieldContext, FieldResult},
    object,
    package::{application_to_proto, applications_from_proto},
    people,
};
use crate::{
    limits::DOCUMENTS_MAX,
    reason::bad_field,
    resource,
    v1::{self, document::Draft},
};
use model::{Command, Key, Name, PeopleBinding, Revision};
use std::collections::BTreeMap;

/// The command for a document.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed, or when its resource name is of another
/// kind.
pub fn command(document: v1::Document) -> FieldResult<Command> {
    match field::required("draft", document.draft)? {
        Draft::Tenant(draft) => tenant(draft).within("tenant"),
        Draft::Host(draft) => host(draft).within("host"),
        Draft::Cluster(draft) => cluster(draft).within("cluster"),
        Draft::Package(draft) => package(draft).within("package"),
        Draft::Deployment(draft) => deployment(draft).within("deployment"),
        Draft::RoleBinding(draft) => role_binding(draft).within("role_binding"),
        Draft::Object(draft) => object::command(draft).within("object"),
        Draft::IdentityProvider(draft) => identity_provider(draft).within("identity_provider"),
    }
}

/// The command for one kind's own `Apply`; `draft` is the request's field of that kind.
///
/// # Errors
/// As [`command`]; a missing draft is rejected as the field `draft`.
pub fn apply(draft: Option<Draft>) -> FieldResult<Command> {
    command(v1::Document { draft })
}

/// One command for all documents of a request, applied together or not at all.
///
/// # Errors
/// As [`command`], with the document's position; `FIELD` when there is no document or more than
/// [`DOCUMENTS_MAX`].
pub fn batch(documents: Vec<v1::Document>) -> FieldResult<Command> {
    if documents.is_empty() || documents.len() > DOCUMENTS_MAX {
        let message = format!("a request must contain 1 to {DOCUMENTS_MAX} documents");
        return Err(bad_field("documents", message, "split it into several requests"));
    }
    let read = |(at, document)| command(document).within(format_args!("documents[{at}]"));
    documents.into_iter().enumerate().map(read).collect::<FieldResult<_>>().map(Command::Batch)
}

/// The document for command `of`; `None` if no document produces it.
pub fn document(of: &Command) -> Option<v1::Document> {
    let draft = match of {
        Command::ApplyTenant { draft, display_name } => {
            let named = DraftMeta::of(&Key::Tenant(draft.name.clone()), draft);
            Draft::Tenant(v1::TenantDraft {
                resource: named.resource,
                labels: named.labels,
                annotations: named.annotations,
                if_revision: named.if_revision,
                display_name: display_name.clone(),
            })
        }
        Command::ApplyHost { tenant, draft, site, zone } => {
            let named = DraftMeta::of(&Key::Host(tenant.clone(), draft.name.clone()), draft);
            Draft::Host(v1::HostDraft {
                resource: named.resource,
                labels: named.labels,
                annotations: named.annotations,
                if_revision: named.if_revision,
                site: site.as_ref().map(Name::to_string),
                zone: zone.as_ref().map(Name::to_string),
            })
        }
        Command::ApplyCluster { tenant, draft, spec } => {
            let named = DraftMeta::of(&Key::Cluster(tenant.clone(), draft.name.clone()), draft);
            Draft::Cluster(v1::ClusterDraft {
                resource: named.resource,
                labels: named.labels,
                annotations: named.annotations,
                if_revision: named.if_revision,
                spec: Some(cluster::spec_to_proto(spec)),
            })
        }
        Command::ApplyPackage { tenant, draft, version, applications, catalog } => {
            let key = Key::Package(tenant.clone(), draft.name.clone(), version.clone());
            let named = DraftMeta::of(&key, draft);
            Draft::Package(v1::PackageDraft {
                resource: named.resource,
                labels: named.labels,
                annotations: named.annotations,
                if_revision: named.if_revision,
                applications: applications.iter().map(with_stated_network).collect(),
                catalog: catalog::to_proto(catalog),
            })
        }
        Command::ApplyDeployment { tenant, draft, spec } => {
            let named = DraftMeta::of(&Key::Deployment(tenant.clone(), draft.name.clone()), draft);
            Draft::Deployment(v1::DeploymentDraft {
                resource: named.resource,
                labels: named.labels,
                annotations: named.annotations,
                if_revision: named.if_revision,
                spec: Some(spec_to_proto(spec)),
            })
        }
        Command::BindRole { operator, scope, role, more_roles, limit } => {
            Draft::RoleBinding(binding_draft((operator, scope), *role, more_roles, limit))
        }
        Command::BindPeople(binding) => Draft::RoleBinding(people_draft(binding)),
        Command::ApplyProvider { draft, spec } => {
            Draft::IdentityProvider(provider_draft(draft, spec))
        }
        Command::ApplyObject { tenant, draft, spec } => {
            let key = Key::Object(tenant.clone(), spec.kind(), draft.name.clone());
            Draft::Object(object::draft(DraftMeta::of(&key, draft), spec))
        }
        _ => return None,
    };
    Some(v1::Document { draft: Some(draft) })
}

fn binding_draft(
    (name, scope): (&Name, &model::Scope),
    role: model::Role,
    more_roles: &[model::Role],
    limit: &model::BindingLimit,
) -> v1::RoleBindingDraft {
    let draft = v1::RoleBindingDraft {
        resource: resource::format(&Key::Binding(name.clone(), scope.clone())).unwrap_or_default(),
        role: role_to_proto(role).into(),
        more_roles: roles_to_proto(more_roles),
        provider: None,
        claims: BTreeMap::new(),
        limited: None,
    };
    let Some(limit) = limit.as_deref() else { return draft };
    let v1::RoleLimit { selector, deployments } = limit_to_proto(limit);
    let roles = [draft.role].into_iter().chain(draft.more_roles).collect();
    let limited =
        v1::LimitedRoles { roles, selector: limit.has_selector().then_some(selector), deployments };
    v1::RoleBindingDraft { resource: draft.resource, limited: Some(limited), ..Default::default() }
}

fn people_draft(binding: &PeopleBinding) -> v1::RoleBindingDraft {
    v1::RoleBindingDraft {
        provider: Some(binding.people.provider.to_string()),
        claims: binding.people.claims.clone(),
        ..binding_draft(
            (&binding.name, &binding.scope),
            binding.role,
            &binding.more_roles,
            &binding.limit,
        )
    }
}

fn provider_draft(draft: &model::Draft, spec: &model::ProviderSpec) -> v1::IdentityProviderDraft {
    let DraftMeta { resource, labels, annotations, if_revision } =
        DraftMeta::of(&Key::Provider(draft.name.clone()), draft);
    let spec = Some(people::spec_to_proto(spec));
    v1::IdentityProviderDraft { resource, labels, annotations, if_revision, spec }
}

fn tenant(draft: v1::TenantDraft) -> FieldResult<Command> {
    let display_name = draft.display_name;
    let parts = DraftMeta {
        resource: draft.resource,
        labels: draft.labels,
        annotations: draft.annotations,
        if_revision: draft.if_revision,
    };
    let Key::Tenant(name) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::Tenant));
    };
    Ok(Command::ApplyTenant { draft: parts.draft(name), display_name })
}

fn host(draft: v1::HostDraft) -> FieldResult<Command> {
    let site = field::optional_name("site", draft.site.as_deref())?;
    let zone = field::optional_name("zone", draft.zone.as_deref())?;
    let parts = DraftMeta {
        resource: draft.resource,
        labels: draft.labels,
        annotations: draft.annotations,
        if_revision: draft.if_revision,
    };
    let Key::Host(tenant, name) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::Host));
    };
    Ok(Command::ApplyHost { tenant, draft: parts.draft(name), site, zone })
}

fn cluster(draft: v1::ClusterDraft) -> FieldResult<Command> {
    let spec = cluster::spec_from_proto(draft.spec)?;
    let parts = DraftMeta {
        resource: draft.resource,
        labels: draft.labels,
        annotations: draft.annotations,
        if_revision: draft.if_revision,
    };
    let Key::Cluster(tenant, name) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::Cluster));
    };
    Ok(Command::ApplyCluster { tenant, draft: parts.draft(name), spec })
}

/// An application for a draft, in which a container without a network would get the default.
fn with_stated_network(application: &model::Application) -> v1::Application {
    let mut stated = application_to_proto(application);
    if application.driver == model::DriverKind::Container {
        let host = v1::Network { host: true, ..Default::default() };
        stated.process.get_or_insert_default().network.get_or_insert(host);
    }
    stated
}

fn package(draft: v1::PackageDraft) -> FieldResult<Command> {
    let applications = applications_from_proto(draft.applications)?;
    let catalog = catalog::from_proto(draft.catalog)?.into();
    let parts = DraftMeta {
        resource: draft.resource,
        labels: draft.labels,
        annotations: draft.annotations,
        if_revision: draft.if_revision,
    };
    let Key::Package(tenant, name, version) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::Package));
    };
    Ok(Command::ApplyPackage { tenant, draft: parts.draft(name), version, applications, catalog })
}

fn deployment(draft: v1::DeploymentDraft) -> FieldResult<Command> {
    let spec = spec_from_proto(draft.spec)?;
    let parts = DraftMeta {
        resource: draft.resource,
        labels: draft.labels,
        annotations: draft.annotations,
        if_revision: draft.if_revision,
    };
    let Key::Deployment(tenant, name) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::Deployment));
    };
    Ok(Command::ApplyDeployment { tenant, draft: parts.draft(name), spec: Box::new(spec) })
}

fn role_binding(draft: v1::RoleBindingDraft) -> FieldResult<Command> {
    let (operator, scope) = binding_key("resource", &draft.resource)?;
    let (role, more_roles, limit) = match draft.limited {
        Some(_) if draft.role != 0 || !draft.more_roles.is_empty() => {
            let message = "the draft has roles with a limit and roles without one";
            return Err(bad_field("role", message, "name all roles in limited.roles"));
        }
        Some(limited) => limited_from_proto(limited)?,
        None => (
            role_from_proto("role", draft.role)?,
            roles_from_proto("more_roles", draft.more_roles)?,
            Default::default(),
        ),
    };
    Ok(match people::selector_from_proto(draft.provider.as_deref(), draft.claims)? {
        Some(people) => {
            let binding = PeopleBinding { name: operator, scope, role, more_roles, people, limit };
            Command::BindPeople(Box::new(binding))
        }
        None => Command::BindRole { operator, scope, role, more_roles, limit },
    })
}

fn identity_provider(draft: v1::IdentityProviderDraft) -> FieldResult<Command> {
    let v1::IdentityProviderDraft { resource, labels, annotations, if_revision, spec } = draft;
    let spec = Box::new(people::spec_from_proto(spec)?);
    let parts = DraftMeta { resource, labels, annotations, if_revision };
    let Key::Provider(name) = parts.key()? else {
        return Err(resource::other_kind("resource", v1::Kind::IdentityProvider));
    };
    Ok(Command::ApplyProvider { draft: parts.draft(name), spec })
}

/// The common fields of all drafts.
pub(crate) struct DraftMeta {
    pub(crate) resource: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) if_revision: Option<u64>,
}

impl DraftMeta {
    fn of(key: &Key, draft: &model::Draft) -> Self {
        Self {
            resource: resource::format(key).unwrap_or_default(),
            labels: draft.labels.clone(),
            annotations: draft.annotations.clone(),
            if_revision: draft.if_revision.map(|revision| revision.0),
        }
    }

    pub(crate) fn key(&self) -> FieldResult<Key> {
        resource::parse("resource", &self.resource)
    }

    pub(crate) fn draft(self, name: Name) -> model::Draft {
        model::Draft {
            name,
            labels: self.labels,
            annotations: self.annotations,
            if_revision: self.if_revision.map(Revision),
        }
    }
}
