//! Tests guards, drivers and limits with real processes.
//!
//! This binary has three roles. Called with `guard ..` it is a guard, its init process or the
//! compiler. Called with `job ..` it is a job (see `jobs`). Otherwise it runs the tests whose names
//! contain the first argument, one after the other.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stdout,
    clippy::zombie_processes,
    reason = "it is a test, its own harness, and a job that leaves its descendants behind"
)]

mod address;
mod cdi;
mod container;
mod disk;
mod exec;
mod fixture;
mod forward;
mod fs_sandbox;
mod jobs;
mod joined;
mod limits;
mod members;
mod mounts;
mod names;
mod network;
mod network_jobs;
mod pause;
mod relay;
mod unprivileged;
mod wasm;
mod watch;

use std::future::Future;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

type Test = (&'static str, fn() -> Pin<Box<dyn Future<Output = ()> + Send>>);

macro_rules! tests {
    ($($module:ident :: $name:ident),* $(,)?) => {
        [$((concat!(stringify!($module), "::", stringify!($name)), || Box::pin($module::$name()))),*]
    };
}

const TESTS: &[Test] = &tests![
    address::address_serves_the_site_and_ends_with_its_job,
    address::site_reaches_a_server_only_after_the_load_of_its_dump,
    address::address_is_held_only_while_it_is_free_and_connected,
    cdi::container_gets_nodes_mounts_variables_groups_and_hooks,
    cdi::container_starts_only_with_an_allowed_and_working_device,
    container::container_driver_passes_conformance,
    container::container_sees_its_image_and_its_own_data_only,
    container::container_has_a_terminal_or_an_open_input,
    container::container_gets_its_secrets,
    container::container_dies_with_its_guard,
    container::container_gets_its_volumes,
    exec::exec_driver_passes_conformance,
    exec::stop_ends_the_whole_process_tree,
    exec::killed_guard_ends_the_whole_process_tree,
    exec::no_start_while_an_earlier_copy_runs,
    exec::start_waits_for_the_previous_init_process,
    exec::process_tree_dies_with_its_guard_without_namespaces,
    exec::lease_end_stops_a_job_without_an_agent,
    exec::job_gets_its_grace_at_the_end_of_its_stop_after,
    exec::lease_reaches_guards_without_the_file,
    disk::lease_is_written_only_for_a_guard_that_starts_or_is_silent,
    disk::exit_is_recorded_without_a_new_file,
    exec::job_with_a_damaged_specification_is_prepared_again,
    exec::job_over_its_memory_limit_reports_oom,
    limits::job_and_its_commands_are_filtered,
    limits::job_survives_a_child_at_its_limits,
    members::only_members_reach_the_unpublished_ports_of_a_container,
    exec::job_without_limits_is_counted,
    exec::exit_shows_that_the_job_was_never_ready,
    exec::logs_are_bounded,
    exec::second_guard_exits_with_an_error,
    exec::stop_kills_a_hanging_guard,
    exec::job_gets_its_environment,
    exec::job_gets_its_secrets_and_no_file_has_them,
    exec::remove_data_deletes_only_the_folder_of_a_stateless_job,
    exec::stateless_program_leaves_the_volumes_of_a_container_before_it,
    exec::data_goes_to_the_next_deployment_of_its_name,
    exec::first_failed_module_ends_the_job,
    exec::guards_are_small,
    forward::private_ports_are_reached_as_root,
    forward::private_ports_are_reached_without_root,
    forward::only_the_jobs_own_sockets_are_reached,
    unprivileged::job_and_its_commands_get_only_their_own_files,
    unprivileged::job_of_an_earlier_agent_stays_root_until_its_next_version,
    unprivileged::migration_gets_the_files_of_root,
    unprivileged::root_needs_the_permission_of_the_host,
    fs_sandbox::job_cannot_access_the_agents_folder,
    fs_sandbox::landlock_alone_protects_the_folder_without_mounts,
    joined::command_runs_in_a_container_as_its_program_does,
    joined::command_runs_in_a_job_as_its_program_does,
    mounts::shipped_files_are_read_only_and_readable_and_take_nested_mounts,
    mounts::update_of_shipped_files_reaches_a_running_container_and_keeps_its_work,
    mounts::secrets_fill_shipped_files_and_probes_and_get_their_permissions,
    mounts::shared_tmpfs_keeps_its_files_while_a_container_has_it,
    mounts::part_of_a_volume_is_created_and_never_found_through_a_link,
    mounts::root_of_the_host_is_read_only_with_its_submounts,
    mounts::missing_host_folder_is_created_only_below_an_offered_one,
    mounts::devices_work_and_the_hosts_dev_stays_as_it_is,
    mounts::tmpfs_has_its_options_and_limits_are_visible,
    mounts::ulimits_and_dropped_capabilities_hold_for_program_commands_and_probes,
    names::name_keeps_its_address_and_follows_its_application,
    names::short_name_leads_to_one_application_and_past_a_silent_copy,
    names::jobs_in_the_network_of_the_host_find_names_in_hosts,
    network::members_reach_each_other_by_name,
    network::networks_separate_by_name_and_address,
    network::published_ports_lead_inside,
    network::containers_reach_the_outside_but_not_the_hosts_loopback,
    network::network_outlives_the_agent_and_ends_with_its_containers,
    network::network_works_without_root,
    network::settings_of_a_container_leave_the_host_alone,
    pause::program_stands_still_with_its_children_and_commands,
    pause::container_stands_still_with_its_children_and_commands,
    pause::freezer_and_signals_both_work,
    pause::module_is_paused_between_two_writes,
    pause::pause_ends_by_itself_and_fails_no_probe,
    pause::stop_lease_and_kill_outrank_a_pause,
    pause::backup_is_of_one_instant_or_none,
    pause::backup_of_a_host_folder_pauses_the_writers_of_other_deployments,
    pause::dump_stands_only_for_the_volumes_of_its_application,
    pause::dump_counts_only_if_its_command_succeeds,
    relay::unpublished_port_accepts_only_the_hosts_of_the_cluster,
    relay::shared_loopback_joins_containers_and_host_but_not_the_site,
    relay::earlier_network_guard_is_replaced_for_an_unpublished_port,
    relay::outward_connection_fails_as_the_real_one,
    relay::server_sees_its_client,
    relay::datagrams_keep_their_port_and_outlive_an_address,
    relay::dead_peer_is_noticed_and_a_busy_one_is_not,
    relay::relay_without_raw_sockets_works_as_before_and_says_so,
    wasm::wasm_driver_passes_conformance,
    wasm::module_gets_its_environment,
    wasm::computing_and_sleeping_modules_end_at_once,
    wasm::no_start_while_a_thread_of_an_earlier_copy_lives,
    wasm::module_over_its_memory_limit_reports_oom,
    wasm::trapped_module_reports_a_crash,
    wasm::undamaged_compiled_code_is_reused,
    wasm::wasm_guards_are_small,
    watch::changes_of_readiness_are_announced,
    watch::probes_end_a_hanging_guard,
    watch::readiness_changes_without_the_state_file,
];

/// Timeout of each test.
const PATIENCE: Duration = Duration::from_secs(120);

fn main() -> ExitCode {
    if let Some(code) = agent::dispatch(std::env::args_os().skip(1)) {
        return code;
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "job") {
        return jobs::main(&arguments[1..]);
    }
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    // The protocol of libtest, for runners that start each test as a process.
    if has("--list") {
        for (name, _) in TESTS.iter().filter(|_| !has("--ignored")) {
            println!("{name}: test");
        }
        return ExitCode::SUCCESS;
    }
    let filters: Vec<_> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    let is_exact = has("--exact");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut failed = Vec::new();
    for (name, test) in TESTS {
        let matches = |filter: &str| if is_exact { *name == filter } else { name.contains(filter) };
        if !filters.is_empty() && !filters.iter().any(|filter| matches(filter)) {
            continue;
        }
        let begun = tokio::time::Instant::now();
        // A thread with the test's name, as libtest has: a skipped test is listed by it.
        let run = || runtime.block_on(async { tokio::time::timeout(PATIENCE, test()).await });
        let passed = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name((*name).to_owned()).stack_size(8 << 20);
            matches!(thread.spawn_scoped(scope, run).expect("a thread").join(), Ok(Ok(())))
        });
        println!(
            "test {name} ... {} ({:?})",
            if passed { "ok" } else { "FAILED" },
            begun.elapsed()
        );
        if !passed {
            failed.push(name);
        }
    }
    println!("{} failed: {failed:?}", failed.len());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
