//! Golden scripts and properties of `agent::agent_state` and `agent::reconcile`.
//!
//! Each script in `reconcile/` tests one host. `UPDATE_GOLDENFILES=1` rewrites the expected output.

#![expect(clippy::unwrap_used, reason = "a test may panic")]
#![allow(
    unreachable_pub,
    missing_docs,
    clippy::allow_attributes,
    reason = "a test binary has no API"
)]

mod fake;
mod groups;
mod on_disk;
mod properties;

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

use agent::agent_state::{OrderSet, StateRecord};
use agent::reconcile::{FailureStage, LeaseState, Step};
use fake::{OrderSpec, ScriptedHost, StepFailure, key, order};
use goldenscript::{Command, Context, Runner};
use guard::state::ExitReason;
use model::{
    Digest, JobKey, OnDisconnect, Order, Process, Report, RestartPolicy, Revision, StartCondition,
    Uid,
};

#[test]
fn golden_scripts_match() {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/reconcile");
    let mut names: Vec<_> =
        std::fs::read_dir(&scripts).unwrap().map(|entry| entry.unwrap().path()).collect();
    names.sort();
    assert!(names.len() >= 10, "only {} scripts in {}", names.len(), scripts.display());
    for script in names {
        goldenscript::run(&mut HostScript::new(), &script).unwrap();
    }
}

struct HostScript {
    host: ScriptedHost,
    orders: Vec<Order>,
}

impl HostScript {
    fn new() -> Self {
        Self { host: ScriptedHost::new(), orders: Vec::new() }
    }
}

impl Runner for HostScript {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut out = String::new();
        match command.name.as_str() {
            // order PARTITION assignment=N revision=N spec=N image=N [policy=stop|replace]
            // [active=false] [elsewhere=true] [deployment=N] [port=N] [restart=never|on_failure]
            // [started|healthy|completed=PARTITION]: control's order from the next `hear` on.
            "order" => {
                let spec = spec(&mut args)?;
                self.orders.retain(|order| order.key != key(spec.partition));
                let mut order = order(spec);
                *Arc::make_mut(&mut order.scheduled.workload).process = process(&mut args)?;
                groups::add_settings(&mut order, &mut args)?;
                self.orders.push(order);
            }
            // drop PARTITION: control withdraws the order with the next `hear`.
            "drop" => {
                let partition = args.next_pos().ok_or("no partition")?.parse()?;
                self.orders.retain(|order| order.key != key(partition));
            }
            // hear REVISION: the full set of orders arrives.
            "hear" => {
                let revision = Revision(args.next_pos().ok_or("no revision")?.parse()?);
                let set = OrderSet::complete(revision, self.orders.clone());
                for rejected in self.host.hear(&set) {
                    writeln!(out, "rejected: {rejected}")?;
                }
            }
            // round: plan once and begin the steps.
            "round" => out = self.describe_round()?,
            // finish [fetch|start|lease|withdrawn] [permanent]: ends the steps, with a failure at
            // this stage if given.
            "finish" => {
                let stage = match args.next_pos() {
                    Some("fetch") => Some(FailureStage::Fetch),
                    Some("start") => Some(FailureStage::Start),
                    Some("lease") => Some(FailureStage::Lease),
                    Some("withdrawn") => Some(FailureStage::Withdrawn),
                    _ => None,
                };
                let permanent = args.next_pos() == Some("permanent");
                self.host.finish(stage.map(|stage| StepFailure { stage, permanent }));
            }
            // run: plans and finishes steps until none is left.
            "run" => out = self.describe_rounds()?,
            // exit PARTITION crashed|oom|guard_lost|completed|lease_expired
            "exit" => {
                let partition = args.next_pos().ok_or("no partition")?.parse()?;
                let reason = exit_reason(args.next_pos().ok_or("no reason")?)?;
                self.host.end(&key(partition), reason);
                let found = self.host.found.get_mut(&key(partition));
                if let Some(exit) = found.and_then(|found| found.exit.as_mut()) {
                    exit.code = args.take_key("code").map(str::parse).transpose()?;
                }
            }
            // ready|unready PARTITION: the result of its probes.
            word @ ("ready" | "unready") => {
                let key = key(args.next_pos().ok_or("no partition")?.parse()?);
                let found = self.host.found.get_mut(&key).ok_or("no such job")?;
                found.unready = (word == "unready").then(|| "connection refused".to_owned());
            }
            // lease MS: renews the lease for this long.
            "lease" => self.renew_lease(args.next_pos().ok_or("no time")?.parse()?),
            "tick" => self.host.tick(args.next_pos().ok_or("no time")?.parse()?),
            // disk free|reserve|full: the agent has room, has only its reserve, or cannot write its state.
            "disk" => self.set_disk(args.next_pos()),
            // suspend [PARTITION...]: exactly these jobs have to stay down.
            "suspend" => self.suspend(std::iter::from_fn(|| args.next_pos()).collect())?,
            "disconnect" => self.host.orders_received = false,
            "restart" => self.host.restart(),
            "reboot" => self.host.reboot(),
            "blame-driver" => self.host.blame_driver(),
            // host-changes: the cause of each failure may have ended.
            "host-changes" => self.host.retry_now(),
            // lose-memory: deletes the agent's state file.
            "lose-memory" => {
                self.host.log.clear();
                self.host.restart();
            }
            // show: prints the jobs that the drivers know.
            "show" => out = self.describe_found()?,
            other => out = self.run_for_group(other, &mut args)?,
        }
        args.reject_next()?;
        Ok(out)
    }
}

impl HostScript {
    fn suspend(&mut self, partitions: Vec<&str>) -> Result<(), Box<dyn Error>> {
        self.host.suspended.clear();
        for partition in partitions {
            self.host.suspended.insert(key(partition.parse()?), "its data is copied".to_owned());
        }
        Ok(())
    }

    fn renew_lease(&mut self, ms: u64) {
        self.host.lease = LeaseState::Alive { until_boot_ms: self.host.now_boot_ms + ms };
    }

    fn set_disk(&mut self, word: Option<&str>) {
        self.host.agent_state.set_disk_full(word == Some("full"));
        self.host.agent_state.set_on_reserve(word == Some("reserve"));
    }

    fn describe_found(&self) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        for (key, found) in &self.host.found {
            let (phase, assignment) = (found.phase, found.assignment);
            let spec = found.spec_revision;
            writeln!(out, "{}: {phase:?} assignment={assignment} spec={spec}", key.slot)?;
        }
        writeln!(out, "{} starts so far", self.host.starts)?;
        Ok(out)
    }

    fn describe_rounds(&mut self) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        for _ in 0..20 {
            let round = self.describe_round()?;
            if round.is_empty() {
                break;
            }
            out.push_str(&round);
            self.host.finish(None);
        }
        Ok(out)
    }

    fn describe_round(&mut self) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        let plan = self.host.begin_plan();
        for record in &plan.records {
            writeln!(out, "{}", describe_record(record))?;
        }
        for step in &plan.steps {
            writeln!(out, "-> {}", describe_step(step))?;
        }
        if let Some(at) = plan.wake_at_boot_ms {
            // A hash spreads the retries, so scripts show only whole seconds.
            let wait = at.saturating_sub(self.host.now_boot_ms);
            if !plan.is_empty() {
                writeln!(out, "wakes in {} s", (wait + 500) / 1_000)?;
            }
        }
        Ok(out)
    }
}

fn describe_record(record: &StateRecord) -> String {
    match record {
        StateRecord::Launched { key, assignment, workload, data_left_behind } => {
            let (spec, image) = (workload.spec_revision, image(&workload.image));
            let left = if *data_left_behind { " without its data" } else { "" };
            format!(
                "note: {} launched assignment={assignment} spec={spec} image={image}{left}",
                key.slot
            )
        }
        StateRecord::Ended { key } => format!("note: {} ended", key.slot),
        StateRecord::AttemptFailed { key, retry } => {
            let fell_back = if retry.fell_back { ", fell back" } else { "" };
            format!("note: {} failed attempt {}{fell_back}", key.slot, retry.attempt)
        }
        StateRecord::BecameGood { key } => format!("note: {} became the fallback", key.slot),
        StateRecord::RetriesReset { key } => format!("note: {} cleared its failures", key.slot),
        StateRecord::Forgotten { key } => format!("note: {} forgotten", key.slot),
        StateRecord::Reported { report } => describe_report(report),
        StateRecord::Job { key, .. } => format!("note: {} rewritten", key.slot),
        StateRecord::Update { key, update } => {
            let stage = update.trial.map_or("none".to_owned(), |own| format!("{:?}", own.stage));
            format!("note: {} update: {}", key.slot, stage.split(' ').next().unwrap())
        }
        other => format!("note: {other:?}"),
    }
}

fn describe_report(report: &Report) -> String {
    let Report { assignment, order, phase, spec_revision, restarts, .. } = report;
    let mut text = format!(
        "report: {} {} assignment={assignment} order={order} spec={spec_revision} image={}",
        report.key.slot,
        phase.as_str(),
        image(&report.image)
    );
    if *restarts > 0 {
        text.push_str(&format!(" restarts={restarts}"));
    }
    if *report.still_ready {
        text.push_str(" still_ready");
    }
    if *report.ready_on_other_ports {
        text.push_str(" ready_on_other_ports");
    }
    if let Some(download) = report.download.as_deref() {
        text.push_str(&format!(" ({download})"));
    }
    if *report.completed {
        text.push_str(" completed");
    }
    if report.data_left_behind {
        text.push_str(" data_left_behind");
    }
    if let Some(error) = &report.error {
        let again = if error.retryable { "retried" } else { "final" };
        let words: Vec<&str> = error.text.split("; next attempt in").collect();
        text.push_str(&format!(
            " error={} ({again}, attempt {}): {}",
            error.reason, error.attempt, words[0]
        ));
    }
    text
}

fn describe_step(step: &Step) -> String {
    let slot = |key: &JobKey| key.slot.to_string();
    match step {
        Step::FetchImage { key, image: digest } => {
            format!("fetch {} for {}", image(digest), slot(key))
        }
        Step::PullImages { key, workload, .. } => {
            format!("pull for {} spec={}", slot(key), workload.spec_revision)
        }
        Step::Start { key, assignment, workload, deployment, .. } => format!(
            "start {} assignment={assignment} spec={}{}",
            slot(key),
            workload.spec_revision,
            data_of(*deployment)
        ),
        Step::Replace { key, grace_ms, assignment, workload, deployment, .. } => format!(
            "replace {} grace={grace_ms} assignment={assignment} spec={}{}",
            slot(key),
            workload.spec_revision,
            data_of(*deployment)
        ),
        Step::Stop { key, grace_ms } => format!("stop {} grace={grace_ms}", slot(key)),
        Step::EndRelease { key, ending } => format!("end release of {} {ending:?}", slot(key)),
        Step::Kill { key } => format!("kill {}", slot(key)),
        Step::Forget { key } => format!("forget {}", slot(key)),
    }
}

fn data_of(deployment: Option<Uid>) -> String {
    deployment.map(|uid| format!(" with data of {uid}")).unwrap_or_default()
}

fn image(digest: &Digest) -> u8 {
    digest.0[0]
}

/// The arguments of `order`.
fn spec(args: &mut goldenscript::ArgumentConsumer<'_>) -> Result<OrderSpec, Box<dyn Error>> {
    let mut number = |name: &str| -> Result<u64, Box<dyn Error>> {
        Ok(args.take_key(name).ok_or(format!("{name} is missing"))?.parse()?)
    };
    let (assignment, revision) = (number("assignment")?, number("revision")?);
    let (spec, image) = (number("spec")?, number("image")?);
    let policy = match args.take_key("policy") {
        Some("stop") => OnDisconnect::Stop,
        Some("replace") => OnDisconnect::Replace,
        _ => OnDisconnect::KeepRunning,
    };
    let active = args.take_key("active") != Some("false");
    let elsewhere = args.take_key("elsewhere") == Some("true");
    let port = args.take_key("port").map(str::parse).transpose()?;
    let deployment = args.take_key("deployment").map(str::parse).transpose()?;
    let partition = args.next_pos().ok_or("no partition")?.parse()?;
    let image = u8::try_from(image)?;
    Ok(OrderSpec {
        partition,
        assignment,
        revision,
        spec,
        image,
        policy,
        active,
        elsewhere,
        port,
        deployment,
    })
}

/// The start order and the restart policy of `order`.
fn process(args: &mut goldenscript::ArgumentConsumer<'_>) -> Result<Process, Box<dyn Error>> {
    let mut process = Process::default();
    *process.restart = match args.take_key("restart") {
        Some("never") => RestartPolicy::Never,
        Some(_) => RestartPolicy::OnFailure,
        None => RestartPolicy::Always,
    };
    for (word, condition) in [
        ("started", StartCondition::Started),
        ("healthy", StartCondition::Healthy),
        ("completed", StartCondition::Completed),
    ] {
        if let Some(partition) = args.take_key(word) {
            process.depends_on.insert(key(partition.parse()?).application, condition);
        }
    }
    Ok(process)
}

fn exit_reason(word: &str) -> Result<ExitReason, Box<dyn Error>> {
    Ok(match word {
        "crashed" => ExitReason::Crashed,
        "stopped" => ExitReason::Stopped,
        "oom" => ExitReason::Oom,
        "guard_lost" => ExitReason::GuardLost,
        "completed" => ExitReason::Completed,
        other => return Err(format!("no exit {other}").into()),
    })
}
