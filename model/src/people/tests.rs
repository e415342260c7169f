//! Bounds of sign-ins, restores, and the state's checks of a person's commands.

use super::*;
use crate::{
    Command, Draft, FEATURE_LEVEL_MAX, Revision, Scope, SignIn, Stamp, invariants,
    limits::{CI_SIGN_INS_MAX, SIGN_INS_MAX},
};

const NOW: Timestamp = Timestamp(1_000_000_000);
const ISSUER: &str = "https://login.example.com";

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// The code of the rejection, if there is one.
fn ask(state: &mut State, caller: Caller, command: &Command) -> Option<String> {
    let stamp = Stamp { time: NOW, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
    state.apply(&stamp, command).outcome.result.err().map(|rejection| rejection.code)
}

fn must(state: &mut State, command: &Command) {
    assert_eq!(ask(state, Caller::System, command), None, "{command:?}");
}

/// Providers `company` and `ci`, each with a binding of its own name.
fn state() -> State {
    let mut state = State::default();
    state.globals.feature_level = FEATURE_LEVEL_MAX;
    let plain = ProviderSpec { issuer: ISSUER.to_owned(), ..Default::default() };
    let console_url = "https://muster.example.com".to_owned();
    let company = ProviderSpec { client_id: "muster".to_owned(), console_url, ..plain.clone() };
    let ci = ProviderSpec { audience: "muster".to_owned(), ..plain };
    for (own, spec) in [(name("company"), company), (name("ci"), ci)] {
        let (labels, annotations) = Default::default();
        let draft = Draft { name: own.clone(), labels, annotations, if_revision: None };
        must(&mut state, &Command::ApplyProvider { draft, spec: Box::new(spec) });
        let claims = [("project_id".to_owned(), "7".to_owned())].into();
        let binding = PeopleBinding {
            name: own.clone(),
            scope: Scope::Cluster,
            role: Role::Admin,
            more_roles: Default::default(),
            limit: Default::default(),
            people: PeopleSelector { provider: own, claims },
        };
        must(&mut state, &Command::BindPeople(Box::new(binding)));
    }
    state
}

fn token(id: &str, kind: TokenKind) -> Command {
    let (secret_hash, expires_at) = ("0".repeat(64), NOW.plus_ms(60_000));
    Command::CreateToken { id: name(id), kind, secret_hash, expires_at, uses: 1 }
}

fn sign_in(id: &str, subject: &str, used_by: PersonUse) -> Command {
    let person = Person {
        provider: name(if used_by == PersonUse::Ci { "ci" } else { "company" }),
        issuer: ISSUER.to_owned(),
        subject: subject.to_owned(),
        name: format!("{subject}@example.com"),
        claims: [("project_id".to_owned(), ["7".to_owned()].into())].into(),
    };
    let sign_in = PersonSignIn { person, used_by, parent: None, ends_at: NOW.plus_ms(60_000) };
    token(id, TokenKind::Person(Box::new(sign_in)))
}

#[test]
fn a_binding_of_people_gives_nothing_to_the_operator_of_its_name() {
    let state = state();
    assert!(state.bindings_of_caller(&Caller::Operator(name("company"))).is_empty());
}

#[test]
fn the_ids_of_further_ci_systems_name_an_owner() {
    let accepts = |claim: &str| {
        let claims = [(claim.to_owned(), "7".to_owned())].into();
        PeopleSelector { provider: name("ci"), claims }.check(true, FEATURE_LEVEL_MAX).is_ok()
    };
    for claim in ["prj_id", "workspaceUuid", "oidc.circleci.com/project-id"] {
        assert!(accepts(claim), "{claim}");
    }
    assert!(!accepts("branchName"));
}

#[test]
fn a_further_sign_in_ends_the_oldest_of_the_same_person_only() {
    let mut state = state();
    must(&mut state, &sign_in("of-bob", "bob", PersonUse::Browser));
    for (word, used_by, max) in
        [("cli", PersonUse::Cli, SIGN_INS_MAX), ("ci", PersonUse::Ci, CI_SIGN_INS_MAX)]
    {
        for number in 0..=max {
            must(&mut state, &sign_in(&format!("{word}-{number}"), "ann", used_by));
        }
        let is_open =
            |number: usize| state.person_caller(&name(&format!("{word}-{number}"))).is_some();
        assert_eq!([0, 1, max].map(is_open), [false, true, true], "{word}");
    }
    assert_eq!(state.tokens.len(), 1 + SIGN_INS_MAX + CI_SIGN_INS_MAX);
    assert_eq!(invariants::check(&state), Vec::new());
}

#[test]
fn a_revoked_person_changes_nothing_and_the_created_tokens_end() {
    let mut state = state();
    must(&mut state, &sign_in("s1", "ann", PersonUse::Cli));
    let ann = state.person_caller(&name("s1")).unwrap();
    let api = |id: &str| token(id, TokenKind::Api { name: name("robot") });
    assert_eq!(ask(&mut state, ann.clone(), &api("early")), None);
    must(&mut state, &Command::RevokePerson { person: "ann".to_owned(), provider: None });
    assert_eq!(ask(&mut state, ann, &api("late")).as_deref(), Some("SIGN_IN_ENDED"));
    assert_eq!(state.tokens.len(), 0);
}

#[test]
fn a_token_ends_with_the_binding_or_the_claims_of_its_creator() {
    let unbind = Command::UnbindRole { operator: name("company"), scope: Scope::Cluster };
    let bind = |own: &str, role: Role, project: &str| {
        let claims = [("project_id".to_owned(), project.to_owned())].into();
        Command::BindPeople(Box::new(PeopleBinding {
            name: name(own),
            scope: Scope::Cluster,
            role,
            more_roles: Default::default(),
            limit: Default::default(),
            people: PeopleSelector { provider: name("company"), claims },
        }))
    };
    let mut moved = sign_in("s2", "ann", PersonUse::Link);
    if let Command::CreateToken { kind: TokenKind::Person(own), .. } = &mut moved {
        own.person.claims = [("project_id".to_owned(), ["8".to_owned()].into())].into();
    }
    for (commands, stays) in [
        (vec![bind("others", Role::Admin, "8"), unbind.clone()], false),
        (vec![bind("company", Role::Operator, "7")], false),
        (vec![bind("others", Role::Viewer, "8"), moved], false),
        (vec![Command::DeleteProvider { name: name("company") }], false),
        (vec![unbind, bind("renamed", Role::Admin, "7")], true),
        (vec![Command::RevokeToken { id: name("s1") }, bind("others", Role::Viewer, "8")], true),
    ] {
        let mut state = state();
        must(&mut state, &sign_in("s1", "ann", PersonUse::Cli));
        let ann = state.person_caller(&name("s1")).unwrap();
        let api = token("api", TokenKind::Api { name: name("robot") });
        assert_eq!(ask(&mut state, ann, &api), None);
        let batch = Command::Batch(commands);
        must(&mut state, &batch);
        assert_eq!(state.tokens.contains(&name("api")), stays, "{batch:?}");
    }
}

#[test]
fn a_restore_ends_every_sign_in_and_keeps_other_tokens() {
    let mut state = state();
    must(&mut state, &sign_in("s1", "ann", PersonUse::Cli));
    let local = SignIn { name: name("bob"), link: false, parent: None };
    must(&mut state, &token("s2", TokenKind::SignIn(local)));
    must(&mut state, &token("api", TokenKind::Api { name: name("robot") }));
    state.begin_history(Revision(1_000));
    assert_eq!(state.tokens.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["api"]);
    assert_eq!(invariants::check(&state), Vec::new());
}

#[test]
fn a_loaded_state_finds_the_same_roles() {
    let mut state = state();
    must(&mut state, &sign_in("s1", "ann", PersonUse::Cli));
    let loaded = State::load(state.globals.clone(), state.rows());
    let ann = loaded.person_caller(&name("s1")).unwrap();
    assert_eq!(loaded.roles_of_caller(&ann, None), [Role::Admin]);
    assert_eq!(loaded.hash(), state.hash());
}
