//! `muster deploy --with-images`: finds the images of a chart by rendering it with the values that it will get.

use super::Arguments;
use crate::{
    chart::{self, output_of},
    command::{Session, image},
    failure::{Failure, exit},
    render::say,
    retry::CallKind,
};
use api::{
    rpc,
    v1::{self, deploy_request::Source, value},
};
use artifact::{
    Reference,
    chart::pods::{images_of, pod_specs},
    container::OciDocument,
};
use model::{FILE_PASSWORD_VARIABLE, without_tag};
use serde_json::Value;
use std::{collections::BTreeSet, fs, io, path::Path, process::Command};

/// Adds the chart's images to a request if they are asked for, or if its deployment carries images already.
pub(super) async fn add(
    session: &Session,
    request: &mut v1::DeployRequest,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let is_asked = arguments.chart.with_images;
    let Some(planned) = planned(session, request, is_asked).await? else { return Ok(()) };
    let chart = planned.process.as_ref().and_then(|process| process.chart.as_ref());
    let carried = chart.map_or(&[][..], |chart| &chart.images[..]);
    if !is_asked && carried.is_empty() {
        return Ok(());
    }
    let is_stored = matches!(request.source, Some(Source::Package(_) | Source::KeepVersion(_)));
    let mut earlier = None;
    if is_stored && !is_asked {
        earlier = self::planned(session, &without_values(request), false).await?;
        if earlier.as_ref() == Some(&planned) {
            return Ok(());
        }
    }
    let Some(archive) = archive(session, request, arguments, &planned).await? else {
        say("warning: a dry run does not look for the images of a chart that it has not fetched");
        return Ok(());
    };
    let before = earlier.map(|earlier| rendered(&archive, &earlier));
    let mut found = match rendered(&archive, &planned) {
        Ok(text) => images_in(&text),
        // The new values are not the cause. The node follows the tags that it can, and warns.
        Err(failure) if matches!(before, Some(Err(_))) => {
            say(&format!("warning: {}", failure.message));
            return Ok(());
        }
        Err(failure) => return Err(failure),
    };
    if found.is_empty() {
        say("warning: the chart's pods name no image");
    }
    if is_stored {
        let before = before.and_then(Result::ok).map(|text| images_in(&text));
        found = with_changes(carried, &before.unwrap_or_default(), &found);
    }
    let own = &mut request.settings.get_or_insert_default().chart.get_or_insert_default().images;
    let names = BTreeSet::from_iter(own.drain(..).chain(found));
    warn_of_dropped(carried, &names);
    for mut name in names {
        // The node would fetch it too, but without showing its progress.
        let is_kept = is_stored && carried.contains(&name);
        if !session.dry_run && !is_kept {
            let resolved = image::resolve(session, &request.tenant, &name).await;
            let resolved =
                resolved.map_err(|failure| failure.with_context(&format!("image {name}")))?;
            manifest::pin_image(&mut name, &resolved.digest);
        }
        own.push(name);
    }
    Ok(())
}

/// A request for a stored package with the values for which its images were chosen.
fn without_values(request: &v1::DeployRequest) -> v1::DeployRequest {
    let mut bare = request.clone();
    (bare.settings, bare.env, bare.parameters, bare.unset) = Default::default();
    if matches!(request.source, Some(Source::Package(_))) {
        bare.unset = vec!["values".to_owned(), "set".to_owned()];
    }
    bare
}

/// The carried images, with those of a repository replaced if the pods name a new one of it. A name that stays keeps its
/// digest, and an image that the package's author has left out stays out.
fn with_changes(
    carried: &[String],
    before: &BTreeSet<String>,
    found: &BTreeSet<String>,
) -> BTreeSet<String> {
    let changed = BTreeSet::from_iter(found.difference(before).map(|name| without_tag(name)));
    let pinned = |name: &String| {
        let same = carried.iter().find(|image| image.split('@').next() == Some(name.as_str()));
        same.unwrap_or(name).clone()
    };
    let new = found.iter().filter(|name| changed.contains(without_tag(name))).map(pinned);
    let kept = carried.iter().filter(|image| !changed.contains(without_tag(image)));
    kept.cloned().chain(new).collect()
}

/// The new images of a repository replace all earlier ones, among which may be one that rendering does not find.
fn warn_of_dropped(earlier: &[String], names: &BTreeSet<String>) {
    for repository in BTreeSet::from_iter(names.iter().map(|name| without_tag(name))) {
        let is_of_it = |name: &&String| without_tag(name) == repository;
        let old =
            Vec::from_iter(earlier.iter().filter(is_of_it).flat_map(|name| name.split('@').next()));
        if old.len() > names.iter().filter(is_of_it).count() {
            let old = old.join(" and ");
            say(&format!(
                "warning: the package had {old}, and keeps only those that the chart names: add others with --image"
            ));
        }
    }
}

/// Whether a digest goes to the node as it is. A deployer cannot read the list of images, and the description of a
/// container would pass off its first name as the one to deploy.
pub(super) fn by_digest(what: &str, found: &Result<v1::Image, Failure>) -> bool {
    let is_container = |own: &v1::Application| own.driver() == v1::DriverKind::Container;
    what.starts_with("sha256:")
        && match found {
            Ok(image) => image.application.as_ref().is_some_and(is_container),
            Err(failure) => failure.code == "PERMISSION_DENIED",
        }
}

/// The application as it would run; `None` if it is no chart.
async fn planned(
    session: &Session,
    request: &v1::DeployRequest,
    is_asked: bool,
) -> Result<Option<Box<v1::Application>>, Failure> {
    let may_be_chart = match &request.source {
        Some(Source::Descriptor(image)) => image
            .application
            .as_ref()
            .is_some_and(|application| application.driver() == v1::DriverKind::Helm),
        Some(Source::Image(_)) => is_asked,
        Some(Source::Package(_) | Source::KeepVersion(_)) => true,
        _ => false,
    };
    let mut planned = None;
    if may_be_chart {
        planned = super::send(
            session,
            &v1::DeployRequest { chart_only: true, rehearse: false, ..request.clone() },
            true,
        )
        .await?
        .chart;
    }
    if is_asked && planned.is_none() {
        let message = "--with-images needs a chart or Kubernetes resources";
        return Err(Failure::usage(message.to_owned(), "omit it").at("with_images"));
    }
    Ok(planned)
}

/// The chart's archive; `None` if neither this machine nor the control plane has it.
async fn archive(
    session: &Session,
    request: &v1::DeployRequest,
    arguments: &Arguments,
    planned: &v1::Application,
) -> Result<Option<Vec<u8>>, Failure> {
    let path = Path::new(&arguments.what);
    if matches!(request.source, Some(Source::Image(_))) {
        return Ok(None);
    }
    if path.exists() && !arguments.chart.has_repository() {
        return Ok(chart::read(path, arguments.name.as_deref())?
            .map(|package| package.into_parts().2.bytes));
    }
    let Some(digest) = planned.artifacts.get("main") else { return Ok(None) };
    let manifest = OciDocument::read(&download(session, &request.tenant, digest).await?);
    let Ok(OciDocument::Manifest(manifest)) = manifest else { return Ok(None) };
    let Some(layer) = manifest.chart() else { return Ok(None) };
    download(session, &request.tenant, &layer.digest.to_string()).await.map(Some)
}

async fn download(session: &Session, tenant: &str, digest: &str) -> Result<Vec<u8>, Failure> {
    let (tenant, digest) = (tenant.to_owned(), digest.to_owned());
    let request = v1::DownloadRequest { tenant, digest, ..Default::default() };
    let mut chunks =
        session.client.call_as(CallKind::Read, rpc::artifacts::Download, request).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) =
        chunks.message().await.map_err(|status| Failure::from_stream(&status))?
    {
        bytes.extend_from_slice(&chunk.data);
    }
    Ok(bytes)
}

/// The output of `helm template`. Secrets get a stand-in, which a schema might reject.
fn rendered(archive: &[u8], application: &v1::Application) -> Result<String, Failure> {
    let failed = |error: io::Error| {
        let message = format!("cannot write a temporary file: {error}");
        Failure::of(exit::ERROR, "PROGRAM", message, "set TMPDIR to a folder with room")
    };
    let (folder, process) =
        (tempfile::tempdir().map_err(failed)?, application.process.clone().unwrap_or_default());
    let write = |name: String, bytes: &[u8]| {
        let path = folder.path().join(name);
        fs::write(&path, bytes).map(|()| path).map_err(failed)
    };
    let (mut helm, chart) = (Command::new("helm"), process.chart.unwrap_or_default());
    helm.args(["template", "release"]).arg(write("chart.tgz".to_owned(), archive)?);
    helm.args(["--skip-tests", "--skip-schema-validation"]);
    helm.args(
        (!process.namespace.is_empty()).then(|| format!("--namespace={}", process.namespace)),
    );
    for (at, text) in process.files.values().chain(&chart.values).enumerate() {
        // Only a host has the lines with passwords.
        let lines = text.split_inclusive('\n');
        let text: String = lines.filter(|line| !line.contains(FILE_PASSWORD_VARIABLE)).collect();
        helm.arg("--values").arg(write(format!("{at}.yaml"), text.as_bytes())?);
    }
    let variables = application.env.iter().map(|(name, variable)| {
        let text =
            if let Some(value::Value::Literal(text)) = &variable.value { text } else { "secret" };
        let plain = text
            .parse()
            .ok()
            .filter(|value: &Value| value.is_boolean() || value.is_i64() || value.is_null());
        (name.replace("__", "."), plain.unwrap_or_else(|| text.into()))
    });
    let set = chart.set.iter().map(|(path, text)| (path.clone(), text.parse().unwrap_or_default()));
    let secrets = chart.secrets.keys().map(|path| (path.clone(), Value::from("secret")));
    for (path, value) in std::collections::BTreeMap::from_iter(set.chain(variables).chain(secrets))
    {
        // Only `--set` gives templates an integer instead of a float.
        helm.arg(format!("--{}={path}={value}", if value.is_i64() { "set" } else { "set-json" }));
    }
    let printed = output_of(&mut helm)
        .map_err(|failure| failure.with_context("cannot find the chart's images"))?;
    Ok(String::from_utf8_lossy(&printed).into_owned())
}

/// The images of all pods. One with a placeholder differs from site to site.
fn images_in(rendered: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for document in rendered.split("\n---\n") {
        if !document.contains("ontainers") || document.contains("\nkind: CustomResourceDefinition")
        {
            continue;
        }
        let options =
            serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
        let Ok(object) = serde_saphyr::from_str_with_options::<Value>(document, options) else {
            let source = document.lines().find_map(|line| line.strip_prefix("# Source: "));
            say(&format!(
                "warning: cannot read {}: add its images with --image",
                source.unwrap_or("an object")
            ));
            continue;
        };
        let images = pod_specs(&object).into_iter().flat_map(images_of);
        let pulled = images.filter(|(container, _)| container["imagePullPolicy"] != "Never");
        names.extend(pulled.map(|(_, image)| image.to_owned()));
    }
    for name in names.extract_if(.., |name| Reference::read(name).is_err()) {
        say(&format!(
            "warning: {name} is not the name of one image: add those that it stands for with --image"
        ));
    }
    names
}
