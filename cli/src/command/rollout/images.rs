//! The lines of `muster rollout status` about the download of images.

use crate::render::{self, number};
use serde_json::Value;
use std::collections::BTreeMap;

/// Says how many clusters have the newest images, and what those have cost.
pub(super) fn transfers(clusters: &[Value]) -> Option<String> {
    let targeted = || clusters.iter().filter(|cluster| cluster["targeted"] == true);
    let all = || targeted().map(|cluster| &cluster["images"]).filter(|own| own.is_object());
    all().next()?;
    let [sent, saved] = ["sent_bytes", "saved_bytes"].map(|field| {
        render::bytes(all().map(|own| number(&own[field])).fold(0, u64::saturating_add))
    });
    let (ready, total) = (all().filter(|own| own["ready"] == true).count(), targeted().count());
    let cost = if sent == "0B" && saved == "0B" {
        String::new()
    } else {
        format!(": {sent} sent, {saved} saved")
    };
    Some(format!("its images are on {ready} of {total} clusters{cost}"))
}

/// A line for each reason why clusters get a whole layer and no delta.
pub(super) fn whole_layers(clusters: &[Value]) -> Vec<String> {
    let mut reasons = BTreeMap::<_, Vec<_>>::new();
    for cluster in clusters.iter().filter(|cluster| cluster["targeted"] == true) {
        let reason = cluster["images"]["whole_layer_reason"].as_str().unwrap_or_default();
        let name = cluster["resource"].as_str().and_then(|own| own.rsplit('/').next());
        reasons.entry(reason).or_default().extend(name);
    }
    reasons.remove("");
    let line = |(reason, names): (&str, Vec<&str>)| {
        let more = names.len().saturating_sub(3);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("a whole layer goes to {}{more}: {reason}", names[..names.len().min(3)].join(", "))
    };
    reasons.into_iter().map(line).collect()
}
