//! The application that runs an image, with the image's defaults.

use crate::{
    Digest, Reference,
    app_image::{ContainerModule, ContainerSource, Manifest, VERSION_BYTES_MAX},
    container::ImageProcess,
};
use model::{
    Application, BadName, DriverKind, ImageContainers, Name, OnDisconnect, Probe, ProbeCheck,
    Probes, ReplicaMode, Resources, ServiceSpec, StartCondition, Value,
    limits::{PROBE_CHECKS_MAX, PROBE_SECONDS_MAX, START_PERIOD_SECONDS_MAX},
};
use std::collections::BTreeMap;

/// Resources of a partition if the image states none.
const CPU_MILLIS_DEFAULT: u64 = 100;
const MEMORY_BYTES_DEFAULT: u64 = 64 << 20;

/// Time for a container to stop gracefully, as with Docker, in ms.
const STOP_GRACE_MS: u64 = 10_000;

/// The application that an application image describes, and its containers. `images` has the defaults of their images by
/// module, as far as they are known.
///
/// # Errors
/// If a name is not valid.
pub fn of_app_image(
    manifest: &Manifest,
    digest: Digest,
    images: &BTreeMap<String, Application>,
) -> Result<(Application, Option<ImageContainers>), BadName> {
    let mut application = of_descriptor(manifest, digest)?;
    if manifest.containers.is_empty() {
        return Ok((application, None));
    }
    let (main, mut all) = (manifest.main_container(), ImageContainers::default());
    let is_main = |name: &String| main.is_some_and(|main| main.name == *name);
    let of_programs = manifest.modules.iter().map(|module| &module.dependencies);
    let needed: Vec<_> = of_programs.chain(main.map(|main| &main.dependencies)).collect();
    for module in &manifest.containers {
        let image = images.get(&module.name).cloned().map_or_else(|| of_source(module), Ok)?;
        let own =
            Application { stop_grace_ms: manifest.stop_grace_ms, ..of_module(module, image)? };
        if matches!(module.source, ContainerSource::Archive(_)) {
            all.embedded.extend(own.image());
        }
        if is_main(&module.name) {
            run_as_main(&mut application, manifest, module, &own);
            all.main = Some(own);
            continue;
        }
        if needed.iter().any(|dependencies| dependencies.contains_key(&module.name)) {
            all.needed.insert(own.name.clone());
        }
        all.sidecars.push(own);
    }
    Ok((application, Some(all)))
}

/// The name under which the image of a container module is registered.
pub fn reference_of(module: &ContainerModule) -> Reference {
    let (repository, tag) = (module.name.clone(), module.version.to_string());
    Reference { registry: None, repository, tag, digest: None }
}

/// The defaults of a module's container image, as far as its `package.container` has them.
///
/// # Errors
/// If the name of the module is not valid.
pub fn of_source(module: &ContainerModule) -> Result<Application, BadName> {
    let (reference, digest) = (reference_of(module), module.source.digest());
    match &module.source {
        ContainerSource::Named { .. } => of_container(&reference, digest, &ImageProcess::default()),
        ContainerSource::Archive(image) => of_container(&reference, digest, &image.process),
    }
}

/// The defaults of a container `image` with the settings of its module.
fn of_module(module: &ContainerModule, image: Application) -> Result<Application, BadName> {
    let limits = Resources {
        cpu_millis: module.limits.cpu_millis.map_or(0, u64::from),
        memory_bytes: module.limits.memory_bytes.unwrap_or(0),
    };
    let env = module.env.iter().map(|(name, text)| (name.clone(), Value::Literal(text.clone())));
    let mut own =
        Application { name: Name::new(&module.name)?, limits, env: env.collect(), ..image };
    own.version = module.version.to_string().chars().take(VERSION_BYTES_MAX).collect();
    if let Some(ports) = &module.ports {
        own.serving.ports.clone_from(ports);
    }
    own.serving.probes = either(&module.probes, &own.serving.probes);
    own.process.args.clone_from(&module.args);
    own.process.container.without_init = true;
    for name in module.dependencies.keys() {
        own.process.depends_on.insert(Name::new(name)?, StartCondition::Started);
    }
    Ok(own)
}

fn either(first: &Probes, second: &Probes) -> Probes {
    Probes {
        startup: first.startup.clone().or_else(|| second.startup.clone()),
        readiness: first.readiness.clone().or_else(|| second.readiness.clone()),
        liveness: first.liveness.clone().or_else(|| second.liveness.clone()),
        ..Probes::default()
    }
}

/// Gives the application of an image with only containers the defaults of the `main` one, below those of application.json.
fn run_as_main(
    application: &mut Application,
    manifest: &Manifest,
    module: &ContainerModule,
    main: &Application,
) {
    application.limits = Resources {
        cpu_millis: manifest.limits.cpu_millis.map_or(main.limits.cpu_millis, u64::from),
        memory_bytes: manifest.limits.memory_bytes.unwrap_or(main.limits.memory_bytes),
    };
    if application.serving.ports.is_empty() || module.ports.is_some() {
        application.serving.ports.extend(main.serving.ports.clone());
    }
    application.serving.probes = either(&manifest.serving.probes, &main.serving.probes);
    application.process.container.without_init = true;
}

/// The application with the values of application.json.
fn of_descriptor(manifest: &Manifest, digest: Digest) -> Result<Application, BadName> {
    let main = Name::new("main")?;
    let limits = &manifest.limits;
    Ok(Application {
        name: Name::new(&manifest.name)?,
        version: manifest.version.to_string(),
        driver: manifest.driver,
        num_partitions: manifest.num_partitions.into(),
        artifacts: BTreeMap::from([(main, model::Digest(*digest.as_bytes()))]),
        limits: Resources {
            cpu_millis: limits.cpu_millis.map_or(CPU_MILLIS_DEFAULT, u64::from),
            memory_bytes: limits.memory_bytes.unwrap_or(MEMORY_BYTES_DEFAULT),
        },
        on_disconnect: manifest.on_disconnect,
        stop_grace_ms: manifest.stop_grace_ms,
        // The image contains the arguments and variables of its modules.
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: manifest.serving.clone().into(),
        process: Default::default(),
    })
}

/// The application that runs a container image. It is named like the repository.
///
/// # Errors
/// If that name is not valid.
pub fn of_container(
    reference: &Reference,
    digest: Digest,
    process: &ImageProcess,
) -> Result<Application, BadName> {
    let name = reference.short_name().replace(['.', '_'], "-");
    let version = reference.tag.replace('_', "-");
    let version = version.trim_start_matches(['-', '.']);
    let version = match version.get(..VERSION_BYTES_MAX).unwrap_or(version) {
        "" => "0",
        version => version,
    };
    let copies = if process.volumes.as_ref().is_none_or(BTreeMap::is_empty) {
        ReplicaMode::Stateless
    } else {
        ReplicaMode::Partitions
    };
    let port = |number: u16| Some((Name::new(&format!("tcp-{number}")).ok()?, Some(number)));
    let ports = process.tcp_ports().filter_map(port).take(model::limits::PORTS_MAX).collect();
    let probes = Probes { readiness: readiness(process), ..Probes::default() };
    Ok(Application {
        name: Name::new(&name)?,
        version: version.to_owned(),
        driver: DriverKind::Container,
        num_partitions: 1,
        artifacts: BTreeMap::from([(Name::new("main")?, model::Digest(*digest.as_bytes()))]),
        // As everywhere else, a container has no limits unless someone sets them.
        limits: Resources::default(),
        on_disconnect: OnDisconnect::default(),
        stop_grace_ms: STOP_GRACE_MS,
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: ServiceSpec { ports, copies, probes }.into(),
        process: Default::default(),
    })
}

/// The image's `HEALTHCHECK` as a probe, with Docker's defaults.
fn readiness(process: &ImageProcess) -> Option<Probe> {
    let check = process.healthcheck.as_ref()?;
    let shell = || process.shell.clone().unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]);
    let command = match check.test.as_ref()?.split_first()? {
        (_, []) => return None,
        (kind, command) if kind == "CMD" => command.to_vec(),
        (kind, text) if kind == "CMD-SHELL" => [shell(), vec![text.join(" ")]].concat(),
        _ => return None,
    };
    let within = |number: Option<i64>, unit: u64, default: u32, max: u32| {
        let given =
            number.and_then(|number| u64::try_from(number).ok()).filter(|number| *number > 0);
        given.map_or(default, |number| u32::try_from(number.div_ceil(unit)).unwrap_or(max).min(max))
    };
    Some(Probe {
        period_seconds: within(check.interval, 1_000_000_000, 30, PROBE_SECONDS_MAX),
        timeout_seconds: within(check.timeout, 1_000_000_000, 30, PROBE_SECONDS_MAX),
        failure_threshold: within(check.retries, 1, 3, PROBE_CHECKS_MAX),
        start_period_seconds: within(
            check.start_period,
            1_000_000_000,
            0,
            START_PERIOD_SECONDS_MAX,
        )
        .into(),
        ..Probe::new(ProbeCheck::Exec { command })
    })
}

/// The application that installs the Helm chart `name`.
///
/// # Errors
/// If the name of the chart or of the repository is not valid.
pub fn of_chart(name: &str, reference: &Reference, digest: Digest) -> Result<Application, BadName> {
    Ok(Application {
        name: Name::new(&name.to_lowercase().replace(['.', '_'], "-"))?,
        driver: DriverKind::Helm,
        serving: Default::default(),
        ..of_container(reference, digest, &ImageProcess::default())?
    })
}
