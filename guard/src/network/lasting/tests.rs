//! Taking, holding and giving up an address, without a network or a clock.

use std::net::Ipv4Addr;
use std::ops::Range;

use super::arp::{Frame, Mac};
use super::claim::Action::{Hold, Probe};
use super::claim::{Action, Claim};
use super::interfaces::{Assigned, Interfaces, Link};
use super::{LABEL, Standing, Trouble};
use crate::state::Checks;

const IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 50);
const HOST: Mac = [2, 0, 0, 0, 0, 1];
const OTHER: Mac = [2, 0, 0, 0, 0, 0xb];

fn answer(assignment: Option<u64>) -> Frame {
    Frame { mac: OTHER, assignment, has_address: true }
}

fn probe(assignment: u64) -> Frame {
    Frame { mac: OTHER, assignment: Some(assignment), has_address: false }
}

/// The actions of a period without frames, with their times.
fn run(claim: &mut Claim, period: Range<u64>) -> Vec<(u64, Action)> {
    let mut actions = Vec::new();
    for now_ms in period.step_by(100) {
        actions.extend(claim.step(now_ms).into_iter().map(|action| (now_ms, action)));
    }
    actions
}

/// The claim of assignment 5, after its first second.
fn holding() -> Claim {
    let mut claim = Claim::new(5);
    assert_eq!(run(&mut claim, 0..1_000), [(0, Probe), (200, Probe), (400, Probe), (600, Hold)]);
    assert_eq!(claim.trouble(), None);
    claim
}

#[test]
fn frames_are_those_of_arp_and_others_are_ignored() {
    for frame in [answer(None), answer(Some(7)), probe(u64::MAX)] {
        assert_eq!(Frame::parse(&frame.bytes(IP), IP), Some(frame));
        assert_eq!(Frame::parse(&frame.bytes(IP), Ipv4Addr::new(192, 0, 2, 51)), None);
    }
    let mut bytes = answer(Some(7)).bytes(IP);
    assert_eq!(Frame::parse(&bytes[..42], IP), Some(answer(None)));
    assert_eq!(Frame::parse(&bytes[..30], IP), None);
    bytes[21] = 2;
    assert_eq!(Frame::parse(&bytes, IP), Some(answer(None)), "a reply with a copied padding");
    bytes[31] = 20;
    assert_eq!(Frame::parse(&bytes, IP), None, "a client that asks for the address");
}

#[test]
fn holder_repeats_its_announcement_and_probes_again_after_a_standstill() {
    let mut claim = holding();
    assert_eq!(run(&mut claim, 1_000..6_000), [(1_100, Hold), (3_100, Hold), (5_100, Hold)]);
    assert!(run(&mut claim, 6_000..12_000).contains(&(11_100, Probe)));
    assert_eq!(claim.step(18_000), [Probe]);
    assert!(!claim.is_holding());
}

#[test]
fn address_is_not_taken_while_a_machine_answers() {
    for assignment in [None, Some(4)] {
        let mut claim = Claim::new(5);
        for now_ms in (0..60_000).step_by(100) {
            if claim.step(now_ms) == [Probe] {
                claim.hear(answer(assignment), HOST, now_ms);
            }
            assert!(!claim.is_holding());
            assert_eq!(claim.trouble(), Some(Trouble::InUse(OTHER)));
        }
        assert_eq!(run(&mut claim, 60_000..61_000).last(), Some(&(60_600, Hold)));
        assert_eq!(claim.trouble(), None);
    }
}

#[test]
fn holder_reports_a_rival_and_keeps_the_address() {
    for (assignment, gone_at_ms) in [(None, 26_000), (Some(4), 6_000)] {
        let mut claim = holding();
        claim.hear(answer(assignment), HOST, 1_000);
        claim.hear(answer(None), HOST, 1_000);
        run(&mut claim, 1_000..gone_at_ms);
        assert!(claim.is_holding());
        assert_eq!(claim.trouble(), Some(Trouble::InUse(OTHER)));
        claim.step(gone_at_ms);
        assert_eq!(claim.trouble(), None);
    }
}

#[test]
fn holder_yields_to_a_later_copy_that_has_the_address() {
    // The MAC addresses decide between equal assignments.
    for assignment in [5, 6] {
        let mut claim = holding();
        claim.hear(probe(assignment), HOST, 1_000);
        assert_eq!(claim.trouble(), None);
        claim.hear(answer(Some(assignment)), HOST, 1_000);
        assert!(!claim.is_holding());
        assert_eq!(claim.trouble(), Some(Trouble::LeftTo(OTHER)));
    }
}

#[test]
fn replaced_host_waits_through_restarts_of_the_later_copy_and_losses_of_its_link() {
    let mut claim = Claim::new(5);
    claim.hear(probe(4), HOST, 0);
    assert_eq!(claim.trouble(), Some(Trouble::Probing));
    claim.hear(probe(6), HOST, 0);
    claim.hear(answer(None), HOST, 0);
    assert!(run(&mut claim, 0..10_000).is_empty());
    claim.restart(10_000);
    assert!(run(&mut claim, 10_000..600_000).is_empty());
    assert_eq!(run(&mut claim, 600_000..601_000).last(), Some(&(600_600, Hold)));
}

#[test]
fn link_needs_a_carrier_and_the_subnet() {
    let link = |index: u32| Link {
        name: format!("eth{index}"),
        index,
        mac: HOST,
        is_connected: index != 1,
    };
    let assigned = |label: &str, last: u8, mask: u8| Assigned {
        label: label.to_owned(),
        ip: Ipv4Addr::new(192, 0, 2, last),
        mask: Ipv4Addr::new(255, 255, 255, mask),
    };
    let mut host = Interfaces { links: (1..=4).map(link).collect(), addresses: Vec::new() };
    host.addresses = vec![assigned("eth1", 1, 0), assigned("eth2", 2, 240)];
    host.addresses.push(assigned(LABEL, 50, 255));
    assert_eq!(host.choose(IP, Some(&link(1))), Err(Trouble::NoSubnet));
    host.addresses.extend([assigned("eth3:1", 3, 0), assigned("eth4", 4, 0)]);
    assert_eq!(host.choose(IP, None), Ok(&link(3)));
    assert_eq!(host.choose(IP, Some(&link(4))), Ok(&link(4)));
    for (last, trouble) in [(0, Trouble::NoSubnet), (255, Trouble::NoSubnet), (1, Trouble::OfHost)]
    {
        assert_eq!(host.choose(Ipv4Addr::new(192, 0, 2, last), None), Err(trouble));
    }
}

#[test]
fn trouble_fails_a_new_job_and_is_a_flaw_of_an_established_one() {
    let text = Trouble::InUse(OTHER).text(IP);
    assert_eq!(text, "the address 192.0.2.50 is in use by the machine 02:00:00:00:00:0b");
    let mut standing = Standing::new(IP, 0);
    standing.note(Some(text.clone()), 1_000);
    assert_eq!(standing.checks(Checks::Failing, 29_999), Checks::Failing);
    assert_eq!(standing.checks(Checks::Passing, 30_000), Checks::Unhealthy);
    standing.note(None, 40_000);
    assert_eq!((standing.unready(), standing.fails_at_ms()), (None, None));
    standing.note(Some(text.clone()), 69_000);
    assert_eq!((standing.unready(), standing.flaw()), (Some(text.clone()), None));
    standing.note(None, 70_000);
    standing.note(Some(text.clone()), 100_000);
    assert_eq!((standing.unready(), standing.flaw()), (None, Some(("ADDRESS".to_owned(), text))));
    assert_eq!(standing.checks(Checks::Passing, 200_000), Checks::Passing);
}
