//! Finds containers in the host's network, and private networks that an earlier release has started.

use super::report::Section;
use agent::{
    driver::JobSpec,
    guard::{files, network::outdated},
};
use model::DriverKind;
use std::{collections::BTreeSet, fs, path::Path};

pub(super) fn check(section: &mut Section, data: &Path) {
    for (tenant, deployment, application) in users_of_host(data) {
        section.warning(
            "networks",
            &format!(
                "the container {application} of {tenant}/{deployment} uses the host's network, so the site \
                 reaches every port that it listens on"
            ),
            &format!(
                "unless it needs that, write `network: {{}}` in its manifest, or run `muster deploy IMAGE --tenant {tenant} \
                 --name {deployment} --app {application} --network private`"
            ),
        );
    }
    for name in outdated(data) {
        let [tenant, deployment, group] = name.split('+').collect::<Vec<_>>()[..] else { continue };
        section.warning(
            "networks",
            &format!(
                "the group {group} of {tenant}/{deployment} has the relay of an earlier release, which resolves \
                 no name that ends in .internal"
            ),
            &format!(
                "reboot the host, or run `muster stop {deployment} --wait` and `muster start {deployment}`, both with \
                 `--tenant {tenant} --cluster CLUSTER`"
            ),
        );
    }
}

/// The tenant, deployment and application of each container that has a job in the host's network.
fn users_of_host(data: &Path) -> BTreeSet<(String, String, String)> {
    let jobs = fs::read_dir(data.join("jobs")).into_iter().flatten().flatten();
    let specs =
        jobs.filter_map(|job| files::read_json::<JobSpec>(&job.path().join(files::SPEC)).ok());
    let uses_host = |spec: &JobSpec| {
        spec.driver == DriverKind::Container && spec.process.network.is_none() && !spec.is_task()
    };
    specs.filter(uses_host).map(|spec| (spec.tenant, spec.deployment, spec.app)).collect()
}
