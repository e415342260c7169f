//! The workload as a host gets it: with the numbers of its ports, and with the values of its cluster and host.

use crate::{
    CHART_PLACEHOLDER, Cluster, DriverKind, Host, JobKey, KeptLabels, Labels, Name, ScheduledState,
    Slot, State, TaskKey, Value, ValuePart, Workload, expected_workload,
    placeholder::{LabelSources, Placeholder},
};
use std::{collections::BTreeMap, sync::Arc};

/// The order with all values filled in. Its workload revision selects the values of labels that have changed.
pub(crate) fn resolved(
    state: &State,
    key: &JobKey,
    (host, kept): (&Name, Option<&KeptLabels>),
    scheduled: &ScheduledState,
) -> ScheduledState {
    let globals = &state.globals;
    let fills = !state.is_before(6) && scheduled.workload.spec_revision >= *globals.filled_since;
    let names =
        |value: &Value| !value.parts().is_empty() || value.texts().any(|text| text.contains("${"));
    let fills = fills && scheduled.workload.env.values().any(names);
    let ports = scheduled.ports.as_deref();
    let has_templates = scheduled.workload.process.file_options.values().any(|file| file.template);
    let is_chart = scheduled.workload.driver == DriverKind::Helm && !state.is_before(10);
    let has_tasks = !(scheduled.workload.process.migrations.is_empty()
        && scheduled.workload.process.after_tasks.is_empty());
    let site =
        state.host(&key.tenant, host).and_then(|row| state.site(&key.tenant, row.site.as_ref()?));
    // The variables of a chart are its values.
    let proxies = site
        .filter(|_| scheduled.workload.driver != DriverKind::Helm)
        .map(|site| site.proxy.variables(state.uses_names(&scheduled.workload)))
        .unwrap_or_default();
    if ports.is_none()
        && proxies.is_empty()
        && !fills
        && !has_templates
        && !is_chart
        && !has_tasks
        && scheduled.workload.process.reservations.is_empty()
        && scheduled.workload.process.address.is_empty()
        && scheduled.workload.process.depends_on.is_empty()
    {
        return scheduled.clone();
    }
    let mut workload = scheduled.workload.as_ref().clone();
    // Only control reads them.
    (workload.process.0.migrations, workload.process.0.after_tasks) = Default::default();
    workload.process.0.reservations = Default::default();
    // A job that stops needs them for the order of the stops.
    workload
        .process
        .depends_on
        .retain(|name, _| !scheduled.active || comes_to_host(state, key, name));
    for (name, value) in proxies {
        // A variable of the job replaces both spellings.
        if !scheduled.workload.env.keys().any(|own| own.eq_ignore_ascii_case(&name)) {
            workload.env.insert(name, Value::Literal(value));
        }
    }
    let cluster = state.cluster(&key.tenant, &key.cluster);
    let sources = LabelSources { cluster, host: state.host(&key.tenant, host), kept };
    let names = state.placeholder_names(&key.tenant, &scheduled.workload, sources);
    let kept = kept.filter(|_| gets_all_labels(state, key, &workload));
    let mut values: BTreeMap<_, _> = kept.into_iter().flat_map(|kept| kept.on(host)).collect();
    for placeholder in names.iter().filter_map(|name| Placeholder::parse(name)) {
        let value = sources.value_at(workload.spec_revision, placeholder);
        values.extend(value.map(|value| (placeholder.name, value)));
    }
    fill_texts(state, (key, host), &values, (fills, is_chart), &mut workload);
    if is_chart && !state.is_before(18) {
        workload.name_stand_ins();
    }
    sources.name_secrets(state, key, &mut workload);
    if let Some(numbers) = ports {
        fill_ports(&mut workload, numbers);
    }
    ScheduledState { workload: Arc::new(workload), ..scheduled.clone() }
}

/// Whether a chart gets labels that it is not known to use. Each of them can cause an upgrade of its release.
fn gets_all_labels(state: &State, key: &JobKey, workload: &Workload) -> bool {
    state.is_before(16)
        || workload.spec_revision < *state.globals.pinned_since
        || state.may_use_any_label(&key.tenant, workload)
}

/// Fills the address and the templates, and with the two flags the variables and the values of a chart. Below
/// level 15 there are no `values`, and a missing label is empty.
fn fill_texts(
    state: &State,
    (key, host): (&JobKey, &Name),
    values: &BTreeMap<&str, &str>,
    (fills_env, is_chart): (bool, bool),
    workload: &mut Workload,
) {
    let of_cluster =
        &state.cluster(&key.tenant, &key.cluster).map(Cluster::merged_labels).unwrap_or_default();
    let of_host = &state.host(&key.tenant, host).map(Host::merged_labels).unwrap_or_default();
    let value_of = |name: &str| match name.split_once('.')? {
        _ if values.contains_key(name) => values.get(name).copied(),
        ("cluster", "name") => Some(key.cluster.as_str()),
        ("host", "name") => Some(host.as_str()),
        ("cluster", rest) => label(of_cluster, rest),
        ("host", rest) => label(of_host, rest),
        _ => None,
    };
    for value in workload.env.values_mut().filter(|_| fills_env) {
        match value {
            Value::Literal(text) => *text = interpolate(text, value_of),
            Value::Joined(parts) => parts.iter_mut().for_each(|part| {
                if let ValuePart::Text(text) = part {
                    *text = interpolate(text, value_of);
                }
            }),
            Value::SecretRef { .. } | Value::DatabaseRef { .. } => {}
        }
    }
    let process = &mut workload.process.0;
    process.address.0 = interpolate(&process.address, value_of);
    for (path, _) in process.file_options.iter().filter(|(_, file)| file.template) {
        if let Some(text) = process.files.get_mut(path) {
            *text = interpolate(text, value_of);
        }
    }
    if is_chart {
        let none = &Labels::new();
        let (of_cluster, of_host) = if gets_all_labels(state, key, workload) {
            (of_cluster, of_host)
        } else {
            (none, none)
        };
        let places = [("cluster", &key.cluster, of_cluster), ("host", host, of_host)];
        fill_chart(workload, places, values, &value_of);
    }
}

/// Whether another application of a job's group gets its host. The agent would wait forever for one that does not.
fn comes_to_host(state: &State, key: &JobKey, application: &Name) -> bool {
    let slot = if let Slot::Host(_) = key.slot { key.slot.clone() } else { Slot::Partition(0) };
    let first = JobKey { application: application.clone(), slot, ..key.clone() };
    expected_workload(state, &first).is_some()
}

fn fill_ports(workload: &mut Workload, numbers: &BTreeMap<Name, u16>) {
    for (name, number) in numbers {
        // The program of a port with a target knows that number.
        if workload.process.published(name).is_none_or(|port| port.target == 0)
            && !workload.process.is_members_port(name)
        {
            let number = Value::Literal(number.to_string());
            workload.env.entry(port_variable(name)).or_insert(number);
        }
    }
    workload.serving.0 = workload.serving.with_numbers(numbers, &workload.process);
}

fn fill_chart<'a>(
    workload: &mut Workload,
    places: [(&str, &Name, &Labels); 2],
    values: &BTreeMap<&str, &str>,
    value_of: &impl Fn(&str) -> Option<&'a str>,
) {
    // Names and labels have no characters that JSON or YAML would need escaped.
    let process = &mut workload.process.0;
    let files =
        process.files.iter_mut().filter(|(path, _)| !process.file_options.contains_key(*path));
    for text in process.chart.documents_mut().chain(files.map(|(_, text)| text)) {
        *text = interpolate(text, value_of);
    }
    // The agent fills the values that it fetches.
    if process.chart.stored().next().is_some() {
        // Agents of all releases look a placeholder up by its whole text, and leave an unknown one empty.
        for (name, text) in values.iter().filter(|(_, text)| !text.is_empty()) {
            let text = Value::Literal((*text).to_owned());
            workload.env.insert(format!("{CHART_PLACEHOLDER}{name}"), text);
        }
        for (of, name, labels) in places {
            let labels = labels.iter().map(|(key, text)| (format!("labels.{key}"), text.clone()));
            for (field, text) in labels.chain([("name".to_owned(), name.to_string())]) {
                let name = format!("{of}.{field}");
                let text = values.get(name.as_str()).map_or(text, |kept| (*kept).to_owned());
                workload.env.insert(format!("{CHART_PLACEHOLDER}{name}"), Value::Literal(text));
            }
        }
    }
}

/// The workload of a task as a host gets it.
pub(crate) fn resolved_workload(
    state: &State,
    (target, key): (&TaskKey, &JobKey),
    host: &Name,
    workload: &Arc<Workload>,
) -> Arc<Workload> {
    let (revision, ports, ending) = Default::default();
    let scheduled =
        ScheduledState { active: true, workload: workload.clone(), revision, ports, ending };
    resolved(state, key, (host, state.kept_for_task(target)), &scheduled).workload
}

/// The environment variable with the number of a port: `PORT_HTTP` for `http`.
fn port_variable(name: &Name) -> String {
    format!("PORT_{}", name.as_str().to_ascii_uppercase().replace('-', "_"))
}

/// The value of `labels.KEY`; a label that is not there is empty.
fn label<'a>(labels: &'a BTreeMap<String, String>, path: &str) -> Option<&'a str> {
    let key = path.strip_prefix("labels.")?;
    Some(labels.get(key).map_or("", String::as_str))
}

/// Replaces each `${NAME}` that has a value. Others stay: they may be meant for the program. `$${NAME}` stands for
/// the text `${NAME}`.
pub fn interpolate<'a>(text: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> String {
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, behind)) = rest.split_once("${") {
        let found = behind.split_once('}');
        let found = found.and_then(|(name, after)| Some((value_of(name)?, after)));
        match (found, before.strip_suffix('$')) {
            (Some((value, after)), None) => {
                out.push_str(before);
                out.push_str(value);
                rest = after;
            }
            (Some(_), Some(before)) => {
                out.push_str(before);
                out.push_str("${");
                rest = behind;
            }
            (None, _) => {
                out.push_str(before);
                out.push_str("${");
                rest = behind;
            }
        }
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_a_value_are_replaced_and_others_stay() {
        let value_of = |name: &str| (name == "cluster.name").then_some("north");
        let text = "a ${cluster.name}/${HOME} $cluster ${cluster.name";
        assert_eq!(interpolate(text, value_of), "a north/${HOME} $cluster ${cluster.name");
        let kept = "$${cluster.name} $${HOME}";
        assert_eq!(interpolate(kept, value_of), "${cluster.name} $${HOME}");
    }
}
