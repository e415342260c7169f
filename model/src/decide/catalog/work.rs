//! The budget of one command for checks whose cost is a product of sizes, such as validators times values, or entries
//! of `on_clusters` times applications. Every replica applies a command while all others wait.
//!
//! Steps are charged before the work, by sizes alone, so that all replicas decide alike.
//!
//! The size of a validator says little about its time: `.{1,255}` is quick, and `(.*){200}` is not. So the node that
//! proposes a command first matches all values under a clock ([`Matcher`]), and the log matches only as many as are sure
//! to be quick.

use crate::{
    Application, Command, Name, Package, Parameter, Rejection, State, Value,
    decide::{Decision, check::CheckResult},
    limits::{CHECK_STEPS_MAX, MATCH_STEPS_MAX},
    rejection::Code,
};
use regex_lite::Regex;
use std::collections::{BTreeMap, BTreeSet};

/// The detail that marks the rejection of a command beyond its budget.
pub const STEPS_DETAIL: &str = "steps_max";

/// Runs a match in the trial of a command, and returns its result; `None` if the trial has used up its time.
pub type Matcher<'a> = &'a dyn Fn(&dyn Fn() -> bool) -> Option<bool>;

/// The work of a command so far, for one tenant.
#[derive(Default)]
pub(in crate::decide) struct CheckBudget<'a> {
    matcher: Option<Matcher<'a>>,
    /// The feature level of the command.
    pub(super) level: u32,
    /// Steps of the matches so far, at worst.
    match_steps: u64,
    /// The validators that the values at hand have passed before.
    pub(in crate::decide) passed: BTreeSet<String>,
    /// Number of other values that were not matched.
    pub(in crate::decide) unmatched: usize,
    /// The profiles that were checked with an application and no overrides of their own.
    pub(super) checked_profiles: BTreeSet<(Name, Name)>,
    /// `None` below the level that has a budget.
    left: Option<u64>,
    validators: BTreeMap<String, Validator>,
}

struct Validator {
    regex: Regex,
    bytes: usize,
    /// Many clusters and profiles repeat a value.
    verdicts: BTreeMap<String, bool>,
}

impl Decision<'_> {
    /// Runs checks with the budget of a tenant. A certification updates deployments of many tenants, and one of them
    /// must not use up the budget of the others.
    pub(in crate::decide) fn with_work<T>(
        &self,
        tenant: &Name,
        check: impl FnOnce(&mut CheckBudget) -> T,
    ) -> T {
        let left = (!self.is_before(15)).then_some(CHECK_STEPS_MAX);
        let mut all = self.work.borrow_mut();
        check(all.entry(tenant.clone()).or_insert_with(|| CheckBudget {
            left,
            level: self.context.feature_level,
            matcher: self.matcher,
            ..CheckBudget::default()
        }))
    }
}

fn too_costly(message: String, field: &str, remedy: &str) -> Rejection {
    let rejection = Code::TooLarge.reject(message).at(field).with("max", CHECK_STEPS_MAX);
    Rejection { remedy: remedy.to_owned(), ..rejection.with(STEPS_DETAIL, CHECK_STEPS_MAX) }
}

impl CheckBudget<'_> {
    /// Takes steps from the budget, or rejects the command at `field`.
    pub(super) fn spend(&mut self, steps: usize, field: &str) -> CheckResult {
        let Some(left) = &mut self.left else { return Ok(()) };
        *left = left.checked_sub(steps as u64).ok_or_else(|| {
            let message =
                format!("the checks of this change take more than {CHECK_STEPS_MAX} steps");
            let remedy = "use fewer profiles, validators or entries of onClusters, or apply fewer resources at a time";
            too_costly(message, field, remedy)
        })?;
        Ok(())
    }

    /// Charges for one copy of an application with its check.
    pub(super) fn spend_on(&mut self, application: &Application, field: &str) -> CheckResult {
        let (process, chart) = (&application.process, &application.process.chart);
        let migrations = process.migrations.iter();
        let variables =
            migrations.clone().flat_map(|migration| &migration.env).chain(&application.env);
        let variables = variables.map(|(name, value)| match value {
            Value::Literal(text) => name.len() + text.len(),
            _ => name.len(),
        });
        let pairs = process.files.iter().chain(&chart.set).chain(&chart.namespace_annotations);
        let texts = [&process.command, &process.args, &chart.values].into_iter();
        let texts = texts
            .chain(migrations.flat_map(|migration| [&migration.command, &migration.args]))
            .flatten();
        let sizes = variables
            .chain(pairs.map(|(key, text)| key.len() + text.len()))
            .chain(texts.map(String::len));
        let others = application.artifacts.len()
            + process.volumes.len()
            + chart.secrets.len()
            + chart.ignored_resources.len();
        self.spend(2_000 + 200 * others + sizes.map(|bytes| 200 + bytes / 2).sum::<usize>(), field)
    }

    /// Compiles the validator of a parameter. The inner error says why it is no regular expression.
    pub(super) fn compile(
        &mut self,
        parameter: &Parameter,
        field: &str,
    ) -> Result<Result<(), String>, Rejection> {
        let text = &parameter.validator;
        if self.validators.contains_key(text) {
            return Ok(Ok(()));
        }
        let (regex, bytes) = match parameter.compiled() {
            Ok(Some(compiled)) if self.left.is_some() => compiled,
            other => return Ok(other.map(drop)),
        };
        // A match needs memory for each group in each state.
        self.spend(bytes * (16 + 8 * text.matches('(').count()) + 500 * text.len(), field)?;
        self.validators.insert(text.clone(), Validator { regex, bytes, verdicts: BTreeMap::new() });
        Ok(Ok(()))
    }

    /// [`Parameter::objection`] within the budget.
    pub(super) fn objection(
        &mut self,
        parameter: &Parameter,
        text: &str,
        field: &str,
    ) -> Result<Option<String>, Rejection> {
        let text = if self.level >= 15 { parameter.canonical(text) } else { text };
        if self.left.is_none() {
            return Ok(parameter.objection(text));
        }
        self.spend(200 + text.len(), field)?;
        let mut passes = Ok(true);
        let objection = parameter.objection_by(text, || {
            passes = self.passes(parameter, text, field);
            passes == Ok(true)
        });
        passes.map(|_| objection)
    }

    fn passes(
        &mut self,
        parameter: &Parameter,
        text: &str,
        field: &str,
    ) -> Result<bool, Rejection> {
        if self.passed.contains(&parameter.validator) {
            return Ok(true);
        }
        self.compile(parameter, field)?.ok();
        let Some(validator) = self.validators.get_mut(&parameter.validator) else {
            return Ok(true);
        };
        if let Some(verdict) = validator.verdicts.get(text) {
            return Ok(*verdict);
        }
        // At worst each byte of the value visits each state.
        let steps = (validator.bytes / 4 * (text.len() + 1)) as u64;
        let verdict = match self.matcher {
            Some(matcher) => matcher(&|| validator.regex.is_match(text)).ok_or_else(|| {
                let message = format!(
                    "the validators of this change take too long, up to that of {}",
                    parameter.name
                );
                too_costly(
                    message,
                    field,
                    "avoid repeats within repeats, such as (.*){200}, or shorten the values",
                )
            })?,
            None if self.match_steps + steps > MATCH_STEPS_MAX => {
                self.unmatched += 1;
                return Ok(true);
            }
            None => {
                self.match_steps += steps;
                validator.regex.is_match(text)
            }
        };
        validator.verdicts.insert(text.to_owned(), verdict);
        Ok(verdict)
    }
}

impl State {
    /// Whether a command has validators, or checks that may take a large part of their budget. It then needs a trial on
    /// another thread before it enters the log.
    pub fn is_costly(&self, command: &Command) -> bool {
        const PAIRS_MAX: usize = 200;
        let has_validator = |profiles: &[crate::Profile]| {
            profiles
                .iter()
                .flat_map(|profile| &profile.parameters)
                .any(|parameter| !parameter.validator.is_empty())
        };
        match command {
            Command::Batch(commands) | Command::BatchSince { commands, .. } => {
                commands.iter().any(|command| self.is_costly(command))
            }
            Command::ApplyPackage { applications, catalog, .. } => {
                let parts: usize =
                    catalog.profiles.iter().map(|profile| 1 + profile.parameters.len()).sum();
                has_validator(&catalog.profiles) || parts * applications.len() > PAIRS_MAX
            }
            Command::ApplyDeployment { tenant, spec, .. } => {
                let validates = |package: &Package| has_validator(&package.catalog.profiles);
                // Its providers may get other versions.
                let may_validate = |package: &Package| {
                    let has_providers = package.catalog.requirements().next().is_some();
                    validates(package) || has_providers && self.packages_of(tenant).any(validates)
                };
                spec.on_clusters.len() > PAIRS_MAX / 10
                    || self.package_of(tenant, spec).is_some_and(may_validate)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameter(validator: &str) -> Parameter {
        Parameter { validator: validator.to_owned(), ..Parameter::default() }
    }

    fn budget() -> CheckBudget<'static> {
        CheckBudget { left: Some(CHECK_STEPS_MAX), ..CheckBudget::default() }
    }

    /// The number of 100 long values that are found to be invalid.
    fn objections(work: &mut CheckBudget<'_>) -> Result<usize, Rejection> {
        let texts = (0..100).map(|number| format!("{number}{}", "a".repeat(2_000)));
        let all = texts.map(|text| work.objection(&parameter("b(.*){200}"), &text, "default"));
        all.map(|objection| objection.map(|rule| usize::from(rule.is_some()))).sum()
    }

    #[test]
    fn log_matches_only_what_is_sure_to_be_quick_unless_it_is_older() {
        let mut work = budget();
        assert_eq!((objections(&mut work), work.unmatched), (Ok(6), 94));
        assert_eq!(objections(&mut CheckBudget::default()), Ok(100));
    }

    #[test]
    fn trial_matches_all_values_while_it_has_time() {
        assert_eq!(
            objections(&mut CheckBudget { matcher: Some(&|run| Some(run())), ..budget() }),
            Ok(100)
        );
        let late = objections(&mut CheckBudget { matcher: Some(&|_| None), ..budget() });
        assert!(late.unwrap_err().details.contains_key(STEPS_DETAIL));
    }
}
