//! Finds ports of jobs that a firewall blocks: here by the rules of ufw, and on the cluster's other hosts by connecting.
//! Docker's published ports bypass ufw, and muster's do not.

use super::report::Section;
use crate::text::counted;
use agent::{
    driver::JobSpec,
    guard::files,
    reach::{self, RemotePort},
};
use model::Protocol;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
};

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

pub(super) async fn check_other_hosts(section: &mut Section, data: &Path) {
    judge_other_hosts(section, &reach::try_ports(reach::remote_ports(data)).await);
}

/// One finding for each host.
fn judge_other_hosts(section: &mut Section, outcomes: &[(RemotePort, io::Result<()>)]) {
    let mut hosts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (port, outcome) in outcomes {
        let error = outcome.as_ref().err();
        let failure =
            error.map(|error| format!("{} of {}: {error}", port.address, port.application));
        hosts.entry(&port.host).or_default().extend(failure);
    }
    for (host, failures) in hosts {
        let Some(first) = failures.first() else {
            section.ok(CHECK, &format!("this host reaches the ports of the jobs on {host}"));
            continue;
        };
        let ports = counted(failures.len(), "port");
        section.warning(
            CHECK,
            &format!("this host cannot reach {ports} of the jobs on {host}, such as {first}"),
            &format!(
                "if {host} is up and the job listens there, allow TCP from this host in its firewall, \
                 as with `sudo ufw allow from ADDRESS`"
            ),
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
    use super::*;

    #[test]
    fn each_other_host_has_one_finding() {
        let outcome = |host: &str, number: u16, is_open: bool| {
            let port = RemotePort {
                host: host.to_owned(),
                application: "back/db".to_owned(),
                address: ([192, 0, 2, 2], number).into(),
                is_for_members: false,
            };
            (port, if is_open { Ok(()) } else { Err(io::Error::from(io::ErrorKind::TimedOut)) })
        };
        let mut section = Section::new("");
        let outcomes = [outcome("h2", 1, true), outcome("h2", 2, false), outcome("h3", 1, true)];
        judge_other_hosts(&mut section, &outcomes);
        let found: Vec<_> = section.findings.iter().map(|finding| &*finding.message).collect();
        let blocked = "this host cannot reach 1 port of the jobs on h2, such as 192.0.2.2:2 of back/db: timed out";
        assert_eq!(found, [blocked, "this host reaches the ports of the jobs on h3"]);
    }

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
