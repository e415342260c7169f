//! A chart with all the values that a request would give it, and the images that its changed tags name.

use super::{Source, chart, deploy, deployment_draft, name_in, profile::profile, stored};
use api::{
    json::Schema,
    v1::{self, document::Draft, value},
};
use model::{Rejection, State, field_path, pinned_image, without_tag};
use serde_json::Value;
use std::collections::BTreeMap;

/// The only chart of a package that a request may be for.
pub(super) fn chart_in<'a>(
    package: &'a v1::Package,
    request: &v1::DeployRequest,
    source: &Source,
) -> Option<&'a v1::Application> {
    let mut found = package.applications.iter().filter(|application| {
        let is_other = matches!(source, Source::Image(image)
            if image.artifacts.get("main") != application.artifacts.get("main"));
        application.driver() == v1::DriverKind::Helm
            && (request.app.is_empty() || application.name == request.app)
            && !is_other
    });
    found.next().filter(|_| found.next().is_none())
}

/// The literal variables as single values in JSON, with the types that a host gives them.
pub(super) fn variables<'a>(
    env: impl Iterator<Item = (&'a String, &'a v1::Value)>,
) -> impl Iterator<Item = (String, String)> {
    env.filter_map(|(name, variable)| {
        let Some(value::Value::Literal(text)) = &variable.value else { return None };
        Some((name.replace("__", "."), crate::chart::scalar(text).to_string()))
    })
}

fn add_override(application: &mut v1::Application, changes: Option<&v1::Override>) {
    let changes = changes.cloned().unwrap_or_default();
    application.env.extend(changes.env);
    let process = application.process.get_or_insert_default();
    process.files.extend(changes.files);
    if !changes.namespace.is_empty() {
        process.namespace = changes.namespace;
    }
    let chart = process.chart.get_or_insert_default();
    chart.values.extend(changes.values);
    chart.set.extend(changes.set);
}

/// A chart with the profile and the parameters of a spec.
pub(super) fn configured(
    package: &v1::Package,
    application: &v1::Application,
    spec: &v1::DeploymentSpec,
) -> v1::Application {
    let (mut changed, name) = (application.clone(), &application.name);
    let Some(profile) = profile(package, spec.profile.as_deref()) else { return changed };
    add_override(&mut changed, profile.overrides.get(name));
    let chart = changed.process.get_or_insert_default().chart.get_or_insert_default();
    for parameter in &profile.parameters {
        let path = parameter.name.clone();
        let given = spec.parameters.get(&format!("{name}:{path}")).or(spec.parameters.get(&path));
        let default = parameter.default.clone().filter(|_| !parameter.preset);
        let value = given.and_then(|given| given.value.clone());
        let value = value.or(default.map(value::Value::Literal));
        let is_typed =
            matches!(parameter.r#type(), v1::ParameterType::Number | v1::ParameterType::Boolean);
        match value.filter(|_| parameter.application.as_ref().is_none_or(|only| only == name)) {
            Some(value::Value::Literal(text)) => {
                chart.secrets.remove(&path);
                chart.set.insert(path, if is_typed { text } else { Value::from(text).to_string() });
            }
            Some(value::Value::SecretRef(secret)) => _ = chart.secrets.insert(path, secret),
            _ => {}
        }
    }
    changed
}

/// The chart that a request is for, with all that a spec adds to it on every cluster.
fn effective(
    package: &v1::Package,
    spec: &v1::DeploymentSpec,
    request: &v1::DeployRequest,
    source: &Source,
) -> Option<v1::Application> {
    let mut application = configured(package, chart_in(package, request, source)?, spec);
    let changes = spec.overrides.get(&application.name);
    add_override(&mut application, changes);
    Some(application)
}

/// The application of a chart as a request would make it, with the settings of its deployment as its own values.
///
/// # Errors
/// As for [`deploy`].
pub fn planned_chart(
    schema: &Schema,
    state: &State,
    request: &v1::DeployRequest,
    source: &Source,
) -> Result<Option<v1::Application>, Rejection> {
    let (mut generated, mut spec) = (None, v1::DeploymentSpec::default());
    for change in deploy(schema, state, request, source)? {
        match change.document.draft {
            Some(Draft::Package(v1::PackageDraft { applications, catalog, .. })) => {
                generated = Some(v1::Package { applications, catalog, ..Default::default() });
            }
            Some(Draft::Deployment(draft)) => spec = draft.spec.unwrap_or_default(),
            _ => {}
        }
    }
    let tenant = name_in("tenant", &request.tenant)?;
    let package = generated.or_else(|| stored(state, &tenant, &spec.package, &spec.version));
    Ok(package.and_then(|package| effective(&package, &spec, request, source)))
}

/// The values of a chart that are no objects, as texts by their paths.
fn leaves(application: &v1::Application) -> BTreeMap<String, String> {
    let documents = chart::documents(application).unwrap_or_default();
    let mut open = Vec::from_iter(documents.into_iter().map(|value| (String::new(), value)));
    let single = chart::of(application).set.into_iter().chain(variables(application.env.iter()));
    open.extend(single.map(|(path, json)| (path, json.parse::<Value>().unwrap_or_default())));
    let mut all = BTreeMap::new();
    // The last value wins, and comes first here.
    while let Some((path, value)) = open.pop() {
        if let Value::Object(fields) = value {
            open.extend(fields.into_iter().map(|(field, item)| (field_path(&path, &field), item)));
        } else {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            all.entry(path).or_insert(text);
        }
    }
    all
}

/// The images that replace carried ones because a request for a stored package changes their tags. A node cannot render a
/// chart, so this is `None` unless each changed tag belongs to exactly one image: by its earlier value, or by its path.
pub fn retagged_images(
    schema: &Schema,
    state: &State,
    request: &v1::DeployRequest,
    source: &Source,
) -> Option<Vec<String>> {
    let tenant = name_in("tenant", &request.tenant).ok()?;
    let name = source.deployment_name(request).ok()?;
    let mut spec = deployment_draft(state, &tenant, &name).spec.unwrap_or_default();
    if let Source::Package(package, version) = source {
        // Its images are those of its own values.
        let (package, version) = (package.to_string(), version.clone());
        let profile = request.profile.clone().or(spec.profile);
        spec = v1::DeploymentSpec { package, version, profile, ..Default::default() };
    }
    let package = stored(state, &tenant, &spec.package, &spec.version)?;
    let before = effective(&package, &spec, request, source)?;
    let carried = Some(chart::of(&before).images).filter(|images| !images.is_empty())?;
    let after = planned_chart(schema, state, request, source).ok()??;
    let (was, mut images) = (leaves(&before), Vec::new());
    for (path, tag) in leaves(&after).iter().filter(|(path, text)| was.get(*path) != Some(*text)) {
        let lower = path.to_ascii_lowercase();
        if ["repository", "registry", "digest"].iter().any(|word| lower.ends_with(word)) {
            return None;
        }
        if !lower.ends_with("tag") {
            continue;
        }
        let is_main = ["tag", "image.tag", "imagetag"].contains(&lower.as_str());
        let names = carried.iter().filter_map(|image| Some(pinned_image(image)?.0));
        let mut meant = names.filter(|image| {
            let last = without_tag(image).rsplit('/').next().unwrap_or_default();
            let is_named = lower.split('.').any(|step| step == last)
                || is_main && (carried.len() == 1 || last == before.name);
            was.get(path).map_or(is_named, |old| image.ends_with(&format!(":{old}")))
        });
        let image = meant.next().filter(|_| meant.next().is_none())?;
        let (repository, new) = (without_tag(image), format!("{}:{tag}", without_tag(image)));
        // The new images of a repository replace all that it had.
        let is_alone = carried.iter().filter(|other| without_tag(other) == repository).count() == 1;
        let is_tag = tag.starts_with(char::is_alphanumeric) && tag.as_str() != "null";
        if !is_alone || !is_tag || tag.contains(['$', '@']) {
            return None;
        }
        images.extend((new != image).then_some(new));
    }
    Some(images).filter(|images| !images.is_empty() && !chart::of(&after).images.is_empty())
}
