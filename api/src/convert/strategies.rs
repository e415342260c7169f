//! Arbitrary values of the model within the limits of messages.

use model::{
    AgentCapabilities, Application, Assignment, Class, ClusterOverride, ClusterSpec, Command,
    Component, DeploymentSpec, Digest, Draft, DriverKind, Facts, FileOptions, HostProfile,
    JobError, JobKey, Key, Name, NodeId, OnDisconnect, OnFailure, Order, Override, Phase,
    PortNumbers, Probe, ProbeCheck, ProbePort, Probes, Process, Rejection, ReplicaMode, Report,
    Resources, Revision, Role, ScheduledState, Scope, ServiceSpec, Slot,
    Strategy as UpdateStrategy, Targets, Uid, Value, Volume, Wave, WaveClusters, Workload,
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
    sample::select,
};
use std::iter::repeat;
use std::{collections::BTreeMap, sync::Arc};

fn name() -> impl Strategy<Value = Name> + Clone {
    "[a-z0-9]([a-z0-9-]{0,8}[a-z0-9])?".prop_map(|text| Name::new(&text).unwrap())
}

fn text() -> impl Strategy<Value = String> {
    "\\PC{0,12}"
}

fn version() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9][a-zA-Z0-9.+-]{0,10}"
}

fn revision() -> impl Strategy<Value = Revision> {
    any::<u64>().prop_map(Revision)
}

fn uid() -> impl Strategy<Value = Uid> {
    (revision(), any::<u32>()).prop_map(|(revision, ordinal)| Uid { revision, ordinal })
}

fn digest() -> impl Strategy<Value = Digest> {
    any::<[u8; 32]>().prop_map(Digest)
}

fn pairs() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map("[a-z/.]{1,6}", text(), 0..3)
}

fn driver() -> impl Strategy<Value = DriverKind> {
    select(vec![DriverKind::Exec, DriverKind::Wasm, DriverKind::Container, DriverKind::Helm])
}

fn resources() -> impl Strategy<Value = Resources> {
    (any::<u64>(), any::<u64>())
        .prop_map(|(cpu_millis, memory_bytes)| Resources { cpu_millis, memory_bytes })
}

fn facts() -> impl Strategy<Value = Facts> {
    let component =
        (text(), text(), text()).prop_map(|(kind, name, detail)| Component { kind, name, detail });
    (vec(text(), 8), any::<u32>(), any::<u64>(), vec(component, 0..3)).prop_map(
        |(texts, cpu_count, memory_bytes, components)| {
            let [arch, os, kernel, cpu_model, hostname, boot_id, agent_version, _]: [String; 8] =
                texts.try_into().unwrap();
            Facts {
                arch,
                os,
                kernel,
                cpu_model,
                cpu_count,
                memory_bytes,
                hostname,
                boot_id,
                agent_version,
                components,
            }
        },
    )
}

fn offer() -> impl Strategy<Value = AgentCapabilities> {
    (any::<u32>(), vec(text(), 0..3), any::<u16>(), any::<u16>(), vec(text(), 0..3)).prop_map(
        |(feature_level, addresses, one, two, paths)| AgentCapabilities {
            feature_level,
            addresses,
            port_from: one.min(two),
            port_to: one.max(two),
            privileges: model::Added(model::Privileges {
                capabilities: paths.iter().map(|path| model::capability_name(path)).collect(),
                groups: paths.iter().cloned().collect(),
                privileged: one > two,
                cdi_devices: model::Added(paths.iter().cloned().collect()),
            }),
            paths: paths.into(),
        },
    )
}

fn probe() -> impl Strategy<Value = Probe> {
    let port = prop_oneof![
        (1..u16::MAX).prop_map(ProbePort::Number),
        Just(ProbePort::Named(Name::new("http").unwrap())),
    ];
    let check = prop_oneof![
        port.clone().prop_map(|port| ProbeCheck::HttpGet { path: "/health".into(), port }),
        port.prop_map(|port| ProbeCheck::TcpSocket { port }),
        vec(text(), 1..3).prop_map(|command| ProbeCheck::Exec { command }),
    ];
    (check, any::<u32>(), 1..u32::MAX).prop_map(|(check, delay, number)| Probe {
        initial_delay_seconds: delay,
        period_seconds: number,
        ..Probe::new(check)
    })
}

fn migration(name: &Name, command: &[String]) -> model::Migration {
    model::Migration {
        name: name.clone(),
        image: None,
        command: command.to_vec(),
        args: Vec::new(),
        env: Default::default(),
        rules: model::TaskRules { timeout_ms: 5, retries: 2, idempotent: true },
    }
}

fn mounted_volume() -> BoxedStrategy<Volume> {
    ("[a-z/]{1,3}", "[a-z/]{0,3}", any::<bool>(), proptest::option::of(name()))
        .prop_map(|(path, host_path, read_only, name)| Volume {
            path,
            host_path,
            read_only,
            name: name.into(),
            no_copy: (!read_only).into(),
            external: read_only.into(),
            ..Default::default()
        })
        .boxed()
}

/// Sets only some fields, so that a new field needs no change here.
fn process() -> BoxedStrategy<Process> {
    let words = || vec("[a-z]{0,3}", 0..3);
    let texts =
        ("[a-z]{0,3}", "[a-z/]{0,3}", "[A-Z]{0,3}", btree_map("[a-z/]{1,3}", "[a-z]{0,3}", 0..3));
    let more =
        (vec(mounted_volume(), 0..3), words(), vec(name(), 0..3), any::<bool>(), "[a-z]{0,3}");
    (words(), words(), texts, more)
        .prop_map(|(command, args, texts, more)| {
            let (user, working_dir, stop_signal, files) = texts;
            let (volumes, devices, after, correct_drift, namespace) = more;
            let container = model::ContainerOptions {
                without_init: !correct_drift,
                cap_add: devices.iter().map(|device| model::capability_name(device)).collect(),
                groups: args.iter().cloned().collect(),
                privileged: user.is_empty(),
                tmpfs: command.iter().map(|word| (word.clone(), word.len() as u64)).collect(),
                shm_size_bytes: namespace.len() as u64,
                tty: correct_drift.into(),
                stdin_open: user.is_empty().into(),
                ..Default::default()
            };
            let options = FileOptions { executable: correct_drift, template: !correct_drift };
            let secret = |name: &Name| {
                (user.clone(), model::SecretKey { name: name.clone(), key: stop_signal.clone() })
            };
            let chart = model::ChartSpec {
                values: args
                    .iter()
                    .map(|text| serde_json::json!({ "text": text }).to_string())
                    .collect(),
                set: files.keys().map(|path| (path.clone(), "1".to_owned())).collect(),
                secrets: after.iter().map(secret).collect(),
                release: working_dir.clone(),
                namespace_labels: files.clone(),
                timeout_ms: command.len() as u64,
                skip_crds: correct_drift.into(),
                images: Vec::from_iter(correct_drift.then(|| "web:1".to_owned())).into(),
                ..Default::default()
            };
            Process {
                after_tasks: after.iter().skip(1).cloned().collect::<Vec<_>>().into(),
                migrations: Vec::from_iter(after.iter().map(|name| migration(name, &command)))
                    .into(),
                chart: chart.into(),
                container: container.into(),
                file_options: model::Added(files.keys().cloned().zip(repeat(options)).collect()),
                command,
                args,
                user,
                working_dir,
                stop_signal,
                files,
                volumes: volumes.into(),
                devices: devices.into(),
                after: after.into(),
                namespace: namespace.into(),
                correct_drift: correct_drift.into(),
                failover_without_data: correct_drift.then_some(false).into(),
                address: if correct_drift { "192.168.1.50" } else { "" }.to_owned().into(),
                ..Default::default()
            }
        })
        .boxed()
}

fn serving() -> impl Strategy<Value = ServiceSpec> {
    let ports = btree_map(name(), option::of(1..u16::MAX), 0..3);
    let copies =
        select(vec![ReplicaMode::Partitions, ReplicaMode::Stateless, ReplicaMode::EveryHost]);
    let probes = (option::of(probe()), option::of(probe()), option::of(probe()));
    (ports, probes, copies).prop_map(|(ports, (startup, readiness, liveness), copies)| {
        let idle = liveness.clone().filter(|_| startup.is_none()).map(Box::new);
        let max_defer_ms = idle.as_ref().map(|probe| probe.period_seconds.into()).into();
        let probes = Probes { startup, readiness, liveness, idle: idle.into(), max_defer_ms };
        ServiceSpec { ports, probes, copies }
    })
}

fn numbers() -> impl Strategy<Value = PortNumbers> {
    let numbers = btree_map(name(), any::<u16>(), 0..3);
    numbers.prop_map(|numbers| (!numbers.is_empty()).then(|| Arc::new(numbers)))
}

pub(super) fn profile() -> impl Strategy<Value = HostProfile> {
    (facts(), resources(), btree_set(driver(), 0..3), any::<bool>(), offer()).prop_map(
        |(facts, capacity, drivers, fenced, agent)| HostProfile {
            facts,
            capacity,
            drivers,
            fenced,
            agent: agent.into(),
        },
    )
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        text().prop_map(Value::Literal),
        (name(), text(), any::<bool>()).prop_map(|(name, key, file)| {
            let path = model::Added(if file { key.clone() } else { String::new() });
            Value::SecretRef { name, key, file: file.into(), path }
        }),
    ]
}

fn env() -> impl Strategy<Value = BTreeMap<String, Value>> {
    btree_map("[A-Z_]{1,6}", value(), 0..3)
}

fn policy() -> impl Strategy<Value = OnDisconnect> {
    select(vec![OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace])
}

fn job_key() -> impl Strategy<Value = JobKey> {
    let slot = prop_oneof![
        any::<u32>().prop_map(Slot::Partition),
        name().prop_map(Slot::Host),
        any::<u64>().prop_map(Slot::Run),
    ];
    (name(), name(), name(), name(), slot).prop_map(
        |(tenant, deployment, cluster, application, slot)| JobKey {
            tenant,
            deployment,
            cluster,
            application,
            slot,
        },
    )
}

fn workload() -> BoxedStrategy<Arc<Workload>> {
    let first = (revision(), version(), driver(), any::<u32>(), digest());
    let rest =
        (resources(), policy(), any::<u64>(), env(), vec(name(), 0..3), serving(), process());
    (first, rest)
        .prop_map(|(first, rest)| {
            let (spec_revision, version, driver, num_partitions, image) = first;
            let (limits, on_disconnect, stop_grace_ms, env, zones, serving, process) = rest;
            Arc::new(Workload {
                spec_revision,
                version,
                driver,
                num_partitions,
                image,
                limits,
                on_disconnect,
                stop_grace_ms,
                env,
                zones,
                serving: serving.into(),
                process: process.into(),
            })
        })
        .boxed()
}

fn phase() -> impl Strategy<Value = Phase> {
    select(vec![
        Phase::Accepted,
        Phase::Downloading,
        Phase::Starting,
        Phase::Running,
        Phase::Stopping,
        Phase::Stopped,
        Phase::Failing,
        Phase::Failed,
    ])
}

fn job_error() -> impl Strategy<Value = JobError> {
    (text(), text(), any::<bool>(), any::<u32>()).prop_map(|(reason, text, retryable, attempt)| {
        JobError { reason, text, retryable, attempt }
    })
}

fn scheduled() -> impl Strategy<Value = ScheduledState> {
    (any::<bool>(), workload(), revision(), numbers()).prop_map(
        |(active, workload, revision, ports)| ScheduledState {
            active,
            workload,
            revision,
            ending: if active { Default::default() } else { model::ChartCleanup::Suspend.into() },
            ports: ports.into(),
        },
    )
}

pub(super) fn report() -> impl Strategy<Value = Report> {
    let rest = (digest(), any::<u32>(), any::<bool>(), option::of(job_error()));
    (job_key(), any::<u64>(), revision(), phase(), revision(), rest).prop_map(
        |(key, assignment, order, phase, spec_revision, rest)| {
            let (image, restarts, data_left_behind, error) = rest;
            Report {
                key,
                assignment: Assignment(assignment),
                order,
                phase,
                spec_revision,
                image,
                restarts,
                data_left_behind,
                still_ready: (restarts % 2 == 1).into(),
                ready_on_other_ports: (restarts % 4 == 2).into(),
                download: (restarts % 4 == 1)
                    .then(|| {
                        Box::new(model::Download {
                            received_bytes: 1,
                            total_bytes: assignment,
                            bytes_per_second: 3,
                        })
                    })
                    .into(),
                completed: (restarts % 3 == 1).into(),
                error,
            }
        },
    )
}

pub(super) fn order() -> impl Strategy<Value = Order> {
    (job_key(), any::<u64>(), scheduled(), any::<bool>(), option::of(uid())).prop_map(
        |(key, assignment, scheduled, data_elsewhere, deployment)| Order {
            rules: model::UpdateRules {
                deadline_ms: assignment / 2,
                secrets_mark: assignment / 5,
                min_start_ms: (assignment / 11).into(),
                rolls_back: data_elsewhere.then_some(model::Revision(0)..model::Revision(9)).into(),
                pauses: data_elsewhere,
                is_urgent: (assignment % 2 == 1).into(),
                stops_when_idle: (assignment % 3 == 1).into(),
                probation_ms: (assignment / 7).into(),
                is_rollback: (assignment % 5 == 1).into(),
                migrations_mark: (assignment / 13).into(),
                standby: !scheduled.active,
                times: model::GuardTimes { start_period_ms: assignment / 3, stop_lead_ms: 7 },
                database_variables: [("HOST".to_owned(), "shop/0".to_owned())].into(),
                group: deployment.map(|uid| {
                    std::sync::Arc::new(model::GroupVersion {
                        spec_revision: uid.revision,
                        members: vec![key.application.clone()],
                        late_members: vec![key.cluster.clone()],
                        late_images: vec![scheduled.workload.image],
                        by_partition: !data_elsewhere,
                    })
                }),
            },
            key,
            assignment: Assignment(assignment),
            scheduled,
            data_elsewhere,
            deployment,
        },
    )
}

pub(super) fn rehearsal() -> impl Strategy<Value = (model::RehearsalOrder, model::RehearsalResult)>
{
    use model::{RehearsalKind as Kind, RehearsalOutcome as Verdict};
    let kind = select(vec![Kind::Restore, Kind::Update, Kind::Plan]);
    let outcome = select(vec![Verdict::Passed, Verdict::Failed, Verdict::Inconclusive]);
    (job_key(), scheduled(), any::<u64>(), kind, outcome).prop_map(
        |(key, scheduled, id, kind, outcome)| {
            let (name, workload) = (key.application.clone(), scheduled.workload);
            let migration = model::RehearsedMigration {
                name: name.clone(),
                workload: workload.clone(),
                timeout_ms: id / 2,
            };
            let subject = model::RehearsedVersion {
                version: "2".to_owned(),
                jobs: vec![model::RehearsedJob {
                    key: key.clone(),
                    workload,
                    migrations: vec![migration],
                }],
                left_out: [(name.clone(), "reason".to_owned())].into(),
            };
            let [message, version, backup, output] = ["a", "b", "c", "d"].map(str::to_owned);
            let (checked, left_out) = (vec!["e".to_owned()], subject.left_out.clone());
            let result = model::RehearsalResult {
                kind,
                id,
                outcome,
                message,
                version,
                backup,
                restore_ms: id / 3,
                checked,
                left_out,
                output,
            };
            let weekly = crate::v1::Schedule { cron: "@weekly".to_owned(), ..Default::default() };
            let weekly = crate::convert::task::schedule_from_proto(weekly).unwrap();
            let order = model::RehearsalOrder {
                deployment: key.deployment,
                cluster: key.cluster,
                kind,
                id,
                due: (kind == Kind::Restore).then_some((weekly, model::Timestamp(id / 5))),
                subject,
                earlier: Default::default(),
                check: Some(model::RehearsalCheck {
                    application: name,
                    command: vec!["true".to_owned()],
                }),
                deadline_ms: id / 7,
            };
            (order, result)
        },
    )
}

fn scope() -> impl Strategy<Value = Scope> {
    prop_oneof![Just(Scope::Cluster), name().prop_map(Scope::Tenant)]
}

/// The key of a resource.
pub(super) fn key() -> impl Strategy<Value = Key> {
    let names = (name(), name(), name());
    let keys = (names, digest(), version(), job_key(), scope(), any::<u64>());
    keys.prop_flat_map(|((tenant, name, cluster), digest, version, job, scope, id)| {
        select(vec![
            Key::Tenant(tenant.clone()),
            Key::Host(tenant.clone(), name.clone()),
            Key::Cluster(tenant.clone(), name.clone()),
            Key::Image(tenant.clone(), digest),
            Key::Package(tenant.clone(), name.clone(), version),
            Key::Deployment(tenant.clone(), name.clone()),
            Key::DeploymentCluster(tenant, name.clone(), cluster),
            Key::Job(job),
            Key::Binding(name.clone(), scope),
            Key::Provider(name.clone()),
            Key::Token(name),
            Key::Node(NodeId(id)),
        ])
    })
}

fn update() -> impl Strategy<Value = UpdateStrategy> {
    let clusters = prop_oneof![
        any::<u32>().prop_map(WaveClusters::Count),
        any::<u32>().prop_map(WaveClusters::Percent),
        pairs().prop_map(WaveClusters::Selector),
    ];
    let wave = (clusters, any::<u64>()).prop_map(|(clusters, soak_ms)| Wave {
        clusters,
        soak_ms,
        approval: (soak_ms % 3 == 0).into(),
    });
    let on_failure = select(vec![OnFailure::Rollback, OnFailure::Pause]);
    (any::<u32>(), vec(wave, 0..3), on_failure).prop_map(|(max_unavailable, waves, on_failure)| {
        UpdateStrategy {
            max_unavailable,
            waves: waves.into(),
            on_failure: on_failure.into(),
            respect_maintenance: (max_unavailable % 2 == 0).into(),
            ignore_windows: (max_unavailable % 13 == 0).into(),
            rehearse: (max_unavailable % 17 == 0).into(),
            max_surge: (max_unavailable % 3).into(),
            restore_data: (max_unavailable % 7 == 0).into(),
            before_update: [model::BeforeUpdate::Optional, model::BeforeUpdate::Never]
                [usize::from(max_unavailable % 11 == 0)]
            .into(),
            progress_deadline_ms: (max_unavailable % 5 > 1)
                .then_some(u64::from(max_unavailable))
                .into(),
        }
    })
}

fn cluster_spec() -> impl Strategy<Value = ClusterSpec> {
    (option::of(name()), btree_set(name(), 0..4), any::<bool>()).prop_map(
        |(environment, members, peers)| ClusterSpec { environment, members, peers: peers.into() },
    )
}

fn application() -> BoxedStrategy<Application> {
    let first = (name(), version(), driver(), any::<u32>(), btree_map(name(), digest(), 0..3));
    let rest =
        (resources(), policy(), any::<u64>(), env(), vec(name(), 0..3), serving(), process());
    (first, rest)
        .prop_map(|(first, rest)| {
            let (name, version, driver, num_partitions, artifacts) = first;
            let (limits, on_disconnect, stop_grace_ms, env, zones, serving, process) = rest;
            Application {
                name,
                version,
                driver,
                num_partitions,
                artifacts,
                limits,
                on_disconnect,
                stop_grace_ms,
                env,
                zones,
                serving: serving.into(),
                process: process.into(),
            }
        })
        .boxed()
}

fn targets() -> impl Strategy<Value = Targets> {
    prop_oneof![
        btree_set(name(), 0..4).prop_map(Targets::Clusters),
        pairs().prop_map(Targets::Selector),
        Just(Targets::Required),
        (name(), btree_set("[a-z]{0,3}", 2..4), any::<bool>()).prop_map(
            |(key, values, is_negated)| {
                let term =
                    model::LabelTerm { key: key.to_string(), values: Some(values), is_negated };
                Targets::Expression(model::LabelExpression([term].into()))
            }
        ),
    ]
}

fn overrides() -> impl Strategy<Value = BTreeMap<Name, Override>> {
    let process = (pairs(), vec(text(), 0..2), text(), any::<u8>()).prop_map(
        |(files, args, namespace, number)| {
            let (values, set) = (
                vec![format!(r#"{{"a":{number}}}"#)],
                [("b".to_owned(), "null".to_owned())].into(),
            );
            Box::new(model::ProcessOverride {
                files,
                devices: vec![namespace.clone() + "/"],
                args,
                namespace,
                values,
                set,
                reservations: model::Reservations {
                    cpu_millis: number.checked_sub(128).map(u64::from),
                    memory_bytes: number.is_multiple_of(2).then_some(0),
                }
                .into(),
            })
        },
    );
    let change =
        (env(), option::of(any::<u32>()), option::of(resources()), process, option::of(targets()));
    let change = change.prop_map(|(env, num_partitions, limits, process, targets)| Override {
        env,
        num_partitions,
        limits,
        process: process.into(),
        targets: targets.into(),
    });
    btree_map(name(), change.boxed(), 0..3)
}

fn catalog() -> BoxedStrategy<model::CatalogEntry> {
    use model::{Parameter, ParameterType::*, Profile, Requirement};
    let kind = prop_oneof![Just(String), Just(Number), Just(Boolean)];
    let parameter = (
        [text().boxed(), text().boxed(), text().boxed()],
        option::of(name()),
        kind,
        option::of(text()),
        any::<[bool; 3]>(),
    );
    let parameter = parameter.prop_map(
        |(
            [name, description, validator],
            application,
            kind,
            default,
            [preset, mandatory, secret],
        )| {
            let suggested_values = vec![name.clone() + "?"];
            Parameter {
                name,
                application,
                description,
                kind,
                default,
                preset,
                suggested_values,
                validator,
                mandatory,
                secret,
            }
        },
    );
    let requirement = (name(), version(), option::of(name()), option::of(name())).prop_map(
        |(package, version, profile, application)| Requirement {
            package,
            version,
            profile,
            application,
        },
    );
    let profile =
        (name(), text(), text(), overrides(), vec(parameter.boxed(), 0..2), vec(requirement, 0..2))
            .prop_map(|(name, display_name, description, overrides, parameters, requires)| {
                Profile { name, display_name, description, overrides, parameters, requires }
            });
    (
        text(),
        text(),
        option::of(digest()),
        any::<[bool; 2]>(),
        vec(profile.boxed(), 0..2),
        option::of(name()),
    )
        .prop_map(
            |(display_name, description, icon, [single, hidden], profiles, default_profile)| {
                model::CatalogEntry {
                    display_name,
                    description,
                    icon,
                    single,
                    hidden,
                    profiles,
                    default_profile,
                }
            },
        )
        .boxed()
}

fn deployment_spec() -> impl Strategy<Value = DeploymentSpec> {
    let on_cluster = (targets(), overrides(), option::of(name()), env()).prop_map(
        |(clusters, overrides, profile, parameters)| ClusterOverride {
            clusters,
            overrides,
            profile: profile.into(),
            parameters: parameters.into(),
        },
    );
    let more = (vec(on_cluster.boxed(), 0..2), any::<bool>(), any::<u32>(), env());
    (name(), version(), option::of(name()), overrides(), targets(), update(), more).prop_map(
        |(package, version, profile, overrides, targets, strategy, more)| DeploymentSpec {
            package,
            version,
            profile,
            overrides,
            targets,
            strategy,
            on_clusters: more.0.into(),
            stopped: more.1.into(),
            restarts: more.2.into(),
            restarts_of: Default::default(),
            stopped_on: Default::default(),
            follows_certified: Default::default(),
            parameters: more.3.into(),
        },
    )
}

fn role() -> impl Strategy<Value = Role> {
    select(Role::ALL.to_vec())
}

fn draft() -> impl Strategy<Value = Draft> {
    (name(), pairs(), pairs(), option::of(revision())).prop_map(
        |(name, labels, annotations, if_revision)| Draft { name, labels, annotations, if_revision },
    )
}

/// Any command that a document produces.
pub(super) fn apply() -> impl Strategy<Value = Command> {
    prop_oneof![
        (draft(), text())
            .prop_map(|(draft, display_name)| Command::ApplyTenant { draft, display_name }),
        (name(), draft(), option::of(name()), option::of(name())).prop_map(
            |(tenant, draft, site, zone)| Command::ApplyHost { tenant, draft, site, zone }
        ),
        (name(), draft(), cluster_spec()).prop_map(|(tenant, draft, spec)| Command::ApplyCluster {
            tenant,
            draft,
            spec
        }),
        (name(), draft(), version(), vec(application(), 0..3), catalog()).prop_map(
            |(tenant, draft, version, applications, catalog)| Command::ApplyPackage {
                catalog: Box::new(catalog).into(),
                tenant,
                draft,
                version,
                applications,
            }
        ),
        (name(), draft(), deployment_spec()).prop_map(|(tenant, draft, spec)| {
            Command::ApplyDeployment { tenant, draft, spec: Box::new(spec) }
        }),
        (name(), scope(), role(), vec(role(), 0..3)).prop_map(|(operator, scope, role, more)| {
            Command::BindRole {
                operator,
                scope,
                role,
                more_roles: more.into(),
                limit: Default::default(),
            }
        }),
    ]
}

pub(super) fn rejection() -> impl Strategy<Value = Rejection> {
    let classes = vec![
        Class::InvalidArgument,
        Class::NotFound,
        Class::AlreadyExists,
        Class::Aborted,
        Class::FailedPrecondition,
        Class::PermissionDenied,
        Class::Unauthenticated,
        Class::ResourceExhausted,
    ];
    (select(classes), text(), text(), text(), text(), pairs()).prop_map(
        |(class, code, message, field, remedy, details)| Rejection {
            class,
            code,
            message,
            field,
            remedy,
            details,
        },
    )
}

pub(super) fn a_rejection() -> Rejection {
    crate::reason::bad_field("spec", "the spec is wrong", "correct it")
}

pub(super) fn a_report() -> Report {
    Report {
        key: JobKey {
            tenant: Name::new("acme").unwrap(),
            deployment: Name::new("shop").unwrap(),
            cluster: Name::new("north").unwrap(),
            application: Name::new("web").unwrap(),
            slot: Slot::Partition(0),
        },
        assignment: Assignment(7),
        order: Revision(8),
        phase: Phase::Running,
        spec_revision: Revision(5),
        image: Digest([0; 32]),
        restarts: 0,
        data_left_behind: false,
        still_ready: false.into(),
        ready_on_other_ports: false.into(),
        download: None.into(),
        completed: false.into(),
        error: None,
    }
}
