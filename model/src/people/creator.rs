//! A token lasts only while its creator could create it again, so it never has more rights than that person.

use super::{Person, TokenCreator};
use crate::{Name, Role, RoleBinding, Scope, State, Token, TokenKind};

impl State {
    /// Whether the creator of a token lacks the role for it. Tokens without a known creator stay.
    pub(crate) fn exceeds_its_creator(&self, token: &Token) -> bool {
        match (token.created_by.0.as_deref(), &token.created_by_operator.0) {
            // It admits no machine, and the spares that have it must outlast a change of staff.
            _ if token.kind.is_for_image() => false,
            (Some(creator), _) => !self.person_may_create(creator, &token.kind),
            (None, Some(operator)) => !self.operator_may_create(operator, &token.kind),
            (None, None) => false,
        }
    }

    /// Whether a local operator has the role that the API asks of the creator of such a token.
    pub(crate) fn operator_may_create(&self, operator: &Name, kind: &TokenKind) -> bool {
        self.allow_token(&Vec::from_iter(self.bindings_of(operator)), kind)
    }

    /// While the claims are unknown, any binding of the provider may be that of the person.
    fn person_may_create(&self, creator: &TokenCreator, kind: &TokenKind) -> bool {
        let Some(claims) = creator.claims.0.clone() else {
            return self.allow_token(&self.bindings_of_provider(&creator.provider), kind);
        };
        let (issuer, subject, name) = Default::default();
        let person = Person { provider: creator.provider.clone(), issuer, subject, name, claims };
        let bindings = Vec::from_iter(self.bindings_matching(&person));
        self.allow_token(&bindings, kind)
    }

    fn allow_token(&self, bindings: &[&RoleBinding], kind: &TokenKind) -> bool {
        let has = |role: Role, tenant: Option<&Name>| {
            bindings.iter().any(|row| row.holds_in(tenant) && row.includes(role))
        };
        let is_of_own_validator = |row: &RoleBinding| {
            row.roles().eq([Role::Validator])
                && matches!(&row.scope, Scope::Tenant(tenant) if has(Role::ReleaseManager, Some(tenant)))
        };
        has(Role::Admin, None)
            || match kind {
                TokenKind::Agent { tenant, .. } => has(Role::Operator, Some(tenant)),
                TokenKind::Api { name } => {
                    self.bindings_of(name).next().is_some()
                        && self.bindings_of(name).all(is_of_own_validator)
                }
                _ => false,
            }
    }
}
