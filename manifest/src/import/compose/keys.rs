//! The keys of a service that muster cannot honour, and those without effect.

use super::translate::Application;

/// Keys that describe, or tune what the host decides here, or only matter to Docker's own commands.
const WITHOUT_EFFECT: &str = "annotations attach cpu_count cpu_percent cpu_shares deploy.endpoint_mode deploy.labels \
    deploy.placement deploy.rollback_config deploy.update_config deploy.restart_policy.delay \
    deploy.restart_policy.max_attempts deploy.restart_policy.window develop device_cgroup_rules domainname expose \
    isolation labels logging mem_swappiness memswap_limit oom_kill_disable oom_score_adj \
    platform pull_refresh_after security_opt";

const REMOVE: &str = "remove the key";

/// Keys, the values of theirs that change nothing, the reason why others are errors, and a remedy.
const REJECTED: [(&str, &str, &str, &str); 14] = [
    ("pid uts cgroup", "private", "a container has its own namespaces", REMOVE),
    (
        "ipc",
        "private shareable none",
        "a container has its own IPC namespace",
        "remove the key, and use `shm_size` for more shared memory",
    ),
    ("userns_mode", "host", "the agent decides about user namespaces", REMOVE),
    (
        "deploy.resources.limits.devices",
        "",
        "devices are not limits",
        "move the key to `reservations`",
    ),
    (
        "deploy.resources.reservations.generic_resources",
        "",
        "muster counts no such resources",
        "remove the key, and choose the host by its labels",
    ),
    (
        "deploy.mode",
        "replicated global",
        "muster has no such mode",
        "remove the key; with `restart: \"no\"` a service runs once",
    ),
    (
        "cgroup_parent cpuset cpu_rt_period cpu_rt_runtime blkio_config storage_opt",
        "",
        "muster limits only memory and CPU time",
        "remove the key, or use `cpus` and `mem_limit`",
    ),
    ("mac_address", "", "muster chooses the hardware addresses in a private network", REMOVE),
    (
        "external_links",
        "",
        "other projects are reached by name",
        "use SERVICE.PROJECT.internal, or give both projects a network with the same `name`",
    ),
    (
        "pre_start post_start pre_stop",
        "",
        "muster runs no hooks",
        "use the entrypoint, or a service that others await as completed",
    ),
    ("use_api_socket", "", "the hosts have no Docker", "remove the service"),
    ("provider", "", "muster runs no plugins of Docker", "use a service with an image"),
    ("models", "", "muster has no model runner", "run the model's server as a service"),
    ("credential_spec", "", "muster runs no containers of Windows", REMOVE),
];

pub(super) fn check(application: &Application<'_>) {
    let Application { context, service, report, .. } = application;
    context.ignore(service, WITHOUT_EFFECT);
    for (keys, harmless, reason, remedy) in REJECTED {
        for key in keys.split(' ').filter(|key| service.dig(key).is_on()) {
            let value = service.dig(key);
            if value.is_text() && harmless.split(' ').any(|text| text == value.text()) {
                context.ignore(service, key);
            } else {
                report.fail(value, format!("`{key}` is not supported: {reason}"), remedy);
            }
        }
    }
}
