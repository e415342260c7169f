//! Arbitrary values of the model within the limits of messages.

use crate::convert::field::TIME_MAX;
use model::{
    AgentOffer, Application, Assignment, Class, Cluster, ClusterOverride, ClusterSpec, Command,
    Component, Condition, Contact, ControlNode, Copies, Counts, Current, Deletion, Deployment,
    DeploymentCluster, DeploymentRevision, DeploymentSpec, DeploymentState, Digest, Draft,
    DriverKind, EarlierSpec, ExecRecord, Facts, Host, HostProfile, HostState, Image, Indicator,
    Job, JobError, JobKey, Key, Meta, Name, NodeId, OnDisconnect, OnFailure, Order, Override,
    OwnerRef, Package, Phase, Placement, PortNumbers, Probe, ProbeCheck, ProbePort, Probes,
    Process, Rejection, Report, ReportNumber, Resources, Revision, Role, RoleBinding, RolloutPhase,
    Row, Scheduled, Scope, Serving, Slot, Status, Strategy as Rollout, Targets, Tenant, Timestamp,
    Token, TokenKind, Trouble, Uid, Value, Volume, Wave, WaveClusters, Workload,
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
    sample::select,
};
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

fn time() -> impl Strategy<Value = Timestamp> {
    (0..=TIME_MAX).prop_map(Timestamp)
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

fn meta(name: impl Strategy<Value = Name>) -> impl Strategy<Value = Meta> {
    let deletion =
        (time(), any::<bool>(), vec(text(), 0..3)).prop_map(|(at, force, waiting_on)| {
            Box::new(Deletion {
                requested_at: at,
                force,
                waiting_on,
                keep_releases: (!force).into(),
            })
        });
    let owner = (text(), uid()).prop_map(|(resource, uid)| OwnerRef { resource, uid });
    let numbers = (any::<u64>(), revision(), revision(), time(), time());
    (name, uid(), pairs(), pairs(), numbers, option::of(deletion), vec(owner, 0..3)).prop_map(
        |(name, uid, labels, annotations, numbers, deletion, owners)| {
            let (generation, spec_revision, revision, created_at, updated_at) = numbers;
            Meta {
                name,
                uid,
                labels,
                annotations,
                generation,
                spec_revision,
                revision,
                user_revision: Default::default(),
                created_at,
                updated_at,
                deletion,
                owners,
            }
        },
    )
}

fn status() -> impl Strategy<Value = Status> {
    let indicators =
        vec![Indicator::Unspecified, Indicator::Error, Indicator::InProgress, Indicator::Idle];
    let rest = (any::<bool>(), any::<u32>(), option::of(time()), option::of(text()));
    (select(indicators), text(), time(), rest).prop_map(|(indicator, text, since, rest)| {
        let (retryable, attempt, next_retry_at, last_error) = rest;
        Status { indicator, text, since, retryable, attempt, next_retry_at, last_error }
    })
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

fn offer() -> impl Strategy<Value = AgentOffer> {
    (any::<u32>(), vec(text(), 0..3), any::<u16>(), any::<u16>(), vec(text(), 0..3)).prop_map(
        |(feature_level, addresses, one, two, paths)| AgentOffer {
            feature_level,
            addresses,
            port_from: one.min(two),
            port_to: one.max(two),
            privileges: model::Added(model::Privileges {
                capabilities: paths.iter().map(|it| model::capability_name(it)).collect(),
                groups: paths.iter().cloned().collect(),
                privileged: one > two,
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

fn process() -> BoxedStrategy<Process> {
    let words = || vec("[a-z]{0,3}", 0..3);
    let texts =
        ("[a-z]{0,3}", "[a-z/]{0,3}", "[A-Z]{0,3}", btree_map("[a-z/]{1,3}", "[a-z]{0,3}", 0..3));
    let volume = ("[a-z/]{1,3}", "[a-z/]{0,3}", any::<bool>(), proptest::option::of(name()))
        .prop_map(|(path, host_path, read_only, name)| Volume {
            path,
            host_path,
            read_only,
            name: name.into(),
        });
    let more = (vec(volume, 0..3), words(), vec(name(), 0..3), any::<bool>(), "[a-z]{0,3}");
    (words(), words(), texts, more)
        .prop_map(|(command, args, texts, more)| {
            let (user, working_dir, stop_signal, files) = texts;
            let (volumes, devices, after, correct_drift, namespace) = more;
            let container = model::ContainerOptions {
                without_init: !correct_drift,
                cap_add: devices.iter().map(|it| model::capability_name(it)).collect(),
                groups: args.iter().cloned().collect(),
                privileged: user.is_empty(),
                tmpfs: command.iter().map(|it| (it.clone(), it.len() as u64)).collect(),
                shm_size_bytes: namespace.len() as u64,
                read_only_root: working_dir.is_empty(),
            };
            let options =
                model::FileOptions { executable: correct_drift, template: !correct_drift };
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
                ..Default::default()
            };
            let migration = |name| migration(name, &command);
            Process {
                after_tasks: after.iter().skip(1).cloned().collect::<Vec<_>>().into(),
                migrations: after.iter().map(migration).collect::<Vec<_>>().into(),
                stop_after_ms: model::Added(args.len() as u64),
                chart: chart.into(),
                container: container.into(),
                file_options: model::Added(
                    files.keys().map(|path| (path.clone(), options)).collect(),
                ),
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
            }
        })
        .boxed()
}

fn serving() -> impl Strategy<Value = Serving> {
    let ports = btree_map(name(), option::of(1..u16::MAX), 0..3);
    let copies = select(vec![Copies::Partitions, Copies::Stateless, Copies::EveryHost]);
    let probes = (option::of(probe()), option::of(probe()), option::of(probe()));
    (ports, probes, copies).prop_map(|(ports, (startup, readiness, liveness), copies)| Serving {
        ports,
        probes: Probes { startup, readiness, liveness },
        copies,
    })
}

fn numbers() -> impl Strategy<Value = PortNumbers> {
    let numbers = btree_map(name(), any::<u16>(), 0..3);
    numbers.prop_map(|numbers| (!numbers.is_empty()).then(|| Arc::new(numbers)))
}

fn update() -> impl Strategy<Value = Rollout> {
    let clusters = prop_oneof![
        any::<u32>().prop_map(WaveClusters::Count),
        any::<u32>().prop_map(WaveClusters::Percent),
        pairs().prop_map(WaveClusters::Selector),
    ];
    let wave = (clusters, any::<u64>()).prop_map(|(clusters, soak_ms)| Wave { clusters, soak_ms });
    let on_failure = select(vec![OnFailure::Rollback, OnFailure::Pause]);
    (any::<u32>(), vec(wave, 0..3), on_failure).prop_map(|(max_unavailable, waves, on_failure)| {
        Rollout {
            max_unavailable,
            waves: waves.into(),
            on_failure: on_failure.into(),
            respect_maintenance: (max_unavailable % 2 == 0).into(),
            max_surge: (max_unavailable % 3).into(),
        }
    })
}

fn rollout() -> impl Strategy<Value = model::Rollout> {
    let phase = prop_oneof![
        Just(RolloutPhase::Updating),
        time().prop_map(RolloutPhase::Soaking),
        Just(RolloutPhase::Paused),
        Just(RolloutPhase::Held),
    ];
    let earlier = (revision(), any::<u64>(), deployment_spec())
        .prop_map(|(revision, generation, spec)| EarlierSpec { revision, generation, spec });
    (vec(earlier, 0..2), revision(), any::<u32>(), phase, text()).prop_map(
        |(earlier, stable, wave, phase, reason)| model::Rollout {
            now: (wave % 2 == 0).into(),
            waiting: Default::default(),
            earlier,
            stable,
            wave,
            phase,
            reason,
            began: std::collections::BTreeMap::from([(wave, model::Timestamp(7))]).into(),
        },
    )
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

fn contact() -> impl Strategy<Value = Contact> {
    prop_oneof![
        Just(Contact::Never),
        (any::<u64>(), any::<u64>(), time()).prop_map(|(node, session, since)| {
            Contact::Connected { node: NodeId(node), session, since }
        }),
        (any::<u64>(), time()).prop_map(|(session, since)| Contact::Lost { since, session }),
    ]
}

fn host() -> BoxedStrategy<Host> {
    let states = vec![HostState::Registered, HostState::Onboarded, HostState::Untrusted];
    let places = (option::of(name()), option::of(name()), select(states));
    let contact = (contact(), option::of(digest()));
    (meta(name()), places, any::<[bool; 3]>(), contact, profile(), revision(), status())
        .prop_map(
            |(meta, (site, zone, state), flags, contact, profile, capacity_revision, status)| {
                Host {
                    inherited: Default::default(),
                    runs: Default::default(),
                    meta,
                    site,
                    zone,
                    state,
                    cordoned: flags[0],
                    declared_lost: flags[1],
                    replaceable: flags[2],
                    agent_key: contact.1,
                    contact: contact.0,
                    capacity: profile.capacity,
                    capacity_revision,
                    drivers: profile.drivers,
                    fenced: profile.fenced,
                    facts: Box::new(profile.facts),
                    status,
                    agent: profile.agent,
                    draining: flags[1].into(),
                    metered: flags[2].into(),
                    waited_ms: Default::default(),
                    reported_for: Default::default(),
                    freed_ports: Default::default(),
                    routes_at: Default::default(),
                }
            },
        )
        .boxed()
}

fn cluster_spec() -> impl Strategy<Value = ClusterSpec> {
    (option::of(name()), btree_set(name(), 0..4))
        .prop_map(|(environment, members)| ClusterSpec { environment, members })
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

fn state() -> impl Strategy<Value = DeploymentState> {
    select(vec![
        DeploymentState::Unknown,
        DeploymentState::Running,
        DeploymentState::Down,
        DeploymentState::InternalError,
        DeploymentState::Deploying,
        DeploymentState::Updating,
        DeploymentState::Terminating,
        DeploymentState::Error,
        DeploymentState::NoTargetClusters,
        DeploymentState::Stopped,
    ])
}

fn counts() -> impl Strategy<Value = Counts> {
    any::<[u64; 5]>().prop_map(|[total, running, pending, unknown, failed]| Counts {
        total,
        running,
        pending,
        unknown,
        failed,
    })
}

fn deployment() -> BoxedStrategy<Deployment> {
    let revision_of =
        (any::<u64>(), time(), deployment_spec()).prop_map(|(generation, at, spec)| {
            let note = model::GenerationNote {
                by: "system".into(),
                at,
                ran_at: Some(at),
                reason: spec.version.clone(),
                failure: "f".into(),
            };
            DeploymentRevision { generation, at, spec, note: Box::new(note).into() }
        });
    let condition = (text(), any::<bool>(), text(), text(), time()).prop_map(
        |(kind, holds, reason, message, since)| Condition { kind, holds, reason, message, since },
    );
    let rollout = option::of(rollout().prop_map(Box::new));
    let rest =
        (any::<bool>(), option::of(time()), state(), counts(), status(), revision(), rollout);
    let lists = (vec(revision_of, 0..2), vec(condition, 0..2));
    (meta(name()), deployment_spec(), lists, rest)
        .prop_map(|(meta, spec, (revisions, conditions), rest)| {
            let (in_progress, targetless_since, state, counts, status, workload_revision, rollout) =
                rest;
            let providers = [(spec.package.clone(), meta.name.clone())].into();
            Deployment {
                restart: Default::default(),
                links: model::Links { providers, automatic: !in_progress, ..Default::default() }
                    .into(),
                note: revisions
                    .first()
                    .map(|earlier| earlier.note.0.clone())
                    .unwrap_or_default()
                    .into(),
                meta,
                spec,
                revisions,
                workload_revision,
                in_progress,
                targetless_since,
                state,
                counts,
                status,
                conditions,
                history: Default::default(),
                rollout: rollout.into(),
            }
        })
        .boxed()
}

fn part() -> impl Strategy<Value = DeploymentCluster> {
    let runs = (revision(), any::<bool>());
    (any::<bool>(), btree_map(name(), any::<u32>(), 0..3), state(), counts(), status(), runs)
        .prop_map(|(targeted, num_partitions, state, counts, status, (runs, awaited))| {
            DeploymentCluster {
                queued: Default::default(),
                pinned: Default::default(),
                restart: Default::default(),
                targeted,
                num_partitions,
                state,
                counts,
                status,
                runs: runs.into(),
                awaited: awaited.into(),
                wave: u32::from(awaited).into(),
            }
        })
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

fn workload() -> impl Strategy<Value = Arc<Workload>> {
    (application(), revision(), digest()).prop_map(|(application, spec_revision, image)| {
        Arc::new(Workload {
            spec_revision,
            version: application.version,
            driver: application.driver,
            num_partitions: application.num_partitions,
            image,
            limits: application.limits,
            on_disconnect: application.on_disconnect,
            stop_grace_ms: application.stop_grace_ms,
            env: application.env,
            zones: application.zones,
            serving: application.serving,
            process: application.process,
        })
    })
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

fn scheduled() -> impl Strategy<Value = Scheduled> {
    (any::<bool>(), workload(), revision(), numbers()).prop_map(
        |(active, workload, revision, ports)| Scheduled {
            active,
            workload,
            revision,
            ending: if active { Default::default() } else { model::ChartEnding::Suspend.into() },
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
                error,
            }
        },
    )
}

fn placement() -> impl Strategy<Value = Placement> {
    let number = (any::<u32>(), any::<u32>());
    let number = number.prop_map(|(session, item)| ReportNumber { session, item });
    let current = (report(), number, time(), any::<bool>());
    let current = current.prop_map(|(report, number, since, stable)| Current {
        phase: report.phase,
        spec_revision: report.spec_revision,
        image: report.image,
        order: report.order,
        number,
        since,
        restarts: report.restarts,
        stable,
        data_left_behind: report.data_left_behind,
        still_ready: report.still_ready.0.into(),
        error: report.error.map(Box::new),
    });
    (any::<u64>(), name(), scheduled(), option::of(current)).prop_map(
        |(assignment, host, scheduled, current)| Placement {
            assignment: Assignment(assignment),
            host,
            scheduled,
            previous: Default::default(),
            unconfirmed: Default::default(),
            restarted: Default::default(),
            current,
        },
    )
}

fn job() -> BoxedStrategy<Job> {
    let trouble = (text(), text(), time(), any::<u32>(), option::of(time())).prop_map(
        |(reason, text, since, attempt, next_retry_at)| {
            Box::new(Trouble { reason, text, since, attempt, next_retry_at })
        },
    );
    let first = (uid(), revision(), time(), any::<bool>(), workload());
    let rest = (option::of(trouble), option::of(time()), time(), option::of(name()));
    (first, vec(placement(), 0..3), rest)
        .prop_map(|(first, placements, rest)| {
            let (uid, revision, created_at, active, workload) = first;
            let (trouble, due_at, progress_since, data_on) = rest;
            let record = |host: &Name| ExecRecord {
                at: created_at,
                by: "operator:ann".into(),
                host: host.clone(),
                command: "sh".into(),
            };
            Job {
                held: Default::default(),
                uid,
                revision,
                created_at,
                active,
                workload,
                placements,
                trouble,
                due_at,
                progress_since,
                last_exec: data_on.as_ref().map(record).map(Box::new).into(),
                data_on,
            }
        })
        .boxed()
}

pub(super) fn order() -> impl Strategy<Value = Order> {
    (job_key(), any::<u64>(), scheduled(), any::<bool>(), option::of(uid())).prop_map(
        |(key, assignment, scheduled, data_elsewhere, deployment)| Order {
            key,
            assignment: Assignment(assignment),
            scheduled,
            data_elsewhere,
            deployment,
        },
    )
}

fn role() -> impl Strategy<Value = Role> {
    select(Role::ALL.to_vec())
}

fn scope() -> impl Strategy<Value = Scope> {
    prop_oneof![Just(Scope::Cluster), name().prop_map(Scope::Tenant)]
}

fn token_kind() -> impl Strategy<Value = TokenKind> {
    prop_oneof![
        Just(TokenKind::Node),
        name().prop_map(|tenant| TokenKind::Agent { rules: Default::default(), tenant }),
        name().prop_map(|name| TokenKind::Operator { name }),
        name().prop_map(|name| TokenKind::Api { name }),
    ]
}

/// Any row that is a resource, with its key.
pub(super) fn row() -> BoxedStrategy<(Key, Row)> {
    let tenant = (meta(name()), text(), status()).prop_map(|(meta, display_name, status)| {
        let row = Tenant { meta, display_name, status };
        (Key::Tenant(row.meta.name.clone()), Row::Tenant(Arc::new(row)))
    });
    let host = (name(), host()).prop_map(|(tenant, row)| {
        (Key::Host(tenant, row.meta.name.clone()), Row::Host(Arc::new(row)))
    });
    let cluster = (name(), meta(name()), cluster_spec(), status());
    let cluster = cluster.prop_map(|(tenant, meta, spec, status)| {
        let row = Cluster { meta, spec, status, inherited: Default::default() };
        (Key::Cluster(tenant, row.meta.name.clone()), Row::Cluster(Arc::new(row)))
    });
    let image = (name(), meta(name()), digest(), any::<u64>(), application());
    let image = image.prop_map(|(tenant, meta, digest, size_bytes, application)| {
        let row = Image { meta, digest, size_bytes, application, parts: Default::default() };
        (Key::Image(tenant, digest), Row::Image(Arc::new(row)))
    });
    let package = (name(), meta(name()), version(), vec(application(), 0..3), catalog());
    let package = package.prop_map(|(tenant, meta, version, applications, catalog)| {
        let row = Package {
            meta,
            version: version.clone(),
            applications,
            catalog: Box::new(catalog).into(),
        };
        (Key::Package(tenant, row.meta.name.clone(), version), Row::Package(Arc::new(row)))
    });
    let deployment = (name(), deployment()).prop_map(|(tenant, row)| {
        (Key::Deployment(tenant, row.meta.name.clone()), Row::Deployment(Arc::new(row)))
    });
    let part = (name(), name(), name(), part()).prop_map(|(tenant, name, cluster, row)| {
        (Key::DeploymentCluster(tenant, name, cluster), Row::DeploymentCluster(Arc::new(row)))
    });
    let job = (job_key(), job()).prop_map(|(key, row)| (Key::Job(key), Row::Job(Arc::new(row))));
    // Boxed one by one: unoptimised, their values together do not fit a thread's stack.
    let rows = [tenant.boxed(), host.boxed(), cluster.boxed(), image.boxed(), package.boxed()];
    let more = [deployment.boxed(), part.boxed(), job.boxed(), access_row().boxed()];
    proptest::strategy::Union::new(rows.into_iter().chain(more)).boxed()
}

fn access_row() -> impl Strategy<Value = (Key, Row)> {
    let binding = (meta(name()), scope(), role(), vec(role(), 0..3));
    let binding = binding.prop_map(|(meta, scope, role, more)| {
        let row = RoleBinding { meta, scope: scope.clone(), role, more_roles: more.into() };
        (Key::Binding(row.meta.name.clone(), scope), Row::Binding(Arc::new(row)))
    });
    let token = (meta(name()), token_kind(), time(), any::<u32>());
    let token = token.prop_map(|(meta, kind, expires_at, uses_left)| {
        let row = Token { meta, kind, secret_hash: String::new(), expires_at, uses_left };
        (Key::Token(row.meta.name.clone()), Row::Token(Arc::new(row)))
    });
    let node = any::<u64>().prop_flat_map(|id| {
        let name = Just(Name::new(&format!("node-{id}")).unwrap());
        (Just(NodeId(id)), meta(name), text(), text(), any::<u32>(), any::<bool>())
    });
    let node = node.prop_map(|(id, meta, peer_addr, client_addr, feature_level_max, alive)| {
        let row = ControlNode { meta, id, peer_addr, client_addr, feature_level_max, alive };
        (Key::Node(id), Row::Node(Arc::new(row)))
    });
    prop_oneof![binding, token, node]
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
        (name(), draft(), version(), vec(application(), 0..3)).prop_map(
            |(tenant, draft, version, applications)| Command::ApplyPackage {
                catalog: Default::default(),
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
            Command::BindRole { operator, scope, role, more_roles: more.into() }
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
        error: None,
    }
}
