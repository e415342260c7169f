//! Conversions of role bindings, identity providers, join tokens and control nodes.

use super::{
    field::{self, FieldContext, FieldResult},
    meta, people,
};
use crate::{reason::bad_field, resource, v1};
use model::{
    ControlNode, ExtraRoles, IdentityProvider, Key, Name, Role, RoleBinding, RoleLimit, Scope,
    SignIn, Token, TokenCreator, TokenKind,
};

/// The message of a role binding.
pub fn binding_to_proto(binding: &RoleBinding) -> v1::RoleBinding {
    let RoleBinding { meta, scope, role, more_roles, people: _, limit } = binding;
    let selector = binding.selector();
    let key = Key::Binding(meta.name.clone(), scope.clone());
    v1::RoleBinding {
        meta: Some(meta::to_proto(&key, meta)),
        tenant: match scope {
            Scope::Cluster => None,
            Scope::Tenant(tenant) => Some(tenant.to_string()),
        },
        role: role_to_proto(*role).into(),
        more_roles: roles_to_proto(more_roles),
        provider: selector.map(|selector| selector.provider.to_string()),
        claims: selector.map(|selector| selector.claims.clone()).unwrap_or_default(),
        selector: limit
            .as_deref()
            .map(|limit| crate::selector::labels_of(&limit.selector))
            .unwrap_or_default(),
        deployments: limit.as_deref().map(limit_to_proto).unwrap_or_default().deployments,
    }
}

/// The message of a binding's limit.
pub fn limit_to_proto(limit: &RoleLimit) -> v1::RoleLimit {
    v1::RoleLimit {
        selector: limit.selector.to_string(),
        deployments: limit.deployments.iter().map(Name::to_string).collect(),
    }
}

/// The message of an identity provider, without its secret. `problem` stays empty.
pub fn provider_to_proto(provider: &IdentityProvider) -> v1::IdentityProvider {
    let IdentityProvider { meta, spec, secret } = provider;
    v1::IdentityProvider {
        meta: Some(meta::to_proto(&Key::Provider(meta.name.clone()), meta)),
        spec: Some(people::spec_to_proto(spec)),
        has_secret: secret.is_some(),
        problem: String::new(),
        redirect_url: spec.redirect_url(),
    }
}

/// The message of a join token, without the hash of its secret.
pub fn token_to_proto(token: &Token) -> v1::Token {
    let Token {
        meta,
        kind,
        expires_at,
        uses_left,
        created_by,
        created_by_operator,
        secret_hash: _,
    } = token;
    let owner = match kind {
        TokenKind::Person(sign_in) => sign_in.person.name.clone(),
        TokenKind::Agent { tenant, .. } => tenant.to_string(),
        other => other.operator().map(Name::to_string).unwrap_or_default(),
    };
    v1::Token {
        meta: Some(meta::to_proto(&Key::Token(meta.name.clone()), meta)),
        kind: Some(token_kind_to_proto(kind)),
        expires_at: Some(field::time(*expires_at)),
        uses_left: *uses_left,
        owner,
        created_by: (created_by.0.as_deref().map(TokenCreator::author))
            .or_else(|| created_by_operator.0.as_ref().map(Name::to_string))
            .unwrap_or_default(),
        is_off: None,
    }
}

/// The message of a token's kind.
pub fn token_kind_to_proto(kind: &TokenKind) -> v1::TokenKind {
    let kind = match kind {
        TokenKind::Node => v1::token_kind::Kind::Node(v1::NodeToken {}),
        TokenKind::Agent { tenant, rules } => v1::token_kind::Kind::Agent(v1::AgentToken {
            tenant: tenant.to_string(),
            approval: rules.approval,
            cluster_per_host: rules.cluster_per_host,
            host: rules.host.as_ref().map(ToString::to_string),
            for_image: rules.for_image.0.then_some(true),
        }),
        TokenKind::Operator { name } => {
            v1::token_kind::Kind::Operator(v1::OperatorToken { name: name.to_string() })
        }
        TokenKind::Api { name } => {
            v1::token_kind::Kind::Api(v1::ApiToken { name: name.to_string() })
        }
        TokenKind::SignIn(SignIn { name, link, parent }) => {
            v1::token_kind::Kind::SignIn(v1::SignInToken {
                name: name.to_string(),
                link: *link,
                parent: parent.as_ref().map(Name::to_string),
            })
        }
        TokenKind::Person(sign_in) => {
            v1::token_kind::Kind::Person(people::sign_in_to_proto(sign_in))
        }
    };
    v1::TokenKind { kind: Some(kind) }
}

/// The token's kind in a field `kind`.
///
/// # Errors
/// `FIELD` when it is missing or malformed.
pub fn token_kind_from_proto(kind: Option<v1::TokenKind>) -> FieldResult<TokenKind> {
    Ok(match field::required("kind", kind.and_then(|kind| kind.kind))? {
        v1::token_kind::Kind::Node(v1::NodeToken {}) => TokenKind::Node,
        v1::token_kind::Kind::Agent(agent) if agent.for_image() && agent.host.is_some() => {
            let message = "a token for images cannot name a host";
            return Err(crate::reason::bad_field("kind.agent.host", message, "leave out host"));
        }
        v1::token_kind::Kind::Agent(agent) => TokenKind::Agent {
            tenant: field::name("tenant", &agent.tenant).within("kind.agent")?,
            rules: model::JoinRules {
                approval: agent.approval || agent.for_image(),
                for_image: agent.for_image().into(),
                cluster_per_host: agent.cluster_per_host,
                host: field::optional_name("kind.agent.host", agent.host.as_deref())?.into(),
            }
            .into(),
        },
        v1::token_kind::Kind::Operator(operator) => TokenKind::Operator {
            name: field::name("name", &operator.name).within("kind.operator")?,
        },
        v1::token_kind::Kind::Api(api) => {
            TokenKind::Api { name: field::name("name", &api.name).within("kind.api")? }
        }
        v1::token_kind::Kind::SignIn(v1::SignInToken { name, link, parent }) => {
            TokenKind::SignIn(SignIn {
                name: field::name("kind.sign_in.name", &name)?,
                link,
                parent: field::optional_name("kind.sign_in.parent", parent.as_deref())?,
            })
        }
        v1::token_kind::Kind::Person(_) => {
            let message = "only an identity provider can sign a person in";
            return Err(bad_field("kind.person", message, "run `muster login`"));
        }
    })
}

/// The message of a control node.
pub fn node_to_proto(node: &ControlNode) -> v1::ControlNode {
    let ControlNode { meta, id, peer_addr, client_addr, feature_level_max, alive } = node;
    v1::ControlNode {
        meta: Some(meta::to_proto(&Key::Node(*id), meta)),
        id: id.0,
        peer_addr: peer_addr.clone(),
        client_addr: client_addr.clone(),
        rules_max: *feature_level_max,
        alive: *alive,
    }
}

/// The message of a role.
pub fn role_to_proto(role: Role) -> v1::Role {
    match role {
        Role::Viewer => v1::Role::Viewer,
        Role::Operator => v1::Role::Operator,
        Role::Admin => v1::Role::Admin,
        Role::Secrets => v1::Role::Secrets,
        Role::Exec => v1::Role::Exec,
        Role::ReleaseManager => v1::Role::ReleaseManager,
        Role::Validator => v1::Role::Validator,
        Role::Publisher => v1::Role::Publisher,
        Role::Tunnel => v1::Role::Tunnel,
        Role::Support => v1::Role::Support,
        Role::Deployer => v1::Role::Deployer,
    }
}

pub(crate) fn role_from_proto(field: &str, role: i32) -> FieldResult<Role> {
    match v1::Role::try_from(role) {
        Ok(v1::Role::Viewer) => Ok(Role::Viewer),
        Ok(v1::Role::Operator) => Ok(Role::Operator),
        Ok(v1::Role::Admin) => Ok(Role::Admin),
        Ok(v1::Role::Secrets) => Ok(Role::Secrets),
        Ok(v1::Role::Exec) => Ok(Role::Exec),
        Ok(v1::Role::ReleaseManager) => Ok(Role::ReleaseManager),
        Ok(v1::Role::Validator) => Ok(Role::Validator),
        Ok(v1::Role::Publisher) => Ok(Role::Publisher),
        Ok(v1::Role::Tunnel) => Ok(Role::Tunnel),
        Ok(v1::Role::Support) => Ok(Role::Support),
        Ok(v1::Role::Deployer) => Ok(Role::Deployer),
        Ok(v1::Role::Unspecified) | Err(_) => field::unknown_word(
            field,
            "viewer, support, deployer, secrets, exec, tunnel, operator, admin",
        ),
    }
}

pub(crate) fn roles_to_proto(roles: &[Role]) -> Vec<i32> {
    roles.iter().map(|role| role_to_proto(*role).into()).collect()
}

pub(crate) fn roles_from_proto(field: &str, roles: Vec<i32>) -> FieldResult<ExtraRoles> {
    let roles: FieldResult<Vec<_>> =
        roles.into_iter().map(|role| role_from_proto(field, role)).collect();
    Ok(roles?.into())
}

/// The first role, the further ones, and their limit. Errors name the fields as a manifest does.
pub(crate) fn limited_from_proto(
    limited: v1::LimitedRoles,
) -> FieldResult<(Role, ExtraRoles, model::BindingLimit)> {
    let v1::LimitedRoles { roles, selector, deployments } = limited;
    let role = role_from_proto("role", roles.first().copied().unwrap_or_default())?;
    let more_roles = roles_from_proto("more_roles", roles.into_iter().skip(1).collect())?;
    let selector = match selector {
        Some(text) if text.trim().is_empty() => {
            let remedy = "write KEY=VALUE, or leave the selector out";
            return Err(bad_field("selector", "the selector is empty", remedy));
        }
        Some(text) => crate::selector::satisfiable(&text)?,
        None => Default::default(),
    };
    let limit = RoleLimit { selector, deployments: field::name_set("deployments", &deployments)? };
    Ok((role, more_roles, Some(Box::new(limit)).into()))
}

/// The operator and scope in a binding's resource name, for `Command::BindRole`.
pub(crate) fn binding_key(field: &str, text: &str) -> FieldResult<(Name, Scope)> {
    match resource::parse(field, text)? {
        Key::Binding(operator, scope) => Ok((operator, scope)),
        _ => Err(resource::other_kind(field, v1::Kind::RoleBinding)),
    }
}
