//! The last lines of failed jobs, which control nodes keep: for `--previous`, and in place of a host that is away.

use super::{
    Arguments,
    output::LogOutput,
    search::Search,
    selection::{JobCopy, JobSelection},
    source::LogFragment,
};
use crate::{
    client::now_ms,
    command::Session,
    failure::{Failure, exit},
    render::{duration, say},
};
use api::{log_search::Verdict, rpc, v1};
use std::time::Duration;

/// Most copies whose failures are shown.
const COPIES_MAX: u32 = 32;
/// Time for the lines of a host that is away.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// `muster logs --previous`.
pub(super) async fn run(
    session: &Session,
    arguments: &Arguments,
    selection: &JobSelection,
) -> Result<(), Failure> {
    let request = v1::ListLastLinesRequest { limit: COPIES_MAX, ..selection.last_lines() };
    let mut found = session.client.call(rpc::logs::ListLastLines, request).await?;
    found.failures = selected(arguments, std::mem::take(&mut found.failures), now_ms());
    let silent: Vec<_> = found.unanswered_nodes.iter().map(u64::to_string).collect();
    let silent = (!silent.is_empty())
        .then(|| format!("no answer from these control nodes: {}", silent.join(", ")));
    if found.failures.is_empty() {
        let name = selection.name();
        let message = format!("no last lines of a failure of {name} were found");
        return Err(match silent {
            Some(silent) => {
                let remedy = "try again when they run; `muster control members` shows them";
                Failure::of(exit::ERROR, "UNREACHABLE", format!("{message}; {silent}"), remedy)
            }
            None => {
                let remedy = format!("`muster logs {name}` reads the whole log from the hosts");
                Failure::of(exit::ERROR, "NOT_FOUND", message, &remedy)
            }
        });
    }
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&found)?);
    }
    let mut output = LogOutput::new(arguments.timestamps, None);
    output.names_jobs = found.failures.iter().any(|own| own.job != found.failures[0].job);
    for failure in found.failures.iter().rev() {
        say(&format!("muster: {}", heading(failure, now_ms())));
        print(&mut output, failure)?;
    }
    if found.has_more {
        say(&format!(
            "muster: only the newest {COPIES_MAX} replicas are shown; name a cluster, a job or a host to read others"
        ));
    }
    if let Some(silent) = silent {
        say(&format!("muster: {silent}; they may have newer failures"));
    }
    Ok(())
}

/// The last failure of a copy whose host is away, if it can be had.
pub(super) async fn of_copy(
    session: &Session,
    arguments: &Arguments,
    selection: &JobSelection,
    copy: &JobCopy,
) -> Option<v1::LastLines> {
    let (jobs, host) = (copy.job.clone(), copy.host.clone().unwrap_or_default());
    let request = v1::ListLastLinesRequest { jobs, host, limit: 1, ..selection.last_lines() };
    let call = Box::pin(session.client.call(rpc::logs::ListLastLines, request));
    let found = tokio::time::timeout(FALLBACK_TIMEOUT, call).await.ok()?.ok()?;
    selected(arguments, found.failures, now_ms()).pop()
}

/// Says which version failed, where, when and why.
pub(super) fn heading(failure: &v1::LastLines, now_ms: u64) -> String {
    let v1::LastLines { job, host, reason, text, package, generation, version, lines, .. } =
        failure;
    let what = if package.is_empty() {
        format!("version {version}")
    } else {
        format!("{package} (generation {generation})")
    };
    let ms = time_ms(failure);
    let time = jiff::Timestamp::from_millisecond(i64::try_from(ms).unwrap_or_default());
    let (time, age) = (time.unwrap_or_default(), duration(now_ms.saturating_sub(ms)));
    let end = if lines.is_empty() { "no lines to show" } else { "its last lines follow" };
    let error = format!("{reason}: {text}").replace('\n', " ");
    format!("{job} failed on {host} with {what} at {time:.0}, {age} ago: {error}; {end}")
}

/// Prints the lines of a failure.
pub(super) fn print(output: &mut LogOutput, failure: &v1::LastLines) -> Result<(), Failure> {
    let copy = JobCopy { job: failure.job.clone(), host: Some(failure.host.clone()) };
    for line in &failure.lines {
        let (time, data) = (line.time.clone(), format!("{}\n", line.text).into_bytes());
        output.print(&copy, LogFragment { stream: line.stream(), begins: true, time, data })?;
    }
    output.flush()
}

/// Applies `--since` and `--until` to the failures, and the other filters to the lines of each.
fn selected(
    arguments: &Arguments,
    mut failures: Vec<v1::LastLines>,
    now_ms: u64,
) -> Vec<v1::LastLines> {
    let since = arguments.since.map_or(0, |since| since.ms(now_ms));
    let until = arguments.until.map_or(u64::MAX, |until| until.ms(now_ms));
    failures.retain(|failure| (since..until).contains(&time_ms(failure)));
    // The command has rejected an invalid search before it asked.
    let search = Search::of(arguments, now_ms).ok().flatten();
    let mut filter = search.map(|search| search.filter).unwrap_or_default();
    for v1::LastLines { lines, .. } in &mut failures {
        lines.retain(|line| {
            if line.stream() == v1::LogStream::Stderr {
                !arguments.stdout
            } else {
                !arguments.stderr
            }
        });
        lines.retain(|line| {
            filter.begin(None);
            filter.push(line.text.as_bytes()) == Verdict::Matches
        });
        let excess = arguments.tail.map_or(0, |tail| lines.len().saturating_sub(tail as usize));
        lines.drain(..excess);
    }
    failures
}

fn time_ms(failure: &v1::LastLines) -> u64 {
    let ms = failure.time.as_ref().map_or(0, |time| {
        time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000))
    });
    u64::try_from(ms).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args as _, FromArgMatches as _};

    const FAILED_AT_MS: u64 = 1_700_000_000_000;

    fn failure() -> v1::LastLines {
        let line = |stream: v1::LogStream, text: &str| v1::LogLine {
            stream: stream.into(),
            text: text.to_owned(),
            ..Default::default()
        };
        let mut failure = v1::LastLines {
            job: "shop/north/web/0".into(),
            host: "till-1".into(),
            reason: "CRASHED".into(),
            text: "main ended with code 3".into(),
            package: "shop@2.0".into(),
            generation: 2,
            lines: vec![
                line(v1::LogStream::Stdout, "starting"),
                line(v1::LogStream::Stderr, "no drawer"),
                line(v1::LogStream::Stdout, "bye"),
            ],
            ..Default::default()
        };
        failure.time.get_or_insert_default().seconds = i64::try_from(FAILED_AT_MS / 1_000).unwrap();
        failure
    }

    #[test]
    fn heading_names_version_host_and_time() {
        assert_eq!(
            heading(&failure(), FAILED_AT_MS + 90_000),
            "shop/north/web/0 failed on till-1 with shop@2.0 (generation 2) at 2023-11-14T22:13:20Z, 90s ago: \
             CRASHED: main ended with code 3; its last lines follow"
        );
    }

    #[test]
    fn flags_filter_the_last_lines() {
        for (flags, expected) in [
            ("-p", "starting,no drawer,bye"),
            ("--stderr", "no drawer"),
            ("--stdout --tail 1", "bye"),
            ("--since 2m", "starting,no drawer,bye"),
            ("--since 1m", ""),
            ("--until 2m", ""),
            ("--until 1m --grep R --tail 1", "no drawer"),
        ] {
            let command = Arguments::augment_args(clap::Command::new("logs"));
            let words = ["logs", "shop"].into_iter().chain(flags.split(' '));
            let matches = command.try_get_matches_from(words).unwrap();
            let arguments = Arguments::from_arg_matches(&matches).unwrap();
            let found = selected(&arguments, vec![failure()], FAILED_AT_MS + 90_000);
            let lines = found.iter().flat_map(|failure| &failure.lines);
            let texts: Vec<_> = lines.map(|line| line.text.as_str()).collect();
            assert_eq!(texts.join(","), expected, "{flags}");
        }
    }
}
