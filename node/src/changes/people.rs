//! Warnings about changes of identity providers and role bindings that reach further than those themselves.

use api::v1;
use model::{Caller, Command, Key, Name, State};
use node_core::NodeContext;

/// Most bindings or tokens that a warning names.
const NAMED_MAX: usize = 5;

/// The role bindings of a provider, for a message; `None` if it has none.
fn bindings(state: &State, provider: &Name) -> Option<String> {
    let all = state.bindings_of_provider(provider);
    let keys = all
        .iter()
        .take(NAMED_MAX)
        .map(|row| Key::Binding(row.meta.name.clone(), row.scope.clone()));
    let named = keys.filter_map(|key| api::resource::format(&key)).collect::<Vec<_>>().join(", ");
    match all.len() {
        0 => None,
        1..=NAMED_MAX => Some(named),
        count => Some(format!("{named} and {} more", count - NAMED_MAX)),
    }
}

fn warning(provider: &Name, code: &str, message: String) -> v1::Warning {
    v1::Warning { resource: format!("providers/{provider}"), code: code.to_owned(), message }
}

/// Says what another issuer, client or audience does to sign-ins, the secret and the role bindings.
pub(super) fn of_change(before: &State, command: &Command) -> Option<v1::Warning> {
    let Command::ApplyProvider { draft, spec } = command else { return None };
    let name = &draft.name;
    let was = before.providers.get(name).filter(|was| !was.spec.has_same_client(spec))?;
    let mut effects = vec![format!("all sign-ins through {name} end")];
    if was.secret.is_some() {
        effects.push(format!("its secret is dropped: run `muster provider set-secret {name}`"));
    }
    if let Some(bindings) = bindings(before, name).filter(|_| was.spec.issuer != spec.issuer) {
        effects.push(format!("accounts at {} get the roles of {bindings}", spec.issuer));
    }
    Some(warning(name, "PROVIDER_REPLACED", effects.join("; ")))
}

/// Names the role bindings that are deleted with a provider.
pub(crate) fn of_deletion(state: &State, resource: &str) -> Option<v1::Warning> {
    let Key::Provider(name) = api::resource::parse("resource", resource).ok()? else { return None };
    let message = format!("its role bindings are deleted too: {}", bindings(state, &name)?);
    Some(warning(&name, "BINDINGS_DELETED", message))
}

fn changes_roles(command: &Command) -> bool {
    matches!(
        command,
        Command::BindRole { .. }
            | Command::UnbindRole { .. }
            | Command::BindPeople(_)
            | Command::DeleteProvider { .. }
    )
}

/// Names the tokens that end because these commands take a role from their creators.
pub(super) fn of_tokens([before, after]: [&State; 2], commands: &[Command]) -> Option<v1::Warning> {
    if !commands.iter().any(changes_roles) {
        return None;
    }
    let ended = before.tokens.iter().filter(|(id, token)| {
        !after.tokens.contains(id)
            && !token.kind.is_sign_in()
            && token.uses_left > 0
            && token.expires_at > after.globals.time
    });
    let ended = Vec::from_iter(ended.map(|(id, token)| match token.kind.operator() {
        Some(holder) => format!("{id} (of {holder})"),
        None => id.to_string(),
    }));
    let named = match ended.len() {
        0 => return None,
        1..=NAMED_MAX => ended.join(", "),
        count => format!("{} and {} more", ended[..NAMED_MAX].join(", "), count - NAMED_MAX),
    };
    let message = format!("these tokens end with the role of their creator: {named}");
    Some(v1::Warning { resource: String::new(), code: "TOKENS_ENDED".to_owned(), message })
}

/// The same for one command that has yet to be decided.
pub(crate) fn of_tokens_ended_by(
    context: &NodeContext,
    caller: &Caller,
    command: Option<&Command>,
) -> Option<v1::Warning> {
    let command = command.filter(|command| changes_roles(command))?;
    let (before, _) = context.fork();
    let mut after = before.clone();
    context.try_on(&mut after, caller.clone(), command, &Default::default());
    of_tokens([&before, &after], std::slice::from_ref(command))
}
