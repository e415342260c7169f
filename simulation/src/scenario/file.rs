//! The file format of scenarios.

use super::grammar::{Assertion, UserCommand};
use crate::model_only::EnvironmentBug;
use crate::{
    Level, full_stack,
    script::{Fault, ScriptError, TimedFault, read_file, read_time},
};
use model::PlantedBug;
use serde::Deserialize;
use std::{
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

/// A scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name of its file, without `.toml`.
    pub name: String,
    /// The value of `--scenario` that runs it again: its name, or the given path.
    pub argument: String,
    /// A short description.
    pub title: String,
    /// The simulations that can run it.
    pub levels: Vec<Level>,
    /// The seed for its random choices.
    pub seed: u64,
    /// Edge hosts.
    pub hosts: usize,
    /// Control nodes.
    pub nodes: usize,
    /// A bug that the scenario catches, if this build can plant it.
    pub planted: Option<ExpectedDetection>,
    /// Whether the scenario has to end as it does without its faults.
    pub as_without_faults: bool,
    /// Whether hosts without `stop` jobs renew less often, as they do by default. Only the full stack has that.
    pub quiet_hosts: bool,
    pub(crate) steps: Vec<Step>,
}

/// A planted bug, and the oracle that has to catch it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedDetection {
    /// The simulation that shows it.
    pub level: Level,
    /// The bug's name.
    pub bug: String,
    /// The oracle that has to report it.
    pub caught_by: String,
}

impl ExpectedDetection {
    /// The bug, if it is in the product. Otherwise it is in the simulated environment of its level.
    pub fn of_product(&self) -> Option<PlantedBug> {
        let is_of_world = match self.level {
            Level::Model => self.bug.parse::<EnvironmentBug>().is_ok(),
            Level::Full => self.bug.parse::<full_stack::EnvironmentBug>().is_ok(),
        };
        self.bug.parse().ok().filter(|_| !is_of_world)
    }
}

/// A step of a scenario.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Sends a request. It must be rejected with this code, if there is one, and succeed otherwise.
    Ask(UserCommand, Option<String>),
    /// Waits until all assertions hold: not before `not_before`, and not after `within`.
    Until { assertions: Vec<Assertion>, not_before: Duration, within: Duration },
    /// Checks that all assertions hold now.
    Holds(Vec<Assertion>),
    /// Lets time pass.
    Pass(Duration),
    /// Injects a fault.
    Fault(Fault),
    /// Ends all faults.
    Mend,
    /// Remembers the running copies and the number of rows.
    Note,
    /// Repeats steps.
    Times(u32, Vec<Step>),
}

impl Scenario {
    /// Most repetitions of a step.
    const TIMES_MAX: u32 = 1_000;

    /// The folder of the scenarios.
    pub fn folder() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("scenario")
    }

    /// Reads a scenario by its name or by the path of its file.
    ///
    /// # Errors
    /// The file cannot be read, or breaks a rule of the format.
    pub fn of(name: &str) -> Result<Arc<Self>, ScriptError> {
        let path = if name.ends_with(".toml") {
            PathBuf::from(name)
        } else {
            Self::folder().join(format!("{name}.toml"))
        };
        let text = read_file(&path)?;
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        Ok(Arc::new(Self { argument: name.to_owned(), ..Self::read(&stem, &text)? }))
    }

    /// Reads all scenarios, sorted by name.
    ///
    /// # Errors
    /// The first file that cannot be read, or breaks a rule of the format.
    pub fn all() -> Result<Vec<Arc<Self>>, ScriptError> {
        let folder = Self::folder();
        let unread = |error: std::io::Error| ScriptError {
            field: folder.display().to_string(),
            rule: error.to_string(),
            remedy: "run it where the sources are".to_owned(),
        };
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&folder).map_err(unread)? {
            let name = entry.map_err(unread)?.file_name().to_string_lossy().into_owned();
            names.extend(name.strip_suffix(".toml").map(str::to_owned));
        }
        names.sort();
        names.iter().map(|name| Self::of(name)).collect()
    }

    /// Parses a scenario.
    fn read(name: &str, text: &str) -> Result<Self, ScriptError> {
        let table: ScenarioFile = toml::from_str(text).map_err(|bad| ScriptError {
            field: name.to_owned(),
            rule: bad.to_string().trim_end().to_owned(),
            remedy: "see the scenarios beside it".to_owned(),
        })?;
        let steps = steps(name, table.step)?;
        Ok(Self {
            name: name.to_owned(),
            argument: name.to_owned(),
            title: table.title,
            levels: table.levels,
            seed: table.seed.unwrap_or(7),
            hosts: table.hosts.unwrap_or(10),
            nodes: table.nodes.unwrap_or(3),
            planted: table.planted,
            as_without_faults: table.as_without_faults,
            quiet_hosts: table.quiet_hosts,
            steps,
        })
    }

    /// The same scenario without its faults, if both have to end alike.
    pub(crate) fn without_faults(&self) -> Option<Self> {
        fn calm(steps: &[Step]) -> Vec<Step> {
            let steps = steps.iter().filter(|step| !matches!(step, Step::Fault(_)));
            let steps = steps.map(|step| match step {
                Step::Times(times, inner) => Step::Times(*times, calm(inner)),
                step => step.clone(),
            });
            steps.collect()
        }
        self.as_without_faults.then(|| Self { steps: calm(&self.steps), ..self.clone() })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScenarioFile {
    title: String,
    levels: Vec<Level>,
    seed: Option<u64>,
    hosts: Option<usize>,
    nodes: Option<usize>,
    planted: Option<ExpectedDetection>,
    #[serde(default)]
    as_without_faults: bool,
    #[serde(default)]
    quiet_hosts: bool,
    step: Vec<StepTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepTable {
    ask: Option<String>,
    refused: Option<String>,
    until: Option<OneOrMany>,
    within: Option<String>,
    not_before: Option<String>,
    holds: Option<OneOrMany>,
    pass: Option<String>,
    fault: Option<String>,
    mend: Option<bool>,
    note: Option<bool>,
    times: Option<u32>,
    step: Option<Vec<StepTable>>,
}

/// One assertion or several.
#[derive(Deserialize)]
#[serde(untagged)]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

impl OneOrMany {
    fn assertions(self, field: &str) -> Result<Vec<Assertion>, ScriptError> {
        let words = match self {
            Self::One(word) => vec![word],
            Self::Many(words) => words,
        };
        words.iter().map(|word| Assertion::read(word, field)).collect()
    }
}

fn steps(field: &str, rows: Vec<StepTable>) -> Result<Vec<Step>, ScriptError> {
    let rows = rows.into_iter().enumerate();
    rows.map(|(number, row)| step(&format!("{field}: step[{number}]"), row)).collect()
}

fn step(field: &str, row: StepTable) -> Result<Step, ScriptError> {
    let time = |text: &Option<String>, word: &str| {
        text.as_ref().map(|text| read_time(text, &format!("{field}.{word}"))).transpose()
    };
    let (within, not_before) = (time(&row.within, "within")?, time(&row.not_before, "not_before")?);
    let refused = |rule: &str, remedy: &str| ScriptError {
        field: field.to_owned(),
        rule: rule.to_owned(),
        remedy: remedy.to_owned(),
    };
    let alone = [
        row.ask.is_some(),
        row.until.is_some(),
        row.holds.is_some(),
        row.pass.is_some(),
        row.fault.is_some(),
        row.mend.is_some(),
        row.note.is_some(),
        row.times.is_some(),
    ];
    let pairs = row.until.is_some() == within.is_some()
        && (row.until.is_some() || not_before.is_none())
        && (row.ask.is_some() || row.refused.is_none())
        && row.times.is_some() == row.step.is_some();
    if alone.into_iter().filter(|there| *there).count() != 1 || !pairs {
        let rule = "a step is one of ask, until, holds, pass, fault, mend, note and times";
        return Err(refused(
            rule,
            "`until` has `within`, `times` has `step`, `ask` may have `refused`",
        ));
    }
    if let Some(ask) = &row.ask {
        return Ok(Step::Ask(UserCommand::read(ask, &format!("{field}.ask"))?, row.refused));
    }
    if let (Some(until), Some(within)) = (row.until, within) {
        let assertions = until.assertions(&format!("{field}.until"))?;
        return Ok(Step::Until { assertions, not_before: not_before.unwrap_or_default(), within });
    }
    if let Some(holds) = row.holds {
        return Ok(Step::Holds(holds.assertions(&format!("{field}.holds"))?));
    }
    if let Some(pass) = time(&row.pass, "pass")? {
        return Ok(Step::Pass(pass));
    }
    if let Some(fault) = &row.fault {
        let TimedFault { at, fault } = TimedFault::read(fault, &format!("{field}.fault"))?;
        return if at.is_zero() {
            Ok(Step::Fault(fault))
        } else {
            Err(refused("a fault happens when it is its turn", "use `pass` before it"))
        };
    }
    if let (Some(times), Some(inner)) = (row.times, row.step) {
        if times > Scenario::TIMES_MAX {
            return Err(refused("that is too often", "write at most 1000"));
        }
        return Ok(Step::Times(times, steps(field, inner)?));
    }
    Ok(if row.note.is_some() { Step::Note } else { Step::Mend })
}

impl Scenario {
    /// All faults, also those in repeated steps.
    pub(crate) fn faults(&self) -> Vec<&Fault> {
        fn collect<'a>(steps: &'a [Step], into: &mut Vec<&'a Fault>) {
            for step in steps {
                match step {
                    Step::Fault(fault) => into.push(fault),
                    Step::Times(_, inner) => collect(inner, into),
                    Step::Ask(..) | Step::Until { .. } | Step::Holds(_) => {}
                    Step::Pass(_) | Step::Mend | Step::Note => {}
                }
            }
        }
        let mut faults = Vec::new();
        collect(&self.steps, &mut faults);
        faults
    }
}

/// The value of `--scenario`: one scenario, or all of them.
#[derive(Clone, Debug)]
pub struct ScenarioSelection(pub Vec<Arc<Scenario>>);

impl FromStr for ScenarioSelection {
    type Err = ScriptError;

    fn from_str(text: &str) -> Result<Self, ScriptError> {
        match text {
            "all" => Scenario::all().map(Self),
            name => Scenario::of(name).map(|scenario| Self(vec![scenario])),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_story_in_the_folder_can_be_read() {
        let all = Scenario::all().unwrap();
        assert!(all.len() >= 10, "{} scenarios", all.len());
        assert!(
            all.iter().all(|scenario| !scenario.levels.is_empty() && !scenario.steps.is_empty())
        );
    }

    #[test]
    fn a_story_is_told_again_by_what_named_it() {
        let argument = |text: &str| {
            let scenario = Scenario::of(text).unwrap();
            (scenario.name.clone(), scenario.argument.clone())
        };
        let name = "s3-a-host-dies";
        assert_eq!(argument(name), (name.to_owned(), name.to_owned()));
        // A file outside the folder is another scenario, also under the same name.
        let path = Scenario::folder().join(format!("{name}.toml")).display().to_string();
        assert_eq!(argument(&path), (name.to_owned(), path));
    }

    #[test]
    fn a_bug_of_the_world_comes_before_one_of_the_product() {
        let of_product = |level, bug: &str| {
            ExpectedDetection { level, bug: bug.to_owned(), caught_by: "lease".to_owned() }
                .of_product()
        };
        assert_eq!(of_product(Level::Model, "lose-newcomer"), Some(PlantedBug::LoseNewcomer));
        // The model simulation has an environment bug of this name; the full-stack simulation has none.
        let word = "lease-without-quorum";
        assert_eq!(of_product(Level::Model, word), None);
        assert_eq!(of_product(Level::Full, word), Some(PlantedBug::LeaseWithoutQuorum));
    }

    #[test]
    fn what_is_wrong_with_a_story_is_told_with_its_place() {
        let head = "title = 'x'\nlevels = ['model']\n";
        let bad = [
            ("[[step]]\nask = 'deploy shop-0'", "step[0].ask"),
            ("[[step]]\nnote = true\n[[step]]\nuntil = 'shop-0 is RUNNING'", "step[1]"),
            ("[[step]]\nuntil = 'shop-0 is HAPPY'\nwithin = '3s'", "step[0].until"),
            ("[[step]]\npass = '3'", "step[0].pass"),
            ("[[step]]\nfault = 'leader kiled'", "step[0].fault"),
            ("[[step]]\nmend = true\nnote = true", "step[0]"),
            ("[[step]]\ntimes = 3\nstep = [{ pass = 'x' }]", "step[0]: step[0].pass"),
        ];
        for (text, place) in bad {
            let error = Scenario::read("x", &format!("{head}{text}")).unwrap_err();
            assert!(error.field.starts_with(&format!("x: {place}")), "{error}");
        }
        assert!(Scenario::read("x", "title = 'x'\nlevels = ['c']\nstep = []").is_err());
    }
}
