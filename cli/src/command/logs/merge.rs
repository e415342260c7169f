//! Reads the logs of several copies at once and prints their lines by time.
//!
//! First come the stored lines: the oldest line is printed as soon as every copy has sent its next
//! one. With `--follow`, new lines are gathered for a moment, because hosts send them at different
//! times. Every few seconds the jobs are listed again: new copies join, and a copy whose connection
//! broke continues after its last line.

use super::{
    Arguments,
    output::LogOutput,
    previous,
    search::Search,
    selection::{JobCopy, JobSelection},
    source::{LastLine, LogSource},
};
use crate::{
    client::TRY_TIMEOUT, command::Session, failure::Failure, node_channel::NodeChannel,
    render::say, retry::CallKind,
};
use api::{rpc, v1};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::Mutex,
    task::Poll,
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// Most copies that are read at once. A control node and an agent send 64 logs each.
const COPIES_MAX: usize = 32;

/// The stored lines of a followed log hold back those of other copies this long at most.
const SILENCE: Duration = Duration::from_secs(2);

/// New lines of several copies are gathered for this time. Agents send them every 300 ms.
const GATHER: Duration = Duration::from_millis(400);

/// Shortest time between two lists of the jobs. Lists take at most a twentieth of the time.
const LIST_EVERY: Duration = Duration::from_secs(2);

/// A later request asks for this much more than it needs, because messages take time.
const MARGIN: Duration = Duration::from_secs(10);

/// A `muster logs` command.
pub(super) struct LogMerger<'a> {
    session: &'a Session,
    arguments: &'a Arguments,
    selection: JobSelection,
    search: Option<Search>,
    /// The container to read in place of the job's own log.
    pub(super) pod: Option<v1::PodContainer>,
    output: LogOutput,
    sources: Vec<LogSource>,
    /// By the address of their node.
    channels: Mutex<BTreeMap<String, Option<NodeChannel>>>,
    began: Instant,
    /// Whether the first copies have been opened.
    has_begun: bool,
    /// Jobs with a copy that was listed.
    jobs: BTreeSet<String>,
    /// The last line of each copy that is not being read any more.
    last_lines: BTreeMap<JobCopy, LastLine>,
    /// Copies whose log was read to its end.
    complete: usize,
    /// Copies that could not be read.
    failures: BTreeMap<JobCopy, Failure>,
    has_said_limit: bool,
}

impl<'a> LogMerger<'a> {
    pub(super) fn new(
        session: &'a Session,
        arguments: &'a Arguments,
        selection: JobSelection,
        search: Option<Search>,
    ) -> Self {
        Self {
            session,
            arguments,
            selection,
            search,
            pod: None,
            output: LogOutput::new(arguments.timestamps, arguments.tail),
            sources: Vec::new(),
            channels: Mutex::default(),
            began: Instant::now(),
            has_begun: false,
            jobs: BTreeSet::new(),
            last_lines: BTreeMap::new(),
            complete: 0,
            failures: BTreeMap::new(),
            has_said_limit: false,
        }
    }

    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let follow = self.arguments.follow;
        let jobs = self.selection.jobs(self.session).await?;
        if jobs.is_empty() && !follow {
            return Err(self.selection.no_jobs());
        }
        let mut copies = self.selection.copies(&jobs);
        if copies.is_empty() {
            copies.extend(self.selection.missing_copy(&jobs));
        }
        self.join(copies).await;
        self.has_begun = true;
        self.print_stored().await?;
        self.remove_ended();
        self.print_last_lines().await?;
        if self.sources.is_empty() && self.complete == 0 {
            // A followed job may start later.
            let ends = |failure: &&Failure| !follow || failure.reason != "UNKNOWN_JOB";
            if let Some(failure) = self.failures.values().find(ends) {
                return Err(failure.clone());
            }
        }
        self.report_failures();
        if follow {
            return self.follow().await;
        }
        // A part of a log must not pass for all of it.
        let cut_off = self.failures.iter().find(|(copy, _)| self.last_lines.contains_key(copy));
        cut_off.map_or(Ok(()), |(_, failure)| Err(failure.clone()))
    }

    /// Starts to read copies that are not being read yet.
    async fn join(&mut self, copies: Vec<JobCopy>) {
        self.jobs.extend(copies.iter().map(|copy| copy.job.clone()));
        self.output.names_jobs = self.jobs.len() > 1;
        let is_read = |copy: &JobCopy| self.sources.iter().any(|source| source.copy == *copy);
        let new: Vec<_> = copies.into_iter().filter(|copy| !is_read(copy)).collect();
        let room = COPIES_MAX.saturating_sub(self.sources.len());
        if new.len() > room && !std::mem::replace(&mut self.has_said_limit, true) {
            let all = self.sources.len() + new.len();
            self.note(&format!(
                "{COPIES_MAX} of {all} replicas are read at a time; name a cluster, a job or a host to read others"
            ));
        }
        let open = |copy: JobCopy| {
            let opened = self.open(copy.clone());
            async move { (copy, opened.await) }
        };
        for (copy, opened) in join_all(new.into_iter().take(room).map(open)).await {
            match opened {
                Ok(source) => self.sources.push(source),
                Err(failure) => self.fail(copy, failure),
            }
        }
        self.sources.sort_by(|one, other| one.copy.cmp(&other.copy));
    }

    async fn open(&self, copy: JobCopy) -> Result<LogSource, Failure> {
        let last = self.last_lines.get(&copy).cloned();
        let since = match (&last, self.arguments.since.and_then(crate::moment::Past::ago)) {
            (Some(last), _) => Some(last.age() + MARGIN),
            (None, since) if !self.has_begun => since,
            // The newest lines have been printed. Only later ones follow.
            (None, _) if self.arguments.tail.is_some() => Some(self.began.elapsed() + MARGIN),
            (None, since) => since.map(|since| since + self.began.elapsed()),
        };
        let stream = match (self.arguments.stdout, self.arguments.stderr) {
            (true, _) => v1::LogStream::Stdout,
            (_, true) => v1::LogStream::Stderr,
            _ => v1::LogStream::Both,
        };
        let tail = self.arguments.tail.filter(|_| !self.has_begun);
        let request = v1::ReadLogsRequest {
            job: Some(self.selection.key(&copy)),
            stream: stream.into(),
            follow: self.arguments.follow,
            tail_lines: tail.filter(|_| self.search.is_none()),
            // Lines are ordered by their times.
            timestamps: true,
            host: copy.host.clone(),
            since_ms: since.map(crate::parse::ms),
            masked: false,
            transfer: None,
            pod: self.pod.clone(),
            search: self.search.as_ref().map(|search| search.request(tail)),
        };
        let client = &self.session.client;
        let send = |shared, limit| {
            let channel = self.patient_channel().unwrap_or(shared);
            channel.send(rpc::logs::Read, request.clone(), Some(limit))
        };
        let chunks = client.retry(CallKind::Read, Some(TRY_TIMEOUT), client.timeout, send).await?;
        Ok(LogSource::new(copy, chunks, last))
    }

    /// A connection to the current node that survives a stall. A follower turns to another node instead.
    fn patient_channel(&self) -> Option<NodeChannel> {
        if self.arguments.follow {
            return None;
        }
        let (client, mut channels) = (&self.session.client, storage::lock(&self.channels));
        let known = channels.entry(client.server().0.to_owned());
        known.or_insert_with(|| client.own_channel()).clone()
    }

    /// Prints the stored lines of all copies.
    async fn print_stored(&mut self) -> Result<(), Failure> {
        let follow = self.arguments.follow;
        // A host is silent while it searches.
        let limit = if follow && self.search.is_none() && self.pod.is_none() {
            SILENCE
        } else {
            self.session.client.timeout
        };
        loop {
            for source in &mut self.sources {
                while source.is_awaited() {
                    self.output.flush()?;
                    source.receive(limit, follow).await;
                }
            }
            if !self.print_oldest()? {
                return self.output.release();
            }
        }
    }

    /// Prints the last failure of each copy whose host is away. The copy still counts as unread, because these lines
    /// may be days old. Programs that ask for JSON get no lines that only a note tells from the log.
    async fn print_last_lines(&mut self) -> Result<(), Failure> {
        if self.session.printer.is_structured() || self.pod.is_some() {
            return Ok(());
        }
        let mut asked = Vec::new();
        for (copy, failure) in &self.failures {
            if failure.reason == api::reason::HOST_NOT_CONNECTED {
                asked.push(previous::of_copy(self.session, self.arguments, &self.selection, copy));
            }
        }
        let mut found: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        found.sort_by(|one, other| (&one.job, &one.host).cmp(&(&other.job, &other.host)));
        for failure in &found {
            let heading = previous::heading(failure, crate::client::now_ms());
            self.note(&format!(
                "{} is out of contact, so only its last failure is shown: {heading}",
                failure.host
            ));
            previous::print(&mut self.output, failure)?;
        }
        Ok(())
    }

    /// Prints the oldest received line. An unfinished line comes first. False if there is none.
    fn print_oldest(&mut self) -> Result<bool, Failure> {
        let next = |source: &LogSource| {
            let piece = source.lines.pieces.front()?;
            Some((piece.begins, piece.time.clone()))
        };
        let ready = self.sources.iter_mut().filter_map(|source| Some((next(source)?, source)));
        let Some((_, source)) = ready.min_by(|(one, _), (other, _)| one.cmp(other)) else {
            return Ok(false);
        };
        if let Some(piece) = source.lines.pieces.pop_front() {
            self.output.print(&source.copy, piece)?;
        }
        Ok(true)
    }

    /// Prints new lines until the jobs are deleted.
    async fn follow(&mut self) -> Result<(), Failure> {
        let (mut list_at, mut print_at) = (Instant::now() + LIST_EVERY, None);
        loop {
            let until = print_at.map_or(list_at, |at: Instant| at.min(list_at));
            let received = timeout_at(until, self.receive()).await.is_ok();
            let now = Instant::now();
            if received && print_at.is_none() {
                print_at = Some(if self.sources.len() > 1 { now + GATHER } else { now });
            }
            if print_at.is_some_and(|at| at <= now) {
                while self.print_oldest()? {}
                self.output.flush()?;
                print_at = None;
            }
            if list_at <= now {
                if self.list_again().await? {
                    let caller = Box::pin(crate::command::caller::in_tenant(self.session)).await;
                    let sees_all = caller.is_ok_and(|caller| caller.limits.is_empty());
                    let or = if sees_all { "" } else { " or is now outside your role's limit" };
                    let name = self.selection.name();
                    self.note(&format!("{name} was deleted{or}: its log ends here"));
                    return Ok(());
                }
                list_at = Instant::now() + LIST_EVERY.max(now.elapsed() * 20);
            }
        }
    }

    /// Waits until a copy has sent something.
    async fn receive(&mut self) {
        poll_fn(|cx| {
            let mut received = false;
            for source in &mut self.sources {
                received |= source.poll(cx).is_ready();
            }
            if received { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Reads new copies too. Returns whether the jobs have been deleted.
    async fn list_again(&mut self) -> Result<bool, Failure> {
        // A followed log may outlive the certificate.
        self.session.client.renew().await;
        self.session.client.check_certificate()?;
        self.remove_ended();
        match self.selection.jobs(self.session).await {
            Ok(jobs) => {
                let copies = self.selection.copies(&jobs);
                self.join(copies).await;
                Ok(false)
            }
            Err(_) if !self.sources.is_empty() => Ok(false),
            Err(failure) => match failure.reason.as_str() {
                "UNKNOWN_JOB" | "UNKNOWN_DEPLOYMENT" => Ok(true),
                _ => Err(failure),
            },
        }
    }

    /// Removes the copies whose log has ended and is printed.
    fn remove_ended(&mut self) {
        let (ended, reading): (Vec<_>, _) = std::mem::take(&mut self.sources)
            .into_iter()
            .partition(|source| source.end.is_some() && source.lines.pieces.is_empty());
        self.sources = reading;
        for source in ended {
            if let Some(last) = source.last_line() {
                self.last_lines.insert(source.copy.clone(), last);
            }
            match source.end {
                Some(Err(failure)) => self.fail(source.copy, failure),
                Some(Ok(())) | None => self.complete += 1,
            }
        }
    }

    /// Remembers that a copy cannot be read. A follower is told once.
    fn fail(&mut self, copy: JobCopy, failure: Failure) {
        let is_known = self.failures.contains_key(&copy);
        // A job that has not started yet joins later.
        if self.arguments.follow && self.has_begun && !is_known && failure.reason != "UNKNOWN_JOB" {
            self.note(&sentence(&copy, &failure));
        }
        self.failures.insert(copy, failure);
    }

    /// Names the copies that could not be read, while others could.
    fn report_failures(&self) {
        let follow = self.arguments.follow;
        if self.session.printer.is_structured() && !self.failures.is_empty() && !follow {
            let unread = self.failures.iter().map(|(copy, failure)| {
                let error = &failure.to_json()["error"];
                serde_json::json!({ "job": copy.job, "host": copy.host, "error": error })
            });
            say(&serde_json::json!({ "unread": unread.collect::<Vec<_>>() }).to_string());
            return;
        }
        for (copy, failure) in &self.failures {
            if !follow || failure.reason != "UNKNOWN_JOB" {
                self.note(&sentence(copy, failure));
            }
        }
    }

    /// Tells a person something that is not part of the log.
    fn note(&self, text: &str) {
        if !self.session.printer.is_structured() {
            say(&format!("muster: {text}"));
        }
    }
}

fn sentence(copy: &JobCopy, failure: &Failure) -> String {
    let host = copy.host.as_deref().map(|host| format!(" on {host}")).unwrap_or_default();
    format!("the log of {}{host} cannot be read: {failure}", copy.job)
}
