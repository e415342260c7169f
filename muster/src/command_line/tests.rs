//! Walks all commands, and checks the rules that they share.

use super::{forms::kind_of, *};
use clap::{Arg, ArgAction};
use std::{collections::BTreeSet, fs, path::Path};

/// The commands that start a rollout.
const ROLLOUTS: &str = "deploy, apply, rollback, restart, stop, start, scale, drain, rollout resume, rollout accept-backup, \
    retry deployment, secret set, database rotate, source approve, source sync, source resume, cluster label, host label, \
    site label, region label, host reboot, host update, host upgrade, kubernetes install, kubernetes upgrade, kubernetes remove, \
    cluster create, cluster add-host, cluster remove-host, host register, site create, region create, release certify, release revoke";

/// All commands without subcommands, each with its path.
fn leaves(command: &Command) -> Vec<(Vec<&str>, &Command)> {
    let mut all = Vec::new();
    for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
        let own = if below.has_subcommands() { leaves(below) } else { vec![(Vec::new(), below)] };
        all.extend(
            own.into_iter().map(|(path, leaf)| ([vec![below.get_name()], path].concat(), leaf)),
        );
    }
    all
}

fn words(line: &str) -> Vec<OsString> {
    ["muster"].into_iter().chain(line.split(' ')).map(OsString::from).collect()
}

fn reading(muster: &Command, line: &str) -> String {
    let (words, _) = forms::readings(muster, words(line));
    words[1..].iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
}

/// The meaning of a valid line.
fn meaning(muster: &mut Command, line: &str) -> String {
    format!("{:?}", parse(muster, &words(line)).unwrap_or_else(|error| panic!("{line}: {error}")))
}

fn accepts(argument: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
    Command::new("muster").arg(alone).try_get_matches_from(["muster", value]).is_ok()
}

#[test]
fn every_command_shows_examples() {
    let muster = command();
    muster.clone().debug_assert();
    assert!(leaves(&muster).len() > 180, "the walk must find the commands");
    for (path, leaf) in leaves(&muster) {
        let help = leaf.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.starts_with("Examples:\n  "), "{path:?} shows none");
    }
}

#[test]
fn every_name_may_have_its_kind_before_it() {
    // These take a registry's address or several kinds, and read the kind themselves.
    let own = ["registry test", "cancel", "logs", "exec", "init"];
    let (muster, mut checked) = (command(), 0);
    for (path, leaf) in leaves(&muster) {
        let mut line = path.join(" ");
        for argument in leaf.get_arguments().filter(|own| own.get_action().takes_values()) {
            let kind = kind_of(&path, argument, "site");
            let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
            let is_name = argument.is_positional() && help.starts_with("Name")
                || ["deployment", "cluster", "host", "site"]
                    .contains(&argument.get_long().unwrap_or(""));
            let is_known = kind.is_some() || own.contains(&path.join(" ").as_str());
            assert!(
                is_known || !is_name || argument.get_id() == "migration",
                "{path:?} {argument:?}"
            );
            let flag = argument.get_long().map(|long| format!("--{long} ")).unwrap_or_default();
            if let Some(kind) = kind {
                let name = if kind == "job" { "a/b/c/0" } else { "a" };
                let [plain, with_kind] = [String::new(), format!("{kind}/")]
                    .map(|prefix| reading(&muster, &format!("{line} {flag}{prefix}{name}")));
                assert_eq!(with_kind, plain);
                checked += 1;
            }
            if argument.is_positional() {
                line += " site";
            }
        }
    }
    assert!(checked > 150, "{checked}");
}

#[test]
fn every_kind_has_get_describe_and_list() {
    let mut muster = command();
    let manifests = fs::read_to_string(root().join("docs/manifests.md")).unwrap();
    let (_, generated) = manifests.split_once("<!-- The rest of this page is generated").unwrap();
    let kinds: Vec<_> = generated
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .filter(|heading| !["Kinds", "Metadata"].contains(heading))
        .collect();
    assert!(kinds.len() > 20, "{kinds:?}");
    for kind in kinds.into_iter().chain(cli::LISTED_KINDS.iter().map(|words| words[0])) {
        let lower = kind.to_lowercase();
        let plural = lower
            .strip_suffix('y')
            .map_or_else(|| format!("{lower}s"), |stem| format!("{stem}ies"));
        for line in [format!("get {kind}"), format!("get {plural}"), format!("{lower} list")] {
            meaning(&mut muster, &line);
        }
        for verb in ["get", "describe"] {
            let two_words = meaning(&mut muster, &format!("{verb} {kind} a@1"));
            assert_eq!(meaning(&mut muster, &format!("{verb} {lower}/a@1")), two_words);
        }
    }
}

#[test]
fn every_noun_has_list() {
    let mut muster = command();
    let nouns = muster.get_subcommands().filter(|noun| noun.has_subcommands());
    let nouns: Vec<_> = nouns.map(|noun| noun.get_name().to_owned()).collect();
    // `storage` works on one folder, and the others are verbs.
    for noun in nouns.iter().filter(|noun| !["storage", "top", "retry"].contains(&noun.as_str())) {
        assert_eq!(
            meaning(&mut muster, &format!("{noun} list")),
            meaning(&mut muster, &format!("{noun} ls"))
        );
    }
}

#[test]
fn every_rollout_can_be_waited_for_in_the_same_way() {
    let muster = command();
    let mut waiting = BTreeSet::new();
    // A task has a deadline of its own.
    for (path, leaf) in leaves(&muster).into_iter().filter(|(path, _)| *path != ["run"]) {
        if let Some(wait) = leaf.get_arguments().find(|flag| flag.get_long() == Some("wait")) {
            let line = path.join(" ");
            assert!(
                wait.is_require_equals_set() && wait.get_num_args().unwrap().min_values() == 0,
                "{line}"
            );
            assert!(reading(&muster, &format!("{line} --wait 2m")).ends_with(" --wait=2m"));
            waiting.insert(line);
        }
    }
    let lacking: Vec<_> = ROLLOUTS.split(", ").filter(|line| !waiting.contains(*line)).collect();
    assert_eq!(lacking, [""; 0]);
}

#[test]
fn durations_times_and_sizes_are_spelled_alike() {
    let (muster, mut checked) = (command(), 0);
    for (path, leaf) in leaves(&muster).into_iter().chain([(Vec::new(), &muster)]) {
        for flag in
            leaf.get_arguments().filter(|own| !matches!(own.get_action(), ArgAction::SetTrue))
        {
            let name = flag.get_value_names().map_or("", |names| names[0].as_str());
            let long = flag.get_long().unwrap_or_default();
            let values: &[&str] = match name {
                _ if long == "since" => {
                    &["90s", "1h30m", "7d", "03:12", "2026-12-27", "2026-12-27T03:12Z"]
                }
                "TIME" => &["03:12", "2026-12-27", "2026-12-27T03:12", "2026-12-27T03:12:00+01:00"],
                "DURATION" => &["600s", "10m", "9m60s"],
                "SIZE" | "BYTES" | "MEMORY" => &["64MiB", "64Mi", "64m", "1GiB", "67108864"],
                _ => {
                    let has_unit = ["bytes", "memory", "timeout", "ttl", "-ms"]
                        .iter()
                        .any(|unit| long.ends_with(unit));
                    assert!(!has_unit, "{path:?} --{long} must be a DURATION or a SIZE");
                    continue;
                }
            };
            for value in values {
                assert!(accepts(flag, value), "{path:?} --{long} {value}");
            }
            checked += 1;
        }
    }
    assert!(checked > 70, "{checked}");
}

#[test]
fn usual_forms_mean_what_they_say() {
    let mut muster = command();
    for (typed, same) in [
        ("-o json delete deploy/shop --force", "-o json delete deployment shop --force"),
        ("describe deployment deployment/shop", "describe deployment shop"),
        ("get job/shop/north/web/0", "get job shop/north/web/0"),
        ("get tenants/acme/packages/shop/versions/1.0", "-t acme get package shop@1.0"),
        ("get jobs --deployment=deployment/shop", "get jobs --deployment shop"),
        ("rollout status deploy/shop --wait 90s", "rollout status shop --wait=90s"),
        ("rollback deployment shop --wait 1h", "rollback shop --wait=1h"),
        ("retry deployment/shop", "retry deployment shop"),
        ("exec -it shop ls -i", "exec shop -- ls -i"),
        ("exec shop -it -- sh", "exec shop -- sh"),
        ("label cluster north a=b", "cluster label north a=b"),
        ("label host/h1 a-", "host label h1 a-"),
        ("top host/h1", "top host h1"),
        ("drain --wait 60 h1", "drain h1 --wait=1m"),
        ("drain --wait h1", "drain h1"),
        ("get releases shop", "release list shop"),
        ("describe release/shop@1.0", "release show shop@1.0"),
        ("site describe oslo", "describe site oslo"),
        ("control list", "control members"),
        ("scale shop 3 --wait 60", "scale shop 3 --wait=1m"),
        ("secret set db a=b --wait 60", "secret set db a=b --wait=1m"),
    ] {
        assert_eq!(meaning(&mut muster, typed), meaning(&mut muster, same), "{typed}");
    }
}

#[test]
fn names_that_look_like_other_words_stay_names() {
    let mut muster = command();
    for line in [
        "deploy list",
        "host reboot --wait 17 18",
        "host reboot --wait 1d 2d",
        "host import host/list.csv",
        "restart deploy/north/web/0",
        "restart job/north/web/0",
        "backup run deploy/north",
        "get volume deploy/north",
        "get alert jobs/shop",
        "secret set db secret/key=a",
        "deploy web:1 --env --wait -- --host host/a",
        "agent exec web cat --host host/a",
        "-t other delete tenants/acme/deployments/shop",
        "-tother delete tenants/acme/deployments/shop",
        "source approve stores --wait 123456d",
        "delete tenants/acme/unknown/a/b",
    ] {
        assert_eq!(reading(&muster, line), line);
    }
    assert_eq!(meaning(&mut muster, "stop --wait 5m"), meaning(&mut muster, "stop 5m --wait"));
    for line in ["delete deployment/a deployment/b", "stop host h1", "stop a b"] {
        assert!(parse(&mut muster, &words(line)).is_err(), "{line}");
    }
}

#[test]
fn help_fits_a_screen_and_has_every_command_once() {
    let lines: Vec<_> = help::TEXT.lines().collect();
    assert!(lines.len() <= 60 && lines.iter().all(|line| line.len() <= 80));
    let entries = lines.iter().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let mut shown: Vec<_> = entries.flat_map(|names| names.split(", ")).collect();
    shown.retain(|name| name.starts_with(char::is_alphabetic));
    let muster = command();
    let visible = muster.get_subcommands().filter(|verb| !verb.is_hide_set());
    let mut all: Vec<_> = visible.map(Command::get_name).chain(["help"]).collect();
    shown.sort_unstable();
    all.sort_unstable();
    assert_eq!(shown, all);
}

#[test]
fn every_hint_is_for_an_unknown_verb_and_names_a_valid_command() {
    let mut muster = command();
    for (verbs, hint) in hints::HINTS {
        meaning(&mut muster, hint);
        for verb in *verbs {
            let error = parse(&mut muster, &words(verb)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidSubcommand, "{verb}");
            assert!(hints::find(&muster, &words(verb)).unwrap().remedy().contains(hint), "{verb}");
        }
    }
    assert!(hints::find(&muster, &words("hosts")).unwrap().remedy().contains("`muster get hosts`"));
    assert!(hints::find(&muster, &words("host nonsense")).is_none());
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The words of a command as a shell reads them, up to its first operator or comment.
fn shell_words(line: &str) -> Vec<OsString> {
    let (mut all, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for letter in line.chars() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => (quote, word) = (Some(letter), word.or(Some(String::new()))),
            (None, ' ') => all.extend(word.take()),
            (None, '#' | '|' | '<' | '>' | '&' | ';') if word.is_none() => break,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    all.into_iter().chain(word).map(OsString::from).collect()
}

#[test]
fn every_command_of_the_manual_is_valid() {
    let (mut muster, mut checked, mut wrong) = (command(), 0, Vec::new());
    let pages = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let pages = pages.filter(|page| page.extension().is_some_and(|own| own == "md"));
    for page in
        pages.filter(|page| !page.ends_with("cli-reference.md")).chain([root().join("README.md")])
    {
        for line in fs::read_to_string(&page).unwrap().replace("\\\n", " ").lines() {
            let line = line.trim_start().trim_start_matches("$ ").trim_start_matches("sudo ");
            // Sentences may begin with the product's name too.
            let verb = line.strip_prefix("muster ").and_then(|rest| rest.split(' ').next());
            let is_command = verb.is_some_and(|verb| {
                verb.starts_with('-') || muster.find_subcommand(verb).is_some()
            });
            if is_command && !line.contains("$(") {
                let error =
                    parse(&mut muster, &shell_words(line)).err().filter(clap::Error::use_stderr);
                wrong.extend(error.map(|error| format!("{}: {line}: {error}", page.display())));
                checked += 1;
            }
        }
    }
    assert!(checked > 300 && wrong.is_empty(), "{checked}\n{}", wrong.join("\n"));
}
