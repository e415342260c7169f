//! Checks of a host: its agent, its certificate, and its way to the control nodes.

use super::{
    bundle, certificates, clock,
    ports::{self, Dialer, PROXY_VARIABLES, Probe},
    processes,
    report::Section,
    subjects::{AGENT_DATA, is_same_folder, unit_variables},
};
use crate::agent_verb::settings::AgentSettings;
use agent::config::{ExecutablesConfig, consent};
use agent::contact::{self, Contact};
use agent::{AgentConfig, driver::JobState, guard::files};
use api::{rpc, v1};
use futures::future::select_ok;
use identity::{CertificateBundle, CertificateRequest, Principal};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    env, fs, io,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const SETTINGS_FILE: &str = "/etc/muster/agent.toml";
const VARIABLES_FILE: &str = "/etc/muster/agent.env";
const READ_LOG: &str = "read the agent's log with `journalctl -u muster-agent`";

/// The content of an agent's folder.
pub(super) struct HostFolder {
    pub(super) data: PathBuf,
    /// The user as whom the agent runs.
    pub(super) owner: u32,
    /// The variables of the agent's unit; `None` if the folder is not the unit's.
    variables: Option<io::Result<BTreeMap<String, String>>>,
    /// `None` if they are invalid.
    settings: Option<AgentSettings>,
    /// `None` before the machine has joined.
    certificate: Option<Result<CertificateBundle, identity::Error>>,
    servers: Vec<String>,
    process: io::Result<Option<u32>>,
    jobs: Vec<Value>,
    /// For each chart whose package carries images, why they do not come from the mirror.
    bypasses: Vec<Option<String>>,
}

impl HostFolder {
    pub(super) fn read(data: &Path) -> Self {
        let mut variables =
            is_same_folder(data, AGENT_DATA).then(|| unit_variables(VARIABLES_FILE));
        let own = variables.iter().flatten().next().cloned().unwrap_or_default();
        let file =
            Some(Path::new(SETTINGS_FILE)).filter(|file| variables.is_some() && file.exists());
        let managed = agent::machine::managed_settings(data);
        let pairs = own.clone().into_iter().collect();
        let consents = AgentSettings::consents(data, file, own.clone());
        let settings = AgentSettings::load_managed(file, pairs, consents, &managed).ok();
        if let (Some(Ok(variables)), Some(settings)) = (&mut variables, &settings) {
            prefer_proxy_settings(variables, settings);
        }
        let paths = AgentConfig::new(data.to_owned());
        let saved: Vec<String> = files::read_json(&paths.servers_path()).unwrap_or_default();
        let named = own.get("MUSTER_SERVER").into_iter().flat_map(|list| list.split(','));
        Self {
            data: data.to_owned(),
            owner: fs::metadata(data).map_or(0, |folder| folder.uid()),
            variables,
            certificate: CertificateBundle::exists(&paths.identity())
                .then(|| CertificateBundle::load(&paths.identity())),
            servers: named.map(str::to_owned).chain(saved).collect(),
            settings,
            process: processes::lock_holder(&data.join("lock")),
            jobs: jobs(data),
            bypasses: agent::drivers::helm::mirror_bypasses(data),
        }
    }

    fn unit_variables(&self) -> Option<&BTreeMap<String, String>> {
        self.variables.as_ref()?.as_ref().ok()
    }

    fn unit_has_proxy(&self) -> bool {
        self.unit_variables()
            .is_some_and(|own| PROXY_VARIABLES.iter().any(|name| own.contains_key(*name)))
    }

    /// Runs this program again with the proxy of the agent's unit, which a shell does not have. A process with threads
    /// cannot change its own variables.
    pub(super) fn adopt_proxy(&self) {
        let Some(own) = self.unit_variables().filter(|_| self.unit_has_proxy()) else { return };
        let names = PROXY_VARIABLES.into_iter().chain(["NO_PROXY", "no_proxy"]);
        if names.clone().all(|name| env::var(name).ok().as_ref() == own.get(name)) {
            return;
        }
        let mut again = Command::new("/proc/self/exe");
        again.args(env::args_os().skip(1));
        for name in names {
            match own.get(name) {
                Some(value) => again.env(name, value),
                None => again.env_remove(name),
            };
        }
        // If it fails, the checks go on with the variables of the shell.
        drop(again.exec());
    }
}

/// The agent prefers its settings to its variables, so the checks have to take the same way.
fn prefer_proxy_settings(variables: &mut BTreeMap<String, String>, settings: &AgentSettings) {
    let network = settings.clone().into_config(PathBuf::new(), Vec::new()).network;
    for (name, value) in [("HTTPS_PROXY", network.proxy), ("NO_PROXY", network.no_proxy)] {
        if !value.is_empty() {
            variables.remove(&name.to_lowercase());
            variables.insert(name.to_owned(), value);
        }
    }
}

/// The last state that each guard wrote. Specifications have the jobs' variables, and messages may quote their output.
fn jobs(data: &Path) -> Vec<Value> {
    let job = |entry: fs::DirEntry| {
        let state: JobState = files::read_json(&entry.path().join(files::STATE)).ok()?;
        Some(json!({
            "name": entry.file_name().to_string_lossy(),
            "phase": state.phase,
            "restarts": state.restarts,
            "exit_reason": state.exit.map(|exit| exit.reason),
            "isolation": state.isolation,
        }))
    };
    fs::read_dir(data.join("jobs")).into_iter().flatten().flatten().filter_map(job).collect()
}

pub(super) async fn check(host: &HostFolder, named: &[String], limit: Duration) -> Section {
    let certificate = host.certificate.as_ref().and_then(|own| own.as_ref().ok());
    let (tenant, name) = match certificate.map(|own| &own.identity().principal) {
        Some(Principal::Agent { tenant, host }) => (tenant.as_str(), host.as_str()),
        _ => ("TENANT", "NAME"),
    };
    let mut section = Section::new(certificate.map_or("host".into(), |_| format!("host {name}")));
    let join = format!(
        "start the agent with a new token from `muster token create --kind agent --tenant {tenant}`"
    );
    check_agent(&mut section, host);
    check_settings(&mut section, host);
    check_root(&mut section, &host.data);
    match host.bypasses.iter().flatten().next() {
        Some(why) => section.warning(
            "mirror",
            why,
            "set the mirror up, and run `muster restart` for the chart",
        ),
        None if host.bypasses.is_empty() => {}
        None => section.ok("mirror", "Kubernetes gets the images of packages from the agent"),
    }
    match &host.certificate {
        Some(own) => {
            let renew = "the agent renews it while it runs and is in contact";
            let replace = format!(
                "run `muster host approve {name}` if `muster get hosts` shows it waiting, or {join}"
            );
            certificates::of_own(&mut section, own, (renew, &replace));
        }
        None => section.failed(
            "certificate",
            "this machine has not joined",
            &format!("approve it if `muster get hosts` shows it waiting; otherwise {join}"),
        ),
    }
    let dialer = Dialer::new(certificate, limit);
    let mut probes = dialer.probe_all(&[named, &host.servers].concat()).await;

    let members = check_admission(&mut section, (certificate, &probes), (name, &join)).await;
    dialer.probe_more(&mut probes, members.iter().map(|(_, addr)| addr)).await;
    let remedy = format!("the agent does not have this shell's proxy: set it in {VARIABLES_FILE}");
    let lacks_proxy = host.unit_variables().is_some() && !host.unit_has_proxy();
    ports::judge(&mut section, &probes, (named, &members), lacks_proxy.then_some(&remedy));
    clock::judge(&mut section, &probes);
    certificates::of_nodes(&mut section, &probes);
    section.attach("jobs.json", json!(host.jobs));
    section
}

fn check_agent(section: &mut Section, host: &HostFolder) {
    match &host.process {
        Ok(Some(pid)) => section.ok("agent", &format!("it runs as process {pid}")),
        Ok(None) => {
            let mut message = format!("no agent runs on {}", host.data.display());
            if let Ok(Some(last)) = contact::read(&host.data)
                && let Contact::Failed { reason } = last.contact
            {
                message = format!("{message}; the last one ended: {reason}");
            }
            let remedy =
                format!("run `systemctl start muster-agent`; if it ends again, {READ_LOG}");
            return section.failed("agent", &message, &remedy);
        }
        Err(error) => {
            let message = format!("the list of locks cannot be read: {error}");
            section.skipped("agent", &message, "run `systemctl status muster-agent`");
        }
    }
    let record = contact::read(&host.data).ok().flatten().filter(|record| record.is_current);
    match record.map(|record| record.contact) {
        Some(Contact::Connected { .. }) => {
            section.ok("contact", "the agent has a session with the control plane");
        }
        _ => section.warning("contact", "the agent reports no session", READ_LOG),
    }
}

/// Names the permission for root that nobody has chosen.
fn check_root(section: &mut Section, data: &Path) {
    if ExecutablesConfig::is_inherited(data) {
        let file = consent::path(data, &model::Grant::Root);
        let remedy = format!(
            "run `muster deploy IMAGE --name NAME --user nobody` for this host's executables, or write \
             `user: nobody` in their manifests and those of tasks; then delete {}, and restart the agent",
            file.display()
        );
        let message = "executables may run as root, because this host joined before 0.18";
        section.warning("root", message, &remedy);
    }
}

fn check_settings(section: &mut Section, host: &HostFolder) {
    let settings = match (&host.variables, &host.settings) {
        (Some(Err(error)), _) => {
            let message = format!("{VARIABLES_FILE} cannot be read: {error}");
            return section.all_skipped(&["settings", "ports"], &message, "run it with sudo");
        }
        (_, Some(settings)) => settings,
        // The error would quote the file, which may have a secret by mistake.
        (_, None) => {
            let message = format!("{SETTINGS_FILE} or {VARIABLES_FILE} has an invalid setting");
            return section.failed("settings", &message, READ_LOG);
        }
    };
    if host.variables.is_some() {
        section.ok("settings", "the agent's settings are valid");
        section.attach("agent-settings.json", bundle::without_texts(json!(settings)));
    }
    let AgentConfig { network, machine, .. } =
        settings.clone().into_config(PathBuf::new(), Vec::new());
    if host.variables.is_some() {
        check_configuration(section, &host.data, machine.managed);
    }
    if !machine.kubernetes.install_command.is_empty() {
        section.ok("kubernetes", "this host allows Kubernetes, and so root for the pods of charts");
    }
    let (kind, from, to) = match network.port_from {
        0 => ("default ports", model::limits::PORT_FROM, model::limits::PORT_TO),
        from => ("ports", from, network.port_to),
    };
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let range: Vec<u16> = range.split_whitespace().filter_map(|port| port.parse().ok()).collect();
    let ports = format!("the {kind} for jobs, {from} to {to},");
    match range[..] {
        [low, high] if low <= to && from <= high => section.warning(
            "ports",
            &format!("{ports} overlap those of outgoing connections, {low} to {high}"),
            "change the sysctl net.ipv4.ip_local_port_range, or network.port_from and port_to",
        ),
        [_, _] => section.ok("ports", &format!("{ports} are not used for outgoing connections")),
        _ => section.skipped("ports", "the kernel's range of ports cannot be read", "mount /proc"),
    }
}

fn check_configuration(section: &mut Section, data: &Path, is_managed: bool) {
    let edited = agent::machine::edited_files(data);
    let paths = Vec::from_iter(edited.iter().map(|path| path.display().to_string())).join(", ");
    if !is_managed {
        section.ok("configuration", "this host is locked: only its own settings count");
    } else if edited.is_empty() {
        section.ok("configuration", "the control plane may configure this host");
    } else {
        section.warning(
            "configuration",
            &format!("configured files were edited on this host: {paths}"),
            "put their text into the HostConfig, or take them out of it",
        );
    }
}

/// Asks whether the control plane accepts this machine, and returns the control nodes.
///
/// A session would displace the agent's. A renewal of the certificate is judged by the same rule and stores nothing, so
/// this asks for one and drops it.
async fn check_admission(
    section: &mut Section,
    (certificate, probes): (Option<&CertificateBundle>, &[Probe]),
    (name, join): (&str, &str),
) -> Vec<(u64, String)> {
    const CHECK: &str = "admission";
    let links: Vec<_> = ports::reached(probes).into_iter().flat_map(|node| &node.link).collect();
    let request = certificate.and_then(|own| CertificateRequest::renewing(own).ok());
    let Some(request) = request.filter(|_| !links.is_empty()) else {
        let message = "it takes a valid certificate, and a control node that answers";
        section.skipped(CHECK, message, "resolve the other findings first");
        return Vec::new();
    };
    let asked = links.into_iter().map(|link| {
        let request = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
        Box::pin(async move {
            match link.call(rpc::enrol::Renew, request).await {
                Err(error) if !error.is_rejection => Err(error),
                decided => Ok(decided),
            }
        })
    });
    match select_ok(asked).await.map(|(decided, _others)| decided) {
        Ok(Ok(answer)) => {
            section.ok(CHECK, "the control plane accepts this machine");
            return answer.peers.into_iter().map(|peer| (peer.id, peer.client_addr)).collect();
        }
        Ok(Err(error)) => {
            let message = format!("this machine is rejected: {}: {}", error.reason, error.message);
            let remedy = match error.reason.as_str() {
                "UNTRUSTED_HOST" => format!("run `muster host delete {name}`, and {join}"),
                _ => join.to_owned(),
            };
            section.failed(CHECK, &message, &remedy);
        }
        Err(error) => section.failed(
            CHECK,
            &format!("no control node can decide: {}", ports::without_logins(&error.message)),
            "run `muster doctor` on a control node: they may have lost their majority",
        ),
    }
    Vec::new()
}
