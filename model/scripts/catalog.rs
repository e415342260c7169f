//! Words for profiles, parameters and extensions.

use crate::parse::{ParseResult, ScriptWords, name};
use model::{
    CatalogCommand, CatalogEntry, Command, Override, Parameter, ParameterType, ParameterValues,
    Profile, Requirement, Value,
};

/// `extensions from acme`, `extensions none` and `extensions sync beta`.
pub(crate) fn command(words: &mut ScriptWords) -> ParseResult<Command> {
    Ok(Command::Catalog(match words.next()?.as_str() {
        "sync" => CatalogCommand::Sync(words.name()?),
        "from" => CatalogCommand::SetSource(Some(words.name()?)),
        _ => CatalogCommand::SetSource(None),
    }))
}

/// `single=true hidden=true default=gpu profile.gpu="env:A=1 requires:db@1/fast param:B,number,default=2"`.
pub(crate) fn entry(words: &mut ScriptWords) -> ParseResult<CatalogEntry> {
    let mut profiles = Vec::new();
    for (key, text) in words.pairs.clone() {
        if let Some(own) = key.strip_prefix("profile.") {
            words.take(&key);
            profiles.push(profile(own, &text)?);
        }
    }
    Ok(CatalogEntry {
        single: words.take("single").is_some(),
        hidden: words.take("hidden").is_some(),
        default_profile: words.take("default").map(|text| name(&text)).transpose()?,
        profiles,
        ..CatalogEntry::default()
    })
}

/// A profile whose overrides are those of the application `web`.
fn profile(own: &str, text: &str) -> ParseResult<Profile> {
    let (mut changes, mut parameters, mut requires) = (Override::default(), Vec::new(), Vec::new());
    for part in text.split_whitespace() {
        match part.split_once(':').ok_or("wants KIND:TEXT")? {
            ("env", pair) => changes.env.extend(values(Some(pair.to_owned()))?),
            ("partitions", number) => changes.num_partitions = Some(number.parse()?),
            ("namespace", namespace) => changes.process.namespace = namespace.to_owned(),
            ("param", text) => parameters.push(parameter(text)?),
            (kind, text) => {
                let (package, rest) = text.split_once('@').ok_or("wants NAME@VERSION")?;
                let (version, profile) = rest
                    .split_once('/')
                    .map_or((rest, None), |(version, own)| (version, Some(own)));
                requires.push(Requirement {
                    package: name(package)?,
                    version: version.to_owned(),
                    profile: profile.map(name).transpose()?,
                    application: kind.strip_suffix("-requires").map(name).transpose()?,
                });
            }
        }
    }
    let overrides =
        (changes != Override::default()).then_some((name("web")?, changes)).into_iter().collect();
    Ok(Profile {
        name: name(own)?,
        display_name: String::new(),
        description: String::new(),
        overrides,
        parameters,
        requires,
    })
}

fn parameter(text: &str) -> ParseResult<Parameter> {
    let mut parts = text.split(',');
    let mut parameter =
        Parameter { name: parts.next().unwrap_or_default().to_owned(), ..Parameter::default() };
    for part in parts {
        match part.split_once('=').unwrap_or((part, "")) {
            ("number", _) => parameter.kind = ParameterType::Number,
            ("boolean", _) => parameter.kind = ParameterType::Boolean,
            ("mandatory", _) => parameter.mandatory = true,
            ("secret", _) => parameter.secret = true,
            ("preset", _) => parameter.preset = true,
            ("default", text) => parameter.default = Some(text.to_owned()),
            ("match", text) => parameter.validator = text.to_owned(),
            (_, application) => parameter.application = Some(name(application)?),
        }
    }
    Ok(parameter)
}

/// `A=1 web:B=@secret/key`. The value `LONG` stands for 16,000 letters.
pub(crate) fn values(text: Option<String>) -> ParseResult<ParameterValues> {
    let one = |pair: &str| {
        let (key, text) = pair.split_once('=').ok_or("wants KEY=VALUE")?;
        let value = match text.strip_prefix('@').and_then(|rest| rest.split_once('/')) {
            Some((secret, key)) => Value::SecretRef {
                name: name(secret)?,
                key: key.to_owned(),
                file: false.into(),
                path: Default::default(),
            },
            None if text == "LONG" => Value::Literal("a".repeat(16_000)),
            None => Value::Literal(text.to_owned()),
        };
        Ok((key.to_owned(), value))
    };
    text.unwrap_or_default().split_whitespace().map(one).collect()
}

/// `show variables acme/h1`: the variables and single values of charts in the active orders of a host.
pub(crate) fn variables(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let jobs = state.orders(&tenant, &host).into_iter().filter(|order| order.scheduled.active);
    let jobs = jobs.map(|order| (order.key.to_string(), order.scheduled.workload));
    let tasks = state.task_orders(&tenant, &host).into_iter();
    let tasks = tasks.map(|order| (order.job.application.to_string(), order.workload.clone()));
    let mut out = String::new();
    for (name, workload) in jobs.chain(tasks) {
        let env = workload.env.iter().filter_map(|(name, value)| match value {
            Value::Literal(text) if !name.starts_with("MUSTER_RESTARTS") => Some((name, text)),
            _ => None,
        });
        let all = env.chain(&workload.process.chart.set);
        let all: String = all.map(|(name, text)| format!(" [{name}={text}]")).collect();
        out += &format!("{name}:{all}\n");
    }
    Ok(if out.is_empty() { format!("nothing on {host}\n") } else { out })
}

/// `show summary acme/shop`: the state and the status of a deployment.
pub(crate) fn summary(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, deployment) = words.pair()?;
    let row = state.deployment(&tenant, &deployment).ok_or("no such deployment")?;
    Ok(format!("{}: {}\n", row.state.as_str(), row.status.text))
}

/// The history of a deployment.
pub(crate) fn generations(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, deployment) = words.pair()?;
    let row = state.deployment(&tenant, &deployment).ok_or("no such deployment")?;
    let lines = row.generations().into_iter().map(|(number, spec, note)| {
        let (version, worked) = (&spec.version, note.has_worked());
        format!(
            "{number}: version {version}, worked: {worked}, {:?}, {:?}\n",
            note.reason, note.failure
        )
    });
    Ok(lines.collect::<Vec<_>>().concat())
}
