//! Events about role bindings, join tokens, control nodes and the feature level.

use super::StateWriter;
use crate::{
    BindingLimit, Caller, ControlNode, ExtraRoles, Meta, Name, NodeId, PeopleSelector, Person,
    PersonUse, Role, RoleBinding, Scope, Timestamp, Token, TokenCreator, TokenKind, Uid,
};
use std::sync::Arc;

impl StateWriter<'_> {
    pub(super) fn token_used(&mut self, id: &Name) {
        let Some(mut token) = self.state.tokens.get(id).cloned() else { return };
        token.uses_left = token.uses_left.saturating_sub(u32::from(!token.kind.is_for_image()));
        token.meta.touch(self.context);
        self.state.tokens.put(id.clone(), token);
    }

    pub(super) fn role_bound(
        &mut self,
        (operator, scope): (&Name, &Scope),
        (role, more_roles, limit): (Role, &ExtraRoles, &BindingLimit),
        people: Option<PeopleSelector>,
        created: Option<Uid>,
    ) {
        let at = (operator.clone(), scope.clone());
        let before = self.state.bindings.get(&at);
        let mut meta = match (before, created) {
            (Some(before), _) => before.meta.clone(),
            (None, uid) => Meta::new(operator.clone(), uid.unwrap_or_default(), self.context),
        };
        if before.is_some() {
            meta.generation += 1;
            meta.spec_revision = self.context.revision;
            meta.touch(self.context);
        }
        let people = people.map(Box::new).into();
        let (more_roles, limit) = (more_roles.clone(), limit.clone());
        let row = RoleBinding { meta, scope: scope.clone(), role, more_roles, people, limit };
        self.state.put_binding(at, Some(Arc::new(row)));
    }

    pub(super) fn token_created(
        &mut self,
        (id, uid): (&Name, Uid),
        kind: &TokenKind,
        secret_hash: &str,
        (expires_at, uses_left): (Timestamp, u32),
    ) {
        let sign_in = match &self.context.caller {
            Caller::Person { sign_in, .. } if !kind.is_sign_in() => {
                self.state.person_sign_in(sign_in, self.context.time)
            }
            _ => None,
        };
        let creator = sign_in.map(|sign_in| TokenCreator {
            provider: sign_in.person.provider.clone(),
            subject: sign_in.person.subject.clone(),
            name: sign_in.person.name.clone(),
            claims: (!self.is_before(18)).then(|| sign_in.person.claims.clone()).into(),
        });
        let token = Token {
            meta: Meta::new(id.clone(), uid, self.context),
            kind: kind.clone(),
            secret_hash: secret_hash.to_owned(),
            expires_at,
            uses_left,
            created_by: creator.map(Box::new).into(),
            created_by_operator: self.local_creator(kind).into(),
        };
        self.state.tokens.put(id.clone(), token);
        // Only the first link comes from the provider. Later sign-ins copy claims that may be outdated.
        if let Some(sign_in) =
            kind.as_person().filter(|own| own.used_by == PersonUse::Link && own.parent.is_none())
        {
            self.renew_claims(&sign_in.person);
        }
    }

    /// The operator on whose role a new token depends. An operator's own token has that operator's roles anyway.
    fn local_creator(&self, kind: &TokenKind) -> Option<Name> {
        let Caller::Operator(operator) = &self.context.caller else { return None };
        let depends = !self.is_before(18)
            && !kind.is_sign_in()
            && kind.operator() != Some(operator)
            && self.state.operator_may_create(operator, kind);
        depends.then(|| operator.clone())
    }

    /// Lets the tokens that a person has created follow the claims of a new sign-in.
    fn renew_claims(&mut self, person: &Person) {
        if self.is_before(18) {
            return;
        }
        let is_outdated = |creator: &TokenCreator| {
            (&creator.provider, &creator.subject) == (&person.provider, &person.subject)
                && creator.claims.0.as_ref() != Some(&person.claims)
        };
        let all = self.state.tokens.iter().map(|(_, token)| token);
        let outdated: Vec<Token> = all
            .filter(|token| token.created_by.0.as_deref().is_some_and(is_outdated))
            .cloned()
            .collect();
        for mut token in outdated {
            if let Some(creator) = &mut token.created_by.0 {
                creator.claims.0 = Some(person.claims.clone());
            }
            token.meta.touch(self.context);
            self.state.tokens.put(token.meta.name.clone(), token);
        }
    }

    pub(super) fn change_node(
        &mut self,
        id: NodeId,
        created: Option<Uid>,
        change: impl FnOnce(&mut ControlNode),
    ) {
        let mut node = match (self.state.nodes.get(&id), created) {
            (Some(node), _) => node.clone(),
            (None, Some(uid)) => {
                let Ok(name) = Name::new(&format!("node-{id}")) else { return };
                ControlNode {
                    meta: Meta::new(name, uid, self.context),
                    id,
                    peer_addr: String::new(),
                    client_addr: String::new(),
                    feature_level_max: 1,
                    alive: true,
                }
            }
            (None, None) => return,
        };
        change(&mut node);
        node.meta.touch(self.context);
        self.state.nodes.put(id, node);
    }
}
