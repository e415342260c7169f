//! Compares this machine's clock with those of the control nodes.

use super::{
    ports::{NEEDS_A_NODE, Probe, reached},
    report::{Section, Status},
};
use crate::text::counted;
use cli::duration_text;

/// The difference that control nodes tolerate between their clocks.
const WARNING_MS: u64 = 5_000;
/// Beyond this, changes are rejected for the time in their request ids.
const FAILURE_MS: u64 = 600_000;

pub(super) fn judge(section: &mut Section, probes: &[Probe]) {
    // The value nearest to zero counts, so that a slow link never looks like a wrong clock.
    let offsets: Vec<(u64, i64)> = reached(probes)
        .into_iter()
        .filter_map(|node| node.ahead_ms.map(|(low, high)| (node.id, low.max(high.min(0)))))
        .collect();
    let wrong: Vec<_> = offsets.iter().filter(|(_, ms)| ms.unsigned_abs() > WARNING_MS).collect();
    let Some(&&(_, first)) = wrong.first() else {
        if offsets.is_empty() {
            return section.skipped("clock", "no control node has told its time", NEEDS_A_NODE);
        }
        let nodes = counted(offsets.len(), "control node");
        return section.ok("clock", &format!("it is within 5 s of {nodes}"));
    };
    let mut report = |others: &str, ms: i64, machine: &str| {
        let status = if ms.unsigned_abs() > FAILURE_MS { Status::Failed } else { Status::Warning };
        let side = if ms > 0 { "behind" } else { "ahead of" };
        let message =
            format!("this machine is {} {side} {others}", duration_text(ms.unsigned_abs()));
        let remedy = format!("set the clock {machine}, with `timedatectl set-ntp true`");
        section.add(status, "clock", &message, &remedy);
    };
    if offsets.len() > 1 && offsets.iter().all(|(_, ms)| ms.abs_diff(first) <= WARNING_MS) {
        return report("the control nodes", first, "of this machine");
    }
    for (id, ms) in wrong {
        report(&format!("node {id}"), *ms, "that is wrong");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::ports::tests::answering;

    fn judged(ranges: &[(i64, i64)]) -> Vec<(Status, String)> {
        let probes: Vec<_> = (1..).zip(ranges).map(|(id, range)| answering(id, *range)).collect();
        let mut section = Section::new("");
        judge(&mut section, &probes);
        section.findings.into_iter().map(|finding| (finding.status, finding.message)).collect()
    }

    #[test]
    fn only_a_certain_difference_counts() {
        assert_eq!(judged(&[])[0].0, Status::Skipped);
        assert_eq!(judged(&[(-9_000, 900)])[0].0, Status::Ok, "a slow answer");
        let one = judged(&[(0, 900), (-31_000, -30_000)]);
        assert_eq!(one, [(Status::Warning, "this machine is 30s ahead of node 2".to_owned())]);
        let all = judged(&[(7_200_000, 7_201_000), (7_200_400, 7_201_400)]);
        assert_eq!(all, [(Status::Failed, "this machine is 2h behind the control nodes".into())]);
    }
}
