//! A tenant that uses every feature, in a fleet of any size, and the lines that change it.
//!
//! Cluster `c0042` has the host `h0042` at the site `s0042` in the region `r004`. Even regions lie in `west`, which is
//! production, and odd ones in `east`. All clusters run `shop` and its provider. The red ones, which are `lab` and each
//! tenth, also have a database, a migration, a group and a schedule. The version of `pilot` is not certified.

use crate::{
    ScriptRunner, control,
    parse::{self, ParseResult, ScriptWords},
    setup, verbs,
};
use model::{
    AlertChange, AlertCommand, AlertContent, AlertHealth, Announcement, ApplyResult, Caller,
    CatalogCommand, Command, ContentName, ContentReplacement, DeliveryStep, JobAssignment, Name,
    ObjectKind, ReleaseCommand, Reply, Repository, TaskState, limits::ITEMS_MAX,
};
use std::collections::BTreeSet;

const FIRST: &str = r#"tenant acme
bind root everywhere admin by=system
token join tenant=acme secret=a uses=2000
people provider company issuer=https://login.example.com client=muster console=https://muster.example.com
notifier acme/ops {"kind":"mail","to":["ops@example.com"]}
logsink acme/central {"kind":"syslog","address":"tcp://logs.example.com"}
region acme/world {} fleet=all
region acme/west {"parent":"world"} environment=production
region acme/east {"parent":"world"}
host acme/lab1
use-token join secret=a host=lab1
connect acme/lab1 drivers=container,exec
cluster acme/lab members=lab1 color=red fleet=all"#;

/// For each ten clusters, whose number replaces `%`.
const EACH_REGION: &str = r#"region acme/r% {"parent":"SIDE"}
site acme/s%5 {"region":"r%"}
window acme/w% {"place":{"site":"s%5"},"times":{"repeated":{"cron":"@daily","duration_ms":3600000}}}
silence acme/q% {"site":"s%5","until":1900000000000,"reason":"move"}
token t% tenant=acme secret=a
people bind p% acme viewer company groups=g%
people sign-in u% company u% groups=g%
alert lost/r%"#;

/// For each cluster, whose number replaces `#`.
const EACH_CLUSTER: &str = r#"site acme/s# {"region":"r%"}
host acme/h# site=s#
use-token join secret=a host=h#
connect acme/h# drivers=container,exec
cluster acme/c# members=h# color=COLOR
route acme/web# {"host":"s#.example.com","path":"/","deployment":"shop","application":"web","port":"http","strip_prefix":false}"#;

const LAST: &str = r#"image acme/v1 driver=container
image acme/v2 driver=container
image acme/v3 driver=container
secret acme/key value=one
secret acme/admin password=one
secret acme/shop-passwords seed=one
package acme/base 1 web:v1 driver=container
package acme/shop 1 web:v1 driver=container ports=http volume=data:/data secret=key/value profile.p=requires:base@1
package acme/shop 2 web:v2 driver=container ports=http volume=data:/data secret=key/value profile.p=requires:base@1 app-version=2
package acme/pg 1 pg:v1 driver=container ports=sql
package acme/app 1 web:v1 driver=container uses=shop migrations=schema
package acme/stack 1 db:v1 web:v1 driver=container group=stack
package acme/pilot 1 web:v3 driver=container
package acme/pilot 2 web:v3 driver=container app-version=2
product acme/pilot {}
validator acme/ci {"products":["pilot"]}
release submit acme/pilot 1
deploy acme/pilot pilot 1 select=trial:yes
deploy acme/shop shop 1 select=fleet:all
deploy acme/pg pg 1 select=color:red
database acme/shop on=red
deploy acme/app app 1 select=color:red
deploy acme/stack stack 1 select=color:red
task acme/dump v1 cron=@daily on=red
work
gitsource acme/stores {"url":"https://git.example.com/acme/fleet.git"}
source apply acme/stores c1 host/lab1 cluster/lab"#;

pub(crate) fn acme() -> Name {
    Name::new("acme").unwrap()
}

/// A fleet in which all jobs run.
pub(crate) fn build(clusters: usize) -> ScriptRunner {
    let mut world = ScriptRunner::new();
    setup::raise(&mut world, model::FEATURE_LEVEL_MAX);
    let mut run_all = |lines: &str| {
        for line in lines.lines() {
            run(&mut world, line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    };
    run_all(FIRST);
    for number in 0..clusters {
        let (region, is_first) = (format!("{:03}", number / 10), number.is_multiple_of(10));
        if is_first {
            let side = if number.is_multiple_of(20) { "west" } else { "east" };
            run_all(&EACH_REGION.replace('%', &region).replace("SIDE", side));
        }
        let lines = EACH_CLUSTER.replace('%', &region).replace('#', &format!("{number:04}"));
        run_all(&lines.replace("COLOR", if is_first { "red" } else { "blue" }));
    }
    run_all(LAST);
    for row in world.state.deployments_of(&acme()) {
        assert_eq!(row.counts.running, row.counts.total, "{}: {}", row.meta.name, row.status.text);
    }
    world
}

/// Applies a command without the checks of invariants, which read the whole state.
pub(crate) fn apply(
    world: &mut ScriptRunner,
    caller: Caller,
    command: &Command,
) -> ParseResult<ApplyResult> {
    let stamp = world.stamp(caller, None);
    let applied = world.state.apply(&stamp, command);
    let rejection = match &applied.outcome.result {
        Ok(Reply::Items(items)) => items.iter().find_map(|item| item.as_ref().err()),
        other => other.as_ref().err(),
    };
    match rejection {
        Some(rejection) => {
            Err(format!("refused [{}] {}", rejection.code, rejection.message).into())
        }
        None => Ok(applied),
    }
}

/// Carries out a line. `work` stands for planners and agents.
pub(crate) fn run(world: &mut ScriptRunner, line: &str) -> ParseResult<()> {
    if line == "work" {
        return work(world);
    }
    if let Some(time) = line.strip_prefix("tick ") {
        world.time = world.time.plus_ms(parse::duration_ms(time.to_owned())?);
        return Ok(());
    }
    for (caller, command) in commands(world, line)? {
        apply(world, caller, &command)?;
    }
    Ok(())
}

/// The commands of a line. Beside the verbs of scripts, `batch` and `since` join the lines between their `&`.
pub(crate) fn commands(
    world: &mut ScriptRunner,
    line: &str,
) -> ParseResult<Vec<(Caller, Command)>> {
    let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
    let command = match verb {
        "batch" | "since" => {
            let mut all = Vec::new();
            for part in rest.split(" & ") {
                all.extend(commands(world, part)?.into_iter().map(|(_, command)| command));
            }
            let since = world.state.globals.revision;
            match verb {
                "batch" => Command::Batch(all),
                _ => Command::BatchSince { since, commands: all },
            }
        }
        "alert" => announcement(world, rest)?,
        "remove-silences" => AlertCommand::RemoveSilences { tenant: acme() }.into(),
        "issue-token" => Command::Release(Box::new(ReleaseCommand::IssueToken {
            tenant: acme(),
            validator: parse::name(rest)?,
            id: parse::name(rest)?,
            secret_hash: "a".repeat(64),
            expires_at: world.time.plus_ms(60_000),
        })),
        "replace-tag" => {
            Command::Catalog(CatalogCommand::ReplaceContent(Box::new(ContentReplacement {
                tenant: acme(),
                repository: Repository::new("web")?,
                unchanged: ("absent".to_owned(), None),
                remove: vec![ContentName::Tag(rest.to_owned())],
                items: Vec::new(),
            })))
        }
        _ => {
            world.held = Some(Vec::new());
            let said = verbs::run(world, &mut ScriptWords::of_line(line));
            let held = world.held.take().unwrap_or_default();
            return said.map(|_| held);
        }
    };
    Ok(vec![(control(), command)])
}

/// The step of the notifier `ops` that records an alert.
fn announcement(world: &ScriptRunner, cause: &str) -> ParseResult<Command> {
    let (tenant, notifier, at) = (acme(), parse::name("ops")?, world.time);
    let row = world.state.objects.get(&(tenant.clone(), ObjectKind::Notifier, notifier.clone()));
    let uid = row.ok_or("no notifier")?.meta.uid;
    let seen = world.state.delivery(&tenant, &notifier).map(|row| row.recorded).unwrap_or_default();
    let content = AlertContent {
        health: AlertHealth::Lost,
        title: cause.to_owned(),
        text: String::new(),
        reason: String::new(),
        deployment: String::new(),
        since: at,
        clusters: 1,
        cases: 1,
        shared: Vec::new(),
        compared: 0,
        examples: Vec::new(),
        incident: None.into(),
    };
    let news = Box::new(Announcement {
        content,
        count: 1,
        newest: at,
        pause_ms: 0,
        members: Default::default(),
    });
    let changes = vec![(cause.to_owned(), AlertChange::Announce(news))];
    let step = DeliveryStep::Record { seen, at, changes };
    Ok(AlertCommand::Step { tenant, notifier, uid, step }.into())
}

/// Lets planners and agents do all that is due, except for the next steps of rollouts and operations.
fn work(world: &mut ScriptRunner) -> ParseResult<()> {
    for _ in 0..20 {
        let before = world.state.rows_hash();
        plan(world);
        let copies = world.state.jobs.iter().flat_map(|(_, job)| &job.placements);
        let behind = copies.filter(|copy| {
            copy.current.as_ref().is_none_or(|current| current.order != copy.scheduled.revision)
        });
        let behind: BTreeSet<String> =
            behind.map(|copy| format!("run acme/{}", copy.host)).collect();
        let mut lines = Vec::from_iter(behind);
        for (key, row) in
            world.state.tasks.iter().filter(|(_, row)| row.state == TaskState::Pending)
        {
            let report =
                format!("task-report acme/{} {}", row.holder().ok_or("no host")?, key.owner.name());
            lines.extend([format!("{report} running"), format!("{report} succeeded")]);
        }
        lines.extend(["tick 10s", "advance-time acme"].map(String::from));
        lines.iter().try_for_each(|line| run(world, line))?;
        if world.state.rows_hash() == before {
            return Ok(());
        }
    }
    Err("the fleet does not come to rest".into())
}

/// Creates and updates jobs, and gives each the first host of its cluster. Those that have to wait are rejected.
fn plan(world: &mut ScriptRunner) {
    let (tenant, state) = (acme(), &world.state);
    let all = state.deployments_of(&tenant);
    let mut keys: Vec<_> =
        all.flat_map(|row| model::expected_jobs(state, &tenant, &row.meta.name)).collect();
    keys.retain(|key| !model::is_synced(state, key));
    for keys in keys.chunks(ITEMS_MAX) {
        drop(apply(world, control(), &Command::SyncJobs { keys: keys.to_vec() }));
    }
    let state = &world.state;
    let homeless = state.jobs.iter().filter(|(_, job)| job.active && job.placements.is_empty());
    let items = homeless.filter_map(|(key, job)| {
        let host = state.cluster(&tenant, &key.cluster)?.spec.members.first()?.clone();
        Some(JobAssignment { key: key.clone(), host, seen: job.revision })
    });
    let items: Vec<_> = items.collect();
    for items in items.chunks(ITEMS_MAX) {
        drop(apply(world, control(), &Command::AssignJobs { items: items.to_vec() }));
    }
}
