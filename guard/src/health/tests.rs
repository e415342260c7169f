//! Probes of a job against small servers on loopback.

use super::*;
use std::net::TcpListener;

/// A job that answers each command at once.
#[derive(Default)]
struct TestJob {
    begun: Vec<(u64, Vec<String>)>,
    ended: Vec<u64>,
}

impl RunningJob for TestJob {
    fn ask_to_stop(&mut self) -> bool {
        true
    }
    fn kill(&mut self) {}
    fn freeze(&mut self) -> io::Result<bool> {
        Ok(true)
    }
    fn thaw(&mut self) {}
    fn pids(&self) -> Vec<u32> {
        Vec::new()
    }
    fn oom_cause(&self) -> Option<&'static str> {
        None
    }
    fn finish(&mut self) {}
    fn dies_with_guard(&self) -> bool {
        true
    }
    fn begin_check(&mut self, id: u64, command: &[String]) {
        self.begun.push((id, command.to_vec()));
    }
    fn end_check(&mut self, id: u64) {
        self.ended.push(id);
    }
}

fn probe(check: ProbeCheck) -> Probe {
    Probe { period_seconds: 1, failure_threshold: 2, ..Probe::new(check) }
}

/// Answers one HTTP request with a status.
fn answer(listener: &TcpListener, status: &str) {
    let (mut stream, _) = listener.accept().unwrap();
    let mut request = [0; 512];
    let count = stream.read(&mut request).unwrap();
    assert!(request[..count].starts_with(b"GET /health HTTP/1.1\r\n"));
    stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).unwrap();
}

#[test]
fn a_job_is_ready_while_its_readiness_probe_succeeds() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = ProbePort::Number(listener.local_addr().unwrap().port());
    let check = ProbeCheck::HttpGet { path: "/health".into(), port };
    let probes = Probes { readiness: Some(probe(check)), ..Probes::default() };
    let (mut health, mut job) = (HealthProbes::new(&probes, 0, 0), TestJob::default());
    assert!(health.unready().unwrap().contains("has not succeeded yet"));
    let mut now = 0;
    for (status, is_ready) in [
        ("503 Busy", false),
        ("200 OK", true),
        ("500 Broken", true),
        ("500 Broken", false),
        ("302 Found", true),
    ] {
        assert_eq!(health.advance(now, &mut job), None);
        assert_eq!(health.fds().len(), 1, "it waits for the answer");
        answer(&listener, status);
        while !health.fds().is_empty() {
            assert_eq!(health.advance(now, &mut job), None, "readiness restarts nothing");
        }
        assert_eq!(health.unready().is_none(), is_ready, "{status}: {:?}", health.unready());
        assert_eq!(health.never_ready().is_some(), status == "503 Busy", "{status}");
        now = health.wake_at_ms();
    }
}

#[test]
fn liveness_begins_after_startup_and_restarts_the_job() {
    let command = |word: &str| probe(ProbeCheck::Exec { command: vec![word.into()] });
    let probes = Probes {
        startup: Some(command("start")),
        liveness: Some(command("live")),
        ..Probes::default()
    };
    let (mut health, mut job) = (HealthProbes::new(&probes, 0, 0), TestJob::default());
    assert_eq!(health.advance(0, &mut job), None);
    assert_eq!(job.begun, [(1, vec!["start".to_owned()])], "nothing else runs before");
    health.command_ended(1, Ok(()));
    assert_eq!(health.advance(1, &mut job), None);
    assert_eq!(health.unready(), None);
    assert_eq!(health.advance(2, &mut job), None);
    assert_eq!(job.begun.len(), 2);
    health.command_ended(2, Err("exit status 1".into()));
    assert_eq!(health.advance(3, &mut job), None, "one failure is not enough");
    assert_eq!(health.advance(1_002, &mut job), None);
    let why = health.advance(2_002, &mut job).unwrap();
    assert_eq!((why.as_str(), job.ended.as_slice()), ("live: no answer within 1 s", &[3][..]));
}

#[test]
fn idle_probe_runs_only_when_asked_and_no_answer_means_busy() {
    let check = probe(ProbeCheck::Exec { command: vec!["idle".into()] });
    let probes = Probes { idle: Some(Box::new(check)).into(), ..Probes::default() };
    let (mut health, mut job) = (HealthProbes::new(&probes, 0, 0), TestJob::default());
    for (id, ends, expected) in [(1, true, "Ok"), (2, false, "no answer"), (3, true, "Ok")] {
        let (mut client, server) = UnixStream::pair().unwrap();
        health.advance(id * 10_000, &mut job);
        assert_eq!((job.begun.len() as u64, health.wake_at_ms()), (id - 1, u64::MAX));
        health.ask_idle(server);
        health.advance(id * 10_000, &mut job);
        if ends {
            health.command_ended(id, Ok(()));
        }
        assert_eq!(health.advance(id * 10_000 + 1_000, &mut job), None);
        assert!(io::read_to_string(&mut client).unwrap().contains(expected));
        assert_eq!(health.unready(), None);
    }
}

/// The second at which a job turns unhealthy, if its checks pass only in these seconds.
fn unhealthy_at(start_period_ms: u64, passes: std::ops::Range<u64>) -> Option<u64> {
    let check = probe(ProbeCheck::Exec { command: vec!["ready".into()] });
    let probes =
        Probes { readiness: Some(Probe { period_seconds: 30, ..check }), ..Probes::default() };
    let (mut health, mut job) =
        (HealthProbes::new(&probes, start_period_ms, 0), TestJob::default());
    (0..600).find(|second| {
        health.advance(second * 1_000, &mut job);
        let result = if passes.contains(second) { Ok(()) } else { Err("no".to_owned()) };
        health.command_ended(health.commands, result);
        health.advance(second * 1_000, &mut job);
        health.checks() == Checks::Unhealthy
    })
}

#[test]
fn only_a_probe_with_a_start_period_turns_unhealthy() {
    assert_eq!(unhealthy_at(0, 0..0), None);
    assert_eq!(unhealthy_at(0, 0..1), None);
    assert_eq!(unhealthy_at(100_000, 0..0), Some(160), "two periods after the start period");
    assert_eq!(unhealthy_at(100_000, 150..600), None);
    assert_eq!(unhealthy_at(100_000, 0..1), Some(60), "a success ends the start period");
}
