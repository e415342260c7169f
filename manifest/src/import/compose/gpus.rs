//! The ways in which a service asks for GPUs. Each becomes names of the Container Device Interface (CDI).

use super::{report::DIFFERS, translate::Application, tree::Tree};
use model::{CDI_ALL, cdi_name, limits::VOLUMES_MAX};
use std::collections::BTreeSet;

const NVIDIA: &str = "nvidia.com/gpu";
const AMD: &str = "amd.com/gpu";
/// The capabilities of Docker's drivers for GPUs. A CDI device has them all.
const CAPABILITIES: [&str; 9] =
    ["gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"];

/// The CDI names for `gpus`, reserved devices and `runtime`.
pub(super) fn names(application: &Application<'_>) -> BTreeSet<String> {
    let Application { context, service, report, .. } = *application;
    let reserved = service.dig("deploy.resources.reservations.devices");
    let requests = Vec::from_iter(service.get("gpus").items().iter().chain(reserved.items()));
    let mut all = Vec::new();
    for request in &requests {
        context.ignore(request, "options");
        match requested(request) {
            Ok(names) => all.extend(names.into_iter().map(|name| (name, *request))),
            Err((message, remedy)) => report.fail(request, message, remedy),
        }
    }
    let (runtime, visible) =
        (service.get("runtime"), service.dig("environment.NVIDIA_VISIBLE_DEVICES"));
    match runtime.text() {
        "" => {}
        "runc" => context.ignore(service, "runtime"),
        // Docker sets the variable from the requests.
        "nvidia" if !requests.is_empty() => {}
        // Without the variable it is the image's, which is `all` in NVIDIA's images.
        "nvidia" if !visible.is_set() => all.push((name_of(NVIDIA, CDI_ALL), runtime)),
        "nvidia" => match visible.text().trim() {
            "" | "void" => {}
            "none" => report.warn(
                DIFFERS,
                visible,
                "without a GPU the service gets no libraries of the driver",
            ),
            ids if application.rejects_site_value(ids, visible) => {}
            ids => all.extend(ids.split(',').map(|id| (name_of(NVIDIA, id), visible))),
        },
        _ => report.fail(
            runtime,
            "`runtime` is not supported: muster has its own",
            "remove the key, or write `nvidia`",
        ),
    }
    all.retain(|(name, at)| {
        if cdi_name(name).is_none() {
            let message =
                format!("{} is not the name of a CDI device", at.with(name.as_str()).shown());
            report.fail(at, message, "name a GPU by its index or UUID, or as in nvidia.com/gpu=0");
        }
        cdi_name(name).is_some()
    });
    all.into_iter().map(|(name, _)| name).collect()
}

fn name_of(kind: &str, id: &str) -> String {
    let id = id.trim();
    if kind.is_empty() || id.contains('=') { id.to_owned() } else { format!("{kind}={id}") }
}

/// The devices of one request, or an error with its remedy.
fn requested(request: &Tree) -> Result<Vec<String>, (&'static str, &'static str)> {
    const BY_NAME: &str = "write `driver: cdi` with `device_ids` such as intel.com/gpu=card0";
    let (ids, capabilities) =
        (request.get("device_ids").texts(), request.get("capabilities").texts());
    let kind = match request.get("driver").text() {
        "cdi" if ids.is_empty() => return Err(("the driver `cdi` needs `device_ids`", BY_NAME)),
        "cdi" => "",
        _ if !capabilities.iter().all(|name| CAPABILITIES.contains(name)) => {
            return Err(("only GPUs can be requested by their capabilities", BY_NAME));
        }
        "" if capabilities.contains(&"amd") => AMD,
        "" | "nvidia" => NVIDIA,
        "amd" => AMD,
        _ => return Err(("the drivers of devices are nvidia, amd and cdi", BY_NAME)),
    };
    match request.get("count").int().map(usize::try_from) {
        Some(Ok(1..)) if !ids.is_empty() => {
            Err(("`count` and `device_ids` exclude each other", "remove one"))
        }
        _ if !ids.is_empty() => Ok(ids.iter().map(|id| name_of(kind, id)).collect()),
        // Docker takes the first ones too, whoever else has them.
        Some(Ok(count @ ..=VOLUMES_MAX)) => {
            Ok((0..count).map(|index| format!("{kind}={index}")).collect())
        }
        Some(Ok(_)) => Err(("a service has at most 64 devices", "write `count: all`")),
        Some(Err(_)) | None => Ok(vec![name_of(kind, CDI_ALL)]),
    }
}
