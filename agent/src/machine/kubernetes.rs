//! The Kubernetes of this host: the record of its installation, and the programs that speak to it.
//!
//! All of it lies in `kubernetes/` of the agent's folder. The distribution's own service runs the cluster, so it
//! needs no agent.

mod api_server;

pub(super) use api_server::Served;

use super::{commands, journal};
use crate::host_files::load;
use crate::{
    config::{AgentConfig, HostKubernetesConfig},
    driver::{Driver, DriverError},
    drivers::{
        helm::{HelmDriver, Kubernetes, PullSecrets},
        with_charts::WithCharts,
    },
    images::distribution::link_program,
    volumes::VolumeStore,
};
use guard::files::removed;
use identity::RotatingCertificate;
use model::{KubernetesVersion, Name};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
};

const RECORD: &str = "installation.json";
/// The folder with the programs that a distribution has brought for the agent.
const PROGRAMS: &str = "bin";

/// Says that the Kubernetes on this machine is muster's. It is written before the first command, so that an
/// interrupted installation can go on. Other releases read it too, so fields are optional and unknown ones ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Installation {
    pub(super) id: String,
    /// A machine that joins another tenant must not offer it this data.
    pub(super) tenant: String,
    /// The version that the API server reported last; `None` before the installation has succeeded, and from the
    /// begin of a removal.
    pub(super) version: Option<KubernetesVersion>,
    /// The distribution of the last installation or upgrade that succeeded.
    pub(super) distribution: String,
    /// The uid of the namespace `kube-system`, which differs in every cluster.
    pub(super) cluster: Option<String>,
    /// Whether another cluster answered at the last look.
    pub(super) is_replaced: bool,
    /// The volume claims at the last look. A removal has to name them also while the cluster is down.
    pub(super) claims: Vec<String>,
}

impl Installation {
    /// Whether a cluster is this one, and not one that somebody has put in its place.
    pub(super) fn owns(&self, served: &Served) -> bool {
        self.cluster.as_ref().is_none_or(|own| *own == served.cluster)
    }

    /// Whether the machine has another cluster in its place. For one that is down, its last answer counts.
    pub(super) fn is_replaced_by(&self, found: &Found) -> bool {
        let served = found.served.as_ref();
        served.map_or(self.is_replaced && found.is_present, |served| !self.owns(served))
    }
}

/// The Kubernetes that is really on the machine, whoever has installed it.
pub(super) struct Found {
    pub(super) is_present: bool,
    /// The version of its programs.
    pub(super) installed: Option<KubernetesVersion>,
    /// The answers of its API server, if that runs.
    pub(super) served: Option<Served>,
}

/// The place of Kubernetes on a host whose settings name a kubeconfig.
#[derive(Clone)]
pub(crate) struct HostKubernetes {
    pub(super) config: HostKubernetesConfig,
    folder: PathBuf,
    /// The certificate of the control plane's authority.
    pub(super) authority: PathBuf,
    cluster: Kubernetes,
    /// Tells the driver whether Kubernetes is installed.
    pub(super) takes_charts: Arc<AtomicBool>,
}

impl HostKubernetes {
    /// `None` without a kubeconfig in the settings, and for an agent that serves a cluster instead of its machine.
    pub(crate) fn of(agent: &AgentConfig) -> Option<Self> {
        let config = agent.machine.kubernetes.clone();
        if agent.kubernetes.is_some() || config.kubeconfig.as_os_str().is_empty() {
            return None;
        }
        let folder = agent.data.join("kubernetes");
        let cluster = Kubernetes::of_host(&config.kubeconfig, &folder, &folder.join(PROGRAMS));
        let authority = agent.identity().join("ca.pem");
        Some(Self { config, folder, authority, cluster, takes_charts: Arc::default() })
    }

    /// The way to its cluster, which may not exist yet.
    pub(crate) fn into_cluster(self) -> Kubernetes {
        self.cluster
    }

    /// Adds charts to the driver of the host's other jobs.
    pub(crate) fn driver(
        &self,
        guards: Arc<dyn Driver>,
        certificate: RotatingCertificate,
        volumes: Arc<VolumeStore>,
        (tenant, host): (Name, Name),
    ) -> Result<Arc<dyn Driver>, DriverError> {
        let registries = self.config.registries.clone();
        let secrets = Arc::new(PullSecrets::new(self.cluster.clone(), registries, certificate));
        let mut charts = HelmDriver::new(&self.folder, self.cluster.clone(), secrets)?;
        charts.use_volumes(volumes, tenant, host, self.takes_charts.clone());
        Ok(Arc::new(WithCharts { guards, charts, takes_charts: self.takes_charts.clone() }))
    }

    pub(super) fn installation(&self, tenant: &Name) -> Option<Installation> {
        let found: Installation = load(&self.folder.join(RECORD)).ok()?;
        (found.tenant == tenant.as_str()).then_some(found)
    }

    /// Whether there is a record, even if it cannot be read at the moment.
    pub(super) fn has_record(&self) -> bool {
        may_exist(&self.folder.join(RECORD))
    }

    pub(super) fn save(&self, installation: &Installation) -> io::Result<()> {
        journal::replace(&self.folder.join(RECORD), &serde_json::to_vec(installation)?)
    }

    /// Forgets the charts of a cluster that is gone.
    pub(super) fn forget_charts(&self) -> io::Result<()> {
        HelmDriver::forget_jobs(&self.folder)
    }

    /// Deletes all that the agent has of an installation. The record goes last, so a removal can be repeated.
    pub(super) fn forget(&self) -> io::Result<()> {
        self.forget_charts()?;
        HelmDriver::release_claims(&self.folder)?;
        for folder in [self.files(), self.folder.join(PROGRAMS), self.folder.join("helm")] {
            removed(fs::remove_dir_all(folder))?;
        }
        removed(fs::remove_file(self.folder.join(RECORD)))?;
        File::open(&self.folder)?.sync_all()
    }

    /// The folder with the files of the distribution, while a command needs them.
    pub(super) fn files(&self) -> PathBuf {
        self.folder.join("files")
    }

    /// Fails unless the distribution or the host has a Helm that the driver can use.
    pub(super) async fn check_helm(&self) -> Result<(), DriverError> {
        let files = self.files();
        if !files.join("helm").exists() {
            return self.cluster.check_helm().await;
        }
        let candidate = Kubernetes::of_host(&self.config.kubeconfig, &self.folder, &files);
        candidate.check_helm().await
    }

    /// Keeps `helm` and `kubectl` of the distribution for the driver.
    pub(super) fn keep_programs(&self) -> io::Result<()> {
        let programs = self.folder.join(PROGRAMS);
        fs::create_dir_all(&programs)?;
        for name in ["helm", "kubectl"] {
            let (from, new) = (self.files().join(name), programs.join("new"));
            if from.exists() {
                link_program(&from, &new)?;
                fs::rename(new, programs.join(name))?;
            }
        }
        File::open(programs)?.sync_all()
    }

    /// Looks at the machine.
    ///
    /// # Errors
    /// If the version command fails, because then nothing is known.
    pub(super) async fn find(&self) -> Result<Found, String> {
        let output = self.folder.join("version");
        let Some(lines) = commands::lines(&self.config.version_command, &output).await else {
            let words = commands::last_words(&output.with_extension("log"));
            return Err(format!("host.kubernetes.version_command failed{words}"));
        };
        let text = lines.join(" ");
        let installed = text.split_whitespace().find_map(|word| word.parse().ok());
        let is_present = !lines.is_empty() || may_exist(&self.config.kubeconfig);
        Ok(Found { is_present, installed, served: self.served().await.ok() })
    }
}

fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}
