//! Finds the image that `muster deploy` names.

use super::{Arguments, images};
use crate::{
    command::{Session, image},
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::v1::{self, deploy_request::Source};
use std::path::Path;

/// The image for a digest, a name or a path. It is pushed or fetched, except in a dry run without a rehearsal.
pub(super) async fn source_of(
    session: &Session,
    request: &v1::DeployRequest,
    arguments: &Arguments,
) -> Result<Source, Failure> {
    let Arguments { what, chart, name, .. } = arguments;
    let is_remote = is_name(what) || chart.has_repository();
    let reference = if is_remote { chart.reference(what)? } else { what.clone() };
    // The node first checks whether a bare name with these flags is that of a package.
    let may_be_package = (request.profile.is_some() || !request.parameters.is_empty())
        && !reference.contains([':', '/', '@']);
    let preview = session.dry_run && !request.rehearse;
    if is_remote && (preview || may_be_package) {
        return Ok(Source::Image(reference));
    }
    let image = match image_of(session, &request.tenant, &reference, name.as_deref(), preview).await
    {
        found if images::by_digest(&reference, &found) => return Ok(Source::Image(what.clone())),
        found => found?,
    };
    if reference == *what {
        chart.check_version(what, &image)?;
    }
    Ok(Source::Descriptor(image))
}

fn is_name(what: &str) -> bool {
    image::is_name(what) && !Path::new(what).exists() && !what.ends_with(".zip")
}

/// The stored image for a digest, a name or a path. A `preview` only describes the image at a path.
pub(in crate::command) async fn image_of(
    session: &Session,
    tenant: &str,
    what: &str,
    name: Option<&str>,
    preview: bool,
) -> Result<v1::Image, Failure> {
    if what.starts_with("sha256:") {
        let resource = ResourceKind::Image.resource(tenant, what)?;
        session.client.read(&ResourceKind::Image.get(&session.client, &resource).await?)
    } else if is_name(what) {
        image::resolve(session, tenant, what).await
    } else {
        image::local(session, tenant, Path::new(what), name, preview).await
    }
}
