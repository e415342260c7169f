//! Conversions of packages, their applications, and images.

use super::{
    catalog,
    field::{self, FieldContext, FieldResult},
    host::{driver_from_proto, driver_to_proto, resources_from_proto, resources_to_proto},
    meta, process,
    serving::{self, ServingFields},
};
use crate::v1;
use model::{Application, Image, ImageContainers, Key, Name, OnDisconnect, Package, Value};
use std::collections::BTreeMap;

/// The message of a tenant's package version.
pub fn to_proto(tenant: &Name, package: &Package) -> v1::Package {
    let Package { meta, version, applications, catalog, expiry: _ } = package;
    let key = Key::Package(tenant.clone(), meta.name.clone(), version.clone());
    v1::Package {
        meta: Some(meta::to_proto(&key, meta)),
        version: version.clone(),
        applications: applications.iter().map(application_to_proto).collect(),
        catalog: catalog::to_proto(catalog),
    }
}

/// The message of a tenant's image.
pub fn image_to_proto(tenant: &Name, image: &Image) -> v1::Image {
    // `blobs` covers `size_bytes`.
    let Image { meta, digest, application, size_bytes: _, parts, may_expire: _ } = image;
    v1::Image {
        meta: Some(meta::to_proto(&Key::Image(tenant.clone(), *digest), meta)),
        digest: digest.to_string(),
        size_bytes: image.blobs().map(|blob| blob.size_bytes).sum(),
        application: Some(application_to_proto(application)),
        containers: parts.containers.as_deref().map(containers_to_proto),
    }
}

/// The message of the containers of an application image.
pub fn containers_to_proto(containers: &ImageContainers) -> v1::ImageContainers {
    // `all` covers `sidecars`, and only the deletion of the image reads `embedded`.
    let ImageContainers { main, sidecars: _, needed, embedded: _ } = containers;
    v1::ImageContainers {
        modules: containers.all().map(application_to_proto).collect(),
        main: main.as_ref().map(|main| main.name.to_string()).unwrap_or_default(),
        needed: needed.iter().map(Name::to_string).collect(),
    }
}

/// The containers of a message, which describes an image that is not stored.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn containers_from_proto(containers: v1::ImageContainers) -> FieldResult<ImageContainers> {
    let mut sidecars = applications_from_proto(containers.modules)?;
    let position = sidecars.iter().position(|own| own.name.as_str() == containers.main);
    let main = position.map(|position| sidecars.remove(position));
    Ok(ImageContainers {
        main,
        sidecars,
        needed: field::names("needed", &containers.needed)?,
        embedded: Default::default(),
    })
}

/// The message of an application.
pub fn application_to_proto(application: &Application) -> v1::Application {
    let artifact = |(role, digest): (&Name, &model::Digest)| (role.to_string(), digest.to_string());
    let serving = serving::to_proto(&application.serving);
    v1::Application {
        name: application.name.to_string(),
        version: application.version.clone(),
        driver: driver_to_proto(application.driver).into(),
        num_partitions: application.num_partitions,
        artifacts: application.artifacts.iter().map(artifact).collect(),
        limits: Some(resources_to_proto(application.limits)),
        on_disconnect: policy_to_proto(application.on_disconnect).into(),
        stop_grace_ms: application.stop_grace_ms,
        env: env_to_proto(&application.env),
        zones: application.zones.iter().map(Name::to_string).collect(),
        ports: serving.ports,
        startup_probe: serving.startup_probe,
        readiness_probe: serving.readiness_probe,
        liveness_probe: serving.liveness_probe,
        idle_probe: serving.idle_probe,
        max_defer_ms: serving.max_defer_ms,
        stateless: serving.stateless,
        every_host: serving.every_host,
        process: process::to_proto(&application.process),
    }
}

/// The application of a message.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn application_from_proto(mut application: v1::Application) -> FieldResult<Application> {
    if let Some(process) = &mut application.process {
        process.network.take_if(|network| network.host);
    }
    let on_disconnect = match application.on_disconnect {
        0 => OnDisconnect::default(),
        stated => policy_from_proto("on_disconnect", stated)?,
    };
    let with_stored =
        |application| super::process::with_contents(super::chart::with_artifacts(application));
    Ok(with_stored(Application {
        name: field::name("name", &application.name)?,
        version: field::version("version", application.version)?,
        driver: driver_from_proto("driver", application.driver)?,
        num_partitions: application.num_partitions,
        artifacts: field::name_map("artifacts", application.artifacts, |text| {
            field::digest("", &text)
        })?,
        limits: resources_from_proto("limits", application.limits)?,
        on_disconnect,
        stop_grace_ms: application.stop_grace_ms,
        env: env_from_proto(application.env)?,
        zones: field::names("zones", &application.zones)?,
        serving: serving::from_proto(ServingFields {
            ports: application.ports,
            startup_probe: application.startup_probe,
            readiness_probe: application.readiness_probe,
            liveness_probe: application.liveness_probe,
            idle_probe: application.idle_probe,
            max_defer_ms: application.max_defer_ms,
            stateless: application.stateless,
            every_host: application.every_host,
        })?
        .into(),
        process: process::from_proto(application.process).within("process")?.into(),
    }))
}

pub(crate) fn applications_from_proto(
    applications: Vec<v1::Application>,
) -> FieldResult<Vec<Application>> {
    let read = |(at, application)| {
        application_from_proto(application).within(format_args!("applications[{at}]"))
    };
    applications.into_iter().enumerate().map(read).collect()
}

pub(crate) fn policy_to_proto(policy: OnDisconnect) -> v1::OnDisconnect {
    match policy {
        OnDisconnect::KeepRunning => v1::OnDisconnect::KeepRunning,
        OnDisconnect::Stop => v1::OnDisconnect::Stop,
        OnDisconnect::Replace => v1::OnDisconnect::Replace,
    }
}

pub(crate) fn policy_from_proto(field: &str, policy: i32) -> FieldResult<OnDisconnect> {
    match v1::OnDisconnect::try_from(policy) {
        Ok(v1::OnDisconnect::KeepRunning) => Ok(OnDisconnect::KeepRunning),
        Ok(v1::OnDisconnect::Stop) => Ok(OnDisconnect::Stop),
        Ok(v1::OnDisconnect::Replace) => Ok(OnDisconnect::Replace),
        Ok(v1::OnDisconnect::Unspecified) | Err(_) => {
            field::unknown_word(field, "keep_running, stop, replace")
        }
    }
}

pub(crate) fn env_to_proto(env: &BTreeMap<String, Value>) -> BTreeMap<String, v1::Value> {
    let value = |value: &Value| match value {
        Value::Literal(text) => v1::value::Value::Literal(text.clone()),
        Value::DatabaseRef { name, field } => {
            v1::value::Value::DatabaseRef(super::database::reference_to_proto(name, *field))
        }
        Value::SecretRef { name, key, file, path } => v1::value::Value::SecretRef(v1::SecretRef {
            name: name.to_string(),
            key: key.clone(),
            file: **file,
            path: path.0.clone(),
        }),
        Value::Joined(parts) => super::joined::to_proto(parts),
    };
    env.iter().map(|(key, found)| (key.clone(), v1::Value { value: Some(value(found)) })).collect()
}

pub(crate) fn env_from_proto(
    env: BTreeMap<String, v1::Value>,
) -> FieldResult<BTreeMap<String, Value>> {
    values_from_proto("env", env)
}

/// Variables or parameters in the field `name`.
pub(crate) fn values_from_proto(
    name: &str,
    values: BTreeMap<String, v1::Value>,
) -> FieldResult<BTreeMap<String, Value>> {
    let read = |value: v1::Value| match field::required("value", value.value)? {
        v1::value::Value::Literal(text) => Ok(Value::Literal(text)),
        v1::value::Value::DatabaseRef(reference) => {
            super::database::reference_from_proto(&reference).within("database")
        }
        v1::value::Value::Join(joined) => super::joined::from_proto(joined).within("join"),
        v1::value::Value::SecretRef(secret) if secret.name.contains('$') => {
            Ok(Value::Joined(vec![super::joined::secret(secret).within("secret_ref")?]))
        }
        v1::value::Value::SecretRef(secret) => Ok(Value::SecretRef {
            name: field::name("name", &secret.name).within("secret_ref")?,
            key: secret.key,
            file: secret.file.into(),
            path: secret.path.into(),
        }),
    };
    let item = |(key, value): (String, v1::Value)| {
        let value = read(value).within(format_args!("{name}[{key:?}]"))?;
        Ok((key, value))
    };
    values.into_iter().map(item).collect()
}
