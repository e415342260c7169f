//! Converts regions, sites and windows.

use super::field::{self, FieldResult};
use crate::{reason::bad_field, schedule, v1};
use model::{
    InheritedLabel, InheritedLabels, Name, Object, ObjectKind, ObjectSpec, Proxy, Site, State,
    Timestamp, Window, WindowScope, WindowTimes,
};
use std::collections::BTreeMap;

/// Coordinates are stored in these parts of a degree.
const PER_DEGREE: f64 = 1e7;
const UNITS: [(char, u64); 4] = [('d', 86_400_000), ('h', 3_600_000), ('m', 60_000), ('s', 1_000)];

pub(super) fn labels_to_proto(labels: &InheritedLabels) -> BTreeMap<String, v1::InheritedLabel> {
    labels
        .clone()
        .into_iter()
        .map(|(key, InheritedLabel { value, from })| (key, v1::InheritedLabel { value, from }))
        .collect()
}

pub(super) fn site_to_proto(site: &Site) -> v1::SiteSpec {
    let degrees = |parts: i32| f64::from(parts) / PER_DEGREE;
    v1::SiteSpec {
        region: site.region.as_ref().map(Name::to_string),
        address: site.address.clone(),
        coordinates: site
            .coordinates
            .map(|(north, east)| format!("{}, {}", degrees(north), degrees(east)))
            .unwrap_or_default(),
        time_zone: site.time_zone.clone(),
        http_proxy: site.proxy.http.clone(),
        https_proxy: site.proxy.https.clone(),
        no_proxy: site.proxy.no_proxy.clone(),
        download_rate: site.download_rate.0.clone(),
    }
}

pub(super) fn site_from_proto(site: v1::SiteSpec) -> FieldResult<Site> {
    Ok(Site {
        region: field::optional_name("region", site.region.as_deref())?,
        address: site.address,
        coordinates: (!site.coordinates.is_empty())
            .then(|| coordinates(&site.coordinates))
            .transpose()?,
        time_zone: schedule::zone_name(&site.time_zone)?,
        proxy: Proxy { http: site.http_proxy, https: site.https_proxy, no_proxy: site.no_proxy },
        download_rate: site.download_rate.into(),
    })
}

fn coordinates(text: &str) -> FieldResult<(i32, i32)> {
    let parts = |text: &str, most: f64| {
        let degrees = text.trim().parse::<f64>().ok().filter(|degrees| degrees.abs() <= most)?;
        format!("{:.0}", degrees * PER_DEGREE).parse::<i32>().ok()
    };
    let both =
        text.split_once(',').and_then(|(north, east)| parts(north, 90.0).zip(parts(east, 180.0)));
    both.ok_or_else(|| {
        bad_field(
            "coordinates",
            "these are not latitude and longitude in degrees",
            "write them like \"52.52, 13.405\"",
        )
    })
}

pub(super) fn window_to_proto(window: &Window) -> v1::WindowSpec {
    let mut spec = v1::WindowSpec {
        time_zone: window.time_zone.clone(),
        freeze: window.freeze,
        ..Default::default()
    };
    match &window.place {
        WindowScope::Tenant => {}
        WindowScope::Region(name) => spec.region = Some(name.to_string()),
        WindowScope::Site(name) => spec.site = Some(name.to_string()),
        WindowScope::Cluster(name) => spec.cluster = Some(name.to_string()),
        WindowScope::Host(name) => spec.host = Some(name.to_string()),
    }
    match window.times.clone() {
        WindowTimes::Single { start, end } => (spec.start, spec.end) = (start, end),
        WindowTimes::Repeated { cron, duration_ms } => {
            spec.schedule = schedule::line::to_written(&cron);
            spec.either_day = schedule::line::is_either_day(&cron);
            spec.duration = duration_text(duration_ms);
        }
    }
    spec
}

pub(super) fn window_from_proto(spec: v1::WindowSpec) -> FieldResult<Window> {
    let places = [
        field::optional_name("region", spec.region.as_deref())?.map(WindowScope::Region),
        field::optional_name("site", spec.site.as_deref())?.map(WindowScope::Site),
        field::optional_name("cluster", spec.cluster.as_deref())?.map(WindowScope::Cluster),
        field::optional_name("host", spec.host.as_deref())?.map(WindowScope::Host),
    ];
    let mut places = places.into_iter().flatten();
    let place = places.next().unwrap_or(WindowScope::Tenant);
    if places.next().is_some() {
        return Err(bad_field(
            "site",
            "a window has one place",
            "keep one of region, site, cluster and host",
        ));
    }
    let times = match [&spec.schedule, &spec.duration, &spec.start, &spec.end].map(String::is_empty)
    {
        [false, _, true, true] => WindowTimes::Repeated {
            duration_ms: duration_ms("duration", &spec.duration, 1)?,
            cron: schedule::line::to_stored(&spec.schedule, spec.either_day),
        },
        [true, true, false, _] => WindowTimes::Single { start: spec.start, end: spec.end },
        _ => {
            return Err(bad_field(
                "schedule",
                "a window is either repeated or single",
                "set schedule and duration, or start and end",
            ));
        }
    };
    let is_site_time = spec.time_zone.eq_ignore_ascii_case(schedule::SITE_ZONE);
    let window = Window {
        place,
        times,
        time_zone: if is_site_time { String::new() } else { schedule::zone_name(&spec.time_zone)? },
        freeze: spec.freeze,
    };
    schedule::calendar(&window, &window.time_zone, Timestamp(0))?;
    Ok(window)
}

pub(super) fn duration_text(total: u64) -> String {
    let whole = UNITS.into_iter().find(|(_, ms)| total > 0 && total.is_multiple_of(*ms));
    let (unit, ms) = whole.unwrap_or(('s', 1_000));
    format!("{}{unit}", total / ms)
}

/// Accepts only whole seconds, because nodes of all releases print the stored value without a fraction.
pub(super) fn duration_ms(field: &str, text: &str, least_ms: u64) -> FieldResult<u64> {
    let remedy = match crate::duration::parse(text).map(|span| u64::try_from(span.as_millis())) {
        Ok(Ok(ms)) if ms >= least_ms && ms.is_multiple_of(1_000) => return Ok(ms),
        Ok(_) => "write one or more whole seconds, like 90s, 1h30m or 3d".to_owned(),
        Err(remedy) => remedy,
    };
    Err(bad_field(field, "the duration is missing, or not a length of time", remedy))
}

/// The present or next time of a window in each of its time zones.
pub(super) fn upcoming(state: &State, tenant: &Name, row: &Object, now: Timestamp) -> Vec<String> {
    // A window of a region has calendars for the zones of all sites.
    let is_used = |zone: &str| match &row.spec {
        ObjectSpec::Window(Window { place: WindowScope::Region(region), time_zone, .. })
            if time_zone.is_empty() =>
        {
            let mut sites = state.objects_of(tenant, ObjectKind::Site).filter(
                |site| matches!(&site.spec, ObjectSpec::Site(own) if own.time_zone == zone),
            );
            sites.any(|site| {
                state
                    .ancestry(tenant, ObjectKind::Site, &site.meta.name)
                    .skip(1)
                    .any(|above| above.meta.name == *region)
            })
        }
        _ => true,
    };
    let next =
        row.calendars.iter().filter(|(zone, _)| is_used(zone)).filter_map(|(zone, calendar)| {
            let next = calendar.intervals.iter().find(|interval| now < interval.end)?;
            Some(if next.start <= now {
                format!("until {}", schedule::local_text(next.end, zone))
            } else {
                format!("from {}", schedule::local_text(next.start, zone))
            })
        });
    next.collect()
}
