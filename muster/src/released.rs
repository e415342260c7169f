//! The command lines and settings of release 0.17 keep working.

use crate::{agent_verb::settings::AgentSettings, command_line};
use node::config::{AGENT_ENV_PREFIX, Config, removed_settings, to_toml};
use std::{collections::BTreeSet, fs, path::Path};

/// Each line: a verb and its flags, as the manual of commit b048f038 lists them.
const VERBS: &str = include_str!("../../tests/fixtures/b048f038/verbs");

#[test]
fn every_verb_and_flag_of_the_last_release_is_accepted() {
    let mut muster = command_line::command();
    muster.build();
    let mut missing = Vec::new();
    for line in VERBS.lines() {
        let (flags, verbs): (Vec<_>, Vec<_>) =
            line.split(' ').partition(|word| word.starts_with("--"));
        let Some(command) = verbs.iter().try_fold(&muster, |at, verb| at.find_subcommand(verb))
        else {
            missing.push(verbs.join(" "));
            continue;
        };
        for flag in flags {
            let name = flag.trim_start_matches("--");
            let is_there = command.get_arguments().any(|argument| {
                let aliases = argument.get_all_aliases().unwrap_or_default();
                argument.get_long() == Some(name) || aliases.contains(&name)
            });
            if !is_there {
                missing.push(format!("{} {flag}", verbs.join(" ")));
            }
        }
    }
    assert_eq!(missing, Vec::<String>::new(), "keep old verbs and flags as hidden aliases");
}

/// The full names of the settings in the output of `--print-config`.
fn settings(text: &str) -> BTreeSet<String> {
    let (mut section, mut names) = ("", BTreeSet::new());
    for line in text.lines() {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']');
        } else if let Some((key, _)) = line.split_once(" = ") {
            names.insert(format!("{section}.{key}"));
        }
    }
    names
}

#[test]
fn printed_settings_of_the_last_release_load_and_only_removed_ones_are_ignored() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/b048f038");
    let [node, agent] = ["serve.toml", "agent.toml"].map(|name| folder.join(name));
    for (prefix, file, loaded) in [
        ("MUSTER_", &node, Config::load(Some(&node), [], []).unwrap().to_toml()),
        (AGENT_ENV_PREFIX, &agent, to_toml(&AgentSettings::load(Some(&agent), [], []).unwrap())),
    ] {
        let (was, is) = (settings(&fs::read_to_string(file).unwrap()), settings(&loaded));
        let removed = removed_settings(prefix);
        assert_eq!(&(&was - &is) - &removed, BTreeSet::new(), "{prefix}: silently dropped");
        assert_eq!(&is & &removed, BTreeSet::new(), "{prefix}: ignored although they exist");
    }
}

#[test]
fn removed_settings_are_ignored_in_variables_and_flags_of_their_own_program() {
    let pair = |name: &str| [(name.to_owned(), "anything".to_owned())];
    let loaded = Config::load(None, pair("MUSTER_KV__CACHE_BYTES"), pair("disk.threads")).unwrap();
    assert_eq!(loaded.to_toml(), Config::load(None, [], []).unwrap().to_toml());
    assert!(Config::load(None, [], pair("disk.thread")).is_err());
    assert!(AgentSettings::load(None, [], pair("disk.threads")).is_err());
}
