//! The effect of silences by site, region and window.

use super::{MINUTE, NOTHING, Owner, apply, mail};
use model::{
    Calendar, Command, Interval, ObjectKind, ObjectSpec, Region, Silence, Site, Window,
    WindowScope, WindowTimes,
};
use node_core::testing::{draft, name};

/// `h01` is at the site `ferry` in `baltic`, which is in `europe`. `h02` is at `pier`, which has no resource. Both are lost.
fn two_lost_sites() -> Owner {
    let mut owner = Owner::new(mail());
    let fleet = &mut owner.fleet;
    fleet.user(apply("europe", ObjectSpec::Region(Region::default())));
    fleet.user(apply("baltic", ObjectSpec::Region(Region { parent: Some(name("europe")) })));
    let (region, time_zone) = (Some(name("baltic")), "Europe/Berlin".to_owned());
    fleet.user(apply("ferry", ObjectSpec::Site(Site { region, time_zone, ..Default::default() })));
    for (host, site) in [("h01", "ferry"), ("h02", "pier")] {
        let (tenant, site) = (name("acme"), Some(name(site)));
        fleet.user(Command::ApplyHost { tenant, draft: draft(host), site, zone: None });
        fleet.lose(host, 0);
    }
    owner
}

#[test]
fn a_site_or_region_silences_only_its_hosts() {
    let (site, region) = (
        |own: &str| Silence { site: Some(name(own)), ..Default::default() },
        |own: &str| Silence { region: Some(name(own)), ..Default::default() },
    );
    let rows = [
        (site("ferry"), "c02 is"),
        (site("pier"), "c01 is"),
        (region("baltic"), "c02 is"),
        (region("europe"), "c02 is"),
        (region("ferry"), "c01 and c02 are"),
    ];
    for (silence, announced) in rows {
        let mut owner = two_lost_sites();
        owner.silence(60, silence.clone());
        assert_eq!(owner.run(6), [format!("lost: {announced} out of contact")], "{silence:?}");
    }
}

#[test]
fn a_window_silences_its_hosts_during_the_times_of_their_zone() {
    let mut owner = two_lost_sites();
    let times = WindowTimes::Repeated { cron: "0 3 * * *".to_owned(), duration_ms: 30 * MINUTE };
    let place = WindowScope::Site(name("ferry"));
    let window = Window { place, times, time_zone: String::new(), freeze: false };
    owner.fleet.user(apply("night", ObjectSpec::Window(window)));
    let (now, at) = (owner.fleet.now, (name("acme"), ObjectKind::Window, name("night")));
    let mut row = owner.fleet.state.objects.get(&at).unwrap().clone();
    for (zone, minutes) in [("Europe/Berlin", 30), ("", 600)] {
        let time = Interval { start: now, end: now.plus_ms(minutes * MINUTE), text: String::new() };
        row.calendars
            .0
            .insert(zone.to_owned(), Calendar { intervals: vec![time], known_until: None });
    }
    owner.fleet.state.objects.put(at, row);
    owner.silence(900, Silence { all: true, window: Some(name("night")), ..Default::default() });
    assert_eq!(owner.run(6), ["lost: c02 is out of contact"]);
    assert_eq!(owner.run(28), NOTHING);
    assert_eq!(owner.run(2), ["lost: c01 is out of contact"]);
}
