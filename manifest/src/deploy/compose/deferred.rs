//! Keys that release 0.15 ignored: `tty`, `stdin_open` and `pids_limit`. They restart a service, so one that runs without
//! them gets them with its next other change, and an unchanged file restarts nothing.

use api::v1;
use std::{collections::BTreeSet, mem::take};

/// The annotation of a package with the applications whose keys are deferred, as a JSON list. Release 0.15 wrote none.
const ANNOTATION: &str = "muster/compose-deferred";

/// Takes the keys out of the applications that do not get them yet, and returns a warning about each. `current` is the
/// package that the deployment has.
pub(super) fn defer(
    draft: &mut v1::PackageDraft,
    current: Option<&v1::Package>,
) -> Vec<v1::Warning> {
    let noted = current.and_then(|package| package.meta.as_ref()?.annotations.get(ANNOTATION));
    let noted: Option<BTreeSet<String>> = noted.and_then(|text| serde_json::from_str(text).ok());
    let (mut deferred, mut warnings) = (BTreeSet::new(), Vec::new());
    for application in &mut draft.applications {
        let has_keys = |own: &v1::Process| own.tty || own.stdin_open || own.pids_limit != 0;
        if !application.process.as_ref().is_some_and(has_keys) {
            continue;
        }
        let name = application.name.clone();
        // A package that was converted and applied has the keys, and no annotation.
        let before = current.iter().flat_map(|package| &package.applications);
        let mut before = before.filter(|own| !own.process.as_ref().is_some_and(has_keys));
        let runs_without = noted.as_ref().is_none_or(|names| names.contains(&name))
            && before.any(|own| own.name == name && plain(own) == plain(application));
        let Some(process) = application.process.as_mut().filter(|_| runs_without) else { continue };
        let keys = [
            ("tty", take(&mut process.tty)),
            ("stdin_open", take(&mut process.stdin_open)),
            ("pids_limit", take(&mut process.pids_limit) != 0),
        ];
        let keys: Vec<_> = keys.into_iter().filter(|key| key.1).map(|key| key.0).collect();
        let message = format!(
            "service {name} runs without {}, as under the earlier release; to apply them, change one of its settings, such as a variable",
            keys.join(", ")
        );
        let code = "COMPOSE_DIFFERS".to_owned();
        warnings.push(v1::Warning { resource: String::new(), code, message });
        deferred.insert(name);
    }
    draft.annotations.insert(ANNOTATION.to_owned(), serde_json::json!(deferred).to_string());
    warnings
}

/// An application without the keys, and without the settings that change without a restart.
fn plain(application: &v1::Application) -> v1::Application {
    let mut plain = v1::Application { num_partitions: 0, ..application.clone() };
    plain.readiness_probe.iter_mut().for_each(|probe| probe.start_period_seconds = 0);
    if let Some(process) = &mut plain.process {
        (process.tty, process.stdin_open, process.pids_limit) = Default::default();
        (process.reservations, process.depends_on, process.host_selector) = Default::default();
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(argument: &str, tty: bool) -> v1::Application {
        let process = Some(v1::Process { args: vec![argument.into()], tty, ..Default::default() });
        v1::Application { name: "shell".into(), process, ..Default::default() }
    }

    /// Replaces the package. Returns whether the service has a terminal, and the number of warnings.
    fn deploy(package: &mut v1::Package, service: v1::Application) -> (bool, usize) {
        let mut draft = v1::PackageDraft { applications: vec![service], ..Default::default() };
        let warnings = defer(&mut draft, Some(package));
        package.meta.get_or_insert_default().annotations = draft.annotations;
        package.applications = draft.applications;
        (package.applications[0].process.as_ref().unwrap().tty, warnings.len())
    }

    #[test]
    fn service_of_the_earlier_release_gets_its_terminal_with_its_next_change() {
        let package =
            &mut v1::Package { applications: vec![shell("a", false)], ..Default::default() };
        assert_eq!(deploy(package, shell("a", true)), (false, 1));
        assert_eq!(deploy(package, shell("a", true)), (false, 1));
        assert_eq!(deploy(package, shell("c", true)), (true, 0));
        assert_eq!(deploy(package, shell("c", false)), (false, 0));
        assert_eq!(deploy(package, shell("c", true)), (true, 0), "the key alone is a change");
        package.meta = None;
        assert_eq!(deploy(package, shell("c", true)), (true, 0), "it runs with the key");
    }
}
