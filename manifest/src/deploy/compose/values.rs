//! The variables that a deploy gives, and the values for each site that a deployment keeps.

use super::Choices;
use crate::{
    deploy::{
        invalid,
        report::{listed, loss},
    },
    import::compose::Variable,
};
use api::v1;
use model::{Name, Rejection, State};
use std::collections::BTreeMap;

/// Begins the name for `unset` of a kept variable.
pub(super) const UNSET: &str = "var.";
/// Most variables that a request gives, and that a deployment keeps.
const VALUES_MAX: usize = 200;

pub(super) fn given(project: &v1::ComposeProject) -> impl Iterator<Item = (String, Variable)> {
    project
        .values
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), Variable::from_proto(value)?)))
}

pub(super) fn check(project: &v1::ComposeProject) -> Result<(), Rejection> {
    if project.values.len() > VALUES_MAX {
        let message = format!("a deploy gives at most {VALUES_MAX} variables");
        return Err(invalid("compose.values", message, "put plain values into .env"));
    }
    for (name, value) in given(project) {
        if let Some((rule, remedy)) = value.mistake(&name) {
            let message = format!("the variable {} {rule}", crate::path::quoted(&name));
            return Err(invalid("compose.values", message, remedy));
        }
    }
    let other = project.values.iter().find(|(_, value)| Variable::from_proto(value).is_none());
    other.map_or(Ok(()), |(name, _)| {
        let message = format!(
            "the variable {} is neither a string nor a value of a secret",
            crate::path::quoted(name)
        );
        Err(invalid("compose.values", message, "give a string, or the name and key of a secret"))
    })
}

impl Choices {
    /// These choices with the values for each site in the annotations of the deployed package, which a rollback brings back.
    #[must_use]
    pub fn with_values_of(self, package: Option<&BTreeMap<String, String>>) -> Self {
        match package.filter(|annotations| annotations.contains_key(super::ANNOTATION)) {
            Some(annotations) => Self { values: Self::read(annotations).values, ..self },
            None => self,
        }
    }

    /// Their share in the version of a package, so that its annotation has those of the last deploy.
    pub(super) fn values_text(&self) -> String {
        let text = serde_json::to_string(&self.values).ok();
        text.filter(|_| !self.values.is_empty()).unwrap_or_default()
    }

    /// These choices without the variables that `unset` names. The manifest of a Git source has all its variables itself.
    #[must_use]
    pub fn without(&self, unset: &[String], is_of_source: bool) -> Self {
        let mut rest = self.clone();
        let is_unset =
            |name: &str| unset.iter().any(|field| field.strip_prefix(UNSET) == Some(name));
        rest.values.retain(|name, _| !is_of_source && !is_unset(name));
        rest
    }

    /// The values for each site, as the answer to a deploy has them.
    ///
    /// # Errors
    /// `INVALID_OPTION` if they are too many.
    pub fn site_values(&self) -> Result<BTreeMap<String, v1::Value>, Rejection> {
        if self.values.len() > VALUES_MAX {
            let message = format!("a deployment keeps at most {VALUES_MAX} values for each site");
            return Err(invalid("compose.values", message, "remove some with --unset var.NAME"));
        }
        Ok(self
            .values
            .iter()
            .map(|(name, value)| (name.clone(), value.clone().into_proto()))
            .collect())
    }
}

/// The variables that no longer differ by site.
pub(in crate::deploy) fn lost_site_values(
    states: [&State; 2],
    tenant: &Name,
    name: &Name,
) -> Option<v1::DeployLoss> {
    let [was, is] = states.map(|state| Choices::of(state, tenant, name).values);
    let names = was.into_keys().filter(|name| !is.contains_key(name)).collect();
    loss(v1::LossKind::SiteValues, names, |names| {
        format!("the label or secret of {}; all sites get the same value", listed(names))
    })
}
