//! Role bindings and join tokens.

use super::{Decided, Decision, check, done};
use crate::{
    BindingLimit, Caller, Digest, Event, Name, Rejection, Role, RoleBinding, Scope, Timestamp,
    TokenKind,
    event::WrittenMeta,
    limits::{IMAGE_TOKEN_LIFE_MS, SIGN_INS_MAX, TOKEN_LIFE_MAX_MS, TOKEN_USES_MAX, TOKENS_MAX},
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn bind_role(
        &mut self,
        operator: &Name,
        scope: &Scope,
        (role, more): (Role, &[Role]),
        limit: &BindingLimit,
    ) -> Decided {
        if let Scope::Tenant(tenant) = scope {
            self.need_live_tenant(tenant)?;
        }
        let mut roles = distinct_roles(role, more);
        let at = (operator.clone(), scope.clone());
        let before = self.state.bindings.get(&at);
        if let Some(row) = before.filter(|row| row.selector().is_some()) {
            return Err(other_kind_of_binding(row));
        }
        crate::access::check_limit((scope, &roles), limit.as_deref(), before)?;
        if before.is_some_and(|row| row.roles().eq(roles.iter().copied()) && row.limit == *limit) {
            return done(binding_resource(operator, scope), false);
        }
        if !roles.contains(&Role::Admin) {
            self.keep_an_admin(operator, scope)?;
        }
        let created = before.is_none().then(|| self.next_uid());
        let more_roles = roles.split_off(1).into();
        let (operator, scope) = at;
        let resource = binding_resource(&operator, &scope);
        self.emit(Event::RoleBound {
            operator,
            scope,
            role,
            more_roles,
            created,
            limit: limit.clone(),
        });
        done(resource, true)
    }

    pub(super) fn unbind_role(&mut self, operator: &Name, scope: &Scope) -> Decided {
        let at = (operator.clone(), scope.clone());
        if !self.state.bindings.contains(&at) {
            let what = binding_resource(operator, scope);
            return Err(check::unknown(Code::UnknownBinding, "role binding", what, "operator"));
        }
        self.keep_an_admin(operator, scope)?;
        let (operator, scope) = at;
        let resource = binding_resource(&operator, &scope);
        self.emit(Event::RoleUnbound { operator, scope });
        done(resource, true)
    }

    /// Rejects a change that would leave the cluster without a local administrator. Providers can be down.
    fn keep_an_admin(&self, operator: &Name, scope: &Scope) -> Result<(), Rejection> {
        let admin = |row: &RoleBinding| {
            row.scope == Scope::Cluster && row.includes(Role::Admin) && row.selector().is_none()
        };
        let at = (operator.clone(), scope.clone());
        let by_operator =
            matches!(self.context.caller, Caller::Operator(_) | Caller::Person { .. });
        if !by_operator || !self.state.bindings.get(&at).is_some_and(admin) {
            return Ok(());
        }
        let others = self.state.bindings.iter().filter(|((other, _), _)| other != operator);
        if others.map(|(_, row)| row).any(admin) {
            return Ok(());
        }
        let local = if self.state.providers.is_empty() { "" } else { "local " };
        Err(Code::LastAdmin
            .reject(format!("{operator} is the last {local}administrator"))
            .at("operator"))
    }

    pub(super) fn create_token(
        &mut self,
        id: &Name,
        kind: &TokenKind,
        secret_hash: &str,
        (expires_at, uses): (Timestamp, u32),
    ) -> Decided {
        if let TokenKind::Agent { tenant, .. } = kind {
            self.need_live_tenant(tenant)?;
        }
        let (kind, expires_at) = match kind {
            TokenKind::Person(asked) => {
                let sign_in = self.admit_person(asked)?;
                let expires_at = expires_at.min(sign_in.ends_at);
                (TokenKind::Person(Box::new(sign_in)), expires_at)
            }
            other => (other.clone(), expires_at),
        };
        check::hash(secret_hash, "secret_hash")?;
        check::range(u64::from(uses), 1, u64::from(TOKEN_USES_MAX), "uses")?;
        let now = self.context.time;
        let latest =
            now.plus_ms(if kind.is_for_image() { IMAGE_TOKEN_LIFE_MS } else { TOKEN_LIFE_MAX_MS });
        check::range(expires_at.0, now.plus_ms(1).0, latest.0, "expires_at")?;
        if self.state.tokens.contains(id) {
            return Err(Code::Exists.reject(format!("token {id} exists already")).at("id"));
        }
        self.clear_tokens();
        // Every operator may sign in, so none may use up the tokens of all.
        if let TokenKind::SignIn(new) = &kind {
            let own = self
                .token_ids(|other| matches!(other, TokenKind::SignIn(own) if own.name == new.name));
            for id in own.into_iter().rev().skip(SIGN_INS_MAX - 1) {
                self.emit(Event::TokenRevoked { id });
            }
        }
        if let Some(sign_in) = kind.as_person() {
            self.make_room_for_sign_in(sign_in);
        } else if self.state.tokens.iter().filter(|(_, row)| row.kind.as_person().is_none()).count()
            >= TOKENS_MAX
        {
            return Err(check::too_many("tokens", TOKENS_MAX + 1, TOKENS_MAX));
        }
        let uid = self.next_uid();
        self.emit(Event::TokenCreated {
            id: id.clone(),
            uid,
            kind,
            secret_hash: secret_hash.into(),
            expires_at,
            uses,
        });
        done(format!("tokens/{id}"), true)
    }

    /// The ids of some tokens, the oldest first.
    pub(super) fn token_ids(&self, is_meant: impl Fn(&TokenKind) -> bool) -> Vec<Name> {
        let all = self.state.tokens.iter().map(|(_, token)| token);
        let mut found: Vec<_> = all.filter(|token| is_meant(&token.kind)).collect();
        found.sort_by_key(|token| token.meta.revision);
        found.into_iter().map(|token| token.meta.name.clone()).collect()
    }

    /// Removes expired tokens.
    pub(super) fn clear_tokens(&mut self) {
        let now = self.context.time;
        let expired = self.state.tokens.iter().filter(|(_, token)| token.expires_at <= now);
        let expired: Vec<Name> = expired.map(|(id, _)| id.clone()).collect();
        for id in expired {
            self.emit(Event::TokenRevoked { id });
        }
    }

    pub(super) fn use_token(
        &mut self,
        id: &Name,
        secret_hash: &str,
        host: Option<&Name>,
        key: Digest,
        machine: u64,
    ) -> Decided {
        let refused = |code: Code, message: &str| Err(code.reject(message).at("token"));
        let token = self.state.tokens.get(id).filter(|token| token.secret_hash == secret_hash);
        let Some(token) = token.cloned() else {
            return refused(Code::TokenInvalid, "the token is unknown or its secret is wrong");
        };
        if token.expires_at <= self.context.time {
            return refused(Code::TokenExpired, "the token has expired");
        }
        if token.uses_left == 0 {
            return refused(Code::TokenSpent, "the token was used up");
        }
        self.state.check_confirmed(&token)?;
        let resource = match (&token.kind, host) {
            (TokenKind::Agent { tenant, rules }, Some(host)) => {
                let is_approved = self
                    .state
                    .host(tenant, host)
                    .map_or(!rules.approval, |row| !row.awaits_approval());
                if !is_approved && !self.is_before(13) {
                    return refused(
                        Code::TokenKind,
                        "the token is for hosts that are registered and approved",
                    );
                }
                self.check_successor_token((tenant, host), rules.host.as_ref(), key)?;
                self.state.check_claim((tenant, host), rules, key)?;
                self.register_host(tenant, host)?;
                self.enrol_host(tenant, host, (key, id), machine)?;
                if rules.cluster_per_host {
                    self.give_own_cluster(tenant, host)?;
                }
                format!("tenants/{tenant}/hosts/{host}")
            }
            (TokenKind::Api { .. } | TokenKind::SignIn(_) | TokenKind::Person(_), _) => {
                return refused(Code::TokenKind, "the token is for programs, which do not join");
            }
            (TokenKind::Agent { .. }, None) => {
                return refused(Code::TokenKind, "the token is for the agent of a host");
            }
            (TokenKind::Node | TokenKind::Operator { .. }, Some(_)) => {
                return refused(Code::TokenKind, "the token is not for the agent of a host");
            }
            (TokenKind::Node | TokenKind::Operator { .. }, None) => format!("tokens/{id}"),
        };
        self.emit(Event::TokenUsed { id: id.clone() });
        done(resource, true)
    }

    /// A host that waits for a new machine takes only an approved key, or a token that names it: the barred machine may
    /// have any other.
    fn check_successor_token(
        &self,
        (tenant, host): (&Name, &Name),
        named: Option<&Name>,
        key: Digest,
    ) -> Result<(), Rejection> {
        let row = self.state.host(tenant, host);
        let is_waiting = row.is_some_and(crate::Host::is_waiting_for_machine);
        let is_approved = !self.is_before(18) && row.is_some_and(|row| row.is_succeeded_by(key));
        let refused = |message: &str| Code::TokenKind.reject(message).at("token");
        match named {
            Some(named) if named != host || !is_waiting => {
                Err(refused("the token is for a host that no longer waits for a new machine"))
            }
            None if is_waiting && !is_approved && !self.is_before(17) => {
                let remedy = format!("use the line that `muster host replace {host}` prints");
                let message = format!("host {host} was replaced, and does not accept this token");
                Err(Rejection { remedy, ..refused(&message) })
            }
            _ => Ok(()),
        }
    }

    /// A machine chooses its name, so it never enters a cluster that exists: it would get the secrets of its jobs.
    fn give_own_cluster(&mut self, tenant: &Name, host: &Name) -> Result<(), Rejection> {
        if self.state.cluster_of(tenant, host).is_some() {
            return Ok(());
        }
        if self.state.cluster(tenant, host).is_some() {
            let remedy = format!(
                "run `muster cluster add-host {host} {host}` after `muster host register {host}`, or choose another name"
            );
            return Err(Rejection {
                remedy,
                ..Code::Exists.reject(format!("cluster {host} exists without this host")).at("host")
            });
        }
        let draft = crate::Draft {
            name: host.clone(),
            labels: Default::default(),
            annotations: Default::default(),
            if_revision: None,
        };
        self.apply_cluster(tenant, &draft, &crate::ClusterSpec::of([host.clone()].into())).map(drop)
    }

    /// Registers a joining host if it is unknown.
    fn register_host(&mut self, tenant: &Name, host: &Name) -> Result<(), Rejection> {
        self.need_live_tenant(tenant)?;
        if self.state.host(tenant, host).is_some() {
            return Ok(());
        }
        let written = WrittenMeta {
            name: host.clone(),
            created: Some(self.next_uid()),
            respecified: false,
            labels: Default::default(),
            annotations: Default::default(),
        };
        let tenant = tenant.clone();
        self.emit(Event::HostApplied { tenant, written, site: None, zone: None });
        Ok(())
    }

    pub(super) fn revoke_token(&mut self, id: &Name) -> Decided {
        let Some(kind) = self.state.tokens.get(id).map(|token| token.kind.clone()) else {
            return Err(check::unknown(Code::UnknownToken, "token", id, "id"));
        };
        if let TokenKind::Agent { tenant, rules } = &kind
            && *rules.for_image
        {
            for host in self.state.waiting_with(tenant, id) {
                self.remove_waiting(tenant, &host);
            }
        }
        self.end_token(id);
        done(format!("tokens/{id}"), true)
    }

    pub(super) fn confirm_restore(&mut self) -> Decided {
        let changed = *self.state.globals.unconfirmed_restore != crate::Revision(0);
        if changed {
            self.emit(Event::RestoreConfirmed);
        }
        done(String::new(), changed)
    }

    /// Removes a token, and the sign-ins that end with it.
    pub(super) fn end_token(&mut self, id: &Name) {
        self.emit(Event::TokenRevoked { id: id.clone() });
        for child in self.token_ids(|kind| kind.parent() == Some(id)) {
            self.emit(Event::TokenRevoked { id: child });
        }
    }
}

/// The roles in their order, each once.
pub(super) fn distinct_roles(role: Role, more: &[Role]) -> Vec<Role> {
    let mut roles = vec![role];
    for role in more {
        if !roles.contains(role) {
            roles.push(*role);
        }
    }
    roles
}

/// Operators and people share the names of bindings, and neither may replace the other's by accident.
pub(super) fn other_kind_of_binding(present: &RoleBinding) -> Rejection {
    let holder = match present.selector() {
        Some(people) => format!("people of identity provider {}", people.provider),
        None => "a local operator".to_owned(),
    };
    let resource = binding_resource(&present.meta.name, &present.scope);
    let rejection = Code::Exists.reject(format!("{resource} gives roles to {holder}"));
    let remedy = "choose another name, or delete that binding first".to_owned();
    Rejection { remedy, ..rejection.at("operator") }
}

pub(super) fn binding_resource(operator: &Name, scope: &Scope) -> String {
    match scope {
        Scope::Cluster => format!("bindings/{operator}"),
        Scope::Tenant(tenant) => format!("tenants/{tenant}/bindings/{operator}"),
    }
}
