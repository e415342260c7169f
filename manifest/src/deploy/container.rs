//! The settings of a request for probes, for `stopAfter` and for the environment of a container.

use api::v1;
use std::collections::BTreeSet;

/// Their names, for `unset` and for the list of given settings.
pub(super) const SETTINGS: [&str; 15] = [
    "startup-probe",
    "readiness-probe",
    "liveness-probe",
    "idle-probe",
    "max-defer",
    "init",
    "cap-add",
    "group-add",
    "privileged",
    "tmpfs",
    "shm-size",
    "read-only",
    "stop-after",
    "failover-without-data",
    "address",
];

/// Removes a setting. `defaults` is the image, if the application follows it.
pub(super) fn unset(
    application: &mut v1::Application,
    name: &str,
    defaults: Option<&v1::Application>,
) {
    let is_container = application.driver() == v1::DriverKind::Container;
    let (process, image) =
        (application.process.get_or_insert_default(), defaults.cloned().unwrap_or_default());
    match name {
        "startup-probe" => application.startup_probe = image.startup_probe,
        "readiness-probe" => application.readiness_probe = image.readiness_probe,
        "liveness-probe" => application.liveness_probe = image.liveness_probe,
        "idle-probe" => (application.idle_probe, application.max_defer_ms) = (None, None),
        "max-defer" => application.max_defer_ms = None,
        "init" => process.without_init = is_container,
        "cap-add" => process.cap_add.clear(),
        "group-add" => process.groups.clear(),
        "privileged" => process.privileged = false,
        "tmpfs" => (process.tmpfs, process.tmpfs_options) = Default::default(),
        "shm-size" => process.shm_size_bytes = 0,
        "read-only" => process.read_only_root = false,
        "stop-after" => process.stop_after_ms = 0,
        "failover-without-data" => process.failover_without_data = None,
        "address" => process.address.clear(),
        _ => {}
    }
}

/// Sets the settings that are not empty, and adds their names to `given`.
pub(super) fn set(
    application: &mut v1::Application,
    given: &mut BTreeSet<String>,
    settings: &v1::ApplicationSettings,
) {
    let mut give = |name: &str, is_set: bool| {
        given.extend(is_set.then(|| name.to_owned()));
        is_set
    };
    for (name, wanted, probe) in [
        ("startup-probe", &settings.startup_probe, &mut application.startup_probe),
        ("readiness-probe", &settings.readiness_probe, &mut application.readiness_probe),
        ("liveness-probe", &settings.liveness_probe, &mut application.liveness_probe),
        ("idle-probe", &settings.idle_probe, &mut application.idle_probe),
    ] {
        if give(name, wanted.is_some()) {
            *probe = wanted.clone().filter(|probe| probe.check.is_some());
        }
    }
    if give("max-defer", settings.max_defer_ms.is_some()) || application.idle_probe.is_none() {
        application.max_defer_ms = settings.max_defer_ms;
    }
    let process = application.process.get_or_insert_default();
    if give("init", settings.init.is_some()) {
        process.without_init = !settings.init();
    }
    if give("cap-add", !settings.cap_add.is_empty()) {
        process.cap_add.clone_from(&settings.cap_add);
    }
    if give("group-add", !settings.groups.is_empty()) {
        process.groups.clone_from(&settings.groups);
    }
    if give("tmpfs", !settings.tmpfs.is_empty()) {
        process.tmpfs.clone_from(&settings.tmpfs);
        process.tmpfs_options.clone_from(&settings.tmpfs_options);
    }
    if give("shm-size", settings.shm_size_bytes > 0) {
        process.shm_size_bytes = settings.shm_size_bytes;
    }
    if give("stop-after", settings.stop_after_ms.is_some()) {
        process.stop_after_ms = settings.stop_after_ms();
    }
    if give("failover-without-data", settings.failover_without_data.is_some()) {
        process.failover_without_data = settings.failover_without_data;
    }
    if give("address", settings.address.is_some()) {
        settings.address().clone_into(&mut process.address);
    }
    process.privileged |= give("privileged", settings.privileged);
    process.read_only_root |= give("read-only", settings.read_only_root);
}
