//! Makes the specification that a guard gets, and the values of its secrets.

use std::path::PathBuf;

use guard::network::HostPort;
use guard::spec::{JobLimits, LogLimits};
use model::{
    Assignment, CHART_PLACEHOLDER, CHART_SECRET_TYPE, JobKey, Name, Process, ReplicaMode, Value,
    ValuePart, Workload, named_secrets,
};
use sha2::{Digest, Sha256};
use storage::Disk;

use super::{Executor, StartError, id_of};
use crate::driver::{Cause, DriverError, DriverKind, JobSpec, PodImage, SecretVariable};
use crate::drivers::helm::{RESTART, with_type};
use crate::host::naming::{self, DataFolder};
use crate::reconcile::Failure;

/// Names with this prefix are reserved: the next agent reads them back.
const RESERVED: &str = "MUSTER_";
/// Longest variable that Linux passes to a program, with its name.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 2;

impl<D: Disk> Executor<D> {
    pub(super) async fn spec(
        &self,
        folder: &DataFolder,
        assignment: Assignment,
        workload: &Workload,
    ) -> Result<JobSpec, StartError> {
        let key = &folder.key;
        let mut modules = match workload.image {
            model::OWN_PROGRAM => vec![crate::database::module()],
            image => self.images.modules(image).await?,
        };
        for content in workload.process.contents().collect::<Vec<_>>() {
            // Finds a damaged one, which is then fetched again.
            self.images.modules(content).await?;
            // A job must not start without its mask.
            self.images.passwords(content).await?;
        }
        let env = environment(key, workload);
        if let Some(first) = modules.first_mut()
            && !workload.process.args.is_empty()
        {
            first.args.clone_from(&workload.process.args);
        }
        for module in &mut modules {
            module.env.retain(|(name, _)| {
                !name.starts_with(RESERVED)
                    && !workload.env.contains_key(name)
                    && !env.iter().any(|(other, _)| other == name)
            });
            module.env.extend(env.iter().cloned());
        }
        let partition = match key.slot {
            model::Slot::Partition(number) => Some(number),
            model::Slot::Host(_) | model::Slot::Run(_) => None,
        };
        let ports = workload.serving.ports.values().copied().flatten();
        Ok(JobSpec {
            tenant: key.tenant.to_string(),
            deployment: key.deployment.to_string(),
            app: key.application.to_string(),
            slot: key.slot.to_string(),
            partition,
            num_partitions: workload.num_partitions,
            assignment: assignment.0,
            driver: workload.driver,
            modules,
            data_dir: folder.path(&self.data),
            limits: JobLimits::of(workload.limits),
            on_disconnect: workload.on_disconnect,
            stop_grace_ms: workload.stop_grace_ms,
            kill_margin_ms: super::KILL_MARGIN_MS,
            times: Default::default(),
            chart_step: None,
            pod_images: self.pod_images(workload).await,
            logs: LogLimits {
                file_bytes_max: self.config.log_file_bytes_max,
                files_max: self.config.log_files_max,
            },
            ports: ports.filter(|_| workload.process.network.is_none()).collect(),
            published: HostPort::all_of(&workload.serving, &workload.process),
            default_subnet: String::new(),
            account: String::new(),
            probes: workload.serving.probes.clone(),
            process: self.process(workload).await?,
            has_secrets: named_secrets(workload.env.values()).next().is_some(),
            secret_files: Vec::new(),
            workload_id: workload_id(folder, workload),
            stateless: workload.serving.copies == ReplicaMode::Stateless,
            gives_way: false,
            input: None,
            lease: PathBuf::new(),
            cgroup: String::new(),
        })
    }

    /// Prepares the job of a task's attempt. With `shared` it gets the data folder of an application instead of its own.
    pub(crate) async fn prepare_task(
        &self,
        (own, shared): (&DataFolder, Option<DataFolder>),
        assignment: Assignment,
        workload: &Workload,
        adjust: impl FnOnce(&mut JobSpec),
    ) -> Result<(), Failure> {
        let id = id_of(&own.key)?;
        let prepared = async {
            let mut spec = self.spec(own, assignment, workload).await?;
            self.secrets(workload).await?;
            spec.data_dir = shared.map_or(spec.data_dir, |folder| folder.path(&self.data));
            spec.process.address.0.clear();
            adjust(&mut spec);
            Ok::<_, StartError>(self.driver.prepare(&id, spec).await?)
        };
        prepared.await.map_err(|error| error.failure(&own.key))
    }

    /// The specification of a job for the driver of rehearsals.
    pub(crate) async fn rehearsed_spec(
        &self,
        key: &JobKey,
        data_dir: PathBuf,
        workload: &Workload,
    ) -> Result<JobSpec, Failure> {
        let folder = DataFolder { key: key.clone(), deployment: None };
        let spec = self.spec(&folder, Assignment(0), workload).await;
        Ok(JobSpec { data_dir, gives_way: true, ..spec.map_err(|error| error.failure(key))? })
    }

    async fn pod_images(&self, workload: &Workload) -> Vec<PodImage> {
        let mut all = Vec::new();
        for name in workload.process.chart.images.iter() {
            all.push(self.images.pod_image(name).await);
        }
        all
    }

    /// The settings of a workload, with the stored values of its chart.
    async fn process(&self, workload: &Workload) -> Result<Process, StartError> {
        let mut process = workload.process.0.clone();
        for text in process.chart.documents_mut() {
            let Ok(digest) = text.parse() else { continue };
            *text = model::interpolate(&self.images.values(&self.tenant, digest).await?, |name| {
                let is_label =
                    name.starts_with("cluster.labels.") || name.starts_with("host.labels.");
                literal(workload, &format!("{CHART_PLACEHOLDER}{name}")).or(is_label.then_some(""))
            });
        }
        Ok(process)
    }

    /// The secrets of a job. The guard gets them by a pipe.
    pub(crate) async fn secrets(
        &self,
        workload: &Workload,
    ) -> Result<Vec<SecretVariable>, DriverError> {
        let mut secrets = Vec::new();
        for (variable, value) in &workload.env {
            if let Value::Joined(parts) = value {
                secrets.push(self.joined(variable, parts, workload).await?);
            }
            let Value::SecretRef { name, key, file, path } = value else { continue };
            let Some(value) = self.secrets.value(name, key, workload.spec_revision).await else {
                return Err(missing(name, key));
            };
            if **file && workload.driver == DriverKind::Wasm {
                let message =
                    format!("{variable}: wasm jobs do not support secrets with `file: true`");
                return Err(DriverError::transient(Cause::Spec, message));
            }
            if !path.is_empty() && workload.driver != DriverKind::Container {
                let message = format!("{variable}: only containers support secrets with a `path`");
                return Err(DriverError::transient(Cause::Spec, message));
            }
            let value = value.expose().clone();
            let is_text = std::str::from_utf8(&value).is_ok_and(|text| !text.contains('\0'));
            let is_long = workload.driver != DriverKind::Helm
                && variable.len() + value.len() > VARIABLE_BYTES_MAX;
            if !**file && (!is_text || is_long) {
                let why = if is_long { "too long for a variable" } else { "not text" };
                let message =
                    format!("key {key} of secret {name} is {why}: set `file: true` on {variable}");
                return Err(DriverError::transient(Cause::Spec, message));
            }
            let secret = SecretVariable {
                name: variable.clone(),
                value,
                file: **file,
                path: path.0.clone(),
            };
            secrets.push(match literal(workload, &format!("{CHART_SECRET_TYPE}{variable}")) {
                None => secret,
                Some(kind) => with_type(secret, kind).map_err(|rule| {
                    let message = format!("key {key} of secret {name} does not fit: {rule}");
                    DriverError::transient(Cause::Spec, message)
                })?,
            });
        }
        Ok(secrets)
    }

    /// A variable that has values of secrets among its parts.
    async fn joined(
        &self,
        variable: &str,
        parts: &[ValuePart],
        workload: &Workload,
    ) -> Result<SecretVariable, DriverError> {
        let unfit = |why: &str| DriverError::transient(Cause::Spec, format!("{variable} {why}"));
        let mut value = Vec::new();
        for part in parts {
            match part {
                ValuePart::Text(text) => value.extend(text.bytes()),
                ValuePart::Secret { name, key } => {
                    let found = self.secrets.value(name, key, workload.spec_revision).await;
                    value.extend_from_slice(found.ok_or_else(|| missing(name, key))?.expose());
                }
                ValuePart::SiteSecret { .. } => return Err(unfit("names no secret of this site")),
            }
            if variable.len() + value.len() > VARIABLE_BYTES_MAX {
                return Err(unfit("is too long with the values of its secrets"));
            }
        }
        if !std::str::from_utf8(&value).is_ok_and(|text| !text.contains('\0')) {
            return Err(unfit("has a value of a secret that is not text"));
        }
        Ok(SecretVariable { name: variable.to_owned(), value, file: false, path: String::new() })
    }
}

/// The variables of a job that are no secrets.
fn environment(key: &JobKey, workload: &Workload) -> Vec<(String, String)> {
    let own = workload.env.iter().filter(|(name, _)| !name.starts_with(RESERVED));
    let mut env: Vec<(String, String)> = own
        .filter_map(|(name, value)| match value {
            Value::Literal(text) => Some((name.clone(), text.clone())),
            Value::SecretRef { .. } | Value::DatabaseRef { .. } | Value::Joined(_) => None,
        })
        .collect();
    env.extend(naming::environment(key, workload.spec_revision));
    if workload.driver == DriverKind::Helm {
        let restarts = ["MUSTER_RESTARTS", "MUSTER_RESTARTS_HERE"]
            .map(|name| literal(workload, name).unwrap_or("0"));
        env.push((RESTART.to_owned(), restarts.join(".")));
    }
    env
}

fn literal<'a>(workload: &'a Workload, name: &str) -> Option<&'a str> {
    match workload.env.get(name)? {
        Value::Literal(text) => Some(text),
        Value::SecretRef { .. } | Value::DatabaseRef { .. } | Value::Joined(_) => None,
    }
}

/// Differs between workloads that do not run alike, and between deployments. A restart does not change it.
fn workload_id(folder: &DataFolder, workload: &Workload) -> String {
    let env: Vec<_> = workload.env.iter().filter(|(name, _)| !name.starts_with(RESERVED)).collect();
    let Workload { image, limits, serving, process, .. } = workload;
    let process = layer_settings(process);
    let mut fields = serde_json::json!([folder.deployment, image, limits, env, serving, process]);
    // Fields that a later release adds must not cost running containers their layers.
    drop_defaults(&mut fields);
    hex::encode(Sha256::digest(fields.to_string()))
}

/// The settings without those that only say where and when a job starts.
fn layer_settings(process: &Process) -> serde_json::Value {
    let mut settings = serde_json::json!(process);
    if let Some(fields) = settings.as_object_mut() {
        for field in ["group", "host_selector", "depends_on", "restart", "sidecar_of", "address"] {
            fields.remove(field);
        }
    }
    settings
}

fn drop_defaults(value: &mut serde_json::Value) {
    use serde_json::Value::{Array, Null, Object};
    match value {
        Array(items) => items.iter_mut().for_each(drop_defaults),
        Object(fields) => fields.retain(|_, field| {
            drop_defaults(field);
            let is_empty = field.as_array().is_some_and(Vec::is_empty)
                || field.as_object().is_some_and(|map| map.is_empty());
            !(is_empty || *field == Null || *field == false || *field == 0 || *field == "")
        }),
        _ => {}
    }
}

fn missing(name: &Name, key: &str) -> DriverError {
    let message =
        format!("secret {name} with key {key} not found: set it with `muster secret set {name}`");
    DriverError::transient(Cause::Secret, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise an upgrade of the agent would cost every container its writable layer.
    #[test]
    fn no_default_of_a_setting_enters_the_id_of_a_workload() {
        let mut process = Process::default();
        process.volumes.push(model::Volume { path: "/data".into(), ..Default::default() });
        process.host_selector.insert("camera".into(), "true".into());
        let mut settings = layer_settings(&process);
        drop_defaults(&mut settings);
        assert_eq!(settings, serde_json::json!({ "volumes": [{ "path": "/data" }] }));
    }
}
