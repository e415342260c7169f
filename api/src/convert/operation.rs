//! Converts operations on hosts, and computes their status.

mod host_config;

use super::{
    field::{self, FieldResult},
    infrastructure::{duration_ms, duration_text},
};
use crate::{reason::bad_field, v1};
use model::{
    Contact, HostAction, HostRun, HostRunState, KubernetesVersion, Maintenance, Name, Object,
    Operation, State, Timestamp,
};
use std::collections::BTreeMap;

pub(super) const USUAL_PARALLEL: u32 = 10;
/// The order in which runs are shown.
const STATES: [(HostRunState, v1::HostRunState); 5] = [
    (HostRunState::Failed, v1::HostRunState::Failed),
    (HostRunState::Running, v1::HostRunState::Running),
    (HostRunState::Waiting, v1::HostRunState::Waiting),
    (HostRunState::Skipped, v1::HostRunState::Skipped),
    (HostRunState::Succeeded, v1::HostRunState::Succeeded),
];

fn action_to_proto(action: HostAction) -> (i32, String) {
    match action {
        HostAction::Reboot => (v1::HostAction::Reboot.into(), String::new()),
        HostAction::Update => (v1::HostAction::Update.into(), String::new()),
        HostAction::Upgrade(image) => (v1::HostAction::Upgrade.into(), image.to_string()),
        HostAction::InstallKubernetes => (v1::HostAction::InstallKubernetes.into(), String::new()),
        HostAction::UpgradeKubernetes => (v1::HostAction::UpgradeKubernetes.into(), String::new()),
        HostAction::RemoveKubernetes => (v1::HostAction::RemoveKubernetes.into(), String::new()),
        HostAction::Configure => (v1::HostAction::Configure.into(), String::new()),
    }
}

/// The work that the fields `action` and `image` name.
///
/// # Errors
/// `FIELD`.
pub fn action_from_proto(action: i32, image: &str) -> FieldResult<HostAction> {
    match v1::HostAction::try_from(action) {
        Ok(v1::HostAction::Upgrade) => field::digest("image", image).map(HostAction::Upgrade),
        Ok(v1::HostAction::Unspecified) | Err(_) => field::unknown_word(
            "action",
            "reboot, update, upgrade, install_kubernetes, upgrade_kubernetes, remove_kubernetes",
        ),
        Ok(_) if !image.is_empty() => {
            Err(bad_field("image", "only an upgrade has an image", "remove it"))
        }
        Ok(v1::HostAction::Reboot) => Ok(HostAction::Reboot),
        Ok(v1::HostAction::Update) => Ok(HostAction::Update),
        Ok(v1::HostAction::InstallKubernetes) => Ok(HostAction::InstallKubernetes),
        Ok(v1::HostAction::UpgradeKubernetes) => Ok(HostAction::UpgradeKubernetes),
        Ok(v1::HostAction::RemoveKubernetes) => Ok(HostAction::RemoveKubernetes),
        Ok(v1::HostAction::Configure) => Ok(HostAction::Configure),
    }
}

/// The state of a run; `None` if it is unknown.
pub fn state_from_proto(state: v1::HostRunState) -> Option<HostRunState> {
    STATES.into_iter().find(|(_, own)| *own == state).map(|(state, _)| state)
}

pub(super) fn to_proto(operation: &Operation) -> v1::OperationSpec {
    let (action, image) = action_to_proto(operation.action);
    v1::OperationSpec {
        action,
        image,
        hosts: operation.hosts.iter().map(Name::to_string).collect(),
        selector: operation.selector.clone(),
        all: operation.hosts.is_empty() && operation.selector.is_empty(),
        parallel: operation.parallel,
        repeat: operation.repeat,
        now: operation.now,
        soak: operation.soak_ms.map(duration_text).unwrap_or_default(),
        version: operation.version.0.as_ref().map(ToString::to_string).unwrap_or_default(),
        delete_data: operation
            .delete_data
            .iter()
            .map(|(host, id)| (host.to_string(), id.clone()))
            .collect(),
    }
}

pub(super) fn from_proto(spec: v1::OperationSpec) -> FieldResult<Operation> {
    // A list that a script left empty must not reboot the fleet.
    if spec.all != (spec.hosts.is_empty() && spec.selector.is_empty()) {
        return Err(bad_field(
            "hosts",
            "an operation is for some hosts or for all",
            "set hosts or selector, or else `all: true`",
        ));
    }
    let soak = Some(spec.soak).filter(|text| !text.is_empty());
    let version = Some(spec.version).filter(|text| !text.is_empty());
    let version =
        version.map(|text| text.parse::<KubernetesVersion>()).transpose().map_err(|bad| {
            bad_field("version", bad, "`muster kubernetes versions` lists the stored ones")
        })?;
    let mut delete_data = BTreeMap::new();
    for (host, id) in spec.delete_data {
        delete_data.insert(field::name("delete_data", &host)?, id);
    }
    Ok(Operation {
        action: action_from_proto(spec.action, &spec.image)?,
        hosts: field::name_set("hosts", &spec.hosts)?,
        selector: spec.selector,
        parallel: if spec.parallel == 0 { USUAL_PARALLEL } else { spec.parallel },
        repeat: spec.repeat,
        now: spec.now,
        soak_ms: soak.map(|text| duration_ms("soak", &text, 0)).transpose()?.into(),
        version: version.into(),
        delete_data: delete_data.into(),
        config: Default::default(),
    })
}

/// The details that a host needs for an operation on Kubernetes.
pub fn kubernetes_order(
    state: &State,
    (tenant, host): (&Name, &Name),
    operation: &Operation,
) -> Option<v1::KubernetesOrder> {
    let version = operation.version.0.as_ref();
    let distribution = version.and_then(|version| state.distribution(tenant, version));
    operation.action.is_of_kubernetes().then(|| v1::KubernetesOrder {
        version: version.map(ToString::to_string).unwrap_or_default(),
        distribution: distribution.map(|digest| digest.to_string()).unwrap_or_default(),
        installation: operation.delete_data.get(host).cloned().unwrap_or_default(),
    })
}

/// The message of a run.
pub fn run_to_proto(host: &Name, run: &HostRun) -> v1::HostRun {
    let (action, image) = action_to_proto(run.action);
    v1::HostRun {
        operation: run.operation.to_string(),
        host: host.to_string(),
        action,
        image,
        state: STATES
            .into_iter()
            .find(|(own, _)| *own == run.state)
            .map_or(0, |(_, state)| state.into()),
        since: Some(field::time(run.since)),
        id: run.id.0,
        text: run.text.clone(),
    }
}

/// The status, with the `most` most urgent runs.
pub(super) fn status(
    state: &State,
    tenant: &Name,
    (row, operation): (&Object, &Operation),
    now: Timestamp,
    most: usize,
) -> v1::OperationStatus {
    let (counts, maintenance) =
        (state.operation_counts(tenant, row.meta.uid), Maintenance::new(state, tenant, now));
    // A configuration skips only hosts that it is not meant for, and it waits for those that come later.
    let configures = operation.action == HostAction::Configure;
    let has = |state: HostRunState| {
        counts.contains_key(&state) && !(configures && state == HostRunState::Skipped)
    };
    let all = STATES.into_iter().flat_map(|(own, _)| state.runs_in(tenant, row.meta.uid, own));
    let mut runs: Vec<_> = all
        .take(most.max(1))
        .map(|(host, run)| {
            let text = match run.state {
                HostRunState::Waiting if has(HostRunState::Failed) => {
                    "waiting, because another host has failed".to_owned()
                }
                HostRunState::Waiting => state
                    .obstacle_of_run(tenant, operation, host, &maintenance)
                    .unwrap_or_else(|| "waiting for its turn".to_owned()),
                HostRunState::Skipped => host_config::skip_text(operation, host, &run.text),
                _ if run.watched().is_some() => state.watch_text((tenant, host), run),
                _ => run.text.clone(),
            };
            v1::HostRun { text, ..run_to_proto(&host.meta.name, run) }
        })
        .collect();
    let urgent = runs
        .first()
        .filter(|run| run.state() != v1::HostRunState::Succeeded && !run.text.is_empty());
    let text = urgent.map(|run| format!("{}: {}", run.host, run.text)).unwrap_or_default();
    runs.truncate(most);
    let word = match STATES.into_iter().map(|(own, _)| own).find(|own| has(*own)) {
        Some(own @ (HostRunState::Failed | HostRunState::Running | HostRunState::Waiting)) => {
            own.as_str()
        }
        _ if operation.repeat => "ACTIVE",
        _ if state.is_operation_in_steps(tenant, &row.meta.name) => "WAITING",
        Some(HostRunState::Succeeded) => "SUCCEEDED",
        None if configures => "ACTIVE",
        Some(HostRunState::Skipped) | None => "INCOMPLETE",
    };
    let mut waiting = state.runs_in(tenant, row.meta.uid, HostRunState::Waiting);
    let of_runs = v1::OperationStatus {
        done: matches!(word, "WAITING" | "SUCCEEDED")
            && has(HostRunState::Succeeded)
            && !has(HostRunState::Skipped)
            && waiting.all(|(host, _)| !matches!(host.contact, Contact::Connected { .. })),
        state: word.to_owned(),
        finished: !has(HostRunState::Running) && !matches!(word, "WAITING" | "ACTIVE"),
        counts: counts.iter().map(|(state, count)| (state.as_str().to_owned(), *count)).collect(),
        text,
        runs,
    };
    match &operation.config.0 {
        Some(rollout)
            if rollout.current.is_some()
                && !has(HostRunState::Failed)
                && !has(HostRunState::Running) =>
        {
            host_config::status(state, tenant, &rollout.name, of_runs)
        }
        _ => of_runs,
    }
}
