//! Converts resources of simple kinds. Each kind has its fields here.

use super::{
    draft::DraftMeta,
    field::{self, FieldContext, FieldResult},
    host_config, infrastructure, meta, operation, product,
};
use crate::{
    reason::bad_field,
    resource,
    v1::{self, object_spec::Spec},
};
use model::{
    Command, Key, Name, Object, ObjectSpec, Registry, RegistryType, SealedValue, Secret,
    Subscription,
};

fn spec_to_proto(spec: &ObjectSpec) -> v1::ObjectSpec {
    let spec = match spec {
        ObjectSpec::Registry(registry) => Spec::Registry(registry_to_proto(registry)),
        ObjectSpec::Product(product) => Spec::Product(product::to_proto(product)),
        ObjectSpec::Subscription(subscription) => Spec::Subscription(v1::SubscriptionSpec {
            owner: subscription.owner.to_string(),
            share_failures: *subscription.share_failures,
        }),
        ObjectSpec::Validator(validator) => Spec::Validator(product::validator_to_proto(validator)),
        ObjectSpec::Policy(policy) => Spec::Policy(product::policy_to_proto(policy)),
        ObjectSpec::Task(task) => Spec::Task(super::task::to_proto(task)),
        ObjectSpec::Database(database) => Spec::Database(super::database::to_proto(database)),
        ObjectSpec::Route(route) => Spec::Route(super::route::to_proto(route)),
        ObjectSpec::Notifier(notifier) => Spec::Notifier(super::notifier::to_proto(notifier)),
        ObjectSpec::LogSink(sink) => Spec::LogSink(super::log_sink::to_proto(sink)),
        ObjectSpec::GitSource(source) => Spec::GitSource(super::git_source::to_proto(source)),
        ObjectSpec::BackupPolicy(policy) => {
            Spec::BackupPolicy(super::backup::policy_to_proto(policy))
        }
        ObjectSpec::Region(region) => {
            Spec::Region(v1::RegionSpec { parent: region.parent.as_ref().map(Name::to_string) })
        }
        ObjectSpec::Silence(silence) => Spec::Silence(super::alert::silence_to_proto(silence)),
        ObjectSpec::Site(site) => Spec::Site(infrastructure::site_to_proto(site)),
        ObjectSpec::Window(window) => Spec::Window(infrastructure::window_to_proto(window)),
        ObjectSpec::Operation(operation) => Spec::Operation(operation::to_proto(operation)),
        ObjectSpec::HostConfig(config) => Spec::HostConfig(host_config::to_proto(config)),
        ObjectSpec::Secret(secret) => Spec::Secret(v1::SecretSpec {
            keys: secret.values.keys().cloned().collect(),
            memory_only: secret.memory_only,
            used_by: Vec::new(),
        }),
    };
    v1::ObjectSpec { spec: Some(spec) }
}

fn spec_from_proto(spec: Option<v1::ObjectSpec>) -> FieldResult<ObjectSpec> {
    match field::required("spec", spec.and_then(|spec| spec.spec))? {
        Spec::Registry(registry) => registry_from_proto(registry).map(ObjectSpec::Registry),
        Spec::Product(product) => product::from_proto(product).map(ObjectSpec::Product),
        Spec::Subscription(subscription) => Ok(ObjectSpec::Subscription(Subscription {
            owner: field::name("owner", &subscription.owner)?,
            share_failures: subscription.share_failures.into(),
        })),
        Spec::Validator(validator) => {
            product::validator_from_proto(&validator).map(ObjectSpec::Validator)
        }
        Spec::Policy(policy) => product::policy_from_proto(policy).map(ObjectSpec::Policy),
        Spec::Task(task) => super::task::from_proto(task).map(ObjectSpec::Task),
        Spec::Database(database) => super::database::from_proto(database).map(ObjectSpec::Database),
        Spec::Route(route) => super::route::from_proto(route).map(ObjectSpec::Route),
        Spec::Notifier(notifier) => super::notifier::from_proto(notifier).map(ObjectSpec::Notifier),
        Spec::LogSink(sink) => super::log_sink::from_proto(sink).map(ObjectSpec::LogSink),
        Spec::GitSource(source) => super::git_source::from_proto(source).map(ObjectSpec::GitSource),
        Spec::BackupPolicy(policy) => {
            super::backup::policy_from_proto(policy).map(ObjectSpec::BackupPolicy)
        }
        Spec::Region(region) => Ok(ObjectSpec::Region(model::Region {
            parent: field::optional_name("parent", region.parent.as_deref())?,
        })),
        Spec::Silence(spec) => super::alert::silence_from_proto(spec).map(ObjectSpec::Silence),
        Spec::Site(site) => infrastructure::site_from_proto(site).map(ObjectSpec::Site),
        Spec::Window(window) => infrastructure::window_from_proto(window).map(ObjectSpec::Window),
        Spec::Operation(operation) => operation::from_proto(operation).map(ObjectSpec::Operation),
        Spec::HostConfig(config) => host_config::from_proto(config).map(ObjectSpec::HostConfig),
        Spec::Secret(v1::SecretSpec { keys, memory_only, .. }) => {
            let values = keys.into_iter().map(|key| (key, SealedValue::default())).collect();
            Ok(ObjectSpec::Secret(Secret { values, memory_only }))
        }
    }
}

/// The spec of a kind with defaults as it would be stored, so that its defaults do not look like changes.
pub fn with_defaults(spec: Option<v1::ObjectSpec>) -> Option<v1::ObjectSpec> {
    match spec_from_proto(spec.clone()) {
        Ok(
            read @ (ObjectSpec::Task(_)
            | ObjectSpec::Database(_)
            | ObjectSpec::Notifier(_)
            | ObjectSpec::LogSink(_)
            | ObjectSpec::BackupPolicy(_)
            | ObjectSpec::HostConfig(_)
            | ObjectSpec::Route(_)
            | ObjectSpec::Silence(_)
            | ObjectSpec::Site(_)
            | ObjectSpec::Window(_)
            | ObjectSpec::Operation(_)),
        ) => Some(spec_to_proto(&read)),
        _ => spec,
    }
}

fn registry_to_proto(registry: &Registry) -> v1::RegistrySpec {
    let kind = match registry.kind {
        RegistryType::Image => v1::RegistryType::Image,
        RegistryType::Helm => v1::RegistryType::Helm,
        RegistryType::Object => v1::RegistryType::Object,
        RegistryType::Npm => v1::RegistryType::Npm,
    };
    v1::RegistrySpec {
        address: registry.address.clone(),
        r#type: kind.into(),
        credentials: registry.credentials.as_ref().map(Name::to_string),
        mirror: registry.mirror.to_string(),
        ca: registry.ca.0.clone(),
        reserved_scopes: registry.reserved_scopes.0.clone(),
    }
}

fn registry_from_proto(registry: v1::RegistrySpec) -> FieldResult<Registry> {
    let kind = match v1::RegistryType::try_from(registry.r#type) {
        Ok(v1::RegistryType::Unspecified | v1::RegistryType::Image) => RegistryType::Image,
        Ok(v1::RegistryType::Helm) => RegistryType::Helm,
        Ok(v1::RegistryType::Object) => RegistryType::Object,
        Ok(v1::RegistryType::Npm) => RegistryType::Npm,
        Err(_unknown) => return field::unknown_word("type", "image, helm, object, npm"),
    };
    let credentials = field::optional_name("credentials", registry.credentials.as_deref())?;
    Ok(Registry {
        address: registry.address,
        kind,
        credentials,
        mirror: registry.mirror.into(),
        ca: registry.ca.into(),
        reserved_scopes: registry.reserved_scopes.into(),
    })
}

/// The message of a tenant's resource.
pub fn to_proto(tenant: &Name, object: &Object) -> v1::Object {
    let Object { meta, spec, previous: _, control: _, calendars: _ } = object;
    let key = Key::Object(tenant.clone(), spec.kind(), meta.name.clone());
    let meta = Some(meta::to_proto(&key, meta));
    v1::Object { meta, spec: Some(spec_to_proto(spec)), ..Default::default() }
}

/// The command that a draft asks for.
pub(crate) fn command(draft: v1::ObjectDraft) -> FieldResult<Command> {
    let v1::ObjectDraft { resource, labels, annotations, if_revision, spec } = draft;
    let parts = DraftMeta { resource, labels, annotations, if_revision };
    let spec = Box::new(spec_from_proto(spec).within("spec")?);
    if let ObjectSpec::Secret(_) = *spec {
        let remedy = "set it with `muster secret set`, so that no manifest holds its values";
        return Err(bad_field("spec", "a manifest cannot set a secret", remedy));
    }
    match parts.key()? {
        Key::Object(tenant, kind, name) if kind == spec.kind() => {
            Ok(Command::ApplyObject { tenant, draft: parts.draft(name), spec })
        }
        _ => Err(resource::other_kind("resource", v1::Kind::Object)),
    }
}

/// The draft that asks for these fields.
pub(crate) fn draft(parts: DraftMeta, spec: &ObjectSpec) -> v1::ObjectDraft {
    let DraftMeta { resource, labels, annotations, if_revision } = parts;
    let spec = Some(spec_to_proto(spec));
    v1::ObjectDraft { resource, labels, annotations, if_revision, spec }
}
