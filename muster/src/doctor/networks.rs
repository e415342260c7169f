//! Finds private networks that an earlier release has started.

use super::report::Section;
use agent::guard::network::outdated;
use std::path::Path;

pub(super) fn check(section: &mut Section, data: &Path) {
    for name in outdated(data) {
        let [tenant, deployment, group] = name.split('+').collect::<Vec<_>>()[..] else { continue };
        section.warning(
            "networks",
            &format!(
                "the group {group} of {tenant}/{deployment} has the relay of an earlier release, which hides \
                 the addresses of clients and the errors of connections"
            ),
            &format!(
                "reboot the host, or run `muster stop {deployment} --wait` and `muster start {deployment}`, both with \
                 `--tenant {tenant} --cluster CLUSTER`"
            ),
        );
    }
}
