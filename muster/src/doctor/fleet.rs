//! Reports the problems that the control plane has found in each tenant, its data without a backup or a use, and the versions of its agents.

use super::{ports::without_logins, report::Section};
use crate::text::counted;
use api::{rpc, v1};
use cli::{Link, LinkError};
use futures::{StreamExt, stream};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};

const PROBLEMS_SHOWN_MAX: usize = 5;
const PAGE_SIZE: u32 = 500;
/// Tenants that are read at the same time.
const TENANTS_AT_ONCE: usize = 4;
/// Problems of hosts, whose texts are remedies. The texts of the others may quote a job's output.
const OF_HOSTS: [&str; 4] = ["hosts", "lost", "new", "approval"];

/// One section for each tenant that can be read within `time`. `level` is the feature level that the nodes support.
pub(super) async fn check(
    link: &Link,
    tenants: &[String],
    level: u32,
    time: Duration,
) -> Vec<Section> {
    let deadline = Instant::now() + time;
    let checked = stream::iter(tenants).map(|tenant| Box::pin(check_tenant(link, tenant, level)));
    let (mut checked, mut sections) = (checked.buffered(TENANTS_AT_ONCE), Vec::new());
    while let Ok(Some(section)) = timeout_at(deadline, checked.next()).await {
        sections.push(section);
    }
    if sections.len() < tenants.len() {
        let left = counted(tenants.len() - sections.len(), "tenant");
        let message = format!("{left} could not be read within {} s", time.as_secs());
        let mut section = Section::new("other tenants");
        section.skipped("hosts", &message, "name one with --tenant, or raise --timeout");
        sections.push(section);
    }
    sections
}

async fn check_tenant(link: &Link, tenant: &str, level: u32) -> Section {
    let mut section = Section::new(format!("tenant {tenant}"));
    let unread = |section: &mut Section, checks: &[&'static str], error: LinkError| {
        let remedy = if error.remedy.is_empty() { "try again" } else { &error.remedy };
        section.all_skipped(checks, &without_logins(&error.message), remedy);
    };
    let request = v1::FleetSummaryRequest { tenant: tenant.into(), group_by: Some(String::new()) };
    match link.call(rpc::fleet::GetSummary, request).await {
        Ok(mut summary) => {
            // The section of the control plane has these, once for all tenants.
            let own = summary.problems.extract_if(.., |found| model::is_control_key(&found.id));
            summary.problems_total -= own.count() as u32;
            judge_summary(&mut section, tenant, &summary);
        }
        Err(error) if ["NOT_FOUND", "UNKNOWN_TENANT"].contains(&error.reason.as_str()) => {
            section.failed("hosts", &error.message, "`muster get tenants` lists yours");
            return section;
        }
        Err(error) => {
            unread(&mut section, &["hosts", "problems", "versions", "data"], error);
            return section;
        }
    }
    match agent_versions(link, tenant).await {
        Ok(versions) => judge_versions(&mut section, &versions, level),
        Err(error) => unread(&mut section, &["versions"], error),
    }
    match link.call(rpc::volumes::Review, v1::ReviewDataRequest { tenant: tenant.into() }).await {
        Ok(review) => judge_data(&mut section, &review),
        Err(error) => unread(&mut section, &["data"], error),
    }
    if let Err(error) = check_passwords(link, tenant, &mut section).await {
        unread(&mut section, &["passwords"], error);
    }
    section
}

/// Names the deployments that have a readable password, as earlier releases stored them.
async fn check_passwords(
    link: &Link,
    tenant: &str,
    section: &mut Section,
) -> Result<(), LinkError> {
    let mut request = v1::ListRequest {
        tenant: tenant.into(),
        page_size: PAGE_SIZE.cast_signed(),
        ..Default::default()
    };
    loop {
        let page = link.call(rpc::deployments::List, request.clone()).await?;
        for deployment in page.deployments {
            let draft = v1::DeploymentDraft { spec: deployment.spec, ..Default::default() };
            let document = v1::Document { draft: Some(v1::document::Draft::Deployment(draft)) };
            if manifest::deploy::passwords::has_passwords(&document) {
                let name = deployment.meta.unwrap_or_default().name;
                let message = format!(
                    "viewers can read a password in the overrides or parameters of deployment {name}"
                );
                section.warning(
                    "passwords",
                    &message,
                    "deploy it with a new password from a secret",
                );
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

fn judge_data(section: &mut Section, review: &v1::DataReview) {
    if review.without_backup.is_empty() {
        section.ok("data", "no volume in use lacks a backup");
    }
    for found in review.without_backup.iter().chain(&review.unused) {
        let size = found.size_bytes.map(|bytes| format!(" ({})", cli::bytes_text(bytes)));
        section.warning(
            "data",
            &format!("{}{}", found.text, size.unwrap_or_default()),
            &found.remedy,
        );
    }
    let networks = review.networks.iter().map(|found| ("networks", found));
    for (check, found) in networks.chain(review.root.iter().map(|found| ("root", found))) {
        section.warning(check, &found.text, &found.remedy);
    }
}

fn judge_summary(section: &mut Section, tenant: &str, summary: &v1::FleetSummary) {
    let hosts = counted(summary.hosts as usize, "host");
    let message = format!("{} of {hosts} in contact", summary.hosts_connected);
    if summary.hosts_connected < summary.hosts {
        let remedy = format!(
            "`muster get hosts -t {tenant}` names the others; run `muster doctor` on their machines"
        );
        section.warning("hosts", &message, &remedy);
    } else {
        section.ok("hosts", &message);
    }
    let see = format!("`muster status -t {tenant}` has the details");
    for problem in summary.problems.iter().take(PROBLEMS_SHOWN_MAX) {
        match problem.id.split('/').next().filter(|kind| OF_HOSTS.contains(kind)) {
            Some("hosts") => {
                section.warning("problems", &format!("{}. {}", problem.title, problem.text), &see);
            }
            Some(_) => section.warning("problems", &problem.title, &problem.text),
            None if problem.reason == model::NO_MIRROR => {
                section.warning("mirror", &problem.title, &problem.text)
            }
            None => section.warning("problems", &problem.title, &see),
        }
    }
    match summary.problems_total as usize {
        0 => section.ok("problems", "the control plane reports none"),
        1..=PROBLEMS_SHOWN_MAX => {}
        all => section.warning("problems", &format!("and {} more", all - PROBLEMS_SHOWN_MAX), &see),
    }
}

/// The number of hosts for each version. Short rows keep the answers small.
async fn agent_versions(link: &Link, tenant: &str) -> Result<BTreeMap<String, usize>, LinkError> {
    let (mut versions, mut offset) = (BTreeMap::new(), 0);
    loop {
        let request = v1::ListFleetRequest {
            tenant: tenant.into(),
            kind: "hosts".into(),
            offset,
            page_size: PAGE_SIZE.cast_signed(),
            ..v1::ListFleetRequest::default()
        };
        let page = link.call(rpc::fleet::List, request).await?;
        for version in page.rows.into_iter().filter_map(|row| row.version) {
            *versions.entry(version).or_default() += 1;
        }
        offset += PAGE_SIZE;
        if offset >= page.total {
            return Ok(versions);
        }
    }
}

fn judge_versions(section: &mut Section, versions: &BTreeMap<String, usize>, level: u32) {
    for (version, hosts) in versions {
        let message = format!("agent {version} on {}", counted(*hosts, "host"));
        // The middle number of a version is its feature level.
        if version.split('.').nth(1).and_then(|own| own.parse().ok()) >= Some(level) {
            section.ok("versions", &message);
        } else {
            let message = format!("{message} is older than feature level {level} of the nodes");
            let remedy = "jobs that need a newer agent wait; upgrade with `muster host upgrade`";
            section.warning("versions", &message, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status;

    #[test]
    fn only_older_agents_are_warned_of() {
        let versions = ["0.1.0", "0.15.2", "0.16.0", "odd"].map(|text| (text.to_owned(), 1));
        let mut section = Section::new("");
        judge_versions(&mut section, &versions.into(), 15);
        let found: Vec<_> = section.findings.iter().map(|finding| finding.status).collect();
        assert_eq!(found, [Status::Warning, Status::Ok, Status::Ok, Status::Warning]);
    }

    #[test]
    fn unused_data_is_named_with_its_size_although_all_volumes_have_a_backup() {
        let left = v1::data_review::Finding {
            text: "pg/north/data on h1 was left behind".to_owned(),
            remedy: "delete it".to_owned(),
            size_bytes: Some(3 << 20),
        };
        let mut review = v1::DataReview { unused: vec![left.clone()], ..Default::default() };
        let judged = |review: &v1::DataReview| {
            let mut section = Section::new("");
            judge_data(&mut section, review);
            section.findings
        };
        let found = judged(&review);
        assert_eq!([found[0].status, found[1].status], [Status::Ok, Status::Warning]);
        let size = cli::bytes_text(3 << 20);
        assert_eq!(found[1].message, format!("{} ({size})", left.text));
        review.without_backup.push(left);
        assert!(judged(&review).iter().all(|finding| finding.status == Status::Warning));
    }
}
