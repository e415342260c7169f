//! Conversions of deployments, overall and per cluster.

use super::{
    field::{self, FieldContext, FieldResult},
    host::{resources_from_proto, resources_to_proto},
    meta,
    package::{env_from_proto, env_to_proto, values_from_proto},
    rollout,
};
use crate::{resource, v1, wording};
use model::{
    Counts, Dependencies, Deployment, DeploymentCluster, DeploymentRevision, DeploymentSpec,
    DeploymentState, Key, Name, Override, ProcessOverride, ProductHistory, StabilizingJobs,
    Targets, Timestamp, UpcomingChanges, limits::ANTI_FLAP_MS,
};
use std::collections::BTreeMap;

/// The message of a tenant's deployment.
pub fn to_proto(tenant: &Name, deployment: &Deployment) -> v1::Deployment {
    let Deployment {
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
        rollout,
        history,
        links,
        note,
        restart: _,
        redeployed_at: _,
        finished_update: _,
        pins,
        canary: _,
        inherited_failover,
        inherited_root,
    } = deployment;
    let key = Key::Deployment(tenant.clone(), meta.name.clone());
    let revision = |DeploymentRevision { generation, at, spec, note }: &DeploymentRevision| {
        v1::DeploymentRevision {
            generation: *generation,
            at: Some(field::time(*at)),
            spec: Some(spec_to_proto(spec)),
            note: rollout::note_to_proto(note),
        }
    };
    let Dependencies { providers, automatic, former_users: _ } = &links.0;
    let product_history =
        |ProductHistory { product, versions, returned_at }: &ProductHistory| v1::ProductHistory {
            product: product.to_string(),
            versions: versions.clone(),
            returned_at: returned_at.0,
        };
    v1::Deployment {
        meta: Some(meta::to_proto(&key, meta)),
        spec: Some(spec_to_proto(spec)),
        revisions: revisions.iter().map(revision).collect(),
        in_progress: *in_progress,
        targetless_since: targetless_since.map(field::time),
        state: state_to_proto(*state).into(),
        counts: Some(counts_to_proto(counts)),
        status: Some(meta::status_to_proto(status)),
        conditions: conditions.iter().map(meta::condition_to_proto).collect(),
        workload_revision: workload_revision.0,
        rollout: rollout.as_deref().map(rollout::to_proto),
        history: history.as_deref().map(product_history),
        requires: providers
            .iter()
            .map(|(package, name)| (package.to_string(), name.to_string()))
            .collect(),
        automatic: *automatic,
        inherited_root: inherited_root.iter().map(Name::to_string).collect(),
        inherited_failover: inherited_failover.iter().map(Name::to_string).collect(),
        pins: pins.sites.keys().filter_map(|cluster| pin_to_proto(deployment, cluster)).collect(),
        required_by: Vec::new(),
        progress: None,
        shown_state: Some(deployment.shown_state())
            .filter(|word| *word != state.as_str())
            .map(str::to_owned),
        note: present_note(note, rollout.as_deref()),
    }
}

/// The pin of a deployment on a cluster, if it has one.
pub fn pin_to_proto(deployment: &Deployment, cluster: &Name) -> Option<v1::SitePin> {
    let pin = deployment.pins.of(cluster)?;
    let (generation, spec) = deployment.spec_at(pin.revision);
    Some(v1::SitePin {
        cluster: cluster.to_string(),
        generation,
        package: format!("{}@{}", spec.package, spec.version),
        by: pin.by.clone(),
        at: Some(field::time(pin.at)),
        reason: pin.reason.clone(),
        failure: pin.failure.clone(),
    })
}

/// The note of the present generation. The model keeps the failure of a label, secret or restart apart from it.
fn present_note(
    note: &model::GenerationNote,
    rollout: Option<&model::Rollout>,
) -> Option<v1::GenerationNote> {
    let mut note = rollout::note_to_proto(note)?;
    if let Some(failed) = rollout.filter(|own| own.has_failed() && note.failure.is_empty()) {
        (note.failure, note.shown_failure) =
            (failed.reason.clone(), wording::shown(&failed.reason));
    }
    Some(note)
}

/// The message of a deployment on one cluster.
pub fn part_to_proto(
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
    part: &DeploymentCluster,
) -> v1::DeploymentCluster {
    let DeploymentCluster {
        targeted,
        num_partitions,
        state,
        counts,
        status,
        runs,
        awaited,
        wave,
        queued,
        pinned: _,
        pinned_periods: _,
        restart: _,
        kept_labels: _,
        label_note: _,
        slow,
    } = part;
    let key = Key::DeploymentCluster(tenant.clone(), deployment.clone(), cluster.clone());
    let partitions = |(name, number): (&Name, &u32)| (name.to_string(), *number);
    v1::DeploymentCluster {
        resource: resource::format(&key).unwrap_or_default(),
        targeted: *targeted,
        num_partitions: num_partitions.iter().map(partitions).collect(),
        state: state_to_proto(*state).into(),
        counts: Some(counts_to_proto(counts)),
        status: Some(meta::status_to_proto(status)),
        runs: runs.0.0,
        awaited: **awaited,
        slow: **slow,
        images: None,
        pin: None,
        generation: 0,
        wave: **wave,
        waiting: queued.as_ref().map(|wait| wait.text.clone()).unwrap_or_default(),
        waits_until: queued
            .as_ref()
            .map(|wait| wait.until)
            .filter(|until| (1..u64::MAX).contains(&until.0))
            .map(field::time),
    }
}

/// Adds the changes that are upcoming at `now` to a deployment's status: the next retry, started jobs
/// that do not count as running yet, and the trouble of other jobs.
pub fn add_upcoming(status: &mut Option<v1::Status>, upcoming: &UpcomingChanges, now: Timestamp) {
    let Some(status) = status else { return };
    status.next_retry_at = upcoming.next_retry_at.map(field::time);
    let StabilizingJobs { jobs, until } = upcoming.stabilizing;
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
    let trouble = model::without_retry_note(trouble);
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

/// Adds the number of jobs that serve with an earlier version, and words the status anew. Call it after all other additions.
pub fn add_shown(status: &mut Option<v1::Status>, counts: &mut Option<v1::Counts>, earlier: u64) {
    let (Some(status), Some(counts)) = (status, counts) else { return };
    counts.running_earlier = (earlier > 0).then_some(earlier);
    status.shown_text = wording::shown_status(&status.text, counts);
}

pub(crate) fn targets_to_proto(targets: &Targets) -> v1::Targets {
    let targets = match targets {
        Targets::Clusters(clusters) => v1::targets::Targets::Clusters(v1::ClusterNames {
            names: clusters.iter().map(Name::to_string).collect(),
        }),
        Targets::Selector(labels) => {
            v1::targets::Targets::Selector(v1::LabelSelector { labels: labels.clone() })
        }
        Targets::Expression(terms) => {
            let labels = crate::selector::expression_labels(terms);
            v1::targets::Targets::Selector(v1::LabelSelector { labels })
        }
        Targets::Required => v1::targets::Targets::Required(true),
    };
    v1::Targets { targets: Some(targets) }
}

/// The stored form of targets.
///
/// # Errors
/// If they are missing, or have an invalid name or selector.
pub fn targets_from_proto(targets: Option<v1::Targets>) -> FieldResult<Targets> {
    let targets = field::required("targets", targets.and_then(|targets| targets.targets))?;
    Ok(match targets {
        v1::targets::Targets::Clusters(clusters) => {
            Targets::Clusters(field::name_set("names", &clusters.names).within("targets.clusters")?)
        }
        v1::targets::Targets::Selector(selector) => {
            crate::selector::targets(selector.labels).within("targets")?
        }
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
        reservations: super::process::reservations_to_proto(*change.process.reservations),
        targets: change.targets.as_ref().map(targets_to_proto),
    };
    overrides.iter().map(|(name, found)| (name.to_string(), change(found))).collect()
}

pub(crate) fn overrides_from_proto(
    overrides: BTreeMap<String, v1::Override>,
) -> FieldResult<BTreeMap<Name, Override>> {
    field::name_map("overrides", overrides, |change| {
        let v1::Override { files, args, devices, namespace, values, set, .. } = change;
        super::chart::check_values(&values, &set)?;
        let reservations = super::process::reservations_from_proto(change.reservations).into();
        let process =
            ProcessOverride { files, args, devices, namespace, values, set, reservations };
        Ok(Override {
            process: Box::new(process).into(),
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

/// The spec of a deployment as the API shows it.
pub fn spec_to_proto(spec: &DeploymentSpec) -> v1::DeploymentSpec {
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
        stopped_on: (spec.stopped_on.iter().map(Name::as_str))
            .chain(spec.stopped_on.later.then_some(model::StoppedOn::LATER))
            .map(|name| (name.to_owned(), true))
            .collect(),
        follows_certified: *spec.follows_certified,
        parameters: env_to_proto(&spec.parameters),
    }
}

pub(crate) fn spec_from_proto(spec: Option<v1::DeploymentSpec>) -> FieldResult<DeploymentSpec> {
    let spec = field::required("spec", spec)?;
    read_spec(spec).within("spec")
}

fn read_spec(spec: v1::DeploymentSpec) -> FieldResult<DeploymentSpec> {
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
        stopped_on: model::Added(model::StoppedOn {
            clusters: (spec.stopped_on.iter())
                .filter(|(name, is_stopped)| **is_stopped && *name != model::StoppedOn::LATER)
                .map(|(name, _)| field::name("stopped_on", name))
                .collect::<FieldResult<_>>()?,
            later: (spec.stopped_on.get(model::StoppedOn::LATER) == Some(&true)).into(),
        }),
        follows_certified: spec.follows_certified.into(),
        parameters: values_from_proto("parameters", spec.parameters)?.into(),
    })
}

fn counts_to_proto(counts: &Counts) -> v1::Counts {
    let Counts { total, running, pending, unknown, failed } = *counts;
    v1::Counts { total, running, pending, unknown, failed, running_earlier: None }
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
