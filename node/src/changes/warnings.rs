//! Results of a change that are allowed, but probably unintended.

use api::{schedule::line, v1};
use model::{Deployment, Labels, Name, ObjectKind, ObjectSpec, State, Targets};
use node_core::rows::of_tenant;
use std::collections::{BTreeMap, BTreeSet};

/// The code of the warning that new values may name images that the package does not carry.
pub(super) const IMAGES_NOT_RENDERED: &str = "IMAGES_NOT_RENDERED";

/// The warnings about a deployment in the state after a change.
pub(super) fn of_deployment(
    before: &State,
    state: &State,
    tenant: &Name,
    name: &Name,
) -> Vec<v1::Warning> {
    let Some(deployment) = state.deployment(tenant, name) else { return Vec::new() };
    let unmatched = match &deployment.spec.targets {
        Targets::Selector(selector) => no_match(state, tenant, selector),
        Targets::Expression(terms) => {
            let is_matched = of_tenant(&state.clusters, tenant, None)
                .any(|(_, cluster)| terms.matches_by(|key| cluster.label(key)));
            (!is_matched).then(|| format!("no cluster matches {terms}"))
        }
        Targets::Clusters(_) | Targets::Required => None,
    };
    let warning = |(code, message): (&str, Option<String>)| {
        let resource = format!("tenants/{tenant}/deployments/{name}");
        Some(v1::Warning { resource, code: code.to_owned(), message: message? })
    };
    let is_barred = state.policy(tenant).mode == model::PolicyMode::Enforce
        && state.uncertified_in(tenant, Some(deployment), &deployment.spec).is_some();
    let no_start = if *deployment.spec.stopped && is_barred {
        "; only a certified version can be started again"
    } else {
        ""
    };
    let all = [
        ("UNCERTIFIED", deployment.flag().map(|text| format!("{text}{no_start}"))),
        ("NO_MATCHING_CLUSTER", unmatched),
        ("UPDATE_WAITS", update_waits(state, tenant, deployment)),
        ("SURGE_IGNORED", surge_ignored(state, tenant, deployment)),
        ("NETWORK_SHARED", newly_shared(before, state, tenant, name)),
        (IMAGES_NOT_RENDERED, not_rendered(before, state, tenant, deployment)),
        ("STOP_WITHOUT_FAILOVER", stop_without_failover(state, tenant, deployment)),
    ];
    all.into_iter().filter_map(warning).collect()
}

/// Names a chart with carried images that gets other values than those for which its author has listed them.
fn not_rendered(before: &State, state: &State, tenant: &Name, row: &Deployment) -> Option<String> {
    let (name, package) = (&row.meta.name, state.package_of(tenant, &row.spec)?);
    let was = before.deployment(tenant, name);
    let is_edited = was.is_some_and(|was| {
        was.spec.version == row.spec.version || *package.expiry != model::Expiry::Never
    });
    let inputs = |workload: &model::Workload| {
        let mut env = workload.env.clone();
        env.retain(|variable, _| !variable.starts_with("MUSTER_"));
        (env, model::ChartSpec::clone(&workload.process.chart))
    };
    let workloads = state.workloads_of(tenant, name, row.workload_revision);
    let mut carrying = workloads.filter(|(_, workload)| !workload.process.chart.images.is_empty());
    let ((.., application), workload) = carrying.find(|((.., application), workload)| {
        let has_values = row.spec.overrides.get(application).is_some_and(|changes| {
            changes.env.len() + changes.process.values.len() + changes.process.set.len() > 0
        });
        let is_unchanged = was.is_some_and(|was| {
            let mut earlier = before.workloads_of(tenant, name, was.workload_revision);
            earlier
                .any(|((.., other), old)| other == application && inputs(old) == inputs(workload))
        });
        (is_edited || has_values) && !is_unchanged
    })?;
    let images = Vec::from_iter(workload.process.chart.pod_images().map(|(image, _)| image));
    Some(format!(
        "the package carries only {}; if the new values name other images, add them with \
         `muster deploy --name {name} --keep-version --app {application} --with-images`",
        images.join(", ")
    ))
}

/// Names the applications that a change opens to the members of a shared network.
fn newly_shared(before: &State, state: &State, tenant: &Name, name: &Name) -> Option<String> {
    let members = |state: &State| {
        let mut all = BTreeSet::<(String, String)>::new();
        let Some(row) = state.deployment(tenant, name) else { return all };
        for ((.., application), workload) in state.workloads_of(tenant, name, row.workload_revision)
        {
            let shared = workload.process.network.iter().flat_map(|network| network.shared.iter());
            all.extend(shared.map(|network| (network.clone(), application.to_string())));
        }
        all
    };
    let (was, is) = (members(before), members(state));
    let mut joined = BTreeMap::<&str, Vec<&str>>::new();
    for (network, application) in is.difference(&was) {
        joined.entry(network.as_str()).or_default().push(application.as_str());
    }
    let lines = Vec::from_iter(joined.iter().map(|(network, applications)| {
        format!("members of {network} reach all TCP ports of {}", applications.join(", "))
    }));
    (!lines.is_empty()).then(|| lines.join("; "))
}

/// Names the cluster whose update a window or a freeze holds longest.
fn update_waits(state: &State, tenant: &Name, row: &Deployment) -> Option<String> {
    let all = state.window_waits(tenant, row);
    let (cluster, wait) = all.iter().max_by_key(|(_, wait)| wait.until)?;
    let (name, count) = (&row.meta.name, all.len());
    let total = if count > 1 { format!(" on {count} clusters") } else { String::new() };
    Some(format!(
        "the update of {name} is held{total}: {cluster} is {}; `muster rollout resume {name} --now` sends it at once",
        wait.text
    ))
}

/// Says that the gate does not cover a cluster that was production, or whose environment looks like that.
pub(super) fn of_cluster(
    before: &State,
    state: &State,
    tenant: &Name,
    name: &Name,
) -> Option<v1::Warning> {
    let cluster = state.cluster(tenant, name).filter(|cluster| !cluster.is_production())?;
    let labels = ["environment", "env"].into_iter().filter_map(|key| cluster.meta.labels.get(key));
    let mut all =
        cluster.spec.environment.iter().map(Name::as_str).chain(labels.map(String::as_str));
    let similar = all.find(|text| {
        let text = text.to_lowercase();
        let has = |words: &[&str]| {
            text.split(|c: char| !c.is_ascii_alphabetic()).any(|word| words.contains(&word))
        };
        has(&["prod", "prd", "production", "live"]) && !has(&["non", "pre"])
    });
    let was_production = before.cluster(tenant, name).is_some_and(model::Cluster::is_production);
    let similar = was_production.then_some("no longer production").or(similar)?;
    let message = format!(
        "cluster {name} ({similar}) accepts uncertified versions: only the environment `{}` is gated",
        model::PRODUCTION
    );
    Some(v1::Warning {
        resource: format!("tenants/{tenant}/clusters/{name}"),
        code: "NOT_GATED".to_owned(),
        message,
    })
}

/// Names the clusters that a change of places takes out of production.
pub(super) fn of_places(before: &State, state: &State, tenant: &Name) -> Vec<v1::Warning> {
    let inherited = of_tenant(&before.clusters, tenant, None)
        .filter(|(_, row)| row.is_production() && row.inherited.contains_key("environment"));
    inherited.filter_map(|((_, name), _)| of_cluster(before, state, tenant, name)).collect()
}

/// Names a value of the label of metered hosts that was probably meant as `true`.
pub(super) fn of_metered_label(command: &model::Command) -> Option<v1::Warning> {
    use model::Command::{ApplyHost, ApplyObject};
    let (ApplyHost { tenant, draft, .. } | ApplyObject { tenant, draft, .. }) = command else {
        return None;
    };
    let label = model::Host::METERED_LABEL;
    let value =
        draft.labels.get(label).filter(|value| !["true", "false"].contains(&value.as_str()))?;
    Some(v1::Warning {
        resource: format!("tenants/{tenant}"),
        code: "LABEL_IGNORED".to_owned(),
        message: format!(
            "{label}={value} of {} does not mark any host as metered: write true or false",
            draft.name
        ),
    })
}

/// Names a single window or freeze that has ended in every time zone that it may have.
pub(super) fn of_past_window(state: &State, command: &model::Command) -> Option<v1::Warning> {
    let model::Command::ApplyObject { tenant, draft, spec } = command else { return None };
    let ObjectSpec::Window(window) = &**spec else { return None };
    let zone = if window.time_zone.is_empty() { "Etc/GMT+12" } else { &window.time_zone };
    let (now, name) = (state.globals.time, &draft.name);
    let calendar = api::schedule::calendar(window, zone, now).ok()?;
    calendar.intervals.iter().all(|interval| interval.end <= now).then(|| v1::Warning {
        resource: format!("tenants/{tenant}/windows/{name}"),
        code: "WINDOW_PAST".to_owned(),
        message: format!("window {name} is entirely in the past; check its dates"),
    })
}

/// Says where the schedule of a task or window has other times than its text suggests.
pub(super) fn of_schedule(state: &State, command: &model::Command) -> Vec<v1::Warning> {
    let model::Command::ApplyObject { tenant, draft, spec } = command else { return Vec::new() };
    let Some(cron) = spec.cron() else { return Vec::new() };
    let (kind, name) = (spec.kind(), &draft.name);
    let either_day = line::is_either_day(cron).then(|| {
        "a day has to match only one day field, as in earlier releases; set eitherDay: false to require both, as cron does"
            .to_owned()
    });
    let long_step = line::check_steps(cron).err().map(|rejection| rejection.message);
    let follows_sites = matches!(&**spec, ObjectSpec::Task(task) if task.schedule.as_ref().is_some_and(|schedule| *schedule.site_time));
    let all = [
        ("EITHER_DAY", either_day),
        ("UNEVEN_STEP", long_step.or_else(|| line::uneven_step(cron))),
        ("NO_TIME_ZONE", follows_sites.then(|| without_zone(state, tenant, name)).flatten()),
    ];
    let warning = |(code, message): (&str, Option<String>)| {
        Some(v1::Warning {
            resource: format!("tenants/{tenant}/{}/{name}", kind.plural()),
            code: code.to_owned(),
            message: format!("the schedule of {} {name}: {}", kind.word(), message?),
        })
    };
    all.into_iter().filter_map(warning).collect()
}

/// Names the hosts that follow a task's schedule in UTC.
fn without_zone(state: &State, tenant: &Name, task: &Name) -> Option<String> {
    let owner = model::TaskOwner::Task(task.clone());
    let others = state.task_counts(tenant, &owner).without_zone().checked_sub(1)?;
    let host = state.targets_of(tenant, &owner, None).find_map(|(_, row)| {
        row.order.as_ref()?.schedule.as_ref().filter(|schedule| schedule.time_zone.is_empty())?;
        row.holder()
    })?;
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    Some(format!(
        "it runs in UTC on host {host}{more}, without a site's time zone; set one with `muster site create SITE --time-zone ZONE`"
    ))
}

/// Says that no application of a deployment can have the extra copies that its strategy asks for.
fn surge_ignored(state: &State, tenant: &Name, row: &Deployment) -> Option<String> {
    let mut workloads = state.workloads_of(tenant, &row.meta.name, row.workload_revision);
    (*row.spec.strategy.max_surge > 0 && !workloads.any(|(_, workload)| workload.can_surge())).then(
        || {
            "maxSurge has no effect: it needs a stateless application without sidecars whose ports are all automatic"
                .to_owned()
        },
    )
}

/// Names the routes that a change leaves without their application or certificate.
pub(super) fn of_routes(before: &State, state: &State, tenant: &Name) -> Vec<v1::Warning> {
    let warnings = state.routes(tenant).filter_map(|(name, route)| {
        let problem = state.route_problem(tenant, route)?;
        let was_known = matches!(before.object(tenant, ObjectKind::Route, name), Some(ObjectSpec::Route(was)) if was == route)
            && before.route_problem(tenant, route).is_some();
        (!was_known).then(|| v1::Warning {
            resource: format!("tenants/{tenant}/routes/{name}"),
            code: "ROUTE_BROKEN".to_owned(),
            message: format!("route {name} cannot work: {problem}"),
        })
    });
    warnings.collect()
}

/// Names an application that stops without contact on a cluster where no other host could take it over.
fn stop_without_failover(state: &State, tenant: &Name, row: &Deployment) -> Option<String> {
    if *row.spec.stopped {
        return None;
    }
    let name = &row.meta.name;
    let ((.., application), _) =
        state.workloads_of(tenant, name, row.workload_revision).find(|(_, workload)| {
            workload.on_disconnect == model::OnDisconnect::Stop
                && *workload.process.stop_after_ms == 0
        })?;
    let ((.., cluster), _) = state.deployment_clusters_of(tenant, name).find(|(at, part)| {
        part.targeted
            && state.cluster(tenant, &at.2).is_some_and(|found| found.spec.members.len() == 1)
    })?;
    Some(format!(
        "{application} stops when its host loses contact, and cluster {cluster} has no other host; \
         set stopAfter (--stop-after) to let it run longer"
    ))
}

/// Says that no cluster has the labels of a selector, with the nearest label that clusters have.
fn no_match(state: &State, tenant: &Name, selector: &Labels) -> Option<String> {
    let clusters = || of_tenant(&state.clusters, tenant, None).map(|(_, cluster)| cluster);
    if clusters()
        .any(|cluster| selector.iter().all(|(key, value)| cluster.label(key) == Some(value)))
    {
        return None;
    }
    let pair = |(key, value): (&str, &str)| format!("{key}={value}");
    let mut counts = BTreeMap::new();
    for label in clusters().flat_map(model::Cluster::labels).map(pair) {
        *counts.entry(label).or_insert(0_u64) += 1;
    }
    let wanted: Vec<String> = selector.iter().map(|(key, value)| pair((key, value))).collect();
    let near = wanted.iter().find(|label| !counts.contains_key(*label)).and_then(|label| {
        let near = manifest::suggest::nearest(label, counts.keys().map(String::as_str))?;
        Some(format!("; {near} matches {}", counts.get(near)?))
    });
    Some(format!("no cluster has {}{}", wanted.join(","), near.unwrap_or_default()))
}
