//! `muster deploy`: deploys an image, a package version or a Compose project to clusters in one step.

mod canary;
mod chart;
mod container;
mod errors;
mod given;
mod images;
mod parameters;
mod project;
mod settings;
mod source;

pub(super) use settings::volume;
pub(super) use source::image_of;

use crate::{
    client::request_id,
    command::{Session, apply, compose, rehearsal, wait::Awaited},
    failure::Failure,
    parse,
};
use api::{
    rpc,
    v1::{self, deploy_request::Source},
};
use errors::with_suggestion;
use settings::SettingsFlags;
use std::{collections::BTreeMap, path::Path, process::ExitCode, time::Duration};

/// Flags of `muster deploy`.
#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
#[command(after_help = "Examples:\n  \
    muster deploy web:1.0 --cluster north                 an image that was pushed to the registry\n  \
    muster deploy compose.yaml --cluster north            a Compose file\n  \
    muster deploy compose.yaml --canary north --wait      update one cluster, and wait for approval\n  \
    muster deploy -f compose.yaml -f production.yaml --env-file site.env --selector kind=shop\n  \
    muster deploy ./ticker/image --name ticker --cluster north\n  \
    muster deploy sha256:0123... --name ticker --selector color=blue --replicas 8 --wait\n  \
    muster deploy web:1.0 --port 8080 --volume data:/data --cluster north -- --verbose\n  \
    muster deploy web:1.0 --cluster north --readiness-probe http:8080/health,period=5s\n  \
    muster deploy api:1.1 --name shop --app api           one of several applications\n  \
    muster deploy ./chart --selector shop=yes --values shop.yaml     a Helm chart on this machine\n  \
    muster deploy db postgresql --repo https://charts.example.com --version 16.2 -n db --cluster north\n  \
    muster deploy ./resources --name shop --cluster north           Kubernetes resources\n  \
    muster deploy shop@1.2 --name shop --cluster north --cluster south --wait=5m\n  \
    muster deploy shop@1.2 --cluster north --profile gpu --param CITY=Oslo --param-secret PASSWORD=shop/db\n  \
    muster deploy shop@1.2 --cluster north --follow certified\n  \
    muster deploy --name shop --keep-version --env LEVEL=debug      only change settings\n\
    \n\
    In an existing deployment, only the image and the given settings change.\n\
    --port, --volume and --device replace the previous list. So do --values and --set, if WHAT is a chart.\n\
    An update goes to one cluster first, and by itself to the others. See docs/rollouts.md.")]
pub struct Arguments {
    // First, because each later field takes its argument out of the matches.
    #[command(flatten)]
    given: given::GivenFlags,
    /// Image or Helm chart (NAME[:TAG] in the registry, a digest, a URL, or a path to push), Kubernetes resources (a file or
    /// folder), a Compose file or its folder, or PACKAGE@VERSION
    #[arg(required_unless_present_any = ["values", "name", "keep_version"], default_value = "", hide_default_value = true)]
    what: String,
    /// A chart, as in `helm install RELEASE CHART`; WHAT is then the name of the release and the deployment
    #[arg(id = "second", value_name = "CHART", conflicts_with = "release")]
    second: Option<String>,
    /// Name of the deployment [default: the name of the application, package or project]
    #[arg(long)]
    name: Option<String>,
    /// Change only the settings of the deployment --name, such as --env or --set; it takes the place of WHAT
    #[arg(long, requires = "name", conflicts_with_all = ["what", "version", "repo"])]
    keep_version: bool,
    /// Application that gets the image and the overrides [default: the only one, or the one named like the repository]
    #[arg(long, value_name = "NAME")]
    app: Option<String>,
    /// Cluster to deploy to; repeat for more
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// Deploy to all clusters with these labels, including later ones: K=V, K!=V, K in (V,..), K notin (V,..), K or !K
    #[arg(long, value_name = "SELECTOR", value_parser = parse::targets, conflicts_with = "clusters")]
    selector: Option<BTreeMap<String, String>>,
    /// Update these clusters, or those of a selector, and then wait for `muster rollout promote`
    #[arg(long, value_name = "CLUSTERS", value_parser = canary::parse)]
    canary: Option<v1::Targets>,
    /// Deploy only to the clusters on which other deployments require it
    #[arg(long, conflicts_with_all = ["clusters", "selector"])]
    where_required: bool,
    /// Leave the clusters that this deploy adds, or that join its selector later, stopped until `muster start --cluster`
    #[arg(long, conflicts_with_all = ["where_required", "wait"])]
    stopped: bool,
    /// Number of replicas per cluster; only stateless applications can change it later
    #[arg(long = "replicas", value_name = "NUMBER", value_parser = parse::whole)]
    partitions: Option<u32>,
    /// Environment variable of every replica; repeat for more
    #[arg(short = 'e', long = "env", value_name = "K=V", value_parser = parse::pair)]
    env: Vec<(String, String)>,
    /// Environment variable with a value from a secret; repeat for more
    #[arg(long, value_name = "K=SECRET/KEY", value_parser = parse::env_secret)]
    env_secret: Vec<(String, (String, String))>,
    /// File with a value from a secret; K names the file, by default /run/secrets/K; repeat for more
    #[arg(long, value_name = "K=SECRET/KEY[:PATH]", value_parser = parse::env_secret)]
    secret_file: Vec<(String, (String, String))>,
    /// Disconnect policy of an image: keep_running, stop or replace
    #[arg(long, value_name = "POLICY")]
    on_disconnect: Option<String>,
    /// How long a `stop` job keeps running after its host's lease expires, such as 1h; at most 24h
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    stop_after: Option<std::time::Duration>,
    /// Let it start on another host without its data when its host is lost
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    failover_without_data: Option<bool>,
    /// An IPv4 address of the site that follows it from host to host, or '${cluster.labels.KEY}'
    #[arg(long)]
    address: Option<String>,
    /// Memory limit of each replica, such as 64MiB
    #[arg(long, value_parser = parse::memory)]
    memory: Option<u64>,
    /// CPU limit of each replica, such as 250m
    #[arg(long, value_parser = parse::cpu_millis)]
    cpu: Option<u64>,
    /// Number of replicas that an update may stop at once [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    max_unavailable: Option<u32>,
    /// Let each site start this update and later ones on a copy of its data first; with --dry-run, do only that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    rehearse: Option<bool>,
    /// Deploy each newly certified version of the product: certified or none
    #[arg(long, value_name = "VERSIONS", value_parser = manifest::follow)]
    follow: Option<bool>,
    #[command(flatten, next_help_heading = "Compose files")]
    project: compose::ProjectFlags,
    #[command(flatten, next_help_heading = "Packages")]
    parameters: parameters::ParameterFlags,
    #[command(flatten, next_help_heading = "Helm charts")]
    chart: chart::ChartFlags,
    #[command(flatten, next_help_heading = "Program")]
    settings: SettingsFlags,
    #[command(flatten, next_help_heading = "Probes and containers")]
    container: container::ContainerFlags,
    /// Remove a field: env.NAME, param.NAME, var.NAME, profile, cpu, memory, replicas, max-unavailable, host-selector, label.KEY or a flag for the program, such as volume;
    /// repeat for more
    #[arg(long, value_name = "FIELD", help_heading = "Options")]
    unset: Vec<String>,
    /// Reject the change if the deployment, its package or its clusters changed after this revision
    #[arg(
        long,
        value_name = "REVISION",
        default_value_t = 0,
        hide_default_value = true,
        help_heading = "Options"
    )]
    at_revision: u64,
    /// Reason for the change, for `muster rollout history`
    #[arg(long, value_name = "TEXT", help_heading = "Options")]
    reason: Option<String>,
    /// Ignore maintenance windows, freezes and idle probes
    #[arg(long, help_heading = "Options")]
    now: bool,
    /// Wait until the deployment runs on all hosts in contact, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true, help_heading = "Options")]
    wait: Option<Duration>,
}

impl Arguments {
    /// Whether `what` is `PACKAGE@VERSION`.
    fn names_package(&self) -> bool {
        let has_version = !self.what.contains("://")
            && self.what.split_once('@').is_some_and(|(_, version)| !version.contains(':'));
        has_version && !Path::new(&self.what).exists()
    }

    /// Whether the sites are to rehearse a plan.
    fn rehearses_plan(&self, session: &Session) -> bool {
        session.dry_run && self.rehearse == Some(true)
    }

    /// The options that every source takes.
    fn common_request(&self) -> v1::DeployRequest {
        use v1::targets::Targets;
        let targets = match &self.selector {
            Some(labels) => Some(Targets::Selector(v1::LabelSelector { labels: labels.clone() })),
            None if self.where_required => Some(Targets::Required(true)),
            None if self.clusters.is_empty() => None,
            None => Some(Targets::Clusters(v1::ClusterNames { names: self.clusters.clone() })),
        };
        let name = self.name.as_deref().unwrap_or_default();
        v1::DeployRequest {
            name: name.strip_prefix("deployment/").unwrap_or(name).to_owned(),
            targets: targets.map(|targets| v1::Targets { targets: Some(targets) }),
            max_unavailable: self.max_unavailable,
            rehearses_updates: self.rehearse,
            unset: self.unset.clone(),
            at_revision: self.at_revision,
            reason: self.reason.clone().unwrap_or_default(),
            now: self.now,
            stopped: self.stopped,
            canary: self.canary.clone(),
            ..Default::default()
        }
    }

    /// The request, without its tenant and image.
    fn request(&self) -> Result<v1::DeployRequest, Failure> {
        use v1::value::Value;
        let literals = self.env.iter().cloned().map(|(name, text)| (name, Value::Literal(text)));
        let secrets = self.env_secret.iter().cloned().map(|(variable, (name, key))| {
            (variable, Value::SecretRef(v1::SecretRef { name, key, ..Default::default() }))
        });
        let files = self.secret_file.iter().cloned().map(|(variable, (name, rest))| {
            let (key, path) = rest.split_once(':').unwrap_or((&rest, ""));
            (
                variable,
                Value::SecretRef(v1::SecretRef {
                    name,
                    key: key.to_owned(),
                    file: true,
                    path: path.to_owned(),
                }),
            )
        });
        let mut settings = self.container.add_to(self.chart.add_to(self.settings.to_proto()?)?);
        settings.stop_after_ms = self.stop_after.map(parse::ms);
        settings.failover_without_data = self.failover_without_data;
        settings.address.clone_from(&self.address);
        if let Some(policy) = &self.on_disconnect {
            settings.set_on_disconnect(manifest::on_disconnect(policy).map_err(|remedy| {
                let message = format!("--on-disconnect {policy} is not a disconnect policy");
                Failure::usage(message, &remedy).at("on_disconnect")
            })?);
        }
        Ok(v1::DeployRequest {
            source: self
                .names_package()
                .then(|| Source::Package(self.what.trim_start_matches("package/").to_owned()))
                .or(self.keep_version.then_some(Source::KeepVersion(true))),
            app: self.app.clone().unwrap_or_default(),
            partitions: self.partitions,
            env: literals
                .chain(secrets)
                .chain(files)
                .map(|(name, value)| (name, v1::Value { value: Some(value) }))
                .collect(),
            cpu_millis: self.cpu,
            memory_bytes: self.memory,
            settings: Some(settings),
            follows_certified: self.follow,
            profile: self.parameters.one_profile()?,
            parameters: self.parameters.values()?,
            ..self.common_request()
        })
    }
}

pub(super) async fn run(session: &Session, mut arguments: Arguments) -> Result<ExitCode, Failure> {
    if let Some(named) = project::named_by(&arguments)? {
        return Box::pin(project::run(session, &arguments, &named)).await;
    }
    // An unset variable of a script must not turn an update into a success without effect.
    if arguments.what.is_empty() && !arguments.keep_version {
        let remedy =
            "name an image, a file or a package; to change only settings, add --keep-version";
        return Err(Failure::usage("nothing to deploy is named".into(), remedy).at("what"));
    }
    if let Some(chart) = arguments.second.take() {
        let release = std::mem::replace(&mut arguments.what, chart);
        arguments.name.get_or_insert_with(|| release.clone());
        arguments.chart.release = Some(release);
    }
    if arguments.names_package() && arguments.chart.has_place() {
        let message = format!("{} is a package, not a chart", arguments.what);
        return Err(Failure::usage(message, "omit --version and --repo").at("version"));
    }
    let mut request = arguments.request()?;
    arguments
        .chart
        .warnings()
        .iter()
        .for_each(|text| session.printer.say(&format!("warning: {text}")));
    // Invalid flags must not push an image first.
    manifest::deploy::check(&request).map_err(|rejection| {
        let flag = match rejection.field.as_str() {
            "settings" if arguments.on_disconnect.is_some() => "on_disconnect",
            "settings" => "what",
            field => field,
        };
        Failure::from_status(&api::status::rejected(&rejection)).at(flag)
    })?;
    request.tenant = session.client.tenant().await?;
    request.rehearse = arguments.rehearses_plan(session);
    if request.source.is_none() {
        let source = source::source_of(session, &request, &arguments);
        request.source = Some(match source.await {
            Ok(source) => source,
            Err(failure) => return Err(with_suggestion(session, &arguments, failure).await),
        });
    }
    let sent = async {
        parameters::ask_for_missing(session, &mut request).await?;
        Box::pin(images::add(session, &mut request, &arguments)).await?;
        let sent = session.guarded_change(async |validate_only, confirmed| {
            send(session, &guarded(session, &request, confirmed), validate_only).await
        });
        sent.await
    };
    match Box::pin(sent).await {
        Ok(response) => {
            let secret =
                response.outcomes.iter().find_map(|own| own.resource.split_once("/secrets/"));
            if let Some((_, name)) = secret.filter(|_| session.printer.is_for_people()) {
                session.printer.say(&format!("the passwords of the flags go into secret {name}"));
            }
            finish(session, response, &arguments).await
        }
        Err(failure) => {
            Err(with_suggestion(session, &arguments, parameters::with_flags(failure)).await)
        }
    }
}

/// The request with its consent, and with the revision of its confirmed plan unless the user has given one.
pub(super) fn guarded(
    session: &Session,
    request: &v1::DeployRequest,
    confirmed: u64,
) -> v1::DeployRequest {
    let at_revision = if request.at_revision == 0 { confirmed } else { request.at_revision };
    let allow_removal = session.allow_removal(confirmed);
    v1::DeployRequest { at_revision, allow_removal, ..request.clone() }
}

/// The outcome of the deployment, with the changes of its package, which is a detail of it.
fn take_outcome(response: &mut v1::ApplyResponse) -> v1::Outcome {
    let changes = response.outcomes.iter().flat_map(|outcome| outcome.changes.clone()).collect();
    v1::Outcome { changes, ..response.outcomes.pop().unwrap_or_default() }
}

/// Prints the answer, or waits until the deployment runs.
async fn finish(
    session: &Session,
    mut response: v1::ApplyResponse,
    arguments: &Arguments,
) -> Result<ExitCode, Failure> {
    if arguments.rehearses_plan(session) {
        Box::pin(rehearsal::of_plan(session, response, arguments.wait)).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let outcome = take_outcome(&mut response);
    let is_canary = arguments.canary.is_some();
    if let Some(span) = arguments.wait.filter(|_| !session.dry_run) {
        let name = outcome.resource.rsplit('/').next().unwrap_or_default();
        apply::print_notes(session, &response);
        apply::print_required(session, &response)?;
        super::wait::say_waiting(session, name, span);
        let goal = if is_canary { v1::WaitGoal::Canary } else { v1::WaitGoal::Update };
        let awaited = Awaited::named(session, name, (goal, response.revision)).await?;
        return awaited.show_once_done(session, span).await;
    }
    apply::print(session, &v1::ApplyResponse { outcomes: vec![outcome], ..response })?;
    Ok(ExitCode::SUCCESS)
}

async fn send(
    session: &Session,
    request: &v1::DeployRequest,
    validate_only: bool,
) -> Result<v1::ApplyResponse, Failure> {
    let request = v1::DeployRequest { validate_only, request_id: request_id()?, ..request.clone() };
    session.client.computed_change(rpc::deployments::Deploy, request).await
}
