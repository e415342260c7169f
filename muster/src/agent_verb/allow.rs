//! `muster agent allow`: adds permissions for jobs to the agent's settings, and keeps the rest of the file as it is.
//! Root and the consent to configurations go into the agent's folder.

use super::{print, settings::AgentSettings, uninstall::DATA};
use agent::config::consent;
use anyhow::{Context, Result};
use cli::{Failure, GlobalFlags};
use model::{AgentCapabilities, Grant, limits::HOST_PATHS_MAX};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};
use toml::de::DeTable;

/// Below these a missing path is a file, a socket or a disk that comes later, and no folder may take its place.
const OF_SYSTEM: [&str; 8] =
    ["/dev", "/etc", "/media", "/mnt", "/proc", "/run", "/sys", "/var/run"];

const SETTINGS: &str = "/etc/muster/agent.toml";

/// Flags of `muster agent allow`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME, docker_paths=PATH, privileged, root, or managed for configurations from the control plane
    #[arg(required = true, value_name = "PERMISSION")]
    grants: Vec<Grant>,
    /// Settings file of the agent
    #[arg(long, value_name = "FILE", default_value = SETTINGS)]
    config: PathBuf,
    /// Data folder of the agent, for root and managed; required with another settings file [default: /var/lib/muster-agent]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Only check that they can be added
    #[arg(long)]
    check: bool,
}

pub(super) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    let path = fs::canonicalize(&arguments.config).unwrap_or_else(|_| arguments.config.clone());
    let shown = path.display();
    let before = match fs::read_to_string(&path) {
        // The install script checks before it has written the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound && arguments.check => String::new(),
        // An agent would not read a new file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let remedy = "name the agent's settings with --config; if it has none, create an empty file and start the agent with it";
            return Err(Failure::usage(format!("{shown} does not exist"), remedy)
                .at("config")
                .into());
        }
        read => {
            let text = read.with_context(|| format!("read {shown}"))?;
            AgentSettings::load(Some(&path), [], [])?;
            text
        }
    };
    let (consents, grants): (Vec<Grant>, Vec<Grant>) =
        arguments.grants.iter().cloned().partition(|grant| consent::ALL.contains(grant));
    let data = if consents.is_empty() { Path::new(DATA) } else { folder(arguments)? };
    check_variables(&arguments.config.with_file_name("agent.env"), &grants)?;
    let (after, mut added) = with_grants(before, &grants).map_err(|why| {
        Failure::usage(format!("{why}: nothing changed"), &format!("edit {shown}"))
    })?;
    if arguments.check {
        return Ok(());
    }
    if !added.is_empty() {
        replace(&path, &after).with_context(|| format!("write {shown}"))?;
    }
    added.extend(give(data, consents).with_context(|| format!("write to {}", data.display()))?);
    let mut notes = Vec::from_iter(added.iter().filter_map(provide));
    let local = after.parse::<toml::Table>().unwrap_or_default();
    notes.extend(arguments.grants.iter().filter_map(|grant| {
        let key = grant.parts().0;
        let is_refused = !local.get(Grant::section(key))?.get(key)?.as_bool()?;
        is_refused
            .then(|| format!("It has no effect until you remove `{key} = false` from {shown}."))
    }));
    let added = Vec::from_iter(added.iter().map(Grant::shell_word));
    if global.output().is_structured() {
        return Ok(cli::print(&serde_json::json!({ "added": added, "notes": notes }), global)?);
    }
    let result = if added.is_empty() {
        "This host allows this already.".to_owned()
    } else {
        format!("Added for the agent's next start: {}", added.join(" "))
    };
    print(&[vec![result], notes].concat().join("\n"))
}

/// The agent's folder. An agent with other settings is unlikely to use the default one.
fn folder(arguments: &Arguments) -> Result<&Path, Failure> {
    let default = (arguments.config == Path::new(SETTINGS)).then_some(Path::new(DATA));
    arguments.data.as_deref().or(default).ok_or_else(|| {
        let message = "root and managed are kept in the agent's folder".to_owned();
        Failure::usage(message, "name that folder with --data").at("data")
    })
}

/// Returns the consents that the folder lacked.
fn give(data: &Path, consents: Vec<Grant>) -> io::Result<Vec<Grant>> {
    let mut added = Vec::new();
    for grant in consents {
        if !consent::path(data, &grant).exists() {
            consent::give(data, &grant)?;
            added.push(grant);
        }
    }
    Ok(added)
}

/// Fails if a variable of the service replaces one of the settings, so that the file would have no effect.
fn check_variables(file: &Path, grants: &[Grant]) -> Result<(), Failure> {
    let text = fs::read_to_string(file).unwrap_or_default();
    for grant in grants {
        let key = grant.parts().0;
        let name = format!("MUSTER_AGENT_{}__{key}", Grant::section(key)).to_uppercase();
        if text.lines().any(|line| line.trim_start().starts_with(&name)) {
            let message = format!("{name} in {} overrides the settings file", file.display());
            return Err(Failure::usage(message, "move its value into the settings file"));
        }
    }
    Ok(())
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let found = fs::metadata(path)?;
    let new = storage::Replacement::new(path, found.mode() & 0o777)?;
    fchown(&new.file, Some(found.uid()), Some(found.gid()))?;
    new.file.set_permissions(found.permissions())?;
    new.with(text)?.commit()
}

/// Creates a missing folder, as Docker would. The agent does not: to it, that may be a disk which is not mounted yet.
pub(super) fn provide(grant: &Grant) -> Option<String> {
    let Grant::HostPath(text) = grant else { return None };
    let path = Some(Path::new(text)).filter(|path| !path.exists())?;
    let is_folder =
        path.extension().is_none() && !OF_SYSTEM.iter().any(|top| path.starts_with(top));
    Some(if is_folder && fs::create_dir_all(path).is_ok() {
        format!("Created the folder {text}.")
    } else {
        format!("{text} does not exist. Containers that use it wait until it does.")
    })
}

/// Whether these settings are valid, and include a grant.
fn has(text: &str, grant: &Grant) -> bool {
    let Ok(settings) = toml::from_str::<AgentSettings>(text) else { return false };
    let config = settings.into_config(PathBuf::new(), Vec::new());
    let own = &config.containers;
    let (paths, privileges) = (own.host_paths.clone().into(), own.privileges().into());
    let is_included = match grant {
        Grant::DockerPath(path) => own.docker_paths.contains(path),
        _ => AgentCapabilities { paths, privileges, ..AgentCapabilities::default() }.has(grant),
    };
    is_included && config.validate().is_ok() && own.host_paths.len() <= HOST_PATHS_MAX
}

/// The text of valid settings with these grants, and those of them that it lacked.
fn with_grants(mut text: String, grants: &[Grant]) -> Result<(String, Vec<Grant>), String> {
    let mut added = Vec::new();
    for grant in grants {
        if has(&text, grant) {
            continue;
        }
        let mut texts = [inserted(&text, grant), appended(&text, grant)].into_iter().flatten();
        text = texts.find(|text| has(text, grant)).ok_or_else(|| {
            let section = Grant::section(grant.parts().0);
            format!(
                "{grant} cannot be added, because its list is full or [{section}] is not a section"
            )
        })?;
        added.push(grant.clone());
    }
    Ok((text, added))
}

fn appended(text: &str, grant: &Grant) -> Option<String> {
    let (key, value) = Grant::settings([grant]).pop_first()?;
    Some(format!("{text}\n[{}]\n{key} = {value}\n", Grant::section(key)))
}

fn inserted(text: &str, grant: &Grant) -> Option<String> {
    let (key, value) = Grant::settings([grant]).pop_first()?;
    let all = DeTable::parse(text).ok()?.into_inner();
    let wanted = Grant::section(key);
    let (name, section) = all.iter().find(|(name, _)| name.get_ref() == wanted)?;
    let mut settings = section.get_ref().as_table()?.iter();
    let mut text = text.to_owned();
    match settings.find(|(name, _)| name.get_ref() == key).map(|(_, present)| present) {
        Some(present) => match present.get_ref().as_array().and_then(|items| items.last()) {
            Some(last) => {
                text.insert_str(last.span().end, &format!(", {}", &value[1..value.len() - 1]))
            }
            None => text.replace_range(present.span(), &value),
        },
        None => {
            text.extend((!text.ends_with('\n')).then_some('\n'));
            let below = name.span().end + text[name.span().end..].find('\n')? + 1;
            text.insert_str(below, &format!("{key} = {value}\n"));
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(text: &str, grants: &str) -> Result<String, String> {
        let grants = Vec::from_iter(grants.split(' ').map(|grant| grant.parse().unwrap()));
        with_grants(text.to_owned(), &grants).map(|(text, _)| text)
    }

    #[test]
    fn grants_are_added_once_and_the_rest_of_the_file_stays() {
        let before = "[containers] # ours\nhost_paths = [\n  '/srv', # films\n]\ngroups = []\nprivileged = false\n[host]\n";
        let grants =
            r#"host_paths=/srv/a host_paths=/"b groups=44 cdi_devices=a.b/c=all privileged"#;
        let after = "[containers] # ours\ncdi_devices = [\"a.b/c=all\"]\nhost_paths = [\n  '/srv', \"/\\\"b\", # films\n]\n\
            groups = [\"44\"]\nprivileged = true\n[host]\n";
        assert_eq!(add(before, grants).unwrap(), after);
        assert_eq!(add(after, grants).unwrap(), after);
        assert!(add("", "docker_paths=/opt/").unwrap().ends_with("docker_paths = [\"/opt\"]\n"));
        let shipped = include_str!("../../../packaging/agent.toml");
        for text in ["", "[containers]", "containers.groups = ['1']", shipped] {
            let after = add(text, "groups=2 groups=3").unwrap();
            assert!(after.contains("\"2\", \"3\"]"), "{after}");
        }
    }

    #[test]
    fn consents_reach_the_agent_through_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let (config, data) = (root.path().join("agent.toml"), root.path().join("data"));
        let consents = consent::ALL.to_vec();
        let arguments = Arguments { grants: consents.clone(), config, data: None, check: false };
        assert!(folder(&arguments).is_err(), "the default folder is another agent's");
        assert!(consent::flags(&data).is_empty());
        assert_eq!(give(&data, consents.clone()).unwrap(), consents);
        assert!(give(&data, consents).unwrap().is_empty());
        let settings = AgentSettings::load(None, [], consent::flags(&data)).unwrap();
        let config = settings.into_config(data.clone(), Vec::new());
        assert!(config.machine.managed && config.executables.allow_root);

        let task = include_str!("../../../examples/host-config/consent");
        let file = consent::path(Path::new(DATA), &Grant::Managed);
        assert!(task.contains(&format!("touch {} ", file.display())));
    }

    #[test]
    fn grant_that_would_break_the_settings_is_an_error() {
        let paths =
            Vec::from_iter((0..=HOST_PATHS_MAX).map(|number| format!("host_paths=/{number}")));
        assert!(add("", &paths[1..].join(" ")).is_ok() && add("", &paths.join(" ")).is_err());
        assert!(add("containers = { groups = [] }", "privileged").is_err());
    }
}
