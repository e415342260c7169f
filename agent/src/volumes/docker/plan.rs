//! Pairs the mounts of a project's containers with those of the jobs, by service, replica and path in the container.
//! So the names of Docker's volumes and the place of the project's folder do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use api::v1::{self, docker_mount::Fate, docker_task::Mount as JobMount};
use artifact::content::PackedContent;
use model::{Name, Rejection, VolumeKey};

use super::containers::{Container, Mount};
use super::{Allowed, allow, archive, failed, unreadable};

/// Most bytes of shipped files that are compared with those of the site, which takes as much memory.
const COMPARED_BYTES_MAX: u64 = 32 << 20;
/// The remedy for data that the agent cannot copy.
const BY_ARCHIVE: &str =
    "pack the files with tar in a container, and pass them to `muster volume import`";

/// The data for one volume.
#[derive(Debug, Default)]
pub(super) struct Filling {
    /// Paths of the host without links, by their paths in the volume.
    pub(super) parts: BTreeMap<PathBuf, PathBuf>,
    /// The digest of the volume's shipped files, if it has any.
    pub(super) content: String,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The name of the project under Docker.
    pub(super) project: String,
    pub(super) volumes: BTreeMap<VolumeKey, Filling>,
    pub(super) mounts: Vec<v1::DockerMount>,
    pub(super) warnings: Vec<String>,
    /// The copied paths, as Docker names them.
    sources: BTreeSet<PathBuf>,
    /// The services and paths at which a container writes to a folder that no job gets.
    stranded: Vec<(String, String)>,
}

/// The name that muster gives to a project or service.
fn as_name(text: &str) -> String {
    let name = text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_owned()
}

fn find_project(all: &[Container], wanted: &str) -> Result<String, Rejection> {
    let known = all.iter().filter(|own| !own.service.is_empty()).map(|own| own.project.as_str());
    let known: BTreeSet<&str> = known.collect();
    let alike: Vec<_> = known.iter().filter(|name| as_name(name) == wanted).collect();
    match alike[..] {
        _ if known.contains(wanted) => Ok(wanted.to_owned()),
        [only] => Ok((*only).to_owned()),
        _ => {
            let names = Vec::from_iter(known.into_iter().take(20)).join(", ");
            let others =
                if names.is_empty() { names } else { format!("; it has those of {names}") };
            let remedy = "name the project with --project; after `docker compose down`, run `docker compose up --no-start`";
            Err(failed(format!("Docker has no containers of project {wanted}{others}"), remedy))
        }
    }
}

impl Plan {
    pub(super) fn new(
        all: &[Container],
        (tenant, task): (&Name, &v1::DockerTask),
        allowed: &Allowed,
    ) -> Result<Self, Rejection> {
        let project = find_project(all, &task.project)?;
        let own = all.iter().filter(|own| own.project == project && !own.service.is_empty());
        let own: Vec<&Container> = own.collect();
        let mut plan = Self { project, ..Self::default() };
        for container in &own {
            let replicas = own.iter().filter(|other| other.service == container.service);
            let numbers: BTreeSet<u32> = replicas.map(|other| other.number).collect();
            let replica = numbers.range(..container.number).count();
            let application = as_name(&container.service);
            for (path, mount) in &container.mounts {
                let wanted = task.mounts.iter().find(|job| {
                    (&job.application, job.replica as usize, &job.path)
                        == (&application, replica, path)
                });
                let is_folder = mount.source.as_ref().is_none_or(|source| source.is_dir());
                if wanted.is_none() && mount.is_written && is_folder {
                    plan.stranded.push((container.service.clone(), path.clone()));
                }
                let row = match wanted {
                    Some(job) if !job.volume.is_empty() => {
                        plan.add(tenant, (container, mount), job)?
                    }
                    job => without_volume(mount, job, allowed)?,
                };
                let (service, path) = (container.service.clone(), path.clone());
                let row = v1::DockerMount { service, path, source: mount.name.clone(), ..row };
                // Replicas share most mounts.
                if !plan.mounts.contains(&row) {
                    plan.mounts.push(row);
                }
            }
        }
        plan.check_paths(allowed)?;
        plan.add_missing(task, all)?;
        plan.warn_of_outer_mounts(all);
        if let Some(error) = own.iter().find_map(|own| own.host_error.clone()) {
            return Err(error);
        }
        let returning = own.iter().filter(|own| own.returns).map(|own| own.name.as_str());
        let returning = returning.collect::<Vec<_>>().join(" ");
        if !returning.is_empty() {
            plan.warnings.push(format!(
                "Docker starts containers of the project again at the next boot; prevent that with `docker update --restart=no {returning}`"
            ));
        }
        Ok(plan)
    }

    /// The containers of the project, and all others that can write to the copied data.
    pub(super) fn users<'a>(&self, all: &'a [Container]) -> Vec<&'a Container> {
        let is_copied = |mount: &Mount| {
            let is_within = |path: &PathBuf| self.sources.iter().any(|own| path.starts_with(own));
            mount.is_written && mount.source.as_ref().is_some_and(is_within)
        };
        let is_user =
            |own: &&Container| own.project == self.project || own.mounts.values().any(is_copied);
        all.iter().filter(is_user).collect()
    }

    /// Adds a mount's data to the volume of a job.
    fn add(
        &mut self,
        tenant: &Name,
        (container, mount): (&Container, &Mount),
        job: &JobMount,
    ) -> Result<v1::DockerMount, Rejection> {
        let (name, volume) = (&mount.name, &job.volume);
        let key = VolumeKey::parse(tenant, volume, tenant)
            .ok_or_else(|| failed(format!("{volume} is not a valid name"), "upgrade the agent"))?;
        if container.has_shifted_owners {
            let message =
                "Docker runs in a user namespace, so the copies would have the wrong owners";
            return Err(failed(message.to_owned(), BY_ARCHIVE));
        }
        let Some(source) = &mount.source else {
            return Err(failed(
                format!("Docker's volume {name} is not a folder of the host"),
                BY_ARCHIVE,
            ));
        };
        // If both mount the same part of a volume, the job gets all of it.
        let (inner, source) = if mount.sub_path == job.sub_path {
            (PathBuf::new(), source.clone())
        } else {
            (PathBuf::from(&job.sub_path), mount.part().unwrap_or_default())
        };
        let real = fs::canonicalize(&source).map_err(|error| unreadable(&source, &error))?;
        if !real.is_dir() && (!real.is_file() || inner.as_os_str().is_empty()) {
            let message = format!("{} is not a folder, but volume {volume} is", source.display());
            return Err(failed(
                message,
                "put a file at that path of your project, and deploy with --ship",
            ));
        }
        let filling = self.volumes.entry(key).or_default();
        if let Some(other) =
            filling.parts.insert(inner, real.clone()).filter(|other| *other != real)
        {
            let message = format!(
                "both {} and {} would fill volume {volume}",
                other.display(),
                real.display()
            );
            return Err(failed(
                message,
                "give each its own volume, or remove the container that is outdated",
            ));
        }
        if !job.content.is_empty() {
            filling.content.clone_from(&job.content);
        }
        if mount.is_anonymous && container.started_at.is_none() {
            let message = format!(
                "container {} has never run, so its anonymous volume at {} is new",
                container.name, job.path
            );
            let remedy = "after `docker compose down` its data is in a dangling volume: copy that back, then start and stop the project";
            return Err(failed(message, remedy));
        }
        self.sources.insert(source);
        Ok(v1::DockerMount {
            fate: Fate::Copied.into(),
            volume: volume.clone(),
            ..Default::default()
        })
    }

    /// Drops the parts that an outer one includes, and checks that the others may be read.
    fn check_paths(&mut self, allowed: &Allowed) -> Result<(), Rejection> {
        for filling in self.volumes.values_mut() {
            let all = filling.parts.clone();
            filling.parts.retain(|inner, real| {
                let mut outer = inner.ancestors().skip(1).filter_map(|above| {
                    Some(all.get(above)?.join(inner.strip_prefix(above).ok()?))
                });
                outer.next().is_none_or(|within| within != *real)
            });
        }
        let parts = self.volumes.values().flat_map(|filling| filling.parts.values());
        let denied: BTreeSet<&PathBuf> = parts.filter(|real| !allowed.has(real)).collect();
        if let Some(own) = denied.iter().find(|real| allowed.is_own(real)) {
            let message = format!("{} overlaps the agent's own folder", own.display());
            return Err(failed(message, "move the project's data to another folder"));
        }
        if denied.is_empty() {
            return Ok(());
        }
        let paths: Vec<String> = denied.iter().map(|real| real.display().to_string()).collect();
        let remedy = allow(&paths);
        Err(failed(format!("the host does not allow reading {}", paths.join(", ")), &remedy))
    }

    /// Agents for monitoring and backups often mount a folder above all data, and rarely write there.
    fn warn_of_outer_mounts(&mut self, all: &[Container]) {
        for other in all.iter().filter(|other| other.is_running && other.project != self.project) {
            let written = other.mounts.values().filter(|mount| mount.is_written);
            let is_outer = |path: &&PathBuf| self.sources.iter().any(|own| own.starts_with(path));
            if let Some(path) = written.filter_map(|mount| mount.source.as_ref()).find(is_outer) {
                let (name, path) = (&other.name, path.display());
                self.warnings
                    .push(format!("container {name} runs, and can change the data through {path}"));
            }
        }
    }

    /// Lists the volumes without data. Fails if a job would probably start without data that Docker has.
    fn add_missing(&mut self, task: &v1::DockerTask, all: &[Container]) -> Result<(), Rejection> {
        for job in task.mounts.iter().filter(|job| !job.volume.is_empty()) {
            if self.mounts.iter().any(|row| row.volume == job.volume) {
                continue;
            }
            let message = format!("Docker has no data for {} at {}", job.application, job.path);
            let remedy =
                "deploy the services and mounts as Docker has them, and change them after the move";
            let is_moved = |(service, path): &&(String, String)| {
                as_name(service) == job.application || *path == job.path
            };
            if let Some((service, path)) = self.stranded.iter().find(is_moved) {
                return Err(failed(
                    format!("{message}, and that of {service} at {path} has no volume"),
                    remedy,
                ));
            } else if let Some(damaged) = all.iter().find(|container| container.is_damaged) {
                let message =
                    format!("{message}, and the container in {} is damaged", damaged.name);
                return Err(failed(message, "repair or remove that folder"));
            } else if self.volumes.is_empty() {
                return Err(failed(format!("{message}, nor for any other volume"), remedy));
            }
            self.mounts.push(v1::DockerMount {
                service: job.application.clone(),
                path: job.path.clone(),
                fate: Fate::Missing.into(),
                volume: job.volume.clone(),
                ..Default::default()
            });
        }
        Ok(())
    }
}

/// The fate of a mount at whose path the job has no volume.
fn without_volume(
    mount: &Mount,
    job: Option<&JobMount>,
    allowed: &Allowed,
) -> Result<v1::DockerMount, Rejection> {
    let source = mount.part();
    let real = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let left_out = |note: &str| (Fate::LeftOut, note.to_owned());
    let (fate, note) = match job {
        None => left_out("the deployment has no volume there"),
        Some(JobMount { application, host_path, .. }) if !host_path.is_empty() => match source {
            Some(source) if real(&source) == real(Path::new(host_path)) => {
                (Fate::InPlace, String::new())
            }
            Some(source) if mount.is_written && source.is_dir() => {
                let message = format!(
                    "{application} writes to {} under Docker, but would get {host_path}",
                    mount.name
                );
                return Err(failed(
                    message,
                    "deploy it with Docker's path or with a volume, or make its path a link to Docker's",
                ));
            }
            _ => left_out(&format!("the job mounts {host_path} instead")),
        },
        Some(job) => match source.and_then(|source| digest_of(&source, allowed)) {
            Some(digest) if digest == job.content => (Fate::Shipped, String::new()),
            Some(_) => left_out("the job gets the shipped files, which differ in content or mode"),
            None => left_out("the job gets the shipped files, which could not be compared"),
        },
    };
    Ok(v1::DockerMount { fate: fate.into(), note, ..Default::default() })
}

/// The digest that the files at a path would have if they were shipped.
fn digest_of(source: &Path, allowed: &Allowed) -> Option<String> {
    let real = fs::canonicalize(source).ok().filter(|real| allowed.has(real))?;
    archive::disk_usage(&real).ok().filter(|bytes| *bytes <= COMPARED_BYTES_MAX)?;
    Some(PackedContent::of_path(source).ok()?.digest.to_string())
}
