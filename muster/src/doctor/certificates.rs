//! Checks when certificates end.

use super::{
    now_ms,
    ports::{NEEDS_A_NODE, Probe, cause, reached},
    report::{Section, Status},
};
use cli::duration_text;
use identity::{CertificateBundle, UnverifiedServer};

const CHECK: &str = "certificate";
const DAY_MS: u64 = 86_400_000;
const SOON_MS: u64 = 30 * DAY_MS;
const AUTHORITY_SOON_MS: u64 = 180 * DAY_MS;

/// Checks a certificate of this machine. `renew` says how it is renewed in time, and `replace` how to get a new one.
pub(super) fn of_own(
    section: &mut Section,
    own: &Result<CertificateBundle, identity::Error>,
    (renew, replace): (&str, &str),
) {
    let own = match own {
        Ok(own) => own,
        Err(error @ identity::Error::FileMode { .. }) => {
            return section.failed(CHECK, &error.to_string(), "run `chmod 600` on that file");
        }
        Err(error) => {
            let (outer, inner) = (error.to_string(), cause(error));
            let message = if outer == inner { outer } else { format!("{outer}: {inner}") };
            return section.failed(CHECK, &message, replace);
        }
    };
    let now = now_ms();
    let soon_ms = if own.renew_due(now) { SOON_MS } else { 0 };
    let name = format!("the certificate of {}", own.identity().principal);
    let replace = format!("if this machine's clock is right, {replace}");
    judge(section, &name, (own.not_after_ms(), now, soon_ms), (renew, &replace));
}

/// Checks the certificate that ends first among the nodes, and their authority.
pub(super) fn of_nodes(section: &mut Section, probes: &[Probe]) {
    let nodes = reached(probes);
    let Some(first) = nodes.iter().min_by_key(|node| node.server.valid_ms.1) else {
        return section.skipped(CHECK, "no control node has shown its own", NEEDS_A_NODE);
    };
    // By the node's clock, because this machine's has a check of its own.
    let now = now_ms().saturating_add_signed(first.ahead_ms.map_or(0, |(low, _)| low));
    let name = match nodes.len() {
        1 => format!("the certificate of node {}", first.id),
        _ => format!("the certificate of node {}, the first to end,", first.id),
    };
    let remedy = "a node renews it by itself: read its log, check its clock, and restart it";
    let times = (first.server.valid_ms.1, now, soon_ms(&first.server));
    judge(section, &name, times, (remedy, remedy));
    if first.server.authority_ends_ms.is_some_and(|end| end.abs_diff(now) < AUTHORITY_SOON_MS) {
        let remedy = "muster keeps working; give other programs the output of `muster control ca`";
        section.add(Status::Warning, CHECK, "the CA certificate is near its end", remedy);
    }
}

/// Checks the certificate that an admin has given to a web port.
pub(super) fn of_web_port(section: &mut Section, addr: &str, server: &UnverifiedServer) {
    let remedy = "replace the files of the settings web.certificate and web.key";
    let times = (server.valid_ms.1, now_ms(), soon_ms(server));
    judge(section, &format!("the certificate at {addr}"), times, (remedy, remedy));
}

/// Certificates are renewed in their last third, so one in its last quarter is overdue.
fn soon_ms(server: &UnverifiedServer) -> u64 {
    SOON_MS.min(server.valid_ms.1.saturating_sub(server.valid_ms.0) / 4)
}

fn judge(
    section: &mut Section,
    name: &str,
    (end_ms, now_ms, soon_ms): (u64, u64, u64),
    (renew, replace): (&str, &str),
) {
    let span = duration_text(end_ms.abs_diff(now_ms));
    if end_ms <= now_ms {
        return section.failed(CHECK, &format!("{name} expired {span} ago"), replace);
    }
    let (status, remedy) =
        if end_ms - now_ms < soon_ms { (Status::Warning, renew) } else { (Status::Ok, "") };
    section.add(status, CHECK, &format!("{name} expires in {span}"), remedy);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_overdue_in_its_last_quarter_and_last_month() {
        let status = |life_days: u64, left_hours: i64| {
            let end = now_ms().saturating_add_signed(left_hours * 3_600_000);
            let valid_ms = (end - life_days * DAY_MS, end);
            let server = UnverifiedServer { identity: None, valid_ms, authority_ends_ms: None };
            let mut section = Section::new("");
            of_web_port(&mut section, "a:1", &server);
            section.findings[0].status
        };
        assert_eq!([status(365, 60 * 24), status(6, 72)], [Status::Ok; 2]);
        assert_eq!([status(365, 20 * 24), status(6, 24)], [Status::Warning; 2]);
        assert_eq!(status(365, -1), Status::Failed);
    }
}
