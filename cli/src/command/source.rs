//! `muster source`: the commits of Git sources, their approval, and the plan of a checkout.
//!
//! `status` shows and judges commits, `checkout` reads the files for a plan, `plan` sends them, and `markdown` formats the
//! answer for a pull request.

mod checkout;
mod markdown;
mod past;
mod plan;
mod status;

pub(super) use plan::run as plan;
pub(super) use status::describe;

use crate::{
    client::request_id,
    command::{
        Session,
        patch::Patch,
        require_consent,
        wait::{Poll, WaitFlag},
    },
    failure::{Failure, exit},
    node_channel::NodeChannel,
    parse,
    render::count,
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{
    rpc::git_sources,
    v1::{self, CommitState},
};
use std::time::Duration;

pub(super) const SOURCE: ResourceKind = ResourceKind::Simple("gitsource");

/// Time for a control node to fetch and apply a commit, unless `--timeout` is longer.
const PATIENCE: Duration = Duration::from_secs(300);
/// Digits of a commit's id that are shown, and that a user has to write at least.
const DIGITS: usize = 7;

/// Verbs of `muster source`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the sources, each with its newest commit
    #[command(after_help = "Examples:\n  \
        muster source list")]
    List,
    /// Show the commits and the drift of a source, or wait until a commit runs
    #[command(after_help = "Examples:\n  \
        muster source status stores\n  \
        muster source status stores --commit 4f2a9c1 --wait=30m\n\
        \n\
        Exit codes with --commit or --wait: 0 running, 3 not running yet or superseded,\n\
        4 rejected, waiting for an approval, or held")]
    Status {
        /// Name of the source
        name: String,
        /// Check this commit, by at least 7 digits of its id [default: the newest one that the source has seen]
        #[arg(long, value_name = "ID", value_parser = commit_id)]
        commit: Option<String>,
        /// Wait until the commit runs on all hosts in contact, at most this long [default: 10m]
        #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
            default_missing_value = "10m", require_equals = true)]
        wait: Option<Duration>,
    },
    /// Show the plan of the commit that waits, and allow its removals
    #[command(after_help = "Examples:\n  \
        muster source approve stores 4f2a9c1\n  \
        muster source approve stores --dry-run          only show the plan\n  \
        muster source approve stores 4f2a9c1 --keep --yes")]
    Approve {
        /// Name of the source
        name: String,
        /// The commit, by at least 7 digits of its id [default: the one that waits]
        #[arg(value_parser = commit_id)]
        commit: Option<String>,
        /// Keep the resources that the commit lacks; the source no longer manages them
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Read the repository now, and wait for the result
    #[command(after_help = "Examples:\n  \
        muster source sync stores\n  \
        muster source sync stores --reset\n  \
        muster source sync stores --dry-run             the plan of a paused source")]
    Sync {
        /// Name of the source
        name: String,
        /// Also undo manual changes; shows the plan first
        #[arg(long)]
        reset: bool,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Stop applying new commits
    #[command(after_help = "Examples:\n  \
        muster source pause stores")]
    Pause {
        /// Name of the source
        name: String,
    },
    /// Apply new commits again
    #[command(after_help = "Examples:\n  \
        muster source resume stores")]
    Resume {
        /// Name of the source
        name: String,
        #[command(flatten)]
        wait: WaitFlag,
    },
}

/// Parses the id of a commit. An unset variable of a script must not stand for any commit.
fn commit_id(text: &str) -> Result<String, String> {
    if (DIGITS..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(format!("write the id of a commit, or at least its first {DIGITS} digits"))
    }
}

fn short_id(id: &str) -> &str {
    id.get(..DIGITS).unwrap_or(id)
}

/// The name of a source, without its tenant.
fn name_of(status: &v1::SourceStatus) -> &str {
    status.resource.rsplit('/').next().unwrap_or_default()
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let pause = |name: &str, paused: bool| Patch::new(SOURCE, name).set("paused", Some(paused));
    match verb {
        Verb::List => status::list(session).await,
        Verb::Status { name, commit, wait } => {
            status::run(session, &name, commit.as_deref(), wait, true).await
        }
        Verb::Approve { name, commit, keep, wait } => {
            let approved = approve(session, &name, commit, keep).await?;
            until_running(session, &name, Some(&approved), wait).await
        }
        Verb::Sync { name, reset, wait } => {
            sync(session, &name, reset, true).await?;
            until_running(session, &name, None, wait).await
        }
        Verb::Pause { name } => pause(&name, true).update(session).await,
        Verb::Resume { name, wait } => {
            pause(&name, false).update(session).await?;
            // The source has not seen the commits of its pause yet.
            if wait.span(session).is_some() {
                sync(session, &name, false, false).await?;
            }
            until_running(session, &name, None, wait).await
        }
    }
}

async fn until_running(
    session: &Session,
    name: &str,
    commit: Option<&str>,
    wait: WaitFlag,
) -> Result<(), Failure> {
    let Some(span) = wait.span(session) else { return Ok(()) };
    // Programs get one document, which is the answer to the change.
    Box::pin(status::run(session, name, commit, Some(span), session.printer.is_for_people())).await
}

async fn read(session: &Session, name: &str) -> Result<v1::SourceStatus, Failure> {
    let resource = SOURCE.resource(&session.client.tenant().await?, name)?;
    match session.client.call(git_sources::GetStatus, v1::SourceRequest { resource }).await {
        Err(failure) => Err(SOURCE.with_suggestion(&session.client, name, failure).await),
        status => status,
    }
}

/// Reads a source until it `is_done`, or the time is over. Returns its last status.
async fn read_until(
    session: &Session,
    name: &str,
    span: Duration,
    mut is_done: impl FnMut(&v1::SourceStatus) -> bool,
) -> Result<v1::SourceStatus, Failure> {
    let mut poll = Poll::new(session, span);
    loop {
        let status = read(session, name).await?;
        if is_done(&status) || !poll.again().await {
            return Ok(status);
        }
    }
}

fn patience(session: &Session) -> Duration {
    session.client.timeout.max(PATIENCE)
}

/// The failure of a source that cannot read its repository.
fn unreadable(status: &v1::SourceStatus) -> Failure {
    let message = format!("source {} cannot be read: {}", name_of(status), status.problem);
    let remedy = "correct the source, its secret or the repository; it tries again by itself";
    Failure::of(exit::FAILED, "SOURCE_UNREADABLE", message, remedy)
}

fn check_not_paused(status: &v1::SourceStatus) -> Result<(), Failure> {
    if !status.paused {
        return Ok(());
    }
    let name = name_of(status);
    let remedy = format!("continue with `muster source resume {name}`");
    Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", format!("source {name} is paused"), &remedy))
}

/// The failure of a request that the source has not carried out in time.
fn unfinished(status: &v1::SourceStatus) -> Failure {
    let name = name_of(status);
    let message = format!("source {name} has not acted on the request yet");
    let remedy = format!("the request stays in force: see `muster source status {name}`");
    Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy)
}

/// Gets a plan, and shows it. Programs get it only from a dry run, because they expect one document.
async fn show_plan(
    session: &Session,
    request: v1::SourcePlanRequest,
) -> Result<v1::SourcePlan, Failure> {
    let send = |channel: NodeChannel, limit| {
        channel.send(git_sources::GetPlan, request.clone(), Some(limit))
    };
    let found = session.client.retry(CallKind::Read, None, patience(session), send).await?;
    if session.dry_run || !session.printer.is_structured() {
        plan::print(session, &found)?;
    }
    Ok(found)
}

/// Returns the id of the commit.
async fn approve(
    session: &Session,
    name: &str,
    wanted: Option<String>,
    keep: bool,
) -> Result<String, Failure> {
    let (before, wanted) = (read(session, name).await?, wanted.unwrap_or_default());
    let commit = waiting_commit(&before, &wanted)?.id.clone();
    let resource = before.resource.clone();
    let request = v1::SourcePlanRequest {
        resource: resource.clone(),
        commit: commit.clone(),
        keep,
        reset: false,
    };
    let shown = show_plan(session, request).await?;
    if session.dry_run {
        return Ok(commit);
    }
    check_not_paused(&before)?;
    if !session.yes {
        let losing = plan::losing(&shown).map(|text| format!(", with {text}")).unwrap_or_default();
        require_consent(&format!("this applies commit {}{losing}", short_id(&commit)))?;
    }
    let request = v1::ApproveCommitRequest {
        resource,
        commit: commit.clone(),
        plan_id: shown.plan_id,
        keep,
        validate_only: false,
        request_id: request_id()?,
    };
    session.client.change(git_sources::Approve, request).await?;
    // An earlier problem may be over, because the plan was just fetched.
    let is_unreadable = |now: &v1::SourceStatus| {
        !now.problem.is_empty() && now.problem_since != before.problem_since
    };
    let is_open = |now: &v1::SourceStatus| status::find(now, &commit).is_some_and(is_approved);
    let is_done = |now: &v1::SourceStatus| now.paused || is_unreadable(now) || !is_open(now);
    let after = read_until(session, name, patience(session), is_done).await?;
    status::print_result(session, &after, &commit)?;
    match status::find(&after, &commit) {
        Some(found) if is_approved(found) => {
            check_not_paused(&after)?;
            Err(if after.problem.is_empty() { unfinished(&after) } else { unreadable(&after) })
        }
        Some(found) if found.revision > 0 => Ok(found.id.clone()),
        Some(found) => Err(status::failure_of(&after, found)),
        None => Err(unfinished(&after)),
    }
}

/// Whether a commit has an approval on which its source has not acted yet.
fn is_approved(commit: &v1::SourceCommit) -> bool {
    commit.state() == CommitState::Waiting && !commit.approved_by.is_empty()
}

/// The commit that waits, if its id begins with `wanted`.
fn waiting_commit<'a>(
    status: &'a v1::SourceStatus,
    wanted: &str,
) -> Result<&'a v1::SourceCommit, Failure> {
    let name = name_of(status);
    let message = match status.commits.first().filter(|own| own.state() == CommitState::Waiting) {
        Some(found) if found.id.starts_with(wanted) => return Ok(found),
        Some(found) => {
            format!("commit {} waits, and not {}", short_id(&found.id), short_id(wanted))
        }
        None => format!("no commit of source {name} waits for an approval"),
    };
    let remedy = format!("see `muster source status {name}`");
    Err(Failure::of(exit::ERROR, "NOT_WAITING", message, &remedy).at("commit"))
}

async fn sync(session: &Session, name: &str, reset: bool, prints: bool) -> Result<(), Failure> {
    let before = read(session, name).await?;
    let resource = before.resource.clone();
    // The plan of a paused or new source shows what it would do, before it does anything.
    let is_preview = session.dry_run && (before.paused || before.commits.is_empty());
    if !is_preview {
        check_not_paused(&before)?;
    }
    if is_preview || reset && !before.commits.is_empty() {
        let request =
            v1::SourcePlanRequest { resource: resource.clone(), reset, ..Default::default() };
        let shown = show_plan(session, request).await?;
        if session.dry_run {
            return Ok(());
        }
        if !session.yes && !shown.overwritten.is_empty() {
            let changed = count(shown.overwritten.len() as u64, "resource");
            require_consent(&format!("this undoes the manual changes of {changed}"))?;
        }
    }
    let (validate_only, request_id) = (session.dry_run, request_id()?);
    let request = v1::SyncSourceRequest { resource, reset, validate_only, request_id };
    let outcome = session.client.change(git_sources::Sync, request).await?;
    if session.dry_run {
        return session.print_changed(&outcome, "read again");
    }
    let is_done = |now: &v1::SourceStatus| now.paused || now.synced >= outcome.revision;
    let after = read_until(session, name, patience(session), is_done).await?;
    if after.synced < outcome.revision {
        check_not_paused(&after)?;
        return Err(unfinished(&after));
    }
    if !after.problem.is_empty() {
        return Err(unreadable(&after));
    }
    if prints {
        status::print_result(session, &after, "")?;
    }
    check_applied(&after)
}

/// Fails if nothing of the newest commit is applied.
fn check_applied(after: &v1::SourceStatus) -> Result<(), Failure> {
    match after.commits.first().map(|newest| (newest.state(), newest)) {
        Some((CommitState::Rejected | CommitState::Waiting, newest)) => {
            Err(status::failure_of(after, newest))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_or_short_id_names_no_commit() {
        assert_eq!(commit_id("4F2A9C1").unwrap(), "4f2a9c1");
        for text in ["", "4f2a9c", "main-branch", "4f2a9c1 "] {
            assert!(commit_id(text).is_err(), "{text}");
        }
    }

    #[test]
    fn approval_of_one_commit_never_reaches_another() {
        let commit = |id: &str, state: CommitState| v1::SourceCommit {
            id: id.repeat(40),
            state: state.into(),
            ..Default::default()
        };
        let commits = vec![commit("b", CommitState::Waiting), commit("a", CommitState::Superseded)];
        let mut status = v1::SourceStatus { commits, ..Default::default() };
        assert!(waiting_commit(&status, "").is_ok() && waiting_commit(&status, "bbbbbbb").is_ok());
        let other = waiting_commit(&status, "aaaaaaa").unwrap_err();
        assert_eq!(other.message, "commit bbbbbbb waits, and not aaaaaaa");
        assert_eq!(check_applied(&status).unwrap_err().reason, "COMMIT_WAITING");
        status.commits[0].set_state(CommitState::Running);
        assert!(check_applied(&status).is_ok());
        assert_eq!(waiting_commit(&status, "").unwrap_err().reason, "NOT_WAITING");
    }
}
