//! `muster deploy`: deploys an image or a package version to clusters in one step.
//!
//! An image without a package gets a package with one application and the image's defaults. Package
//! and deployment are applied in one request, which succeeds or fails as a whole.

mod change;
mod process;

use crate::{
    chart::Chart,
    command::{Session, apply, edit, image, status},
    failure::Failure,
    manifest, parse,
    registry::Registry,
    render::{number, say},
    resource_kind::ResourceKind,
};
use api::v1;
use process::ProcessFlags;
use serde_json::Value;
use std::{collections::BTreeMap, path::Path, process::ExitCode, time::Duration};

/// Flags of `muster deploy`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster deploy web:1.0 --cluster north                 an image that was pushed to the registry\n  \
    muster deploy ./ticker/image --name ticker --cluster north\n  \
    muster deploy sha256:0123... --name ticker --selector color=blue --partitions 8 --wait\n  \
    muster deploy web:1.0 --port 8080 --volume /data --cluster north -- --verbose\n  \
    muster deploy ./chart --selector shop=yes --values shop.yaml     a Helm chart on this machine\n  \
    muster deploy ./resources --name shop --cluster north           Kubernetes resources\n  \
    muster deploy shop@1.2 --name shop --cluster north --cluster south --wait=5m\n  \
    muster deploy shop@1.3 --name shop --env LEVEL=debug --unset env.REGION\n\
    \n\
    For a deployment that exists, flags that are left out change nothing. --port, --volume and --device name all of their\n\
    kind: those that were named earlier and are not now are removed.")]
pub struct Arguments {
    /// Image or Helm chart (NAME[:TAG] in the registry, a digest, or a path to push), Kubernetes resources (a file or folder),
    /// or PACKAGE@VERSION
    what: String,
    /// Name of the deployment [default: the name of the application or package]
    #[arg(long)]
    name: Option<String>,
    /// Cluster to deploy to; repeat for more
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// Deploy to all clusters with these labels, including later ones
    #[arg(long, value_name = "K=V,..", value_parser = parse::pairs, conflicts_with = "clusters")]
    selector: Option<BTreeMap<String, String>>,
    /// Number of partitions per cluster; only for stateless applications can it change after the first deployment
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    partitions: Option<u32>,
    /// Environment variable of every partition; repeat for more
    #[arg(long = "env", value_name = "K=V", value_parser = parse::pair)]
    env: Vec<(String, String)>,
    /// Environment variable with a value of a secret; repeat for more
    #[arg(long, value_name = "K=SECRET/KEY", value_parser = parse::env_secret)]
    env_secret: Vec<(String, (String, String))>,
    /// Policy for lost contact, for images: keep_running, stop or replace
    #[arg(long, value_name = "POLICY")]
    on_disconnect: Option<String>,
    /// Memory limit of each partition, such as 64MiB
    #[arg(long, value_parser = parse::memory)]
    memory: Option<u64>,
    /// CPU limit of each partition, such as 250m
    #[arg(long, value_parser = parse::cpu_millis)]
    cpu: Option<u64>,
    /// Number of partitions that an update may stop at once [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    max_unavailable: Option<u32>,
    #[command(flatten, next_help_heading = "Program of an image")]
    process: ProcessFlags,
    /// Remove a field: env.NAME, cpu, memory, max-unavailable, label.KEY or a flag for the program, such as volume;
    /// repeat for more
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,
    /// Reject the change if the deployment, its package or its clusters changed after this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    at_revision: u64,
    /// Wait until the deployment runs, at most this long [default: 10m]
    #[arg(long, value_name = "SPAN", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

impl Arguments {
    /// Returns name and version of a stored package to deploy; `None` for an image.
    fn stored(&self) -> Option<(&str, &str)> {
        let stored = self.what.split_once('@').filter(|(_, version)| !version.contains(':'));
        stored.filter(|_| !Path::new(&self.what).exists())
    }

    /// Rejects invalid flags before anything is pushed or applied.
    fn check(&self) -> Result<(), Failure> {
        if self.stored().is_some() && self.process != ProcessFlags::default() {
            let message = format!("the program of {} is described by its applications", self.what);
            let remedy = "apply another version of the package: docs/manifests.md";
            return Err(Failure::usage(message, remedy).at("what"));
        }
        let Some(policy) = &self.on_disconnect else { return Ok(()) };
        if self.stored().is_some() {
            let message = format!("the policy of {} is fixed by its applications", self.what);
            let remedy =
                "omit --on-disconnect, or apply another version of the package with this policy";
            return Err(Failure::usage(message, remedy).at("on_disconnect"));
        }
        let known = manifest::on_disconnect(policy).map(|_| ());
        known.map_err(|_| {
            let message = format!("--on-disconnect {policy} is not a policy for lost contact");
            let remedy = "choose keep_running, stop or replace";
            Failure::usage(message, remedy).at("on_disconnect")
        })
    }
}

/// The package version to deploy.
struct Package {
    name: String,
    version: String,
    /// Its applications with their limits.
    applications: Vec<(String, v1::Resources)>,
    /// The package to store first, if it is new.
    draft: Option<v1::Document>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<ExitCode, Failure> {
    arguments.check()?;
    let tenant = session.client.tenant().await?;
    let package = match arguments.stored() {
        Some((name, version)) => stored(session, &tenant, name, version).await?,
        None => lone_image(session, &tenant, &arguments).await?,
    };
    let name = arguments.name.clone().unwrap_or_else(|| package.name.clone());
    let sent = edit::repeated(arguments.at_revision > 0, async || {
        let change = |manifest: &mut Value| change::change(&arguments, &package, manifest);
        let deployment = edit::edited(session, ResourceKind::Deployment, &name, change).await?;
        let documents = package.draft.iter().cloned().chain([deployment.document.clone()]);
        let mut response = apply::send(session, documents.collect(), arguments.at_revision).await?;
        // The package is a detail of the deployment.
        response.outcomes = response.outcomes.pop().into_iter().collect();
        Ok((response, deployment))
    });
    let (response, deployment) = match sent.await {
        Err(failure) if failure.reason == "UNKNOWN_CLUSTER" => {
            return Err(with_suggestion(session, &arguments.clusters, failure).await);
        }
        sent => sent?,
    };
    if let Some(v1::document::Draft::Deployment(draft)) = &deployment.document.draft {
        edit::warn_of_deployment(session, draft).await?;
    }
    if let Some(span) = arguments.wait.filter(|_| !session.dry_run) {
        status::say_waiting(session, &name, span);
        return status::wait(session, &name, span).await;
    }
    apply::print(session, &response, &[deployment.changes])?;
    Ok(ExitCode::SUCCESS)
}

/// Adds a suggestion for the first misspelled cluster name to an error.
async fn with_suggestion(session: &Session, clusters: &[String], failure: Failure) -> Failure {
    for name in clusters {
        let better =
            ResourceKind::Cluster.with_suggestion(&session.client, name, failure.clone()).await;
        if better != failure {
            return better;
        }
    }
    failure
}

async fn stored(
    session: &Session,
    tenant: &str,
    name: &str,
    version: &str,
) -> Result<Package, Failure> {
    let resource = ResourceKind::Package.resource(tenant, &format!("{name}@{version}"))?;
    let found = match ResourceKind::Package.get(&session.client, &resource).await {
        Err(failure) => {
            let wanted = format!("{name}@{version}");
            return Err(ResourceKind::Package
                .with_suggestion(&session.client, &wanted, failure)
                .await);
        }
        Ok(found) => found,
    };
    let applications = found["applications"].as_array().into_iter().flatten();
    Ok(Package {
        name: name.to_owned(),
        version: version.to_owned(),
        applications: applications
            .filter_map(|it| Some((it["name"].as_str()?.to_owned(), limits_of(it))))
            .collect(),
        draft: None,
    })
}

/// Makes a package of one application from an image, with the image's defaults. The package version
/// is the application's version and the digest, so that each build is a version of its own.
async fn lone_image(
    session: &Session,
    tenant: &str,
    arguments: &Arguments,
) -> Result<Package, Failure> {
    let image = image_of(session, tenant, &arguments.what, arguments.name.as_deref()).await?;
    let digest = image["digest"].as_str().unwrap_or_default().to_owned();
    let application = &image["application"];
    let mut applied: v1::Application = session.client.read(application)?;
    if applied.driver() == v1::DriverKind::Helm && arguments.partitions.is_some_and(|it| it > 1) {
        let message = "a chart has one copy on each cluster".to_owned();
        let remedy = "leave --partitions out; the chart's own values tell how many pods it has";
        return Err(Failure::usage(message, remedy).at("partitions"));
    }
    let name = applied.name.clone();
    let mut suffix = format!("-{}", digest.get(7..15).unwrap_or_default());
    let present = present_package(session, tenant, arguments.name.as_ref().unwrap_or(&name));
    let (present_version, annotations) = present.await?;
    let flags =
        arguments.process.clone().or(process::stored(&annotations).without(&arguments.unset));
    let mut annotations = BTreeMap::new();
    if flags != ProcessFlags::default() {
        flags.change(&mut applied)?;
        let text = serde_json::to_string(&flags).unwrap_or_default();
        suffix = format!("{suffix}-{}", &artifact::Digest::of(text.as_bytes()).to_string()[7..11]);
        annotations.insert(ProcessFlags::ANNOTATION.to_owned(), text);
    }
    let policy = arguments.on_disconnect.clone().or_else(|| policy_of(&present_version));
    if let Some(policy) = policy {
        applied.on_disconnect = manifest::on_disconnect(&policy)?.into();
        // A package version never changes, so another policy needs another version.
        suffix = format!("{suffix}-{}", policy.replace('_', "-"));
    }
    let version = with_suffix(&applied.version, &suffix);
    let draft = v1::PackageDraft {
        resource: ResourceKind::Package.resource(tenant, &format!("{name}@{version}"))?,
        applications: vec![applied],
        annotations,
        ..v1::PackageDraft::default()
    };
    let draft = v1::document::Draft::Package(draft);
    Ok(Package {
        applications: vec![(name.clone(), limits_of(application))],
        draft: Some(v1::Document { draft: Some(draft) }),
        name,
        version,
    })
}

/// The image for a digest, a name or a path, which is pushed. `name` is for Kubernetes resources, which have none.
pub(super) async fn image_of(
    session: &Session,
    tenant: &str,
    what: &str,
    name: Option<&str>,
) -> Result<Value, Failure> {
    let is_path = Path::new(what).exists() || what.ends_with(".zip");
    Ok(if what.starts_with("sha256:") {
        let resource = ResourceKind::Image.resource(tenant, what)?;
        ResourceKind::Image.get(&session.client, &resource).await?
    } else if !is_path && image::is_name(what) {
        resolved(session, tenant, what).await?
    } else if let Some(chart) = Chart::read(Path::new(what), name)? {
        if session.dry_run {
            return Err(not_pushed(what, "`helm push`, and name it"));
        }
        let reference = chart.push(&Registry::open(&session.client, tenant).await?).await?;
        resolved(session, tenant, &reference).await?
    } else if session.dry_run {
        let pushed = image::pushed(session, Path::new(what)).await?;
        pushed.ok_or_else(|| not_pushed(what, "`muster image push`"))?
    } else {
        image::push(session, Path::new(what)).await?
    })
}

/// The image that a name stands for now.
async fn resolved(session: &Session, tenant: &str, reference: &str) -> Result<Value, Failure> {
    let found = image::resolve(session, tenant, reference).await;
    let (image, name) = found.map_err(|failure| match failure.reason.as_str() {
        "UNKNOWN_CONTENT" => Failure {
            message: format!("{}; there is no file {reference} either", failure.message),
            ..failure
        },
        _ => failure,
    })?;
    say(&format!("{reference} is {name}"));
    session.client.json(&image)
}

/// Version and annotations of the package that a deployment has now; empty if there is none.
async fn present_package(
    session: &Session,
    tenant: &str,
    deployment: &str,
) -> Result<(String, BTreeMap<String, String>), Failure> {
    let resource = ResourceKind::Deployment.resource(tenant, deployment)?;
    let found = match ResourceKind::Deployment.get(&session.client, &resource).await {
        Err(missing) if missing.code == "NOT_FOUND" => return Ok(Default::default()),
        found => found?,
    };
    let part = |name: &str| found["spec"][name].as_str().unwrap_or_default().to_owned();
    let (package, version) = (part("package"), part("version"));
    let resource = ResourceKind::Package.resource(tenant, &format!("{package}@{version}"))?;
    let package = ResourceKind::Package.get(&session.client, &resource).await?;
    let annotations = package["meta"]["annotations"].as_object().into_iter().flatten();
    let text = |(key, text): (&String, &Value)| Some((key.clone(), text.as_str()?.to_owned()));
    Ok((version, annotations.filter_map(text).collect()))
}

/// The policy that an earlier `--on-disconnect` gave: the version of its package ends with it.
fn policy_of(version: &str) -> Option<String> {
    let policies = ["keep_running", "stop", "replace"].into_iter();
    let mut given = policies.filter(|it| version.ends_with(&format!("-{}", it.replace('_', "-"))));
    given.next().map(str::to_owned)
}

fn not_pushed(what: &str, how: &str) -> Failure {
    let message = format!("{what} is not pushed yet, so its effect is unknown");
    let remedy = format!("push it with {how}, and repeat the command");
    Failure::usage(message, &remedy).at("dry_run")
}

/// Appends a suffix to an application's version, and cuts the version if both are too long.
fn with_suffix(version: &str, suffix: &str) -> String {
    let space = artifact::app_image::VERSION_BYTES_MAX.saturating_sub(suffix.len());
    let version_part = version.get(..space).unwrap_or(version);
    format!("{}{suffix}", version_part.trim_end_matches(['.', '-', '+']))
}

fn limits_of(application: &Value) -> v1::Resources {
    v1::Resources {
        cpu_millis: number(&application["limits"]["cpu_millis"]),
        memory_bytes: number(&application["limits"]["memory_bytes"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit;
    use clap::{Args, FromArgMatches};

    pub(super) fn read(words: &[&str]) -> Arguments {
        let command = Arguments::augment_args(clap::Command::new("deploy").no_binary_name(true));
        let all = [words, &["--cluster", "north"]].concat();
        Arguments::from_arg_matches(&command.try_get_matches_from(all).unwrap()).unwrap()
    }

    #[test]
    fn invalid_or_unused_policy_is_rejected_before_any_call() {
        for words in [["shop@1.0", "--on-disconnect=stop"], ["./image", "--on-disconnect=hope"]] {
            let rejected = read(&words).check().unwrap_err();
            assert_eq!((rejected.exit, rejected.field.as_str()), (exit::USAGE, "on_disconnect"));
            assert!(!rejected.remedy.is_empty(), "{words:?}");
        }
        assert_eq!(read(&["./image", "--on-disconnect=stop"]).check(), Ok(()));
        assert_eq!(read(&["shop@1.0"]).check(), Ok(()));
    }

    #[test]
    fn long_version_is_cut_to_fit_digest_and_policy() {
        assert_eq!(with_suffix("1.2.3", "-0123abcd"), "1.2.3-0123abcd");
        let long = "1.2.3-rc.4+20260101.0123456789abcdef0123";
        assert_eq!(long.len(), artifact::app_image::VERSION_BYTES_MAX);
        let with_suffix = with_suffix(long, "-0123abcd-keep-running");
        assert_eq!(with_suffix, "1.2.3-rc.4+2026010-0123abcd-keep-running");
        assert_eq!(with_suffix.len(), artifact::app_image::VERSION_BYTES_MAX);
    }
}
