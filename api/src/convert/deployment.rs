//! Conversions of deployments, overall and per cluster.

use super::{
    field::{self, Read, Within},
    host::{resources_from_proto, resources_to_proto},
    meta,
    package::{env_from_proto, env_to_proto, values_from_proto},
    rollout,
};
use crate::{resource, v1};
use model::{
    Condition, Counts, Deployment, DeploymentCluster, DeploymentRevision, DeploymentSpec,
    DeploymentState, Key, Links, Name, Override, ProcessOverride, Revision, Stabilizing, Targets,
    Timestamp, Upcoming, limits::ANTI_FLAP_MS,
};
use std::collections::BTreeMap;

/// The message of a tenant's deployment.
pub fn to_proto(tenant: &Name, deployment: &Deployment) -> v1::Deployment {
    let key = Key::Deployment(tenant.clone(), deployment.meta.name.clone());
    let revision = |revision: &DeploymentRevision| v1::DeploymentRevision {
        generation: revision.generation,
        at: Some(field::time(revision.at)),
        spec: Some(spec_to_proto(&revision.spec)),
        note: rollout::note_to_proto(&revision.note),
    };
    let providers = deployment.links.providers.iter();
    v1::Deployment {
        meta: Some(meta::to_proto(&key, &deployment.meta)),
        spec: Some(spec_to_proto(&deployment.spec)),
        revisions: deployment.revisions.iter().map(revision).collect(),
        in_progress: deployment.in_progress,
        targetless_since: deployment.targetless_since.map(field::time),
        state: state_to_proto(deployment.state).into(),
        counts: Some(counts_to_proto(&deployment.counts)),
        status: Some(meta::status_to_proto(&deployment.status)),
        conditions: deployment.conditions.iter().map(meta::condition_to_proto).collect(),
        workload_revision: deployment.workload_revision.0,
        rollout: deployment.rollout.as_deref().map(rollout::to_proto),
        history: deployment.history.as_deref().map(|history| v1::ProductHistory {
            product: history.product.to_string(),
            versions: history.versions.clone(),
            returned_at: history.returned_at.0,
        }),
        requires: providers
            .map(|(package, name)| (package.to_string(), name.to_string()))
            .collect(),
        automatic: deployment.links.automatic,
        required_by: Vec::new(),
        progress: None,
        note: rollout::note_to_proto(&deployment.note),
    }
}

/// The tenant and deployment of a message.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn from_proto(deployment: v1::Deployment) -> Read<(Name, Deployment)> {
    let (Key::Deployment(tenant, _), meta) = meta::from_proto(deployment.meta)? else {
        return Err(resource::other_kind("meta.resource", v1::Kind::Deployment));
    };
    let revisions = deployment.revisions.into_iter().enumerate().map(|(at, revision)| {
        revision_from_proto(revision).within(format_args!("revisions[{at}]"))
    });
    let conditions = deployment.conditions.into_iter().enumerate().map(|(at, condition)| {
        meta::condition_from_proto(condition).within(format_args!("conditions[{at}]"))
    });
    let history =
        deployment.history.map(|v1::ProductHistory { product, versions, returned_at }| {
            let product = field::name("history.product", &product)?;
            Ok(Box::new(model::ProductHistory {
                product,
                versions,
                returned_at: Revision(returned_at),
            }))
        });
    let history: Read<_> = history.transpose();
    let providers =
        field::name_map("requires", deployment.requires, |name| field::name("", &name))?;
    let deployment = Deployment {
        meta,
        links: Links { providers, automatic: deployment.automatic, ..Links::default() }.into(),
        history: history?.into(),
        restart: Default::default(),
        note: rollout::note_from_proto(deployment.note)?.into(),
        spec: spec_from_proto(deployment.spec)?,
        revisions: revisions.collect::<Read<_>>()?,
        workload_revision: Revision(deployment.workload_revision),
        in_progress: deployment.in_progress,
        targetless_since: field::read_optional_time(
            "targetless_since",
            deployment.targetless_since,
        )?,
        state: state_from_proto(deployment.state)?,
        counts: counts_from_proto(deployment.counts)?,
        status: meta::status_from_proto(deployment.status)?,
        conditions: conditions.collect::<Read<Vec<Condition>>>()?,
        rollout: match deployment.rollout {
            Some(found) => Some(Box::new(rollout::from_proto(found).within("rollout")?)),
            None => None,
        }
        .into(),
    };
    Ok((tenant, deployment))
}

/// The message of a deployment on one cluster.
pub fn part_to_proto(
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
    part: &DeploymentCluster,
) -> v1::DeploymentCluster {
    let key = Key::DeploymentCluster(tenant.clone(), deployment.clone(), cluster.clone());
    let partitions = |(name, number): (&Name, &u32)| (name.to_string(), *number);
    v1::DeploymentCluster {
        resource: resource::format(&key).unwrap_or_default(),
        targeted: part.targeted,
        num_partitions: part.num_partitions.iter().map(partitions).collect(),
        state: state_to_proto(part.state).into(),
        counts: Some(counts_to_proto(&part.counts)),
        status: Some(meta::status_to_proto(&part.status)),
        runs: part.runs.0.0,
        awaited: *part.awaited,
        generation: 0,
        wave: *part.wave,
        waiting: part.queued.as_ref().map(|wait| wait.text.clone()).unwrap_or_default(),
        waits_until: part
            .queued
            .as_ref()
            .map(|wait| wait.until)
            .filter(|until| (1..u64::MAX).contains(&until.0))
            .map(field::time),
    }
}

/// Tenant, deployment, cluster and the row of a message about a deployment on one cluster.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn part_from_proto(
    part: v1::DeploymentCluster,
) -> Read<((Name, Name, Name), DeploymentCluster)> {
    let key = resource::parse("resource", &part.resource)?;
    let Key::DeploymentCluster(tenant, deployment, cluster) = key else {
        return Err(resource::other_kind("resource", v1::Kind::DeploymentCluster));
    };
    let until =
        field::read_optional_time("waits_until", part.waits_until)?.unwrap_or(Timestamp(u64::MAX));
    let part = DeploymentCluster {
        queued: (!part.waiting.is_empty())
            .then(|| Box::new(model::Wait { until, text: part.waiting }))
            .into(),
        pinned: Default::default(),
        restart: Default::default(),
        targeted: part.targeted,
        num_partitions: field::name_map("num_partitions", part.num_partitions, Ok)?,
        state: state_from_proto(part.state)?,
        counts: counts_from_proto(part.counts)?,
        status: meta::status_from_proto(part.status)?,
        runs: Revision(part.runs).into(),
        awaited: part.awaited.into(),
        wave: part.wave.into(),
    };
    Ok(((tenant, deployment, cluster), part))
}

/// Adds the changes that are upcoming at `now` to a deployment's status: the next retry, started jobs
/// that do not count as running yet, and the trouble of other jobs.
pub fn add_upcoming(status: &mut Option<v1::Status>, upcoming: &Upcoming, now: Timestamp) {
    let Some(status) = status else { return };
    status.next_retry_at = upcoming.next_retry_at.map(field::time);
    let Stabilizing { jobs, until } = upcoming.stabilizing;
    let counts = status.indicator != i32::from(v1::Indicator::Idle) && jobs > 0;
    if counts {
        let left_ms = until.since_ms(now).min(ANTI_FLAP_MS);
        let (healthy, needed) = ((ANTI_FLAP_MS - left_ms) / 1_000, ANTI_FLAP_MS / 1_000);
        let more = format!("; {jobs} up, healthy for {healthy} s of {needed} s");
        status.text.push_str(&more);
    }
    // The reason comes first, since tables cut long texts.
    let trouble = upcoming.trouble.as_deref().unwrap_or_default();
    // `next_retry_at` says when the next attempt is; the agent's note about it is older.
    let trouble = trouble.split(crate::job_reason::NEXT_ATTEMPT).next().unwrap_or_default();
    if !status.text.contains(trouble) {
        status.text.insert_str(0, &format!("{trouble}; "));
    }
    match upcoming.rolled_back {
        0 => {}
        1 => status.text.insert_str(0, "1 job rolled back to the previous version; "),
        jobs => {
            status.text.insert_str(0, &format!("{jobs} jobs rolled back to the previous version; "))
        }
    }
}

pub(crate) fn targets_to_proto(targets: &Targets) -> v1::Targets {
    let targets = match targets {
        Targets::Clusters(clusters) => v1::targets::Targets::Clusters(v1::ClusterNames {
            names: clusters.iter().map(Name::to_string).collect(),
        }),
        Targets::Selector(labels) => {
            v1::targets::Targets::Selector(v1::LabelSelector { labels: labels.clone() })
        }
        Targets::Required => v1::targets::Targets::Required(true),
    };
    v1::Targets { targets: Some(targets) }
}

pub(crate) fn targets_from_proto(targets: Option<v1::Targets>) -> Read<Targets> {
    let targets = field::required("targets", targets.and_then(|targets| targets.targets))?;
    Ok(match targets {
        v1::targets::Targets::Clusters(clusters) => {
            Targets::Clusters(field::name_set("names", &clusters.names).within("targets.clusters")?)
        }
        v1::targets::Targets::Selector(selector) => Targets::Selector(selector.labels),
        v1::targets::Targets::Required(true) => Targets::Required,
        v1::targets::Targets::Required(false) => return field::required("targets", None),
    })
}

pub(crate) fn overrides_to_proto(
    overrides: &BTreeMap<Name, Override>,
) -> BTreeMap<String, v1::Override> {
    let change = |change: &Override| v1::Override {
        env: env_to_proto(&change.env),
        num_partitions: change.num_partitions,
        limits: change.limits.map(resources_to_proto),
        files: change.process.files.clone(),
        args: change.process.args.clone(),
        devices: change.process.devices.clone(),
        namespace: change.process.namespace.clone(),
        values: change.process.values.clone(),
        set: change.process.set.clone(),
        targets: change.targets.as_ref().map(targets_to_proto),
    };
    overrides.iter().map(|(name, found)| (name.to_string(), change(found))).collect()
}

pub(crate) fn overrides_from_proto(
    overrides: BTreeMap<String, v1::Override>,
) -> Read<BTreeMap<Name, Override>> {
    field::name_map("overrides", overrides, |change| {
        let v1::Override { files, args, devices, namespace, values, set, .. } = change;
        super::chart::check_values(&values, &set)?;
        Ok(Override {
            process: Box::new(ProcessOverride { files, args, devices, namespace, values, set })
                .into(),
            targets: change
                .targets
                .map(|targets| targets_from_proto(Some(targets)))
                .transpose()?
                .into(),
            env: env_from_proto(change.env)?,
            num_partitions: change.num_partitions,
            limits: change
                .limits
                .map(|limits| resources_from_proto("limits", Some(limits)))
                .transpose()?,
        })
    })
}

pub(crate) fn spec_to_proto(spec: &DeploymentSpec) -> v1::DeploymentSpec {
    v1::DeploymentSpec {
        package: spec.package.to_string(),
        version: spec.version.clone(),
        profile: spec.profile.as_ref().map(Name::to_string),
        overrides: overrides_to_proto(&spec.overrides),
        targets: Some(targets_to_proto(&spec.targets)),
        strategy: Some(rollout::strategy_to_proto(&spec.strategy)),
        on_clusters: rollout::on_clusters_to_proto(&spec.on_clusters),
        stopped: *spec.stopped,
        restarts: *spec.restarts,
        restarts_of: spec.restarts_of.0.clone(),
        stopped_on: spec.stopped_on.iter().map(|name| (name.to_string(), true)).collect(),
        follows_certified: *spec.follows_certified,
        parameters: env_to_proto(&spec.parameters),
    }
}

pub(crate) fn spec_from_proto(spec: Option<v1::DeploymentSpec>) -> Read<DeploymentSpec> {
    let spec = field::required("spec", spec)?;
    read_spec(spec).within("spec")
}

fn read_spec(spec: v1::DeploymentSpec) -> Read<DeploymentSpec> {
    Ok(DeploymentSpec {
        package: field::name("package", &spec.package)?,
        version: field::version("version", spec.version)?,
        profile: field::optional_name("profile", spec.profile.as_deref())?,
        overrides: overrides_from_proto(spec.overrides)?,
        targets: targets_from_proto(spec.targets)?,
        strategy: rollout::strategy_from_proto(spec.strategy).within("strategy")?,
        on_clusters: rollout::on_clusters_from_proto(spec.on_clusters)?.into(),
        stopped: spec.stopped.into(),
        restarts: spec.restarts.into(),
        restarts_of: spec.restarts_of.into(),
        stopped_on: model::Added(
            (spec.stopped_on.iter().filter(|(_, is_stopped)| **is_stopped))
                .map(|(name, _)| field::name("stopped_on", name))
                .collect::<Read<_>>()?,
        ),
        follows_certified: spec.follows_certified.into(),
        parameters: values_from_proto("parameters", spec.parameters)?.into(),
    })
}

fn revision_from_proto(revision: v1::DeploymentRevision) -> Read<DeploymentRevision> {
    Ok(DeploymentRevision {
        generation: revision.generation,
        at: field::read_time("at", revision.at)?,
        spec: spec_from_proto(revision.spec)?,
        note: rollout::note_from_proto(revision.note)?.into(),
    })
}

fn counts_to_proto(counts: &Counts) -> v1::Counts {
    v1::Counts {
        total: counts.total,
        running: counts.running,
        pending: counts.pending,
        unknown: counts.unknown,
        failed: counts.failed,
    }
}

fn counts_from_proto(counts: Option<v1::Counts>) -> Read<Counts> {
    let counts = field::required("counts", counts)?;
    Ok(Counts {
        total: counts.total,
        running: counts.running,
        pending: counts.pending,
        unknown: counts.unknown,
        failed: counts.failed,
    })
}

fn state_to_proto(state: DeploymentState) -> v1::DeploymentState {
    match state {
        DeploymentState::Unknown => v1::DeploymentState::Unknown,
        DeploymentState::Running => v1::DeploymentState::Running,
        DeploymentState::Down => v1::DeploymentState::Down,
        DeploymentState::InternalError => v1::DeploymentState::InternalError,
        DeploymentState::Deploying => v1::DeploymentState::Deploying,
        DeploymentState::Updating => v1::DeploymentState::Updating,
        DeploymentState::Terminating => v1::DeploymentState::Terminating,
        DeploymentState::Error => v1::DeploymentState::Error,
        DeploymentState::NoTargetClusters => v1::DeploymentState::NoTargetClusters,
        DeploymentState::Stopped => v1::DeploymentState::Stopped,
    }
}

fn state_from_proto(state: i32) -> Read<DeploymentState> {
    match v1::DeploymentState::try_from(state) {
        Ok(v1::DeploymentState::Unknown) => Ok(DeploymentState::Unknown),
        Ok(v1::DeploymentState::Running) => Ok(DeploymentState::Running),
        Ok(v1::DeploymentState::Down) => Ok(DeploymentState::Down),
        Ok(v1::DeploymentState::InternalError) => Ok(DeploymentState::InternalError),
        Ok(v1::DeploymentState::Deploying) => Ok(DeploymentState::Deploying),
        Ok(v1::DeploymentState::Updating) => Ok(DeploymentState::Updating),
        Ok(v1::DeploymentState::Terminating) => Ok(DeploymentState::Terminating),
        Ok(v1::DeploymentState::Error) => Ok(DeploymentState::Error),
        Ok(v1::DeploymentState::NoTargetClusters) => Ok(DeploymentState::NoTargetClusters),
        Ok(v1::DeploymentState::Stopped) => Ok(DeploymentState::Stopped),
        Ok(v1::DeploymentState::Unspecified) | Err(_) => {
            field::unknown_word("state", "the states of a deployment, such as RUNNING")
        }
    }
}
