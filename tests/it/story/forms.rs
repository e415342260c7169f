//! Forms of the web console that lose nothing. `tests/browser/forms.py` drives Chromium against one control node.

use super::{Steps, browser};
use crate::BINARY;
use tests::{Cluster, ClusterSettings};

#[test]
fn input_is_stored_unchanged_or_rejected_and_never_lost() {
    if !browser::require(&[]) {
        return;
    }
    let mut steps = Steps::begin("forms");
    let cluster = Cluster::start(BINARY, ClusterSettings::steady(1));
    steps.done("a control node runs");

    browser::run(browser::script(&cluster, "forms.py"), &mut steps);
}
