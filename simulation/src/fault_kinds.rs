//! Kinds of faults, which `--faults` switches on.

use std::{fmt, str::FromStr};

/// Kinds of faults that a run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultKinds {
    /// Control nodes crash and restart; leadership moves.
    pub nodes: bool,
    /// Links break, in one direction or both.
    pub links: bool,
    /// Agents crash and restart, hosts reboot.
    pub hosts: bool,
    /// Messages of a session are lost, repeated and overtake each other; proposals too.
    pub messages: bool,
    /// Clocks are skewed and drift.
    pub clocks: bool,
    /// Programs crash, run out of memory, start slowly, do not stop; guards are killed.
    pub jobs: bool,
    /// Users send requests all the time.
    pub users: bool,
    /// Disks lose, tear and reject writes, and run full; stores do not open. Only in the full-stack
    /// simulation.
    pub disks: bool,
    /// Nodes are added, removed and replaced, leadership is transferred, feature levels rise. Only in the
    /// full-stack simulation.
    pub members: bool,
    /// Faults at named points of the product. Only in the full-stack simulation.
    pub points: bool,
    /// Links of hosts have a low rate and a long round trip, and break every minute. Only in the full-stack
    /// simulation.
    pub slow: bool,
    /// Hosts and clusters are away for minutes, and nodes announce that to a receiver that fails at times. Only in the
    /// full-stack simulation.
    pub alerts: bool,
    /// Machines with volumes die and are replaced, and their backups meet full disks, power cuts and a failing
    /// repository. Only in the full-stack simulation.
    pub backups: bool,
    /// Hosts with volumes are drained and uncordoned, and the moves of their data meet faults at each step. Only in the
    /// full-stack simulation, and not with `backups`.
    pub moves: bool,
    /// Deployments with a backup policy are updated, fail, and are rolled back with their data. Only in the full-stack
    /// simulation, and not with `backups` or `moves`.
    pub updates: bool,
    /// The default lease grows and shrinks, as in a fleet whose size changes. Only in the full-stack simulation.
    pub leases: bool,
}

impl FaultKinds {
    /// All but `slow`, `alerts`, `backups`, `moves`, `updates` and `leases`, which need minutes to show an effect.
    pub const ALL: Self = Self {
        nodes: true,
        links: true,
        hosts: true,
        messages: true,
        clocks: true,
        jobs: true,
        users: true,
        disks: true,
        members: true,
        points: true,
        slow: false,
        alerts: false,
        backups: false,
        moves: false,
        updates: false,
        leases: false,
    };
    /// None of them.
    pub const NONE: Self = Self {
        nodes: false,
        links: false,
        hosts: false,
        messages: false,
        clocks: false,
        jobs: false,
        users: false,
        disks: false,
        members: false,
        points: false,
        slow: false,
        alerts: false,
        backups: false,
        moves: false,
        updates: false,
        leases: false,
    };
}

impl FaultKinds {
    /// Whether the run has hosts with volumes.
    pub(crate) fn has_volumes(self) -> bool {
        self.backups || self.moves || self.updates
    }

    pub(crate) fn words(self) -> [(&'static str, bool); 16] {
        [
            ("nodes", self.nodes),
            ("links", self.links),
            ("hosts", self.hosts),
            ("messages", self.messages),
            ("clocks", self.clocks),
            ("jobs", self.jobs),
            ("users", self.users),
            ("disks", self.disks),
            ("members", self.members),
            ("points", self.points),
            ("slow", self.slow),
            ("alerts", self.alerts),
            ("backups", self.backups),
            ("moves", self.moves),
            ("updates", self.updates),
            ("leases", self.leases),
        ]
    }
}

impl FaultKinds {
    /// Switches a kind on by its name.
    pub(crate) fn switch_on(&mut self, word: &str) -> Result<(), String> {
        let fault = match word {
            "nodes" => &mut self.nodes,
            "links" => &mut self.links,
            "hosts" => &mut self.hosts,
            "messages" => &mut self.messages,
            "clocks" => &mut self.clocks,
            "jobs" => &mut self.jobs,
            "users" => &mut self.users,
            "disks" => &mut self.disks,
            "members" => &mut self.members,
            "points" => &mut self.points,
            "slow" => &mut self.slow,
            "alerts" => &mut self.alerts,
            "backups" => &mut self.backups,
            "moves" => &mut self.moves,
            "updates" => &mut self.updates,
            "leases" => &mut self.leases,
            other => return Err(format!("no kind of fault is called {other:?}")),
        };
        *fault = true;
        Ok(())
    }
}

impl fmt::Display for FaultKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ALL => f.write_str("all"),
            Self::NONE => f.write_str("none"),
            some => {
                let words = some.words().into_iter().filter(|(_, on)| *on).map(|(word, _)| word);
                f.write_str(&words.collect::<Vec<_>>().join(","))
            }
        }
    }
}

impl FromStr for FaultKinds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "all" => return Ok(Self::ALL),
            "none" => return Ok(Self::NONE),
            _ => {}
        }
        let (mut faults, words) =
            text.strip_prefix("all,").map_or((Self::NONE, text), |more| (Self::ALL, more));
        for word in words.split(',') {
            faults.switch_on(word.trim())?;
        }
        if u8::from(faults.backups) + u8::from(faults.moves) + u8::from(faults.updates) > 1 {
            return Err("backups, moves and updates need the same hosts: choose one".to_owned());
        }
        Ok(faults)
    }
}
