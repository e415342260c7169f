//! `stopAfter`: versions of a package differ in it, so that updates add, lengthen and shorten it.

use super::features::Feature;
use model::{Application, CatalogEntry, OnDisconnect};

pub(super) const FEATURE: Feature = Feature { name: "stopAfter", package, ..Feature::EMPTY };

fn package((package, version): (u64, u64), application: &mut Application, _: &mut CatalogEntry) {
    if application.on_disconnect == OnDisconnect::Stop {
        application.process.stop_after_ms.0 = (package + version) % 3 * 20_000;
    }
}
