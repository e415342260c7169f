//! Names the containers in the host's network, and the executables and hosts that have kept root, for `muster doctor`.

use crate::FleetView;
use api::v1::data_review::Finding;
use model::{
    Application, COMPOSE_ANNOTATION, Deployment, DriverKind, Host, JOINED_NETWORKS_ANNOTATION,
    Package,
};

/// Most names in a finding.
const NAMES_MAX: usize = 10;

fn finding(subject: &str, names: &[String], remedy: String) -> Finding {
    let mut text = format!("{subject}: {}", names[..names.len().min(NAMES_MAX)].join(", "));
    if names.len() > NAMES_MAX {
        text = format!("{text} and {} more", names.len() - NAMES_MAX);
    }
    Finding { text, remedy, size_bytes: None }
}

impl FleetView<'_> {
    /// The applications that are `wanted`, with the command that gives the first one a flag.
    fn deployed_applications(
        self,
        wanted: impl Fn(&Deployment, &Package, &Application) -> bool,
        flag: &str,
    ) -> Option<(Vec<String>, String)> {
        let (mut names, mut command) = (Vec::new(), None);
        for row in self.state.deployments_of(self.tenant) {
            let Some(package) = self.state.package_of(self.tenant, &row.spec) else { continue };
            for own in package.applications.iter().filter(|own| wanted(row, package, own)) {
                let (tenant, deployment, application) = (self.tenant, &row.meta.name, &own.name);
                names.push(format!("{deployment}/{application}"));
                if command.is_none() {
                    command = own.image().map(|image| {
                        format!("muster deploy {image} -t {tenant} --name {deployment} --app {application} {flag}")
                    });
                }
            }
        }
        Some((names, command?))
    }

    /// The containers in the host's network. A Compose file has always had to ask for it, and sidecars follow their lead.
    pub fn host_network_finding(self) -> Option<Finding> {
        let is_open = |_: &Deployment, package: &Package, own: &Application| {
            own.driver == DriverKind::Container
                && own.process.network.is_none()
                && own.process.sidecar_of.is_none()
                && !package.meta.annotations.contains_key(COMPOSE_ANNOTATION)
        };
        let (names, command) = self.deployed_applications(is_open, "--network private")?;
        let remedy = format!(
            "unless one needs that, write `network: {{}}` in its manifest \
             (with sidecars, `{{hostLoopback: true}}` for each), or run a command like `{command}`; \
             add --port for each port that the site must reach"
        );
        Some(finding(
            "the site reaches every port of these containers, which use the host's network",
            &names,
            remedy,
        ))
    }

    /// The Compose projects whose networks were left joined for a machine of an earlier release.
    pub fn joined_networks_finding(self) -> Option<Finding> {
        let is_joined = |row: &&Deployment| {
            let package = self.state.package_of(self.tenant, &row.spec);
            package.is_some_and(|package| {
                package.meta.annotations.contains_key(JOINED_NETWORKS_ANNOTATION)
            })
        };
        let rows = self.state.deployments_of(self.tenant).filter(is_joined);
        let names = Vec::from_iter(rows.map(|row| row.meta.name.to_string()));
        let subject = "all services of these Compose projects reach each other, whatever their `networks` say";
        let remedy = "upgrade the control nodes and the projects' hosts to 0.18, and deploy each project again; \
            in Git, commit a change to its file";
        (!names.is_empty()).then(|| finding(subject, &names, remedy.to_owned()))
    }

    /// The executables and the hosts that have root from before level 18.
    pub fn root_findings(self) -> Vec<Finding> {
        let is_root = |row: &Deployment, _: &Package, own: &Application| {
            own.driver == DriverKind::Exec
                && own.process.user.is_empty()
                && row.inherited_root.contains(&own.name)
        };
        let executables = self.deployed_applications(is_root, "--user nobody").map(|(names, command)| {
            let remedy = format!(
                "write `user: nobody` or `user: root` in each manifest, or run a command like `{command}`"
            );
            finding("these executables run as root, because they were deployed before 0.18", &names, remedy)
        });
        let tasks = self.state.objects_of(self.tenant, model::ObjectKind::Task);
        let tasks = tasks.filter(|row| {
            row.spec.cron().is_some() && self.state.task_inherits_root(self.tenant, row)
        });
        let tasks = Vec::from_iter(tasks.map(|row| row.meta.name.to_string()));
        let tasks = (!tasks.is_empty()).then(|| {
            let remedy = "write `user: nobody` or `user: root` in each manifest, and apply it";
            finding(
                "these scheduled tasks run as root, because they were created before 0.18",
                &tasks,
                remedy.to_owned(),
            )
        });
        let since = *self.state.globals.unprivileged_since;
        let is_earlier = |host: &&Host| host.meta.uid.revision < since && host.passes_on_root();
        let hosts =
            Vec::from_iter(self.hosts().filter(is_earlier).map(|host| host.meta.name.to_string()));
        let hosts = (!hosts.is_empty()).then(|| {
            let remedy = "once their agents are upgraded and no job or scheduled task needs root, run `sudo rm /var/lib/muster-agent/allow-root && \
                sudo systemctl restart muster-agent` on each";
            finding("these hosts joined before 0.18, and allow root", &hosts, remedy.to_owned())
        });
        executables.into_iter().chain(tasks).chain(hosts).collect()
    }
}
