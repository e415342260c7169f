//! Words of a script line and what they mean.

use model::{
    AgentCapabilities, Caller, Digest, DriverKind, HostProfile, Name, NodeId, OnDisconnect,
    RequestId, Resources, Slot, Timestamp,
};
use std::{collections::BTreeMap, error::Error};

pub(crate) type ParseResult<T> = Result<T, Box<dyn Error>>;

/// A line: a verb, words and `key=value` pairs.
pub(crate) struct ScriptWords {
    verb: String,
    words: std::collections::VecDeque<String>,
    pub(crate) pairs: BTreeMap<String, String>,
}

impl ScriptWords {
    pub(crate) fn new(command: &goldenscript::Command) -> Self {
        let mut words = std::collections::VecDeque::new();
        let mut pairs = BTreeMap::new();
        for argument in &command.args {
            match argument {
                goldenscript::Argument::Positional(word) => words.push_back(word.clone()),
                goldenscript::Argument::KeyValue(key, value) => {
                    pairs.insert(key.clone(), value.clone());
                }
                other => panic!("{other:?} is neither a word nor a pair"),
            }
        }
        Self { verb: command.name.clone(), words, pairs }
    }

    /// A line without quotes. A word that begins with `{` is JSON, and never a pair.
    pub(crate) fn of_line(line: &str) -> Self {
        let (mut words, mut pairs) = (std::collections::VecDeque::new(), BTreeMap::new());
        for word in line.split(' ') {
            match word.split_once('=').filter(|_| !word.starts_with('{')) {
                Some((key, value)) => drop(pairs.insert(key.to_owned(), value.to_owned())),
                None => words.push_back(word.to_owned()),
            }
        }
        Self { verb: words.pop_front().unwrap_or_default(), words, pairs }
    }

    pub(crate) fn verb(&self) -> &str {
        &self.verb
    }

    pub(crate) fn next(&mut self) -> ParseResult<String> {
        self.words.pop_front().ok_or_else(|| format!("{} wants another word", self.verb).into())
    }

    pub(crate) fn rest(&mut self) -> Vec<String> {
        self.words.drain(..).collect()
    }

    pub(crate) fn name(&mut self) -> ParseResult<Name> {
        name(&self.next()?)
    }

    /// `tenant/name`.
    pub(crate) fn pair(&mut self) -> ParseResult<(Name, Name)> {
        let word = self.next()?;
        let (tenant, name_) = word.split_once('/').ok_or("wants tenant/name")?;
        Ok((name(tenant)?, name(name_)?))
    }

    pub(crate) fn flag(&mut self, flag: &str) -> bool {
        let found = self.words.iter().position(|word| word == flag);
        found.map(|position| self.words.remove(position)).is_some()
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<String> {
        self.pairs.remove(key)
    }

    pub(crate) fn number(&mut self, key: &str) -> ParseResult<Option<u64>> {
        self.take(key).map(|text| Ok(text.parse()?)).transpose()
    }

    /// `by=operator:alice`, `by=agent:acme/h1`, `by=source:acme/stores`, `by=node:1` or `by=system`.
    pub(crate) fn caller(&mut self, usual: Caller) -> Caller {
        let Some(by) = self.take("by") else { return usual };
        match by.split_once(':') {
            Some(("operator", who)) => Caller::Operator(Name::new(who).unwrap()),
            Some(("agent", who)) => {
                let (tenant, host) = who.split_once('/').unwrap();
                Caller::Agent { tenant: Name::new(tenant).unwrap(), host: Name::new(host).unwrap() }
            }
            Some(("source", who)) => {
                let (tenant, source) = who.split_once('/').unwrap();
                let (tenant, source) = (name(tenant).unwrap(), name(source).unwrap());
                Caller::Source { tenant, source, commit: String::new() }
            }
            Some(("node", who)) => Caller::Node(NodeId(who.parse().unwrap())),
            _ => Caller::System,
        }
    }

    /// `id=7@1000000000`: the request id 7, made at that time.
    pub(crate) fn request_id(&mut self) -> Option<RequestId> {
        let text = self.take("id")?;
        let (unique, at) = text.split_once('@').unwrap();
        let at = Timestamp(at.parse().unwrap());
        let (unique, request) = unique.split_once('/').unwrap_or((unique, "0"));
        let request = request.parse::<u64>().unwrap().into();
        Some(RequestId { request, ..RequestId::new(at, unique.parse().unwrap()) })
    }
}

pub(crate) fn name(text: &str) -> ParseResult<Name> {
    Ok(Name::new(text)?)
}

/// `10s`, `5m`, `250ms`.
pub(crate) fn duration_ms(text: String) -> ParseResult<u64> {
    if let Some(number) = text.strip_suffix("ms") {
        return Ok(number.parse()?);
    }
    if let Some(number) = text.strip_suffix('m') {
        return Ok(number.parse::<u64>()? * 60_000);
    }
    Ok(text.strip_suffix('s').ok_or("wants ms, s or m")?.parse::<u64>()? * 1_000)
}

/// `512`, `64M`, `8G`.
pub(crate) fn bytes(text: &str) -> ParseResult<u64> {
    let (number, unit) = match text.as_bytes().last() {
        Some(b'M') => (&text[..text.len() - 1], 1 << 20),
        Some(b'G') => (&text[..text.len() - 1], 1 << 30),
        _ => (text, 1),
    };
    Ok(number.parse::<u64>()?.saturating_mul(unit))
}

/// A digest that follows from a word.
pub(crate) fn digest(word: &str) -> Digest {
    let mut bytes = [b'.'; 32];
    for (byte, letter) in bytes.iter_mut().zip(word.bytes()) {
        *byte = letter;
    }
    Digest(bytes)
}

/// `deployment/cluster/application/0` within a tenant.
pub(crate) fn job(tenant: &Name, text: &str) -> ParseResult<model::JobKey> {
    let parts: Vec<&str> = text.split('/').collect();
    let [deployment, cluster, application, slot] = parts[..] else {
        return Err(format!("{text} is no job").into());
    };
    Ok(model::JobKey {
        tenant: tenant.clone(),
        deployment: name(deployment)?,
        cluster: name(cluster)?,
        application: name(application)?,
        slot: match slot.strip_prefix("host-") {
            Some(host) => Slot::Host(name(host)?),
            None => Slot::Partition(slot.parse()?),
        },
    })
}

pub(crate) fn policy(text: &str) -> ParseResult<OnDisconnect> {
    let all = [OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace];
    all.into_iter()
        .find(|policy| policy.as_str() == text)
        .ok_or_else(|| format!("policy {text}").into())
}

pub(crate) fn driver(text: &str) -> ParseResult<DriverKind> {
    let all = [DriverKind::Exec, DriverKind::Wasm, DriverKind::Container, DriverKind::Helm];
    all.into_iter()
        .find(|driver| driver.as_str() == text)
        .ok_or_else(|| format!("driver {text}").into())
}

/// `cpu=` and `memory=`.
pub(crate) fn resources(words: &mut ScriptWords, usual: Resources) -> ParseResult<Resources> {
    let memory = words.take("memory").map(|text| bytes(&text)).transpose()?;
    Ok(Resources {
        cpu_millis: words.number("cpu")?.unwrap_or(usual.cpu_millis),
        memory_bytes: memory.unwrap_or(usual.memory_bytes),
    })
}

/// The feature level that `key` names, or else the newest.
pub(crate) fn level(words: &mut ScriptWords, key: &str) -> ParseResult<u32> {
    Ok(words.number(key)?.map_or(Ok(model::FEATURE_LEVEL_MAX), u32::try_from)?)
}

/// `level=16 address=10.0.0.1 port-range=30000-30002 paths=/srv`.
fn agent(words: &mut ScriptWords) -> ParseResult<AgentCapabilities> {
    let range = words.take("port-range").unwrap_or_else(|| "0-0".into());
    let (from, to) = range.split_once('-').ok_or("wants from-to")?;
    Ok(AgentCapabilities {
        feature_level: level(words, "level")?,
        addresses: words
            .take("address")
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect(),
        port_from: from.parse()?,
        port_to: to.parse()?,
        paths: words.take("paths").map(|path| vec![path]).unwrap_or_default().into(),
        privileges: model::Added(model::Privileges {
            capabilities: words.take("capability").into_iter().collect(),
            groups: Default::default(),
            privileged: words.flag("privileged"),
            cdi_devices: model::Added(words.take("allow-cdi").into_iter().collect()),
        }),
    })
}

/// `kubernetes=v1.34.3 installation=one claim=default/data`, and `down` for a node that is not ready.
fn kubernetes(words: &mut ScriptWords) -> Vec<model::Component> {
    let Some(version) = words.take("kubernetes") else { return Vec::new() };
    let installed = model::InstalledKubernetes {
        id: words.take("installation").unwrap_or_else(|| "one".into()),
        version: version.parse().ok(),
        claims: words.take("claim").into_iter().collect(),
    };
    let problem = words.flag("down").then(|| model::Component {
        kind: model::Component::PROBLEM.into(),
        name: model::Component::KUBERNETES_DOWN.into(),
        detail: String::new(),
    });
    installed.components().into_iter().chain(problem).collect()
}

/// `cpu=`, `memory=`, `drivers=`, `fenced=`, `os=`, and what the agent offers.
pub(crate) fn profile(words: &mut ScriptWords) -> ParseResult<HostProfile> {
    let usual = Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 };
    let capacity = resources(words, usual)?;
    let drivers = words.take("drivers").unwrap_or_else(|| "wasm,exec".into());
    let drivers = drivers.split(',').filter(|driver| !driver.is_empty()).map(driver);
    let os = words.take("os").unwrap_or_else(|| "linux".into());
    let interpreter = |name| model::Component {
        kind: model::Component::INTERPRETER.into(),
        name,
        detail: String::new(),
    };
    let mut components: Vec<_> = words.take("interpreter").map(interpreter).into_iter().collect();
    components.extend(kubernetes(words));
    let device =
        |name| model::Component { kind: model::Component::CDI_DEVICE.into(), ..interpreter(name) };
    components.extend(words.take("cdi").map(device));
    components.extend(words.flag("forwards").then(|| model::Component {
        kind: model::Component::LOG_FORWARDER.into(),
        name: String::new(),
        detail: String::new(),
    }));
    let mover =
        model::Component { kind: model::Component::MOVER.into(), ..interpreter(String::new()) };
    components.extend(words.flag("mover").then_some(mover));
    components.extend(words.take("executables").map(|user| model::Component {
        kind: model::Component::EXECUTABLES.into(),
        ..interpreter(user)
    }));
    components.extend(words.flag("rootless").then(|| model::Component {
        kind: model::Component::NO_ADDRESSES.into(),
        ..interpreter(model::Component::NO_ADDRESSES.into())
    }));
    let restic = interpreter(model::Component::RESTIC.into());
    components.extend(
        words
            .flag("restic")
            .then(|| model::Component { kind: model::Component::BACKUP.into(), ..restic }),
    );
    let facts = model::Facts { os, components, ..model::Facts::default() };
    Ok(HostProfile {
        facts,
        capacity,
        drivers: drivers.collect::<ParseResult<_>>()?,
        fenced: words.take("fenced").is_none_or(|text| text == "true"),
        agent: agent(words)?.into(),
    })
}
