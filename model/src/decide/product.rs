//! Rules and effects of products, subscriptions, validators and policies.

use super::{Decided, Decision, check, package::in_use};
use crate::{
    Event, Name, Object, ObjectKind, ObjectSpec, PRODUCTION, Rejection, Role, Scope, Timestamp,
    TokenKind, ValidatorState, rejection::Code, release::operator_of,
};

impl Decision<'_> {
    /// Rejects fields that do not fit other resources.
    pub(super) fn check_references(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &ObjectSpec,
    ) -> Result<(), Rejection> {
        let has =
            |kind, name: &Name| self.state.objects.contains(&(tenant.clone(), kind, name.clone()));
        let taken = |kind: &str| {
            Err(Code::Exists.reject(format!("the tenant has a {kind} {name}")).at("name"))
        };
        match spec {
            ObjectSpec::Product(_) if has(ObjectKind::Subscription, name) => taken("subscription"),
            ObjectSpec::Product(product) => {
                let validators = product.stages.iter().flat_map(|stage| &stage.validators);
                let mut tenants =
                    validators.filter_map(|validator| Name::new(validator.split_once('/')?.0).ok());
                tenants
                    .find(|other| other != tenant && !product.subscribers.contains(other))
                    .map_or(Ok(()), |other| {
                        Err(Code::ObjectField
                            .reject(format!(
                                "a stage names {other}, which is not among the subscribers"
                            ))
                            .at("spec.stages"))
                    })
            }
            ObjectSpec::Subscription(_) if has(ObjectKind::Product, name) => taken("product"),
            ObjectSpec::Subscription(subscription)
                if !self
                    .state
                    .product(&subscription.owner, name)
                    .is_some_and(|product| product.subscribers.contains(tenant)) =>
            {
                Err(Code::NotOffered
                    .reject(format!("{} offers no product {name} to {tenant}", subscription.owner))
                    .at("spec.owner"))
            }
            ObjectSpec::Validator(validator) if validator.state == ValidatorState::Active => {
                match validator.products.iter().find(|product| {
                    !has(ObjectKind::Product, product) && !has(ObjectKind::Subscription, product)
                }) {
                    Some(other) => Err(check::unknown(
                        Code::UnknownObject,
                        "product or subscription",
                        other,
                        "spec.products",
                    )),
                    None => Ok(()),
                }
            }
            ObjectSpec::Route(route) => self.state.check_route(tenant, name, route),
            ObjectSpec::GitSource(source) => self.check_source(tenant, name, source),
            ObjectSpec::BackupPolicy(policy) => self.check_backup_policy(tenant, name, policy),
            ObjectSpec::HostConfig(config) => self.check_host_config(tenant, name, config),
            ObjectSpec::Secret(secret) => self.check_backup_secret(tenant, name, secret),
            ObjectSpec::Notifier(_) => self.state.check_notifiers(tenant, name),
            ObjectSpec::Silence(silence) => self.check_window_of(tenant, silence),
            ObjectSpec::Policy(_) if name.as_str() != PRODUCTION => Err(Code::ObjectField
                .reject(format!("a tenant has one policy, named {PRODUCTION}"))
                .at("name")),
            _ => Ok(()),
        }
    }

    /// Follows a change or deletion. `row` is the resource before or after it.
    pub(super) fn object_changed(&mut self, tenant: &Name, row: &Object) -> Result<(), Rejection> {
        let name = &row.meta.name;
        let now = self
            .state
            .objects
            .get(&(tenant.clone(), row.spec.kind(), name.clone()))
            .map(|object| &object.spec);
        match &row.spec {
            ObjectSpec::Product(_) => {
                let current = self
                    .state
                    .releases_of(tenant, Some(name))
                    .find(|(_, release)| !release.retired);
                if let (None, Some((key, _))) = (now, current) {
                    return Err(in_use(
                        "the product",
                        &format!("release {key}, which is not retired"),
                    )
                    .at("resource"));
                }
                self.deliver_all(tenant, name);
                self.review_deployments(tenant, Some(name));
            }
            ObjectSpec::Subscription(subscription) => {
                self.deliver_all(&subscription.owner, name);
                self.review_deployments(tenant, Some(name));
            }
            ObjectSpec::Validator(validator) => {
                let keeps_token = matches!(now, Some(ObjectSpec::Validator(new)) if new.state != ValidatorState::Archived);
                if let Some(operator) = operator_of(&row.meta).filter(|_| !keeps_token) {
                    self.lock_out(tenant, operator);
                }
                for product in &validator.products {
                    if let Some(owner) = self.state.owner_of(tenant, product) {
                        self.deliver_all(&owner, product);
                    }
                }
            }
            ObjectSpec::Policy(_) => self.review_deployments(tenant, None),
            ObjectSpec::Region(_)
            | ObjectSpec::Site(_)
            | ObjectSpec::Window(_)
            | ObjectSpec::Operation(_) => self.infrastructure_changed(tenant, row)?,
            ObjectSpec::Registry(_)
            | ObjectSpec::Notifier(_)
            | ObjectSpec::LogSink(_)
            | ObjectSpec::BackupPolicy(_)
            | ObjectSpec::GitSource(_)
            | ObjectSpec::HostConfig(_)
            | ObjectSpec::Secret(_)
            | ObjectSpec::Silence(_)
            | ObjectSpec::Task(_)
            | ObjectSpec::Database(_)
            | ObjectSpec::Route(_) => {}
        }
        Ok(())
    }

    pub(super) fn issue_token(
        &mut self,
        tenant: &Name,
        validator: &Name,
        (id, secret_hash): (&Name, &str),
        expires_at: Timestamp,
    ) -> Decided {
        let found = self
            .state
            .validators(tenant)
            .find(|(meta, spec)| meta.name == *validator && spec.state != ValidatorState::Archived);
        let Some(name) = found.and_then(|(meta, _)| operator_of(meta)) else {
            return Err(check::unknown(
                Code::UnknownObject,
                "active or inactive validator",
                validator,
                "resource",
            ));
        };
        self.lock_out(tenant, name.clone());
        // A release manager must not get a token with the roles of another operator.
        if self.state.bindings_of(&name).next().is_some() {
            return Err(Code::Exists
                .reject(format!("operator {name} has other roles"))
                .at("resource"));
        }
        self.bind_role(
            &name,
            &Scope::Tenant(tenant.clone()),
            (Role::Validator, &[]),
            &Default::default(),
        )?;
        self.create_token(id, &TokenKind::Api { name }, secret_hash, (expires_at, 1))
    }

    /// Takes tokens and role from all validators of a tenant.
    pub(super) fn lock_out_validators(&mut self, tenant: &Name) {
        if self.is_before(15) {
            return;
        }
        let all = self.state.validators(tenant).filter_map(|(meta, _)| operator_of(meta));
        for operator in all.collect::<Vec<_>>() {
            self.lock_out(tenant, operator);
        }
    }

    /// Takes tokens and role from a validator's operator.
    fn lock_out(&mut self, tenant: &Name, operator: Name) {
        let kind = TokenKind::Api { name: operator.clone() };
        let tokens = self.state.tokens.iter().filter(|(_, token)| token.kind == kind);
        for id in tokens.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.emit(Event::TokenRevoked { id });
        }
        let scope = Scope::Tenant(tenant.clone());
        if self.state.bindings_of(&operator).any(|binding| binding.scope == scope) {
            self.emit(Event::RoleUnbound { operator, scope });
        }
    }
}
