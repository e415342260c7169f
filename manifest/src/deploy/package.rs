//! The package version that runs an image: the deployment's current one with the image replaced, or a new one
//! with the image's defaults.
//!
//! A package from a manifest keeps every setting. A package that was generated from an image also takes the new
//! image's defaults, such as its probes, wherever no user has set another value.

use super::{
    application::{self, Given},
    chart, containers, invalid, name_in, names, network, position_of, sources, stored,
};
use crate::{Change, Kind, Present, Target};
use api::{
    convert,
    json::Schema,
    v1::{self, document::Draft},
};
use model::{Name, Rejection, SOURCES_ANNOTATION, State, limits::VERSION_MAX_BYTES};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The annotation with the settings that requests gave. With several applications, `.NAME` follows.
const GIVEN: &str = "muster/deploy-flags";
/// The annotation of a package that was generated from an image's defaults.
pub(crate) const GENERATED: &str = "muster/generated";

/// A package version with the new image.
pub(super) struct Built {
    pub(super) package: v1::Package,
    /// The position of the application that has the image.
    pub(super) position: usize,
    /// Whether the version is not stored yet.
    is_new: bool,
    /// Whether the application had an init process only because an earlier release generated it.
    loses_init: bool,
    /// The paths of earlier single values that the request has replaced by others.
    dropped: Vec<String>,
    /// The paths of earlier single values that hide the request's values files.
    pub(super) hiding: Vec<String>,
}

impl Built {
    /// The change that stores the package, with its differences from `current`.
    pub(super) fn change(
        &self,
        schema: &Schema,
        state: &State,
        current: Option<&v1::Package>,
    ) -> Option<Change> {
        if current == Some(&self.package) {
            return None;
        }
        let before = current.and_then(|package| {
            let resource = package.meta.as_ref()?.resource.clone();
            Present::read(schema, state, &Target { kind: Kind::Package, resource })
        });
        let v1::Meta { resource, labels, annotations, .. } = self.package.meta.clone()?;
        let (applications, if_revision) =
            (self.package.applications.clone(), self.is_new.then_some(0));
        let difference = self
            .loses_init
            .then(|| "its program is process 1 (--init keeps the init process)".to_owned());
        let warning = crate::defaults::warning(
            &resource,
            &applications[self.position].name,
            difference.as_slice(),
        );
        let dropped = (!self.dropped.is_empty()).then(|| v1::Warning {
            resource: resource.clone(),
            code: "VALUES_REMOVED".to_owned(),
            message: format!(
                "newer values replace those of an earlier --set, so this removes {}",
                self.dropped.join(", ")
            ),
        });
        let catalog = self.package.catalog.clone();
        let draft =
            v1::PackageDraft { resource, labels, annotations, if_revision, applications, catalog };
        let mut change = Change::new(
            schema,
            before.as_ref(),
            v1::Document { draft: Some(Draft::Package(draft)) },
        );
        // The annotations repeat the settings, and the deployment shows the version.
        change.fields.retain(|change| change.field.starts_with("spec.applications"));
        change.warnings.extend(warning.into_iter().chain(dropped));
        Some(change)
    }
}

pub(super) fn with_image(
    state: &State,
    tenant: &Name,
    current: Option<&v1::Package>,
    image: &v1::Application,
    overrides: &BTreeMap<String, v1::Override>,
    request: &v1::DeployRequest,
) -> Result<Built, Rejection> {
    check_partitions(image, request)?;
    let mut package = current.cloned().map_or_else(|| from_image(image, &request.app), Ok)?;
    let taken = containers::take(state, tenant, &mut package.applications);
    let position = select(state, tenant, &package, image, &request.app)?;
    let is_generated = is_generated(state, tenant, &package);
    let key = key_of_given(&package, &package.applications[position].name);
    let earlier = given(&package, &key, is_generated);
    let mut given = earlier.clone();
    let application = &mut package.applications[position];
    let was_container = current.is_some() && application.driver() == v1::DriverKind::Container;
    let is_new = !was_container && network::lacks_network(state, image);
    let unpublished = network::restore_exposed(application);
    // With the same image the package stays as it is, also if an earlier release read fewer defaults of it.
    let follows = is_generated && (current.is_none() || digest_of(application) != digest_of(image));
    if follows && let Some(old) = defaults(state, tenant, application).filter(|_| current.is_some())
    {
        application::follow_defaults(application, &old, image, &given);
    }
    application::replace_image(application, image);
    let loses_init = follows && application::default_to_no_init(application, &given);
    let loses_init = loses_init
        && current.is_some()
        && request.settings.as_ref().is_none_or(|settings| settings.init.is_none());
    let unset = unset_in_package(request, overrides.get(&application.name));
    application::unset(application, &mut given, &unset, is_generated.then_some(image));
    let (before, settings) = (application.clone(), request.settings.clone().unwrap_or_default());
    let merged =
        keeps_version(request).then(|| chart::merged(request, given.values_of(application)));
    application::set(application, &mut given, merged.as_ref().unwrap_or(&settings));
    super::passwords::follow_words(application, request);
    let ports = (is_generated.then_some(&image.ports), &unpublished);
    application::set_network(application, &mut given, (&settings, is_new), ports);
    let hiding = application::follow_values(application, &mut given, &before, &settings);
    // In the form of a stored one, with which it is compared. The log reports what is invalid.
    if let Ok(read) = convert::package::application_from_proto(application.clone()) {
        *application = convert::package::application_to_proto(&read);
    }
    let name = application.name.clone();
    network::join_lead(state, tenant, current, &mut package, position);
    taken.restore(state, tenant, &mut package.applications)?;
    network::settle_sidecars(state, current, &mut package.applications, &name, &settings.network);
    let position = position_of(&package, &name, "app")?;
    if current == Some(&package) && given == earlier {
        let dropped = Vec::new();
        return Ok(Built { package, position, is_new: false, loses_init, dropped, hiding });
    }
    let annotations = &mut package.meta.get_or_insert_default().annotations;
    annotations.remove(&key);
    // They have no part in the name of the version.
    let sources = annotations.remove(SOURCES_ANNOTATION).unwrap_or_default();
    if given != Given::default() {
        annotations.insert(key, serde_json::to_string(&given).unwrap_or_default());
    }
    if is_generated {
        annotations.insert(GENERATED.to_owned(), "true".to_owned());
    }
    let is_plain = is_generated && given == Given::default();
    let mut dropped: Vec<_> = earlier.paths().difference(&given.paths()).cloned().collect();
    dropped.retain(|_| !chart::unsets(request, "set"));
    let mut built =
        with_free_version(state, tenant, package, position, is_plain, given.on_disconnect);
    if built.is_new {
        sources::record_image((state, tenant), &mut built.package, (image, request), &sources);
    }
    Ok(Built { loses_init, dropped, hiding, ..built })
}

pub(super) fn keeps_version(request: &v1::DeployRequest) -> bool {
    matches!(request.source, Some(v1::deploy_request::Source::KeepVersion(_)))
}

/// The fields to remove from an application. Values that the request replaces stay until then, with their passwords.
fn unset_in_package(request: &v1::DeployRequest, changes: Option<&v1::Override>) -> Vec<String> {
    let settings = request.settings.as_ref().filter(|_| keeps_version(request));
    let stays = |field: &str| match field.strip_prefix("env.") {
        // Removing an override brings the package's own value back.
        Some(name) => changes.is_some_and(|own| own.env.contains_key(name)),
        None if field == "set" => settings.is_some_and(chart::has_set),
        None => field == "values" && settings.is_some_and(chart::has_values),
    };
    request.unset.iter().filter(|field| !stays(field)).cloned().collect()
}

/// The annotation with the settings that requests gave to an application.
fn key_of_given(package: &v1::Package, application: &str) -> String {
    match package.applications.as_slice() {
        [_] => GIVEN.to_owned(),
        _ => format!("{GIVEN}.{application:.50}").trim_end_matches('-').to_owned(),
    }
}

/// The settings that requests gave to an application without sidecars.
pub(super) fn given_to(package: &v1::Package, application: &str) -> Given {
    given(package, &key_of_given(package, application), false)
}

fn check_partitions(image: &v1::Application, request: &v1::DeployRequest) -> Result<(), Rejection> {
    if image.driver() == v1::DriverKind::Helm && request.partitions.is_some_and(|number| number > 1)
    {
        let remedy = "omit --replicas; the chart's own values set the number of its pods";
        return Err(invalid("partitions", "a chart has one release on each cluster", remedy));
    }
    Ok(())
}

fn from_image(image: &v1::Application, app: &str) -> Result<v1::Package, Rejection> {
    let name = if app.is_empty() { image.name.clone() } else { name_in("app", app)?.to_string() };
    let annotations = BTreeMap::from([(GENERATED.to_owned(), "true".to_owned())]);
    Ok(v1::Package {
        catalog: None,
        meta: Some(v1::Meta { name: name.clone(), annotations, ..Default::default() }),
        version: String::new(),
        applications: vec![v1::Application { name, ..image.clone() }],
    })
}

/// The application that gets the image: the named one, the only one, or the one that the repository identifies.
fn select(
    state: &State,
    tenant: &Name,
    package: &v1::Package,
    image: &v1::Application,
    app: &str,
) -> Result<usize, Rejection> {
    if !app.is_empty() {
        return position_of(package, app, "app");
    }
    let matches = |application: &v1::Application| {
        package.applications.len() == 1
            || application.name == image.name
            || defaults(state, tenant, application).is_some_and(|old| old.name == image.name)
    };
    let mut found =
        package.applications.iter().enumerate().filter(|(_, application)| matches(application));
    match (found.next(), found.next()) {
        (Some((position, _)), None) => Ok(position),
        _ => {
            let message = "the deployment has several applications, and the image's name does not identify one";
            Err(invalid("app", message, format!("name one with --app: {}", names(package))))
        }
    }
}

fn digest_of(application: &v1::Application) -> &str {
    application.artifacts.get("main").map_or("", String::as_str)
}

/// `-` and the first digits of the digest of an application's image.
fn digest_suffix(application: &v1::Application) -> String {
    format!("-{:.8}", digest_of(application).trim_start_matches("sha256:"))
}

/// The defaults of an application's image.
fn defaults(
    state: &State,
    tenant: &Name,
    application: &v1::Application,
) -> Option<v1::Application> {
    let image = state.images.get(&(tenant.clone(), digest_of(application).parse().ok()?))?;
    Some(convert::package::application_to_proto(&image.application))
}

fn has_marker(package: &v1::Package) -> bool {
    package.meta.as_ref().is_some_and(|meta| meta.annotations.contains_key(GENERATED))
}

/// Whether a package was generated from an image. Earlier releases set no annotation: their packages are named like
/// the application, have the digest in the version, and differ from the image only by flags.
pub(super) fn is_generated(state: &State, tenant: &Name, package: &v1::Package) -> bool {
    let leads: Vec<_> = package.applications.iter().filter(|own| !super::is_sidecar(own)).collect();
    let (&[only], Some(meta)) = (leads.as_slice(), &package.meta) else {
        return false;
    };
    let has_defaults = || {
        defaults(state, tenant, only).is_some_and(|image| {
            let (name, version) = (only.name.clone(), only.version.clone());
            *only == v1::Application { name, version, on_disconnect: only.on_disconnect, ..image }
        })
    };
    has_marker(package)
        || (meta.name == only.name
            && package.version.contains(&digest_suffix(only))
            && (meta.annotations.contains_key(GIVEN) || has_defaults()))
}

fn policy_suffix(application: &v1::Application) -> &'static str {
    match application.on_disconnect() {
        v1::OnDisconnect::Stop => "-stop",
        v1::OnDisconnect::Replace => "-replace",
        v1::OnDisconnect::KeepRunning | v1::OnDisconnect::Unspecified => "-keep-running",
    }
}

fn given(package: &v1::Package, key: &str, is_generated: bool) -> Given {
    let text = package.meta.as_ref().and_then(|meta| meta.annotations.get(key));
    let mut given: Given =
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    // Earlier releases noted only in the version that a policy was given. Its value is the application's.
    if is_generated && !has_marker(package) {
        given.on_disconnect = package.version.ends_with(policy_suffix(&package.applications[0]));
    }
    given.sort();
    given
}

/// Names the version. Equal content gets the same version, and other content never one that is taken.
fn with_free_version(
    state: &State,
    tenant: &Name,
    mut package: v1::Package,
    position: usize,
    is_plain: bool,
    has_policy: bool,
) -> Built {
    let application = package.applications[position].clone();
    let mut meta = package.meta.take().unwrap_or_default();
    let settings = |annotations: &BTreeMap<String, String>| {
        let mut settings = annotations.clone();
        settings.remove(GENERATED);
        settings.remove(SOURCES_ANNOTATION);
        settings
    };
    let content = format!("{:?} {:?} {:?}", package.applications, meta.labels, meta.annotations);
    // A package without these settings keeps the version that earlier releases gave it.
    let content = content.replace(", stop_after_ms: 0", "").replace(", sidecar_of: \"\"", "");
    let content = content.replace(", start_period_seconds: 0", "").replace(", pids_limit: 0", "");
    let content = content.replace(", tty: false", "").replace(", stdin_open: false", "");
    let content = content.replace(", file_permissions: {}", "").replace(", secret_files: {}", "");
    let content = content.replace(", reservations: None", "");
    let content = content.replace(", failover_without_data: None", "");
    // A published port has an `address` too.
    let content = content.replace(", address: \"\", group: ", ", group: ");
    let content = content.replace(", networks: [], disabled: false", "");
    let content = content.replace(", cluster_only: false", "").replace(", shared: []", "");
    let content = content.replace(", host_loopback: false, host: false", "");
    // Stored versions with a given policy end with it, and equal content must find them.
    let policy = if has_policy { policy_suffix(&application) } else { "" };
    let is_generated = meta.annotations.contains_key(GENERATED);
    let mut attempt = u64::from(!is_plain);
    loop {
        let suffix = match attempt {
            0 => digest_suffix(&application),
            _ => format!(
                "-{:.12}{policy}",
                hex::encode(Sha256::digest(format!("{attempt} {content}")))
            ),
        };
        let version = with_suffix(&application.version, &suffix);
        match stored(state, tenant, &meta.name, &version) {
            None => {
                meta.resource =
                    format!("tenants/{tenant}/packages/{}/versions/{version}", meta.name);
                let package = v1::Package { meta: Some(meta), version, ..package };
                return Built {
                    package,
                    position,
                    is_new: true,
                    loses_init: false,
                    dropped: Vec::new(),
                    hiding: Vec::new(),
                };
            }
            Some(taken)
                if (&taken.applications, &taken.catalog)
                    == (&package.applications, &package.catalog)
                    && self::is_generated(state, tenant, &taken) == is_generated
                    && taken.meta.as_ref().is_some_and(|own| {
                        settings(&own.annotations) == settings(&meta.annotations)
                    }) =>
            {
                return Built {
                    package: taken,
                    position,
                    is_new: false,
                    loses_init: false,
                    dropped: Vec::new(),
                    hiding: Vec::new(),
                };
            }
            Some(_) => attempt += 1,
        }
    }
}

/// Appends a suffix to an application's version, and cuts the version if both are too long.
pub(super) fn with_suffix(version: &str, suffix: &str) -> String {
    let kept = version.get(..VERSION_MAX_BYTES.saturating_sub(suffix.len())).unwrap_or(version);
    format!("{}{suffix}", kept.trim_end_matches(['.', '-', '+']))
}
