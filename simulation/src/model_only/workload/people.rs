//! People of an identity provider: they sign in and are revoked, while admins change the provider and its bindings.

use super::features::{Feature, TENANT};
use crate::{
    names::{draft, name},
    rng::Rng,
};
use model::{
    Command, PeopleBinding, PeopleSelector, Person, PersonSignIn, PersonUse, ProviderSpec, Role,
    RoleLimit, Scope, State, Timestamp, TokenKind,
};

pub(super) const FEATURE: Feature =
    Feature { name: "people", found, request, unfinished, ..Feature::EMPTY };

const PROVIDER: &str = "company";

fn found() -> Vec<Command> {
    vec![provider(0), binding("ops", 0), binding("guests", 1)]
}

fn provider(issuer: u64) -> Command {
    let spec = ProviderSpec {
        issuer: format!("https://login-{issuer}.example.com"),
        client_id: "muster".to_owned(),
        console_url: "https://muster.example.com".to_owned(),
        ..Default::default()
    };
    Command::ApplyProvider { draft: draft(PROVIDER), spec: Box::new(spec) }
}

fn binding(own: &str, group: u64) -> Command {
    let claims = [("groups".to_owned(), format!("group-{group}"))].into();
    Command::BindPeople(Box::new(PeopleBinding {
        name: name(own),
        scope: Scope::Tenant(name(TENANT)),
        role: Role::Operator,
        more_roles: Default::default(),
        limit: Default::default(),
        people: PeopleSelector { provider: name(PROVIDER), claims },
    }))
}

/// Any role with any limit for one operator. The rules have to reject those that break the invariant "role limit".
fn limited(number: u64) -> Command {
    let mut limit = RoleLimit::default();
    if number & 1 == 0 {
        limit.selector = model::Labels::from([("color".to_owned(), "blue".to_owned())]).into();
    }
    if number & 2 == 0 {
        limit.deployments.insert(name("shop"));
    }
    let role = match number % 5 {
        0 => Role::Viewer,
        1 => Role::Support,
        2 => Role::Tunnel,
        3 => Role::Deployer,
        _ => Role::Operator,
    };
    Command::bind_limited(name("helpdesk"), name(TENANT), role, limit)
}

fn request(rng: &mut Rng, state: &State, now: Timestamp) -> Option<Command> {
    let Some(row) = state.providers.get(&name(PROVIDER)) else {
        return Some(Command::Batch(found()));
    };
    let number = rng.below(2);
    let subject = format!("person-{number}");
    Some(match rng.below(10) {
        0 => provider(rng.below(2)),
        1 => Command::DeleteProvider { name: name(PROVIDER) },
        2 => binding("ops", rng.below(2)),
        3 => limited(state.globals.revision.0),
        4 => Command::RevokePerson { person: subject, provider: None },
        _ => {
            let person = Person {
                provider: name(PROVIDER),
                issuer: row.spec.issuer.clone(),
                name: format!("{subject}@example.com"),
                subject,
                claims: [("groups".to_owned(), [format!("group-{number}")].into())].into(),
            };
            let ends_at = now.plus_ms(3_600_000);
            let sign_in = PersonSignIn { person, used_by: PersonUse::Cli, parent: None, ends_at };
            Command::CreateToken {
                id: name(&format!("sign-in-{}", rng.below(1_000))),
                kind: TokenKind::Person(Box::new(sign_in)),
                secret_hash: "0".repeat(64),
                expires_at: ends_at,
                uses: 1,
            }
        }
    })
}

/// No sign-in may outlast its issuer, and the index has to find the bindings that a scan finds.
fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    for (id, token) in state.tokens.iter() {
        let Some(PersonSignIn { person, .. }) = token.kind.as_person() else { continue };
        if state.providers.get(&person.provider).is_none_or(|row| row.spec.issuer != person.issuer)
        {
            return Some(format!("sign-in {id} has outlasted its issuer"));
        }
        let selectors = state.bindings.iter().filter_map(|(_, row)| row.selector());
        let scanned = selectors.filter(|people| people.matches(person)).count();
        if scanned != state.bindings_matching(person).count() {
            return Some(format!("sign-in {id} has other bindings than its claims select"));
        }
    }
    None
}
