//! Verbs about identity providers and their people.

use crate::{
    ScriptRunner,
    parse::{self, ParseResult, ScriptWords},
};
use model::{
    Caller, Claims, Command, PeopleBinding, PeopleSelector, Person, PersonSignIn, PersonUse,
    ProviderSpec, Role, Scope, State, TokenKind,
};
use std::{fmt::Write as _, mem::take};

/// `people VERB ..`. With `as=SIGN_IN`, that person is the caller.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let caller = match words.take("as") {
        Some(id) => world.state.person_caller(&parse::name(&id)?).ok_or("no such sign-in")?,
        None => crate::verbs::operator(),
    };
    let command = match words.next()?.as_str() {
        "provider" => provider(words)?,
        "delete" => Command::DeleteProvider { name: words.name()? },
        "secret" => Command::SetProviderSecret {
            name: words.name()?,
            issuer: words.take("issuer").unwrap_or_default(),
            client_id: words.take("client").unwrap_or_default(),
            secret: "00".to_owned(),
        },
        "bind" => bind(words)?,
        "unbind" => Command::UnbindRole { operator: words.name()?, scope: scope(words)? },
        "sign-in" => sign_in(world, words)?,
        "revoke" => Command::RevokePerson {
            person: words.next()?,
            provider: words.take("provider").as_deref().map(parse::name).transpose()?,
        },
        verb => return Err(format!("unknown verb people {verb}").into()),
    };
    Ok((caller, command))
}

fn scope(words: &mut ScriptWords) -> ParseResult<Scope> {
    let tenant = words.name()?;
    Ok(if tenant.as_str() == "everywhere" { Scope::Cluster } else { Scope::Tenant(tenant) })
}

fn provider(words: &mut ScriptWords) -> ParseResult<Command> {
    let name = words.name()?;
    let spec = ProviderSpec {
        issuer: words.take("issuer").unwrap_or_default(),
        client_id: words.take("client").unwrap_or_default(),
        console_url: words.take("console").unwrap_or_default(),
        audience: words.take("audience").unwrap_or_default(),
        ..Default::default()
    };
    Ok(Command::ApplyProvider { draft: crate::verbs::draft(name, words)?, spec: Box::new(spec) })
}

/// `[selector="KEY=VALUE,.."] [deployments="A,B"]`
pub(crate) fn limit(words: &mut ScriptWords) -> ParseResult<model::BindingLimit> {
    let parts = [words.take("selector"), words.take("deployments")];
    if parts.iter().all(Option::is_none) {
        return Ok(Default::default());
    }
    let [selector, names] = parts.map(Option::unwrap_or_default);
    let pairs = selector.split(',').filter_map(|pair| pair.split_once('='));
    let pairs: model::Labels =
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let deployments = names.split_terminator(',').map(parse::name).collect::<ParseResult<_>>()?;
    Ok(Some(Box::new(model::RoleLimit { selector: pairs.into(), deployments })).into())
}

/// `NAME SCOPE ROLE PROVIDER CLAIM=VALUE..`
fn bind(words: &mut ScriptWords) -> ParseResult<Command> {
    let (name, scope, word) = (words.name()?, scope(words)?, words.next()?);
    let role = Role::ALL.into_iter().find(|role| role.as_str() == word).ok_or("no such role")?;
    let limit = limit(words)?;
    let people = PeopleSelector { provider: words.name()?, claims: take(&mut words.pairs) };
    let binding =
        PeopleBinding { name, scope, role, more_roles: Default::default(), people, limit };
    Ok(Command::BindPeople(Box::new(binding)))
}

/// `ID PROVIDER SUBJECT [ci|cli|link] [name=] [parent=] CLAIM="A,B"..`. It asks for a whole day.
fn sign_in(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    let (id, provider, subject) = (words.name()?, words.name()?, words.next()?);
    let uses = [("ci", PersonUse::Ci), ("cli", PersonUse::Cli), ("link", PersonUse::Link)];
    let used_by = uses.into_iter().find(|(word, _)| words.flag(word));
    let used_by = used_by.map_or(PersonUse::Browser, |(_, used_by)| used_by);
    let name = words.take("name").unwrap_or_else(|| subject.clone());
    let parent = words.take("parent").as_deref().map(parse::name).transpose()?;
    let claims: Claims = take(&mut words.pairs)
        .into_iter()
        .map(|(claim, values)| (claim, values.split(',').map(str::to_owned).collect()))
        .collect();
    let row = world.state.providers.get(&provider);
    let issuer = row.map(|row| row.spec.issuer.clone()).unwrap_or_default();
    let ends_at = world.time.plus_ms(24 * 3_600_000);
    let person = Person { provider, issuer, subject, name, claims };
    let kind = TokenKind::Person(Box::new(PersonSignIn { person, used_by, parent, ends_at }));
    Ok(Command::CreateToken { id, kind, secret_hash: "0".repeat(64), expires_at: ends_at, uses: 1 })
}

/// `show sign-ins`: each valid one with its minutes left and its roles.
pub(crate) fn show(state: &State, now: model::Timestamp) -> ParseResult<String> {
    let mut out = String::new();
    for (id, token) in state.tokens.iter() {
        let Some(caller) = state.person_sign_in(id, now).and(state.person_caller(id)) else {
            continue;
        };
        let bindings = state.bindings_of_caller(&caller).into_iter();
        let mut roles: Vec<_> = bindings.map(|row| format!("{} {}", row.role, row.scope)).collect();
        roles.sort();
        let minutes = token.expires_at.since_ms(now) / 60_000;
        writeln!(out, "{id}: {caller}, {minutes} min, [{}]", roles.join(", "))?;
    }
    Ok(if out.is_empty() { "none\n".to_owned() } else { out })
}
