//! Random commands against a model of what the operator has asked for. Whenever the verdict is "done", and at the end,
//! the processes on the sites must match the model.

mod commands;
mod sites;

pub(super) use commands::clusters;
pub(super) use sites::{BROKEN, Sites};

use api::v1::{VerdictReason, VerdictState, WaitGoal};
use model::Timestamp;
use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hasher},
};

/// Numbers that follow from a seed.
struct Random(DefaultHasher);

impl Random {
    fn below(&mut self, end: u64) -> usize {
        self.0.write_u64(end);
        usize::try_from(self.0.finish() % end).unwrap()
    }
}

#[derive(Debug, Default)]
struct Intent {
    /// After a deploy of the broken version, it is any version that was asked for before.
    version: String,
    /// The versions of earlier deploys.
    earlier: BTreeSet<String>,
    clusters: Vec<u8>,
    /// The clusters before the last generation, if only they have changed.
    former_clusters: Option<Vec<u8>>,
    replicas: u32,
    is_stopped: bool,
    password: u8,
    has_old_scanner: bool,
    restarted_at: Timestamp,
    /// The version to which `c01` was last pinned. It returns there if its unpin fails.
    pinned: String,
    is_pinned: bool,
}

impl Intent {
    /// Sends a random command, and returns its words.
    fn command(&mut self, sites: &mut Sites, random: &mut Random) -> String {
        let generations = |sites: &Sites| sites.row().revisions.last().map(|own| own.generation);
        let (before, former) = (generations(sites), self.clusters.clone());
        let words = match random.below(10) {
            0..=1 => {
                self.earlier.insert(self.version.clone());
                self.version = ["3", "4", "5", BROKEN][random.below(4)].to_owned();
                sites.deploy(&self.version);
                format!("deploy {}", self.version)
            }
            2..=3 => format!("rollback to {:?}", self.roll_back(sites)),
            4 => {
                self.is_stopped = !self.is_stopped;
                sites.change(|spec| spec.stopped.0 = self.is_stopped);
                format!("stopped: {}", self.is_stopped)
            }
            5 => {
                self.clusters = (1..=3).filter(|n| *n == 1 || random.below(3) > 0).collect();
                sites.change(|spec| spec.targets = clusters(&self.clusters));
                format!("targets {:?}", self.clusters)
            }
            6 => {
                self.replicas = 3 - self.replicas;
                sites.scale(self.replicas);
                format!("scale {}", self.replicas)
            }
            7 => {
                self.password += 1;
                sites.set_password(self.password);
                "secret".to_owned()
            }
            8 => {
                self.has_old_scanner = !self.has_old_scanner;
                sites.label(self.has_old_scanner);
                "label".to_owned()
            }
            _ if sites.restart() => {
                self.restarted_at = sites.fleet.now;
                "restart".to_owned()
            }
            _ => "rejected restart".to_owned(),
        };
        if generations(sites) != before {
            self.former_clusters = Some(former).filter(|former| *former != self.clusters);
        }
        words
    }

    /// Pins `c01`, rolls it back, or unpins it.
    fn change_pin(&mut self, sites: &mut Sites, roll_back: bool) -> String {
        if self.is_pinned {
            self.is_pinned = sites.unpin("c01").is_err();
            return format!("unpin: {}", !self.is_pinned);
        }
        let asked = super::pins::request("c01", roll_back);
        let effect = crate::rollback::effect_of_pin(&sites.fleet.state, &asked);
        let version = effect.map(|(result, _)| result.package.replace("shop@", ""));
        match version.filter(|version| version != BROKEN && sites.pin(&asked).is_ok()) {
            Some(version) => (self.pinned, self.is_pinned) = (version, true),
            None => return "no pin".to_owned(),
        }
        format!("pin to {}", self.pinned)
    }

    fn roll_back(&mut self, sites: &mut Sites) -> Option<String> {
        let version = sites.roll_back(0, false)?.0.package.replace("shop@", "");
        if self.earlier.is_empty() {
            self.clusters = self.former_clusters.take().expect("nothing to undo");
        } else {
            assert!(self.earlier.contains(&version) && version != self.version, "{version}");
            self.earlier.insert(std::mem::replace(&mut self.version, version.clone()));
        }
        Some(version)
    }

    /// An update fails its probation on one site, during its rollout or afterwards.
    fn crash_late(&mut self, sites: &mut Sites, random: &mut Random) {
        let updated = &self.clusters[usize::from(self.is_pinned)..];
        let cluster = format!("c0{}", updated[random.below(updated.len() as u64)]);
        sites.deploy("6");
        (0..random.below(8)).for_each(|_| self.step(sites));
        let has_crashed = (0..25).any(|_| {
            self.step(sites);
            sites.regress(&cluster, "6")
        });
        assert!(has_crashed, "the update has not reached {cluster}");
        (0..15).for_each(|_| self.step(sites));
    }

    /// A restart that meets the broken version fails, and says so.
    fn step(&mut self, sites: &mut Sites) {
        sites.step();
        self.is_pinned |= sites.row().pins.in_force().any(|(_, pin)| !pin.failure.is_empty());
        if sites.verdict(WaitGoal::Restart, 0).reason() == VerdictReason::RestartFailed {
            self.restarted_at = Timestamp::default();
        }
    }

    /// The first difference between the sites and the intent. A held update also holds labels.
    fn difference(&self, sites: &Sites, is_held: bool) -> Option<String> {
        for number in 1..=3 {
            let here = sites.processes.iter();
            let here = here.filter(|(key, _)| key.cluster.as_str() == format!("c0{number}"));
            let here: Vec<_> = here.map(|(_, process)| process).collect();
            let runs = self.clusters.contains(&number) && !self.is_stopped;
            if here.len() != if runs { self.replicas as usize } else { 0 } {
                return Some(format!("c0{number} has {} replicas", here.len()));
            }
            for process in here {
                let (version, is_old) =
                    (&process.workload.version, process.workload.env.get("OLD"));
                let is_pinned = number == 1 && self.is_pinned;
                let (wanted, is_held) =
                    if is_pinned { (&self.pinned, true) } else { (&self.version, is_held) };
                let facts = [
                    ("version", version == wanted || wanted == BROKEN),
                    ("password", process.password == self.password.to_string()),
                    ("label", is_held || is_old.is_some() == (number == 1 && self.has_old_scanner)),
                    ("restart", process.since > self.restarted_at),
                ];
                if let Some((fact, _)) = facts.into_iter().find(|(_, holds)| !holds) {
                    return Some(format!("c0{number} has the wrong {fact}"));
                }
            }
        }
        None
    }
}

fn run(seed: u64) {
    let (mut sites, mut random) = (Sites::running(), Random(DefaultHasher::new()));
    random.0.write_u64(seed);
    let (version, clusters) = ("2".to_owned(), vec![1, 2, 3]);
    let mut intent = Intent { version, clusters, replicas: 1, ..Intent::default() };
    let (mut log, mut pins) = (Vec::new(), Random(DefaultHasher::new()));
    pins.0.write_u64(!seed);
    for _ in 0..2 + random.below(8) {
        log.push(intent.command(&mut sites, &mut random));
        if seed % 2 == 1 && pins.below(2) == 0 {
            log.push(intent.change_pin(&mut sites, pins.below(2) == 0));
        }
        for _ in 0..[0, 0, 1, 2, 12][random.below(5)] {
            let is_done = sites.verdict(WaitGoal::Update, 0).state() == VerdictState::Done
                && (!intent.is_pinned
                    || sites.verdict(WaitGoal::Run, 0).state() == VerdictState::Done);
            let difference = intent.difference(&sites, false).filter(|_| is_done);
            assert_eq!(difference, None, "seed {seed} is done too early: {log:?}");
            intent.step(&mut sites);
            log.push(".".to_owned());
        }
    }
    (0..25).for_each(|_| intent.step(&mut sites));
    let verdict = sites.verdict(WaitGoal::Update, 0);
    let is_held = matches!(verdict.reason(), VerdictReason::Held | VerdictReason::RestartFailed);
    assert_eq!(intent.difference(&sites, is_held), None, "seed {seed}: {log:?}, {verdict:?}");
    let has_ended = if intent.is_stopped {
        verdict.reason() == VerdictReason::Stopped
    } else {
        verdict.state() == VerdictState::Done
            || is_held && intent.version == BROKEN
            || is_held && sites.row().pins.in_force().any(|(_, pin)| !pin.failure.is_empty())
            || verdict.reason() == VerdictReason::Pinned
                && intent.is_pinned
                && intent.clusters == [1]
    };
    assert!(has_ended, "seed {seed}: {log:?}, {verdict:?}");
    if verdict.state() == VerdictState::Done {
        intent.crash_late(&mut sites, &mut random);
        let verdict = sites.verdict(WaitGoal::Update, 0);
        let outcome = (intent.difference(&sites, false), verdict.reason());
        assert_eq!(outcome, (None, VerdictReason::Held), "seed {seed} crashes late: {log:?}");
    }
}

/// `MUSTER_SEEDS` sets the number of seeds.
#[test]
fn sites_run_what_the_operator_has_asked_for() {
    let seeds = std::env::var("MUSTER_SEEDS").map_or(150, |text| text.parse().unwrap());
    let failed: Vec<_> =
        (0..seeds).filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).collect();
    assert_eq!(failed, [0_u64; 0]);
}

#[test]
fn update_that_runs_between_its_crashes_has_failed() {
    let mut sites = Sites::running();
    sites.deploy("3");
    (0..15).for_each(|_| sites.step());
    assert_eq!(sites.verdict(WaitGoal::Update, 0).state(), VerdictState::Done);
    sites.keep_crashing();
    assert_eq!(sites.verdict(WaitGoal::Update, 0).reason(), VerdictReason::JobFailed);
}
