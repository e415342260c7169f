//! Converts the fields of products, validators and policies.

use super::field::{self, FieldContext, FieldResult};
use crate::{reason::bad_field, v1};
use model::{
    Certifiers, Gate, Name, Policy, PolicyMode, Product, Stage, Validator, ValidatorState,
};

pub(super) fn to_proto(product: &Product) -> v1::ProductSpec {
    v1::ProductSpec {
        description: product.description.clone(),
        subscribers: product.subscribers.iter().map(Name::to_string).collect(),
        stages: product.stages.iter().map(stage_to_proto).collect(),
        auto_certify: *product.auto_certify,
    }
}

pub(super) fn from_proto(product: v1::ProductSpec) -> FieldResult<Product> {
    let stage = |(at, stage)| stage_from_proto(stage).within(format_args!("stages[{at}]"));
    Ok(Product {
        description: product.description,
        subscribers: field::names("subscribers", &product.subscribers)?,
        stages: product.stages.into_iter().enumerate().map(stage).collect::<FieldResult<_>>()?,
        auto_certify: product.auto_certify.into(),
    })
}

fn stage_to_proto(stage: &Stage) -> v1::Stage {
    let (gate, quorum) = match stage.gate {
        Gate::All => (v1::Gate::All, None),
        Gate::Any => (v1::Gate::Any, None),
        Gate::Quorum(number) => (v1::Gate::Unspecified, Some(number)),
    };
    v1::Stage {
        name: stage.name.to_string(),
        validators: stage.validators.clone(),
        gate: gate.into(),
        quorum,
        skippable: stage.skippable,
    }
}

fn stage_from_proto(stage: v1::Stage) -> FieldResult<Stage> {
    let gate = match (v1::Gate::try_from(stage.gate), stage.quorum) {
        (Ok(v1::Gate::Unspecified), Some(number)) => Gate::Quorum(number),
        (Ok(v1::Gate::Unspecified | v1::Gate::All), None) => Gate::All,
        (Ok(v1::Gate::Any), None) => Gate::Any,
        (Ok(_), Some(_)) => {
            return Err(bad_field(
                "quorum",
                "a stage cannot have both a gate and a quorum",
                "omit one of them",
            ));
        }
        (Err(_unknown), _) => return field::unknown_word("gate", "all, any"),
    };
    Ok(Stage {
        name: field::name("name", &stage.name)?,
        validators: stage.validators,
        gate,
        skippable: stage.skippable,
    })
}

pub(super) fn validator_to_proto(validator: &Validator) -> v1::ValidatorSpec {
    v1::ValidatorSpec {
        products: validator.products.iter().map(Name::to_string).collect(),
        state: state_to_proto(validator.state),
    }
}

pub(super) fn validator_from_proto(validator: &v1::ValidatorSpec) -> FieldResult<Validator> {
    Ok(Validator {
        products: field::names("products", &validator.products)?,
        state: state_from_proto(validator.state)?,
    })
}

pub(super) fn policy_to_proto(policy: &Policy) -> v1::PolicySpec {
    v1::PolicySpec {
        mode: mode_to_proto(policy.mode),
        certified_by: certifiers_to_proto(policy.certified_by),
        signed_by: (policy.signed_by.iter().cloned())
            .map(|model::SignatureRule { images, keys }| v1::SignatureRule { images, keys })
            .collect(),
        all_packages: policy.all_packages,
    }
}

pub(super) fn policy_from_proto(policy: v1::PolicySpec) -> FieldResult<Policy> {
    let rule = |v1::SignatureRule { images, keys }| model::SignatureRule { images, keys };
    Ok(Policy {
        signed_by: Vec::from_iter(policy.signed_by.into_iter().map(rule)).into(),
        mode: mode_from_proto(policy.mode)?,
        certified_by: certifiers_from_proto(policy.certified_by)?,
        all_packages: policy.all_packages,
    })
}

fn state_to_proto(state: ValidatorState) -> i32 {
    i32::from(match state {
        ValidatorState::Active => v1::ValidatorState::Active,
        ValidatorState::Inactive => v1::ValidatorState::Inactive,
        ValidatorState::Archived => v1::ValidatorState::Archived,
    })
}

fn state_from_proto(number: i32) -> FieldResult<ValidatorState> {
    match v1::ValidatorState::try_from(number) {
        Ok(v1::ValidatorState::Unspecified | v1::ValidatorState::Active) => {
            Ok(ValidatorState::Active)
        }
        Ok(v1::ValidatorState::Inactive) => Ok(ValidatorState::Inactive),
        Ok(v1::ValidatorState::Archived) => Ok(ValidatorState::Archived),
        Err(_unknown) => field::unknown_word("state", "active, inactive, archived"),
    }
}

fn mode_to_proto(mode: PolicyMode) -> i32 {
    i32::from(match mode {
        PolicyMode::Enforce => v1::PolicyMode::Enforce,
        PolicyMode::Warn => v1::PolicyMode::Warn,
        PolicyMode::Off => v1::PolicyMode::Off,
    })
}

fn mode_from_proto(number: i32) -> FieldResult<PolicyMode> {
    match v1::PolicyMode::try_from(number) {
        Ok(v1::PolicyMode::Unspecified | v1::PolicyMode::Enforce) => Ok(PolicyMode::Enforce),
        Ok(v1::PolicyMode::Warn) => Ok(PolicyMode::Warn),
        Ok(v1::PolicyMode::Off) => Ok(PolicyMode::Off),
        Err(_unknown) => field::unknown_word("mode", "enforce, warn, off"),
    }
}

fn certifiers_to_proto(certifiers: Certifiers) -> i32 {
    i32::from(match certifiers {
        Certifiers::Both => v1::Certifiers::Both,
        Certifiers::Owner => v1::Certifiers::Owner,
        Certifiers::Subscriber => v1::Certifiers::Subscriber,
    })
}

fn certifiers_from_proto(number: i32) -> FieldResult<Certifiers> {
    match v1::Certifiers::try_from(number) {
        Ok(v1::Certifiers::Unspecified | v1::Certifiers::Both) => Ok(Certifiers::Both),
        Ok(v1::Certifiers::Owner) => Ok(Certifiers::Owner),
        Ok(v1::Certifiers::Subscriber) => Ok(Certifiers::Subscriber),
        Err(_unknown) => field::unknown_word("certified_by", "both, owner, subscriber"),
    }
}
