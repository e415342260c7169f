//! Identity providers, the bindings of their people, and sign-ins.

use super::{
    Decided, Decision,
    access::{binding_resource, distinct_roles, other_kind_of_binding},
    check::{self, CheckResult},
    done,
};
use crate::{
    Caller, Draft, Event, IdentityProvider, Name, PeopleBinding, PeopleEvent, Person, PersonSignIn,
    PersonUse, ProviderSpec, Rejection, Reply, Scope, Token, TokenKind,
    limits::{
        CI_SIGN_INS_MAX, CLAIMS_MAX_BYTES, IDENTITY_PROVIDERS_MAX, PROVIDER_SECRET_MAX_BYTES,
        PROVIDER_SIGN_INS_MAX, PROVIDER_TEXT_MAX_BYTES, SIGN_INS_MAX,
    },
    rejection::Code,
};

impl Decision<'_> {
    /// Rejects a person whose sign-in has ended. The node that checked the call may not have known that yet.
    pub(super) fn check_signed_in(&self) -> CheckResult {
        match &self.context.caller {
            Caller::Person { sign_in, .. } => self.need_sign_in(sign_in).map(drop),
            _ => Ok(()),
        }
    }

    fn need_sign_in(&self, id: &Name) -> Result<&PersonSignIn, Rejection> {
        let found = self.state.person_sign_in(id, self.context.time);
        found.ok_or_else(|| Code::SignInEnded.reject("the sign-in has expired or was revoked"))
    }

    fn need_identity_provider(
        &self,
        name: &Name,
        field: &str,
    ) -> Result<&IdentityProvider, Rejection> {
        self.state.providers.get(name).ok_or_else(|| {
            check::unknown(Code::UnknownIdentityProvider, "identity provider", name, field)
        })
    }

    pub(super) fn apply_identity_provider(
        &mut self,
        draft: &Draft,
        spec: &ProviderSpec,
    ) -> Decided {
        let name = &draft.name;
        let before = self.state.providers.get(name).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "identity provider")?;
        spec.check()?;
        if before.is_none() && self.state.providers.len() >= IDENTITY_PROVIDERS_MAX {
            let max = IDENTITY_PROVIDERS_MAX;
            let remedy = "delete an identity provider first".to_owned();
            return Err(Rejection { remedy, ..check::too_many("metadata.name", max + 1, max) });
        }
        if spec.is_for_ci() {
            self.check_bindings_for_ci(name)?;
        }
        let respecified = before.as_ref().is_some_and(|row| row.spec != *spec);
        let Some(written) = self.written(meta, draft, respecified) else {
            return done(resource(name), false);
        };
        if let Some(before) = before.filter(|row| !row.spec.has_same_client(spec)) {
            self.end_sign_ins_of_provider(name);
            // Otherwise the next sign-in would send it to another party.
            if before.secret.is_some() {
                self.emit(PeopleEvent::SecretSet { name: name.clone(), secret: None }.into());
            }
        }
        self.emit(PeopleEvent::ProviderApplied { written, spec: spec.clone() }.into());
        done(resource(name), true)
    }

    /// A provider that was for people may have bindings that a stranger's job could match.
    fn check_bindings_for_ci(&self, provider: &Name) -> CheckResult {
        for row in self.state.bindings_of_provider(provider) {
            if row
                .selector()
                .is_some_and(|people| people.owner_claim(self.context.feature_level).is_none())
            {
                let by = binding_resource(&row.meta.name, &row.scope);
                let message = format!("{by} names no repository, project or owner, as CI needs");
                return Err(Code::InUse.reject(message).at("spec.audience").with("by", by));
            }
        }
        Ok(())
    }

    pub(super) fn set_provider_secret(
        &mut self,
        name: &Name,
        (issuer, client_id): (&str, &str),
        secret: &str,
    ) -> Decided {
        let row = self.need_identity_provider(name, "resource")?;
        if row.spec.is_for_ci() {
            let message = format!("identity provider {name} is for CI, and has no client secret");
            let remedy = "name a provider that has a clientId".to_owned();
            return Err(Rejection { remedy, ..Code::ObjectField.reject(message).at("resource") });
        }
        if row.spec.issuer != issuer || row.spec.client_id != client_id {
            return Err(check::conflict("identity provider", name, &row.meta));
        }
        if secret.is_empty() {
            return Err(Code::Empty.reject("the secret is empty").at("secret"));
        }
        if secret.len() > PROVIDER_SECRET_MAX_BYTES {
            return Err(check::too_large("secret", secret.len(), PROVIDER_SECRET_MAX_BYTES));
        }
        let secret = Some(secret.to_owned());
        let changed = row.secret != secret;
        if changed {
            self.emit(PeopleEvent::SecretSet { name: name.clone(), secret }.into());
        }
        done(resource(name), changed)
    }

    /// Its bindings go too: a later provider of the same name may have other people with the same claims.
    pub(super) fn delete_identity_provider(&mut self, name: &Name) -> Decided {
        self.need_identity_provider(name, "resource")?;
        self.end_sign_ins_of_provider(name);
        let bindings = self.state.bindings_of_provider(name).into_iter();
        let keys: Vec<_> = bindings.map(|row| (row.meta.name.clone(), row.scope.clone())).collect();
        for (operator, scope) in keys {
            self.emit(Event::RoleUnbound { operator, scope });
        }
        self.emit(PeopleEvent::ProviderRemoved { name: name.clone() }.into());
        done(resource(name), true)
    }

    fn end_sign_ins_of_provider(&mut self, provider: &Name) {
        for id in self.sign_ins_of_people(|person| person.provider == *provider) {
            self.emit(Event::TokenRevoked { id });
        }
    }

    /// The ids of the sign-ins of some people, the oldest first.
    fn sign_ins_of_people(&self, is_meant: impl Fn(&Person) -> bool) -> Vec<Name> {
        self.token_ids(|kind| kind.as_person().is_some_and(|sign_in| is_meant(&sign_in.person)))
    }

    pub(super) fn bind_people(&mut self, asked: &PeopleBinding) -> Decided {
        let PeopleBinding { name, scope, people, .. } = asked;
        if let Scope::Tenant(tenant) = scope {
            self.need_live_tenant(tenant)?;
        }
        let is_for_ci = self.need_identity_provider(&people.provider, "provider")?.spec.is_for_ci();
        people.check(is_for_ci, self.context.feature_level)?;
        let mut roles = distinct_roles(asked.role, &asked.more_roles);
        let before = self.state.bindings.get(&(name.clone(), scope.clone()));
        if let Some(row) = before {
            let Some(present) = row.selector() else { return Err(other_kind_of_binding(row)) };
            if present == people
                && row.limit == asked.limit
                && row.roles().eq(roles.iter().copied())
            {
                return done(binding_resource(name, scope), false);
            }
        }
        crate::access::check_limit((scope, &roles), asked.limit.as_deref(), before)?;
        let created = before.is_none().then(|| self.next_uid());
        let binding = PeopleBinding { more_roles: roles.split_off(1).into(), ..asked.clone() };
        self.emit(PeopleEvent::Bound { binding, created }.into());
        done(binding_resource(name, scope), true)
    }

    /// Checks a new sign-in, and returns it as it is stored.
    pub(super) fn admit_person(&self, asked: &PersonSignIn) -> Result<PersonSignIn, Rejection> {
        let PersonSignIn { person, used_by, parent, ends_at } = asked;
        let row = self.need_identity_provider(&person.provider, "provider")?;
        if row.spec.issuer != person.issuer {
            return Err(check::conflict("identity provider", &person.provider, &row.meta));
        }
        if row.spec.is_for_ci() != (*used_by == PersonUse::Ci) {
            let whom = if row.spec.is_for_ci() { "CI jobs" } else { "people" };
            let message = format!("identity provider {} is only for {whom}", person.provider);
            return Err(Code::TokenKind.reject(message).at("provider"));
        }
        check_person(person)?;
        // Shortened, not rejected: the clock of the proposing node may be ahead.
        let mut ends_at = (*ends_at).min(self.context.time.plus_ms(used_by.life_max_ms()));
        if let Some(parent) = parent {
            let parent = self.need_sign_in(parent)?;
            if !parent.person.is_same(person) {
                let message = "the sign-in is that of another person";
                return Err(Code::TokenKind.reject(message).at("parent"));
            }
            ends_at = ends_at.min(parent.ends_at);
        }
        if ends_at <= self.context.time {
            return Err(Code::SignInEnded.reject("the sign-in has expired"));
        }
        if self.state.bindings_matching(person).next().is_none() {
            let message = format!("no role binding matches the claims of {}", person.name);
            return Err(Code::NoBinding.reject(message));
        }
        let follows_parent = matches!(used_by, PersonUse::Link | PersonUse::Browser);
        let parent = parent.clone().filter(|_| follows_parent);
        Ok(PersonSignIn { person: person.clone(), used_by: *used_by, parent, ends_at })
    }

    /// Ends the oldest sign-ins beyond the bounds. So a new one is never refused, and one provider cannot displace the
    /// people of another.
    pub(super) fn make_room_for_sign_in(&mut self, new: &PersonSignIn) {
        let max = if new.used_by == PersonUse::Ci { CI_SIGN_INS_MAX } else { SIGN_INS_MAX };
        let own = self.sign_ins_of_people(|person| person.is_same(&new.person));
        self.end_oldest(own, max, new.parent.as_ref());
        let all = self.sign_ins_of_people(|person| person.provider == new.person.provider);
        self.end_oldest(all, PROVIDER_SIGN_INS_MAX, new.parent.as_ref());
    }

    fn end_oldest(&mut self, ids: Vec<Name>, max: usize, spared: Option<&Name>) {
        let excess = (ids.len() + 1).saturating_sub(max);
        for id in ids.iter().filter(|id| Some(*id) != spared).take(excess) {
            self.end_token(id);
        }
    }

    /// Ends the tokens whose creators have lost their role by this command. That is judged at its end, so a batch may
    /// replace one binding by another.
    pub(super) fn follow_roles(&mut self) {
        let changes_roles = |event: &Event| {
            matches!(
                event,
                Event::RoleBound { .. }
                    | Event::RoleUnbound { .. }
                    | Event::People(_)
                    | Event::TokenCreated { kind: TokenKind::Person(_), .. }
            )
        };
        if !self.is_before(18) && self.events.iter().any(changes_roles) {
            self.end_tokens_beyond_roles();
        }
    }

    /// Ends the tokens that their creators could no longer create.
    pub(crate) fn end_tokens_beyond_roles(&mut self) {
        let all = self.state.tokens.iter();
        let ended = all.filter(|(_, token)| self.state.exceeds_its_creator(token));
        for id in ended.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.end_token(&id);
        }
    }

    /// Answers with the resource of each token that has ended. A binding of a group outlasts a person who leaves it, so
    /// the tokens that the person has created end here.
    pub(super) fn revoke_person(&mut self, person: &str, provider: Option<&Name>) -> Decided {
        if let Some(provider) = provider {
            self.need_identity_provider(provider, "provider")?;
        }
        let is_open = |token: &&Token| {
            (token.kind.is_sign_in() || token.created_by.is_some() && !self.is_before(18))
                && token.expires_at > self.context.time
                && !token.kind.is_for_image()
        };
        let tokens = self.state.tokens_of_person(person, provider).into_iter().filter(is_open);
        let ids: Vec<Name> = tokens.map(|token| token.meta.name.clone()).collect();
        let mut replies = Vec::new();
        for id in ids {
            replies.push(Reply::Done { resource: format!("tokens/{id}"), changed: true });
            if self.state.tokens.get(&id).is_some_and(|token| !token.kind.is_sign_in()) {
                self.end_token(&id);
            } else {
                self.emit(Event::TokenRevoked { id });
            }
        }
        self.clear_tokens();
        Ok(Reply::Batch(replies))
    }
}

fn resource(name: &Name) -> String {
    format!("providers/{name}")
}

fn check_person(person: &Person) -> CheckResult {
    for (field, text) in [("subject", &person.subject), ("name", &person.name)] {
        let fits = (1..=PROVIDER_TEXT_MAX_BYTES).contains(&text.len());
        if !fits || text.chars().any(char::is_control) {
            let message = format!(
                "the {field} of a person has 1 to {PROVIDER_TEXT_MAX_BYTES} bytes, without control characters"
            );
            let remedy = "correct the account at the identity provider".to_owned();
            return Err(Rejection { remedy, ..Code::Claims.reject(message).at(field) });
        }
    }
    let mut bytes = 0;
    for (claim, values) in &person.claims {
        bytes += claim.len() + values.iter().map(|value| value.len() + 1).sum::<usize>();
    }
    if bytes > CLAIMS_MAX_BYTES {
        let remedy = "let the identity provider send fewer claims or groups".to_owned();
        return Err(Rejection { remedy, ..check::too_large("claims", bytes, CLAIMS_MAX_BYTES) });
    }
    Ok(())
}
