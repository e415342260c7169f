//! Parses one fault of a script.

use super::{
    CutDirection, Fault, FaultKind, FaultTarget, HostSelector, Script, ScriptError, TargetCount,
    TimedFault,
};
use model::Name;
use std::time::Duration;

/// The broken rule and the remedy.
struct ClauseError(String, &'static str);

type ClauseResult<T> = Result<T, ClauseError>;

const WHOM: &str = "begin with leader, follower, nodes, node=ID, hosts, host=NAME, site=NAME, \
    zone=NAME, cluster=NAME, tenant=NAME, deployment=NAME, `3 hosts` or `8% hosts of site=NAME`";
const WHAT: &str = "write down, reboot, killed, cut, slow, clock off or disk full";
const TIME: &str = "write a number with ms, s, m, h or d, such as 90s or 6h, up to 366d";

impl TimedFault {
    /// Parses `[at TIME] TARGET FAULT [TIME]`. Errors begin with `field`.
    ///
    /// # Errors
    /// The rule that the clause breaks.
    pub fn read(clause: &str, field: &str) -> Result<Self, ScriptError> {
        let mut words = ClauseReader { left: clause.split_whitespace().collect() };
        words.scripted().map_err(|ClauseError(rule, remedy)| ScriptError {
            field: format!("{field} {clause:?}"),
            rule,
            remedy: remedy.to_owned(),
        })
    }
}

/// Parses a time such as `6h`. Errors begin with `field`.
///
/// # Errors
/// The rule that the time breaks.
pub fn read_time(text: &str, field: &str) -> Result<Duration, ScriptError> {
    time(text).ok_or_else(|| ScriptError {
        field: field.to_owned(),
        rule: format!("{text:?} is not a time"),
        remedy: TIME.to_owned(),
    })
}

struct ClauseReader<'a> {
    left: std::collections::VecDeque<&'a str>,
}

impl<'a> ClauseReader<'a> {
    /// Takes the next word if it is `word`.
    fn takes(&mut self, word: &str) -> bool {
        let is = self.left.front() == Some(&word);
        if is {
            self.left.pop_front();
        }
        is
    }

    fn next(&mut self, rule: &str, remedy: &'static str) -> ClauseResult<&'a str> {
        self.left.pop_front().ok_or_else(|| ClauseError(rule.to_owned(), remedy))
    }

    fn scripted(&mut self) -> ClauseResult<TimedFault> {
        let at = if self.takes("at") { self.time()? } else { Duration::ZERO };
        let target = self.target()?;
        let what = self.what(&target)?;
        let lasts = if self.left.is_empty() { None } else { Some(self.time()?) };
        match self.left.front() {
            None => Ok(TimedFault { at, fault: Fault { target, what, lasts } }),
            Some(word) => {
                let rule = format!("unexpected {word:?} after the duration of the fault");
                Err(ClauseError(rule, "separate faults with `;`"))
            }
        }
    }

    fn time(&mut self) -> ClauseResult<Duration> {
        let word = self.next("the time is missing", TIME)?;
        time(word.trim_end_matches(':'))
            .ok_or_else(|| ClauseError(format!("{word:?} is not a time"), TIME))
    }

    fn target(&mut self) -> ClauseResult<FaultTarget> {
        let word = self.next("the target is missing", WHOM)?;
        match word {
            "leader" => return Ok(FaultTarget::Leader),
            "follower" => return Ok(FaultTarget::Follower),
            "nodes" => return Ok(FaultTarget::Nodes(TargetCount::All)),
            "hosts" => return self.hosts(TargetCount::All),
            _ => {}
        }
        if let Some(id) = word.strip_prefix("node=") {
            let read = id.parse().ok().filter(|id| *id > 0);
            let id = read
                .ok_or_else(|| ClauseError(format!("{id:?} is not a node id"), "write node=1"))?;
            return Ok(FaultTarget::Node(id));
        }
        if word.contains('=') {
            return Ok(FaultTarget::Hosts(TargetCount::All, Some(selector(word)?)));
        }
        let Some(count) = count(word)? else {
            return Err(ClauseError(format!("{word:?} is not a target"), WHOM));
        };
        match self.next("`hosts` or `nodes` is missing after the number", WHOM)? {
            "hosts" | "host" => self.hosts(count),
            "nodes" | "node" => Ok(FaultTarget::Nodes(count)),
            other => Err(ClauseError(format!("{other:?} cannot be selected by number"), WHOM)),
        }
    }

    fn hosts(&mut self, count: TargetCount) -> ClauseResult<FaultTarget> {
        let selector = if self.takes("of") {
            Some(selector(self.next("the selector is missing after `of`", WHOM)?)?)
        } else {
            None
        };
        Ok(FaultTarget::Hosts(count, selector))
    }

    fn what(&mut self, target: &FaultTarget) -> ClauseResult<FaultKind> {
        match self.next("the fault is missing", WHAT)? {
            "down" => Ok(FaultKind::Down),
            "reboot" => Ok(FaultKind::Reboot),
            "killed" => Ok(FaultKind::Killed),
            "cut" => {
                let way = match (self.takes("in"), self.takes("out")) {
                    (true, _) => CutDirection::In,
                    (_, true) => CutDirection::Out,
                    _ => CutDirection::Both,
                };
                Ok(FaultKind::Cut(way, self.other("from", target)?))
            }
            "slow" => Ok(FaultKind::Slow(self.time()?, self.other("to", target)?)),
            "clock" if self.takes("off") => {
                let word = self.next("the time is missing after `clock off`", TIME)?;
                let bare = word.trim_start_matches(['-', '+']);
                let off = time(bare).and_then(|offset| i64::try_from(offset.as_millis()).ok());
                let off = off.filter(|_| word.len() - bare.len() < 2);
                let off =
                    off.ok_or_else(|| ClauseError(format!("{word:?} is not a time"), TIME))?;
                Ok(FaultKind::ClockOff(if word.starts_with('-') { -off } else { off }))
            }
            "disk" if self.takes("full") => Ok(FaultKind::DiskFull),
            other => Err(ClauseError(format!("{other:?} is not a fault"), WHAT)),
        }
    }

    /// Parses the second target. Edge hosts have links to control nodes only.
    fn other(&mut self, word: &str, target: &FaultTarget) -> ClauseResult<Option<FaultTarget>> {
        if !self.takes(word) {
            return Ok(None);
        }
        let other = self.target()?;
        if target.is_control() || other.is_control() {
            Ok(Some(other))
        } else {
            Err(ClauseError(
                "edge hosts have no links to each other".to_owned(),
                "make control nodes one of the targets: leader, nodes, node=ID",
            ))
        }
    }
}

fn selector(word: &str) -> ClauseResult<HostSelector> {
    let (label, value) = word.split_once('=').unwrap_or((word, ""));
    let selector = match label {
        "host" => HostSelector::Host,
        "site" => HostSelector::Site,
        "zone" => HostSelector::Zone,
        "cluster" => HostSelector::Cluster,
        "tenant" => HostSelector::Tenant,
        "deployment" => HostSelector::Deployment,
        _ => return Err(ClauseError(format!("hosts cannot be selected by {label:?}"), WHOM)),
    };
    let name = Name::new(value)
        .map_err(|bad| ClauseError(bad.to_string(), "write a name, as in site=x"))?;
    Ok(selector(name))
}

/// Parses a number or a percentage; `None` for other words.
fn count(word: &str) -> ClauseResult<Option<TargetCount>> {
    if let Some(share) = word.strip_suffix('%') {
        let percent = share.parse().ok().filter(|percent| (1..=100).contains(percent));
        let rule = || ClauseError(format!("{word:?} is not a percentage"), "write 1% to 100%");
        return Ok(Some(TargetCount::Percent(percent.ok_or_else(rule)?)));
    }
    match word.parse() {
        Ok(0) => Err(ClauseError("0 selects nothing".to_owned(), "write a number of at least 1")),
        Ok(number) => Ok(Some(TargetCount::Number(number))),
        Err(_) => Ok(None),
    }
}

fn time(word: &str) -> Option<Duration> {
    api::duration::parse(word).ok().filter(|time| *time <= Script::TIME_MAX)
}
