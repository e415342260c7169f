//! Checks the values that a deployment gives the parameters of its profiles, and reports all problems at once.

use super::work::CheckBudget;
use crate::{
    ClusterOverride, Deployment, DeploymentSpec, DriverKind, Name, Package, Parameter,
    ParameterType, ParameterValues, Profile, Rejection, Targets, Value,
    decide::{Decision, check},
    deployment::settings::ProfileSelection,
    limits::{ENV_MAX_BYTES, PARAMETERS_MAX},
    rejection::Code,
};
use std::collections::BTreeMap;

/// Begins the key of a rejection's detail about one parameter. The detail is `PROBLEM: SENTENCE`.
pub const PARAMETER_DETAIL: &str = "parameter.";

const FIELD: &str = "spec.parameters";

/// Most problems that a rejection lists.
const LISTED_MAX: usize = 64;

/// The problem with a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterProblem {
    /// It is mandatory, and has no value.
    Missing,
    /// Its value breaks a rule.
    Invalid,
    /// No profile of the deployment has it.
    Unknown,
    /// Its value names a secret or a key that does not exist.
    NoSecret,
}

impl ParameterProblem {
    /// Its word in the details of a rejection.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Invalid => "invalid",
            Self::Unknown => "unknown",
            Self::NoSecret => "no_secret",
        }
    }
}

/// The problems by parameter, each with the end of a sentence about it.
type Problems = BTreeMap<String, (ParameterProblem, String)>;

impl Decision<'_> {
    /// Rejects missing and invalid values. If only secrets are missing, returns that rejection instead.
    pub(in crate::decide) fn check_parameters(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
        package: &Package,
    ) -> Result<Option<Rejection>, Rejection> {
        let (profiles, mut problems) = (spec.profiles(package), Problems::new());
        let declared: usize = profiles.iter().map(|profile| profile.parameters.len()).sum();
        let spend = |steps| self.with_work(tenant, |work| work.spend(steps, FIELD));
        for values in all_values(spec) {
            check_size(values)?;
            for (key, value) in values {
                spend(5 * declared)?;
                let mut secret = self.missing_secret(tenant, value);
                if let Some(row) = before.filter(|_| secret.is_some()) {
                    spend(50 * row.spec.on_clusters.len())?;
                    secret.take_if(|_| {
                        all_values(&row.spec).any(|values| values.get(key) == Some(value))
                    });
                }
                let problem = self.with_work(tenant, |work| {
                    problem_of(package, &profiles, values, (key, value), work)
                })?;
                if let Some(problem) = problem.or(secret) {
                    problems
                        .entry(key.chars().filter(|c| !c.is_control()).take(100).collect())
                        .or_insert(problem);
                }
            }
        }
        if profiles
            .iter()
            .flat_map(|profile| &profile.parameters)
            .any(|parameter| parameter.mandatory)
        {
            let is_provider = before
                .is_some_and(|row| self.state.users_of(tenant, &row.meta.name).next().is_some());
            let anywhere = is_provider.then(Default::default);
            for (place, entries) in anywhere.into_iter().chain(variants(spec)) {
                let layers = entries.len() + 1;
                let choice = ProfileSelection::new(package, spec, entries);
                let own = choice.profile.iter().flat_map(|profile| &profile.parameters);
                let mandatory = own.filter(|parameter| parameter.mandatory).count();
                spend(100 * mandatory * layers * package.applications.len())?;
                add_missing(package, &choice, &place, &mut problems);
            }
        }
        let is_final = problems.values().any(|(problem, _)| *problem != ParameterProblem::NoSecret);
        match rejection(package, &problems) {
            Some(rejection) if is_final => Err(rejection),
            other => Ok(other),
        }
    }

    fn missing_secret(&self, tenant: &Name, value: &Value) -> Option<(ParameterProblem, String)> {
        let Value::SecretRef { name, key, .. } = value else { return None };
        let is_set =
            self.state.secret(tenant, name).is_some_and(|secret| secret.values.contains_key(key));
        let text =
            format!("names the value {} of secret {name}, which is not set", check::shown(key));
        (!is_set).then_some((ParameterProblem::NoSecret, text))
    }
}

fn all_values(spec: &DeploymentSpec) -> impl Iterator<Item = &ParameterValues> {
    std::iter::once(&*spec.parameters)
        .chain(spec.on_clusters.iter().map(|entry| &*entry.parameters))
}

fn check_size(values: &ParameterValues) -> check::CheckResult {
    let size = |value: &Value| if let Value::Literal(text) = value { text.len() } else { 0 };
    let bytes: usize = values.iter().map(|(key, value)| key.len() + size(value)).sum();
    if values.len() > PARAMETERS_MAX {
        return Err(check::too_many(FIELD, values.len(), PARAMETERS_MAX));
    }
    if bytes > ENV_MAX_BYTES {
        return Err(check::too_large(FIELD, bytes, ENV_MAX_BYTES));
    }
    Ok(())
}

/// The problem of one value. It has to suit each profile that may get it, because entries of `on_clusters` overlap.
fn problem_of(
    package: &Package,
    profiles: &[&Profile],
    values: &ParameterValues,
    (key, value): (&str, &Value),
    work: &mut CheckBudget,
) -> Result<Option<(ParameterProblem, String)>, Rejection> {
    let (only, name) = key.split_once(':').map_or((None, key), |(only, name)| (Some(only), name));
    let mut is_known = false;
    for parameter in profiles
        .iter()
        .flat_map(|profile| &profile.parameters)
        .filter(|parameter| parameter.name == name)
    {
        let getting = package.applications.iter().filter(|application| {
            parameter.is_for(&application.name)
                && only.is_none_or(|only| only == application.name.as_str())
        });
        let getting: Vec<_> = getting.collect();
        work.spend(10 * package.applications.len() + 200 * getting.len(), FIELD)?;
        is_known |= !getting.is_empty();
        let mut reached = getting
            .iter()
            .filter(|application| parameter.value_in(values, &application.name) == Some(value))
            .peekable();
        if reached.peek().is_some()
            && let Some(rule) = objection(
                parameter,
                value,
                reached.any(|application| application.driver == DriverKind::Helm),
                work,
            )?
        {
            return Ok(Some((ParameterProblem::Invalid, rule)));
        }
    }
    if is_known {
        return Ok(None);
    }
    work.spend(100 * profiles.len(), FIELD)?;
    let names: Vec<_> = profiles.iter().map(|profile| profile.name.as_str()).collect();
    let owner = if names.is_empty() {
        "the package".to_owned()
    } else {
        format!("profile {}", names.join(" or "))
    };
    Ok(Some((ParameterProblem::Unknown, format!("is not a parameter of {owner}"))))
}

fn objection(
    parameter: &Parameter,
    value: &Value,
    is_chart: bool,
    work: &mut CheckBudget,
) -> Result<Option<String>, Rejection> {
    let variable = [("A".to_owned(), value.clone())].into();
    // A node matches a password with the validator before it stores it under such a key.
    let is_matched = work.level >= 18
        && matches!(value, Value::SecretRef { key, .. } if key.starts_with(crate::FLAG_KEY));
    let needs_match = !parameter.validator.is_empty() && !is_matched;
    let rule = match value {
        Value::Literal(text) => return work.objection(parameter, text, FIELD),
        Value::DatabaseRef { .. } => "cannot refer to a database: set a variable in `overrides`",
        Value::Joined(_) => {
            "cannot be joined, or name a secret with placeholders: set a variable in `overrides`"
        }
        _ if !parameter.secret && (parameter.kind != ParameterType::String || needs_match) => {
            "has a type or a validator, so it cannot come from a secret"
        }
        Value::SecretRef { file, .. } if **file && is_chart => {
            "is a value of a chart, so it cannot be a file"
        }
        _ if check::env(&variable, "", work.level).is_err() => {
            "names a secret with an invalid key or path"
        }
        _ => return Ok(None),
    };
    Ok(Some(rule.to_owned()))
}

/// The combinations of entries that need all mandatory values, each with the words for its clusters. Labels may change, so
/// only entries that name a cluster count as certain.
fn variants(spec: &DeploymentSpec) -> Vec<(String, Vec<&ClusterOverride>)> {
    let names = |entry: &ClusterOverride, name| matches!(&entry.clusters, Targets::Clusters(all) if all.contains(name));
    let mut all = match &spec.targets {
        Targets::Clusters(clusters) if !spec.on_clusters.is_empty() => {
            let own = |name| {
                (
                    format!(" for cluster {name}"),
                    spec.on_clusters.iter().filter(|entry| names(entry, name)).collect(),
                )
            };
            clusters.iter().map(own).collect()
        }
        _ => vec![(String::new(), Vec::new())],
    };
    let is_covered = |entry: &ClusterOverride| {
        matches!((&spec.targets, &entry.clusters), (Targets::Clusters(_), Targets::Clusters(_)))
    };
    for entry in spec.on_clusters.iter().filter(|entry| !is_covered(entry)) {
        all.extend(
            entry.profile.as_ref().map(|profile| (format!(" for profile {profile}"), vec![entry])),
        );
    }
    all
}

fn add_missing(
    package: &Package,
    choice: &ProfileSelection<'_>,
    place: &str,
    problems: &mut Problems,
) {
    let Some(profile) = choice.profile else { return };
    for parameter in profile.parameters.iter().filter(|parameter| parameter.mandatory) {
        let mut getting =
            package.applications.iter().filter(|application| parameter.is_for(&application.name));
        if getting.any(|application| choice.value(parameter, &application.name).is_none()) {
            let secret = if parameter.secret { " (a secret)" } else { "" };
            let problem = (ParameterProblem::Missing, format!("is missing{place}{secret}"));
            problems.entry(profile.key_of(parameter)).or_insert(problem);
        }
    }
}

fn rejection(package: &Package, problems: &Problems) -> Option<Rejection> {
    let listed = problems.iter().take(LISTED_MAX);
    let mut texts: Vec<_> =
        listed.clone().map(|(key, (_, text))| format!("{key} {text}")).collect();
    texts.first()?;
    texts.extend(
        (problems.len() > LISTED_MAX).then(|| format!("{} more", problems.len() - LISTED_MAX)),
    );
    let message =
        format!("parameters of {}@{}: {}", package.meta.name, package.version, texts.join("; "));
    let rejection = Code::Parameters.reject(message).at(FIELD);
    Some(listed.fold(rejection, |rejection, (key, (problem, text))| {
        rejection.with(&format!("{PARAMETER_DETAIL}{key}"), format!("{}: {text}", problem.as_str()))
    }))
}
