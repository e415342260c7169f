//! Finds ports of jobs that ufw blocks. Docker's published ports bypass ufw, and muster's do not.

use super::report::Section;
use agent::{driver::JobSpec, guard::files};
use model::Protocol;
use std::{collections::BTreeSet, fs, path::Path};

const CHECK: &str = "firewall";

pub(super) fn check(section: &mut Section, data: &Path) {
    let ports = ports_of_jobs(data);
    if ports.is_empty() || !has_line("/etc/ufw/ufw.conf", "ENABLED=yes") {
        return;
    }
    let Ok(rules) = fs::read_to_string("/etc/ufw/user.rules") else {
        return section.skipped(
            CHECK,
            "the rules of ufw cannot be read",
            "run `sudo muster doctor`",
        );
    };
    let is_open = has_line("/etc/default/ufw", "DEFAULT_INPUT_POLICY=ACCEPT");
    let mut blocked = ports;
    blocked.retain(|(number, protocol)| !allows(&rules, *number, protocol).unwrap_or(is_open));
    if blocked.is_empty() {
        section.ok(CHECK, "ufw allows the ports of jobs");
    }
    for (number, protocol) in blocked {
        section.warning(
            CHECK,
            &format!("ufw blocks port {number}/{protocol} of a job"),
            &format!("if other machines need it, run `sudo ufw allow {number}/{protocol}`"),
        );
    }
}

fn has_line(file: &str, wanted: &str) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default().replace('"', "");
    text.lines().any(|line| line.trim().eq_ignore_ascii_case(wanted))
}

fn ports_of_jobs(data: &Path) -> BTreeSet<(u16, &'static str)> {
    let mut ports = BTreeSet::new();
    for job in fs::read_dir(data.join("jobs")).into_iter().flatten().flatten() {
        let Ok(spec) = files::read_json::<JobSpec>(&job.path().join(files::SPEC)) else { continue };
        ports.extend(spec.ports.iter().map(|number| (*number, "tcp")));
        for port in spec.published {
            if port.address.is_none_or(|address| !address.is_loopback()) {
                ports.insert((
                    port.number,
                    if port.protocol == Protocol::Udp { "udp" } else { "tcp" },
                ));
            }
        }
    }
    ports
}

/// The verdict of the first rule that opens a port to anybody, or closes it to all.
fn allows(rules: &str, number: u16, protocol: &str) -> Option<bool> {
    let covers = |range: &str| {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        let ends = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
        range == "any" || ends.is_some_and(|(first, last)| (first..=last).contains(&number))
    };
    rules.lines().find_map(|line| {
        let words = line.strip_prefix("### tuple ### ")?.split_whitespace();
        let words: Vec<&str> = words.filter(|word| !word.starts_with("comment=")).collect();
        let [action, kind, ports, _, _, source, .., direction] = words[..] else { return None };
        let applies = direction.starts_with("in")
            && !action.starts_with("route:")
            && (kind == "any" || kind == protocol)
            && ports.split(',').any(covers);
        let opens = action.starts_with("allow") || action.starts_with("limit");
        (applies && (opens || (source, direction) == ("0.0.0.0/0", "in"))).then_some(opens)
    })
}

#[cfg(test)]
mod tests {
    use super::allows;

    #[test]
    fn first_incoming_rule_of_ufw_decides() {
        let rules = "\
### tuple ### deny any any 0.0.0.0/0 any 10.0.0.9 in
### tuple ### deny tcp 8001 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow tcp 80,8000:8010 0.0.0.0/0 any 10.0.0.0/8 in_eth0 comment=61
### tuple ### limit tcp 22 0.0.0.0/0 any 0.0.0.0/0 OpenSSH - in
### tuple ### allow any 53 0.0.0.0/0 any 0.0.0.0/0 out
### tuple ### route:allow any 53 0.0.0.0/0 any 0.0.0.0/0 in
";
        let verdicts = [22, 80, 8010, 8001, 53].map(|number| allows(rules, number, "tcp"));
        assert_eq!(verdicts, [Some(true), Some(true), Some(true), Some(false), None]);
        assert_eq!(allows(rules, 80, "udp"), None);
    }
}
