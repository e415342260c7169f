//! `muster apply` and `muster plan`: send all manifests in one request, which succeeds or fails as a whole.

use crate::{
    chart::Chart,
    client::request_id,
    command::{Session, edit, image},
    failure::Failure,
    manifest,
    registry::Registry,
    render::say,
    resource_kind::ResourceKind,
};
use api::v1;
use std::path::PathBuf;

/// Flags of `muster apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster apply -f shop.yaml\n  \
    muster apply -f ./site --dry-run\n  \
    cat shop.yaml | muster apply -f -\n  \
    muster get deployment shop -o yaml > shop.yaml    export a manifest, to edit and apply again\n\
    \n\
    All manifests are applied, or none. Fields that a manifest names are changed. Fields\n\
    that the manifest applied before named, and this one does not, return to their\n\
    default; all others stay. An exported manifest has `metadata.revision`: it is rejected\n\
    if somebody has changed the resource since.")]
pub struct Arguments {
    /// File or folder of manifests, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Reject the change if a resource, package or cluster that it depends on changed after this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    at_revision: u64,
}

/// Flags of `muster plan`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster plan -f shop.yaml\n  \
    muster apply -f shop.yaml --at-revision 1234      carry out what `plan` showed\n\
    \n\
    Shows the changed fields, the clusters, and the jobs that start, stop, restart or move.\n\
    Nothing is changed.")]
pub struct PlanArguments {
    /// File or folder of manifests, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
}

pub(super) async fn plan(session: &Session, arguments: PlanArguments) -> Result<(), Failure> {
    run(session, &Arguments { file: arguments.file, at_revision: 0 }).await
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let read = manifest::read(&arguments.file, async || session.client.tenant().await);
    let mut manifests = read.await?;
    put_digests(session, &mut manifests).await?;
    let guarded = manifests.iter().any(|manifest| manifest.revision().is_some());
    let once = guarded || arguments.at_revision > 0;
    let (response, changes) = edit::repeated(once, async || {
        let mut documents: Vec<v1::Document> = Vec::new();
        let mut changes = Vec::new();
        for manifest in &manifests {
            let resource = manifest::resource_name(&manifest.document);
            let is_again = documents.iter().any(|it| manifest::resource_name(it) == resource);
            let merged = match is_again {
                // The present resource is not the one that this manifest will find: it replaces that.
                true => edit::Merged { document: manifest.document.clone(), changes: Vec::new() },
                false => edit::merged(session, manifest).await?,
            };
            documents.push(merged.document);
            changes.push(merged.changes);
        }
        Ok((send(session, documents, arguments.at_revision).await?, changes))
    })
    .await
    .map_err(|mut failure: Failure| {
        // The API numbers the manifests; users know them by file.
        if let Some(manifest) = manifest_of(&failure.field, &manifests) {
            failure.metadata.insert("document".into(), manifest.location.clone());
            blame_override(&mut failure, &manifest.document);
            if failure.reason == "CONFLICT" && guarded {
                let kind = ResourceKind::of_document(&manifest.document).word();
                let resource = manifest::resource_name(&manifest.document);
                let name = resource.rsplit('/').next().unwrap_or_default();
                let remedy = format!(
                    "read it again with `muster get {kind} {name} -o yaml` and repeat your change, or \
                     remove metadata.revision to change it in any case"
                );
                failure = failure.with_remedy(&remedy).at("metadata.revision");
            }
        }
        failure
    })?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&response)?);
    }
    print(session, &response, &changes)?;
    edit::warn_of_deployments(session, &manifests).await
}

/// Replaces names of images by the digests that they have now: a stored package never changes.
async fn put_digests(
    session: &Session,
    manifests: &mut [manifest::Manifest],
) -> Result<(), Failure> {
    for manifest in manifests {
        let Some(v1::document::Draft::Package(package)) = &mut manifest.document.draft else {
            continue;
        };
        let tenant = package.resource.split('/').nth(1).unwrap_or_default().to_owned();
        for application in &mut package.applications {
            push_chart(session, (&tenant, &manifest.location), application).await?;
        }
        let images = package.applications.iter_mut().flat_map(|it| it.artifacts.values_mut());
        for text in images.filter(|text| image::is_name(text)) {
            let found = image::resolve(session, &tenant, text).await.map_err(|mut failure| {
                failure.metadata.insert("document".into(), manifest.location.clone());
                failure
            });
            let (image, name) = found?;
            say(&format!("{text} is {name}"));
            *text = image.digest;
        }
    }
    Ok(())
}

/// Pushes the chart or the resource files that an application names by a path, which begins at its manifest.
async fn push_chart(
    session: &Session,
    (tenant, location): (&str, &str),
    application: &mut v1::Application,
) -> Result<(), Failure> {
    let is_chart = application.driver() == v1::DriverKind::Helm;
    let image = application.artifacts.get_mut("main");
    let Some(image) = image.filter(|it| is_chart && it.starts_with(['.', '/'])) else {
        return Ok(());
    };
    let path = std::path::Path::new(location).with_file_name(&*image);
    let unusable = |why: &str, remedy| {
        Failure::usage(format!("{location}: {image} {why}"), remedy).at("image")
    };
    let chart = Chart::read(&path, Some(&application.name))?;
    let chart = chart
        .ok_or_else(|| unusable("has no chart and no Kubernetes resources", "correct the path"))?;
    if session.dry_run {
        return Err(unusable(
            "has to be pushed, which a trial cannot do",
            "apply it, or name a digest from `muster get images`",
        ));
    }
    let name = chart.push(&Registry::open(&session.client, tenant).await?).await?;
    // The next chart may take the same name.
    *image = image::resolve(session, tenant, &name).await?.0.digest;
    Ok(())
}

fn manifest_of<'a>(
    field: &str,
    manifests: &'a [manifest::Manifest],
) -> Option<&'a manifest::Manifest> {
    let (index, _) = field.strip_prefix("documents[")?.split_once(']')?;
    manifests.get(index.parse::<usize>().ok()?)
}

/// If the deployment overrides the number of partitions, `PARTITIONS_CHANGED` is about that
/// override, not about the package.
fn blame_override(failure: &mut Failure, document: &v1::Document) {
    let Some(v1::document::Draft::Deployment(draft)) = &document.draft else { return };
    let Some(application) = failure.metadata.get("application") else { return };
    let change = draft.spec.as_ref().and_then(|spec| spec.overrides.get(application));
    if failure.reason == "PARTITIONS_CHANGED"
        && change.is_some_and(|it| it.num_partitions.is_some())
    {
        let own = format!("spec.overrides.{application}.numPartitions");
        let places = failure.violations.iter_mut().map(|(field, _)| field);
        for location in places.chain([&mut failure.field]) {
            *location = location.replace("spec.package", &own);
        }
    }
}

/// Applies all documents, or none. With `at_revision` only if nothing they depend on changed since.
pub(crate) async fn send(
    session: &Session,
    documents: Vec<v1::Document>,
    at_revision: u64,
) -> Result<v1::ApplyResponse, Failure> {
    session
        .change(async |validate_only| {
            let (documents, request_id) = (documents.clone(), request_id()?);
            let request = v1::ApplyRequest { documents, validate_only, request_id, at_revision };
            let call = session.client.change(|channel| {
                let request = request.clone();
                async move { v1::apply_client::ApplyClient::new(channel).apply(request).await }
            });
            call.await
        })
        .await
}

/// Applies one document and prints its outcome.
pub(crate) async fn one(
    session: &Session,
    draft: v1::document::Draft,
    done: &str,
) -> Result<(), Failure> {
    let response = send(session, vec![v1::Document { draft: Some(draft) }], 0).await?;
    for outcome in &response.outcomes {
        session.printer.outcome(&session.client.json(outcome)?, &session.done(done))?;
    }
    Ok(())
}

/// Prints the outcome of each document; after a trial also the changed fields and the effect on jobs.
pub(crate) fn print(
    session: &Session,
    response: &v1::ApplyResponse,
    changes: &[Vec<String>],
) -> Result<(), Failure> {
    for (outcome, changes) in response.outcomes.iter().zip(changes) {
        session.printer.outcome(&session.client.json(outcome)?, &session.done("applied"))?;
        if session.dry_run && outcome.changed && !session.printer.is_structured() {
            let lines = changes.iter().map(|line| format!("  {line}\n"));
            session.printer.text(&lines.collect::<String>())?;
        }
    }
    session.print_forecast(response, response.revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit;

    #[test]
    fn partitions_changed_names_the_override_that_set_them() {
        let rejected = |overrides: &str| {
            let text = format!(
                "apiVersion: muster/v1\nkind: Deployment\nmetadata: {{name: d}}\n\
                 spec: {{package: p, version: v, targets: {{clusters: [c]}}, overrides: {overrides}}}"
            );
            let manifests = manifest::parse("f.yaml", &text, "acme").unwrap();
            let failure = Failure::of(exit::ERROR, "PARTITIONS_CHANGED", "no".into(), "keep it");
            let mut failure = failure.at("documents[0].spec.package");
            failure.metadata.insert("application".into(), "web".into());
            let manifest = manifest_of(&failure.field, &manifests).unwrap();
            blame_override(&mut failure, &manifest.document);
            failure.field
        };
        let own = "documents[0].spec.overrides.web.numPartitions";
        assert_eq!(rejected("{web: {numPartitions: 3}}"), own);
        for other in ["{}", "{web: {env: {A: b}}}", "{db: {numPartitions: 3}}"] {
            assert_eq!(rejected(other), "documents[0].spec.package", "{other}");
        }
    }
}
