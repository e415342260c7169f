//! Script commands for the updates of groups.

use std::error::Error;
use std::fmt::Write;
use std::sync::Arc;

use agent::reconcile::{Failure, FailureStage, Step};
use goldenscript::ArgumentConsumer;
use guard::state::Checks;
use model::{GroupVersion, Name, Order, Revision, Value, Volume};

use crate::fake::key;
use crate::{HostScript, describe_report, describe_step};

/// The further arguments of `order`: `[standby=true] [volume=NAME] [path=HOST_PATH] [password=MARK] [interval=SECONDS]
/// [server=ADDRESS [database=NAME]] [chart=true [takes-back=SPEC]] [max-defer=SECONDS] [urgent=true] [when-idle=true]
/// [probation=true [rollback=true]] [migration=true] [check=SECONDS] [token=SECRET [key=KEY]] [restarts=N]`.
pub fn add_settings(
    order: &mut Order,
    args: &mut ArgumentConsumer<'_>,
) -> Result<(), Box<dyn Error>> {
    order.rules.standby = args.take_key("standby").is_some();
    order.rules.stops_when_idle.0 = args.take_key("when-idle").is_some();
    order.scheduled.active &= !order.rules.standby && !*order.rules.stops_when_idle;
    let workload = Arc::make_mut(&mut order.scheduled.workload);
    if let Some(name) = args.take_key("volume") {
        workload
            .process
            .volumes
            .push(Volume { name: Some(Name::new(name)?).into(), ..Volume::default() });
    }
    if let Some(path) = args.take_key("path") {
        workload.process.volumes.push(Volume { host_path: path.to_owned(), ..Volume::default() });
    }
    if let Some(seconds) = args.take_key("interval") {
        let probe = model::Probe::new(model::ProbeCheck::Exec { command: Vec::new() });
        workload.serving.probes.readiness =
            Some(model::Probe { period_seconds: seconds.parse()?, ..probe });
        order.rules.times.start_period_ms = 1_000;
    }
    if let Some(seconds) = args.take_key("check") {
        let probe = model::Probe::new(model::ProbeCheck::Exec { command: Vec::new() });
        workload.serving.probes.readiness =
            Some(model::Probe { period_seconds: seconds.parse()?, ..probe });
        order.rules.min_start_ms.0 = model::limits::MIN_START_MS;
    }
    if let Some(seconds) = args.take_key("max-defer") {
        let probe = model::Probe::new(model::ProbeCheck::Exec { command: Vec::new() });
        workload.serving.probes.idle.0 = Some(Box::new(probe));
        workload.serving.probes.max_defer_ms.0 = Some(seconds.parse::<u64>()? * 1_000);
    }
    order.rules.is_urgent.0 = args.take_key("urgent").is_some();
    if args.take_key("probation").is_some() {
        order.rules.probation_ms.0 = model::limits::PROBATION_MS;
    }
    order.rules.is_rollback.0 = args.take_key("rollback").is_some();
    if args.take_key("migration").is_some() {
        order.rules.migrations_mark.0 = 1;
    }
    if let Some(mark) = args.take_key("password") {
        let (name, key, (file, path)) =
            (Name::new("db")?, format!("db/1/{mark}"), Default::default());
        workload.env.insert("PASSWORD".to_owned(), Value::SecretRef { name, key, file, path });
    }
    if let Some(name) = args.take_key("token") {
        let (name, (file, path)) = (Name::new(name)?, Default::default());
        let key = args.take_key("key").unwrap_or("value").to_owned();
        workload.env.insert("TOKEN".to_owned(), Value::SecretRef { name, key, file, path });
    }
    if let Some(count) = args.take_key("restarts") {
        workload.env.insert("MUSTER_RESTARTS".to_owned(), Value::Literal(count.to_owned()));
    }
    if let Some(address) = args.take_key("server") {
        workload.env.insert("SERVER".to_owned(), Value::Literal(address.to_owned()));
    }
    if args.take_key("chart").is_some() {
        workload.driver = model::DriverKind::Helm;
    }
    if let Some(first) = args.take_key("takes-back") {
        order.rules.rolls_back.0 = Some(Revision(first.parse()?)..workload.spec_revision);
    }
    if let Some(name) = args.take_key("database") {
        order.rules.database_variables.insert("SERVER".to_owned(), format!("{name}/0"));
    }
    Ok(())
}

impl HostScript {
    pub fn run_for_group(
        &mut self,
        command: &str,
        args: &mut ArgumentConsumer<'_>,
    ) -> Result<String, Box<dyn Error>> {
        let mut numbers = Vec::<u32>::new();
        while let Some(number) = args.next_pos() {
            numbers.push(number.parse()?);
        }
        let mut keys = numbers.into_iter().map(key);
        let mut out = String::new();
        match command {
            // group PARTITION.. spec=N [late=PARTITION] [pauses=true]: all orders so far are of a group with these members.
            "group" => {
                let late = args.take_key("late").map(str::parse).transpose()?;
                let version = Arc::new(GroupVersion {
                    spec_revision: Revision(args.take_key("spec").ok_or("no spec")?.parse()?),
                    members: keys.map(|key| key.application).collect(),
                    late_members: late.map(|late| key(late).application).into_iter().collect(),
                    late_images: late.map(|_| model::Digest([9; 32])).into_iter().collect(),
                    by_partition: false,
                });
                let pauses = args.take_key("pauses").is_some();
                for order in &mut self.orders {
                    Arc::make_mut(&mut order.scheduled.workload).process.group.0 =
                        Some(Name::new("stack")?);
                    (order.rules.group, order.rules.pauses) = (Some(version.clone()), pauses);
                }
            }
            // unhealthy PARTITION: its readiness probe fails after the start period.
            "unhealthy" => {
                let found = keys
                    .next()
                    .and_then(|key| self.host.found.get_mut(&key))
                    .ok_or("no such job")?;
                (found.unready, found.checks) =
                    (Some("answered 500".to_owned()), Checks::Unhealthy);
            }
            // failing PARTITION: its last check has failed, and it has retries left.
            // unanswered PARTITION: its Kubernetes cluster does not answer in time.
            word @ ("failing" | "unanswered") => {
                let checks = if word == "failing" { Checks::Failing } else { Checks::Unanswered };
                let found = keys.next().and_then(|key| self.host.found.get_mut(&key));
                found.ok_or("no such job")?.checks = checks;
            }
            // lose-image PARTITION: the image of its last launch is damaged.
            "lose-image" => {
                let job = keys.next().and_then(|key| self.host.agent_state.job(&key));
                let launch = job.and_then(|job| job.launch.as_ref()).ok_or("no launch")?;
                self.host.images.remove(&launch.workload.image);
            }
            // lacks-secret [PARTITION..]: the jobs whose secrets are not on the host.
            "lacks-secret" => {
                let (reason, text) = ("SECRET".to_owned(), "not found".to_owned());
                let failure =
                    Failure { stage: FailureStage::Fetch, reason, text, permanent: false };
                self.host.unusable_secrets = keys.map(|key| (key, failure.clone())).collect();
            }
            // slow PARTITION.., stalled PARTITION..: the state of their downloads.
            word @ ("slow" | "stalled") => {
                use agent::download_watch::DownloadState::{Advancing, Stalled};
                let download = model::Download {
                    received_bytes: 1 << 20,
                    total_bytes: 8 << 20,
                    bytes_per_second: 4_000,
                };
                let state = if word == "slow" { Advancing(download) } else { Stalled(download) };
                self.host.downloads.extend(keys.map(|key| (key, state)));
            }
            // busy [PARTITION..]: the idle probes of exactly these jobs fail in the next round, which ends now.
            "busy" => {
                self.host.occupied = keys.collect();
                self.host.answer();
            }
            // steps [downloads=hang]: like `run`, and prints only the steps, one plan in each line.
            "steps" => out = self.describe_steps(args.take_key("downloads").is_some())?,
            other => out = self.run_for_host(other, args)?,
        }
        Ok(out)
    }

    fn run_for_host(
        &mut self,
        command: &str,
        args: &mut ArgumentConsumer<'_>,
    ) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        match command {
            // copy [cleared=SPEC] [drafted=true] [left=SPEC]: updates wait for a copy of the data, except the one to this spec.
            // That one has left the versions from `left` on, by a rollback with data.
            "copy" => {
                let cleared = Revision(args.take_key("cleared").unwrap_or("0").parse()?);
                let is_drafted = args.take_key("drafted").is_some();
                let left = args.take_key("left").map(str::parse::<u64>).transpose()?;
                let left = left.map(|update| Revision(update)..cleared);
                let rule =
                    agent::reconcile::CopyRule { cleared, is_drafted, left, ..Default::default() };
                self.host.copy_rules = [((key(0).deployment, key(0).cluster), rule)].into();
            }
            // users: prints what the plan says about the users of the data.
            "users" => {
                for users in self.host.plan().data_users.into_values() {
                    let awaits_idle = users.due.as_ref().is_some_and(|due| due.awaits_idle);
                    let due = users.due.map(|due| (due.revision.0, due.writers.len()));
                    let settled = users.settled_at.map(|revision| revision.0);
                    let (back, failing) = (users.has_fallen_back, users.is_failing);
                    write!(out, "due={due:?} settled={settled:?} back={back} failing={failing}")?;
                    writeln!(out, "{}", if awaits_idle { " awaits_idle" } else { "" })?;
                }
            }
            // kubernetes: the cluster of charts pulls images.
            "kubernetes" => self.host.pulled = Some(Default::default()),
            // reports: prints the last report of each job.
            "reports" => {
                for report in
                    self.host.agent_state.jobs().filter_map(|(_, job)| job.reported.as_ref())
                {
                    writeln!(out, "{}", describe_report(report))?;
                }
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(out)
    }

    fn describe_steps(&mut self, downloads_hang: bool) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        for _ in 0..50 {
            let hangs = |step: &mut Step| downloads_hang && matches!(step, Step::FetchImage { .. });
            let hanging = self.host.begun.extract_if(.., hangs).collect();
            self.host.finish(None);
            self.host.begun = hanging;
            let plan = self.host.begin_plan();
            if plan.is_empty() {
                return Ok(if out.is_empty() { "no steps\n".to_owned() } else { out });
            }
            let steps: Vec<_> = plan
                .steps
                .iter()
                .map(|step| describe_step(step) + &connection(step) + way(step))
                .collect();
            if !steps.is_empty() {
                writeln!(out, "{}", steps.join("; "))?;
            }
        }
        Err("the host does not come to rest".into())
    }
}

fn connection(step: &Step) -> String {
    let (Step::Start { workload, .. } | Step::Replace { workload, .. }) = step else {
        return String::new();
    };
    let server = match workload.env.get("SERVER") {
        Some(Value::Literal(address)) => Some(format!(" at {address}")),
        _ => None,
    };
    let secrets = model::named_secrets(workload.env.values());
    secrets.map(|(_, key)| format!(" with {key}")).chain(server).collect()
}

/// How a chart gets to its version.
fn way(step: &Step) -> &'static str {
    match step {
        Step::Start { chart: Some(chart), .. } | Step::Replace { chart: Some(chart), .. } => {
            match (chart.is_return, chart.is_on_trial) {
                (true, _) => " as a return",
                (false, true) => " on trial",
                (false, false) => "",
            }
        }
        _ => "",
    }
}
