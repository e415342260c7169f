//! The progress of a version through the stages of its product: functions of the state.

use super::{Certification, ReleaseKey, Run, RunKey, RunPhase, operator_of};
use crate::{
    Caller, Gate, Name, Rejection, Stage, State, Timestamp, Validator, ValidatorState,
    limits::{RUN_ATTEMPTS_MAX, RUN_ERROR_PAUSE_MS},
    rejection::Code,
};
use std::collections::BTreeSet;

/// Most validators that one message names.
const NAMED_MAX: usize = 10;

/// One validator's work on a version.
#[derive(Clone, Debug)]
pub struct Validation<'a> {
    /// The validator's tenant.
    pub tenant: Name,
    /// The validator.
    pub validator: Name,
    /// Its newest run that counts.
    pub run: Option<(&'a RunKey, &'a Run)>,
    /// Its last verdict. It counts until the next one, also after a retry.
    pub verdict: Option<(&'a RunKey, &'a Run)>,
    /// Whether it counts as passed.
    pub passed: bool,
}

/// One stage of a version.
#[derive(Clone, Debug)]
pub struct StageProgress<'a> {
    /// The stage.
    pub stage: Stage,
    /// Whether its validators get the version: the stages before are passed, or the owner has certified it.
    pub open: bool,
    /// Whether its gate is passed.
    pub passed: bool,
    /// Its validators.
    pub validations: Vec<Validation<'a>>,
}

impl StageProgress<'_> {
    /// Whether a validator belongs to the stage.
    pub fn has(&self, tenant: &Name, validator: &Name) -> bool {
        self.validations
            .iter()
            .any(|validation| validation.tenant == *tenant && validation.validator == *validator)
    }
}

impl Validator {
    fn tests(&self, product: &Name) -> bool {
        self.state == ValidatorState::Active && self.products.contains(product)
    }
}

impl State {
    /// The stages of a release, with the validators of all tenants.
    pub fn stages(&self, key: &ReleaseKey) -> Vec<StageProgress<'_>> {
        let Some(release) = self.releases.get(key) else { return Vec::new() };
        let Some(product) = self.product(&release.owner, &key.product) else { return Vec::new() };
        let mut reached = true;
        let progress = |stage: Stage| {
            let members = self.members(&stage, &release.owner, key);
            let validations: Vec<_> = members
                .into_iter()
                .map(|member| self.validation(key, member, stage.skippable))
                .collect();
            let needed = match stage.gate {
                Gate::Quorum(number) => number as usize,
                // A product need not have subscribers.
                _ if validations.is_empty() && stage.validators == ["*"] => 0,
                Gate::All => validations.len().max(1),
                Gate::Any => 1,
            };
            let passed =
                validations.iter().filter(|validation| validation.passed).count() >= needed;
            let open = reached || release.by_owner == Certification::Certified;
            reached &= passed;
            StageProgress { stage, open, passed, validations }
        };
        product.stages_of(&release.owner).into_iter().map(progress).collect()
    }

    /// The validators of a stage, each after its tenant.
    fn members(&self, stage: &Stage, owner: &Name, key: &ReleaseKey) -> BTreeSet<(Name, Name)> {
        let product = &key.product;
        let mut members = BTreeSet::new();
        for text in &stage.validators {
            match text.split_once('/').map(|(tenant, name)| (Name::new(tenant), Name::new(name))) {
                Some((Ok(tenant), Ok(name))) => members.extend([(tenant, name)]),
                Some((Ok(tenant), Err(_all)))
                    if self.owner_of(&tenant, product).as_ref() == Some(owner) =>
                {
                    members.extend(self.testers(&tenant, key));
                }
                Some((Ok(tenant), Err(_all))) => members.extend(self.judges(&tenant, key)),
                Some(_) => {}
                None => {
                    members.extend(
                        self.subscribers(owner, product)
                            .iter()
                            .flat_map(|subscriber| self.testers(subscriber, key)),
                    );
                    // A verdict outlives its subscription.
                    let others = self.tenants.iter().filter(|(tenant, _)| *tenant != owner);
                    members.extend(others.flat_map(|(tenant, _)| self.judges(tenant, key)));
                }
            }
        }
        members
    }

    /// A tenant's active validators of a release, and all that have given a verdict on it.
    fn testers(&self, tenant: &Name, key: &ReleaseKey) -> BTreeSet<(Name, Name)> {
        let active = self.validators(tenant).filter(|(_, spec)| spec.tests(&key.product));
        active
            .map(|(meta, _)| (tenant.clone(), meta.name.clone()))
            .chain(self.judges(tenant, key))
            .collect()
    }

    fn judges(&self, tenant: &Name, key: &ReleaseKey) -> Vec<(Name, Name)> {
        self.verdicts(key, tenant).map(|(_, run)| (tenant.clone(), run.validator.clone())).collect()
    }

    /// Whether a validator gets the versions of a product.
    pub fn is_testing(&self, tenant: &Name, validator: &Name, product: &Name) -> bool {
        self.validators(tenant).any(|(meta, spec)| meta.name == *validator && spec.tests(product))
    }

    /// A tenant's runs with a verdict on a release, oldest first, replaced ones included.
    pub fn verdicts(
        &self,
        key: &ReleaseKey,
        tenant: &Name,
    ) -> impl DoubleEndedIterator<Item = (&RunKey, &Run)> + use<'_> {
        let counts = !self.is_before(10) && self.same_release(key, tenant).is_some();
        self.runs_of(&key.within(tenant)).filter(move |(_, run)| counts && run.phase().is_verdict())
    }

    /// The subscribers among `tenants` that are to get the owner's release now.
    pub fn due_among(&self, key: &ReleaseKey, mut tenants: Vec<Name>) -> Vec<Name> {
        let release = self.releases.get(key).filter(|release| {
            !tenants.is_empty()
                && release.owner == key.tenant
                && !release.retired
                && release.by_owner != Certification::Revoked
        });
        let Some(release) = release else { return Vec::new() };
        let stages = self.stages(key);
        if release.by_owner != Certification::Certified && !stages.iter().all(|stage| stage.passed)
        {
            let open = || {
                stages.iter().filter(|stage| stage.open).flat_map(|stage| &stage.stage.validators)
            };
            tenants.retain(|tenant| {
                open().any(|validator| {
                    validator.split_once('/').is_none_or(|(of, _)| of == tenant.as_str())
                })
            });
        }
        tenants
    }

    /// Whether a release waits only for the certification that its product asks muster to make.
    pub fn awaits_auto_certification(&self, key: &ReleaseKey) -> bool {
        let is_open = |release: &super::Release| {
            release.owner == key.tenant
                && !release.retired
                && release.by_tenant == Certification::Open
        };
        self.releases.get(key).is_some_and(is_open)
            && self.product(&key.tenant, &key.product).is_some_and(|product| *product.auto_certify)
            && self.unvalidated(key).is_none()
    }

    fn validation(
        &self,
        key: &ReleaseKey,
        (tenant, validator): (Name, Name),
        skippable: bool,
    ) -> Validation<'_> {
        let run = self.attempts(&key.within(&tenant), &validator).pop();
        let run = run.filter(|_| self.same_release(key, &tenant).is_some());
        let verdict = self.verdicts(key, &tenant).rfind(|(_, run)| run.validator == validator);
        let phase = verdict.or(run).map(|(_, run)| run.phase());
        let passed =
            phase == Some(RunPhase::Success) || skippable && phase == Some(RunPhase::Skipped);
        Validation { tenant, validator, run, verdict, passed }
    }

    /// A validator's runs that count, oldest first.
    pub(crate) fn attempts(&self, key: &ReleaseKey, validator: &Name) -> Vec<(&RunKey, &Run)> {
        self.runs_of(key)
            .filter(|(_, run)| run.validator == *validator && !run.superseded)
            .collect()
    }

    /// The validations that a release's tenant sees: its own, and as the owner those of the subscribers too.
    pub fn validations(&self, key: &ReleaseKey) -> Vec<Validation<'_>> {
        let is_owner = self.releases.get(key).is_some_and(|release| release.owner == key.tenant);
        let staged = self.stages(key).into_iter().flat_map(|stage| stage.validations);
        let own = self
            .testers(&key.tenant, key)
            .into_iter()
            .map(|tester| self.validation(key, tester, false));
        let mut seen = BTreeSet::new();
        let visible =
            staged.filter(|validation| is_owner || validation.tenant == key.tenant).chain(own);
        visible
            .filter(|validation| {
                seen.insert((validation.tenant.clone(), validation.validator.clone()))
            })
            .collect()
    }

    /// Why a release's tenant cannot certify it yet. The owner needs all gates, a subscriber its own validators.
    pub fn unvalidated(&self, key: &ReleaseKey) -> Option<String> {
        if self.releases.get(key)?.owner != key.tenant {
            return not_passed(&self.validations(key));
        }
        let stages = self.stages(key);
        let Some(first) = stages.iter().find(|stage| !stage.passed) else {
            let is_untested = stages.iter().all(|stage| stage.validations.is_empty());
            return is_untested.then(|| "the product has no validator".to_owned());
        };
        let why = not_passed(&first.validations).unwrap_or_else(|| "too few validators".to_owned());
        Some(format!("stage {}: {why}", first.stage.name))
    }

    /// The name of the validator that calls.
    ///
    /// # Errors
    /// `NOT_VALIDATOR` unless it is an active validator of a product that its tenant has.
    pub fn validator_of(
        &self,
        caller: &Caller,
        tenant: &Name,
        product: &Name,
    ) -> Result<Name, Rejection> {
        let own = self
            .validators(tenant)
            .find(|(meta, _)| operator_of(meta).map(Caller::Operator).as_ref() == Some(caller));
        let message = match own {
            None => format!("the caller is no validator of tenant {tenant}"),
            Some((meta, validator)) if !validator.tests(product) => {
                format!("validator {} is not active for product {product}", meta.name)
            }
            Some(_) if self.owner_of(tenant, product).is_none() => {
                format!("tenant {tenant} has no product {product}, and gets none by subscription")
            }
            Some((meta, _)) => return Ok(meta.name.clone()),
        };
        Err(Code::NotValidator.reject(message).at("product"))
    }

    /// Whether a validator may test a release: its stage is open, or it belongs to none.
    pub(crate) fn is_open_to(&self, key: &ReleaseKey, validator: &Name) -> bool {
        self.releases.get(key).is_some_and(|release| !release.retired)
            && self
                .stages(key)
                .iter()
                .find(|stage| stage.has(&key.tenant, validator))
                .is_none_or(|stage| stage.open)
    }

    /// The oldest version that waits for a validator.
    pub fn next_validation(
        &self,
        tenant: &Name,
        product: &Name,
        validator: &Name,
        now: Timestamp,
    ) -> Option<&ReleaseKey> {
        let is_due = |key: &ReleaseKey| {
            let attempts = self.attempts(key, validator);
            let Some((_, last)) = attempts.last() else { return true };
            let fruitless = attempts.iter().filter(|(_, run)| {
                matches!(run.phase_at(now), RunPhase::Error | RunPhase::Expired)
            });
            fruitless.count() < RUN_ATTEMPTS_MAX
                && match last.phase_at(now) {
                    RunPhase::Error => last.since().plus_ms(RUN_ERROR_PAUSE_MS) <= now,
                    RunPhase::Killed | RunPhase::Expired => true,
                    _ => false,
                }
        };
        let due = self
            .releases_of(tenant, Some(product))
            .filter(|(key, _)| is_due(key) && self.is_open_to(key, validator));
        due.min_by_key(|(_, release)| release.submitted).map(|(key, _)| key)
    }
}

/// Names the validators that have not passed, each with its phase.
fn not_passed(validations: &[Validation<'_>]) -> Option<String> {
    let mut open = validations.iter().filter(|validation| !validation.passed);
    let named = open.by_ref().take(NAMED_MAX).map(|validation| {
        let phase =
            validation.verdict.or(validation.run).map_or("no run", |(_, run)| run.phase().as_str());
        format!("{}/{} ({phase})", validation.tenant, validation.validator)
    });
    let named = named.collect::<Vec<_>>().join(", ");
    let more = match open.count() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!named.is_empty()).then(|| format!("not passed by {named}{more}"))
}
