//! The pods of a chart: for `describe`, and as the target of `logs`, `exec` and `port-forward`.

use crate::{
    command::{
        Session,
        logs::{JobCopy, JobSelection},
    },
    failure::Failure,
    node_channel::NodeChannel,
    render::{age, job_name, visible},
    retry::CallKind,
};
use api::{limits::PODS_WAIT_MAX, rpc, v1};
use serde_json::Value;
use std::time::Duration;

/// `describe` waits this long for an agent, because the rest of its answer needs none.
const LIST_MAX: Duration = Duration::from_secs(10);
/// Most pods that an error names.
const NAMED_MAX: usize = 10;

/// The flags that choose a container of a chart.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct PodFlags {
    /// Pod of a chart, or the beginning of its name, such as that of its workload
    #[arg(long)]
    pub(super) pod: Option<String>,
    /// Container of that pod [default: its first one]
    #[arg(short, long, requires = "pod")]
    pub(super) container: Option<String>,
}

pub(super) fn is_chart(job: &Value) -> bool {
    job["workload"]["driver"].as_str().is_some_and(|driver| driver.eq_ignore_ascii_case("helm"))
}

async fn list(session: &Session, job: v1::JobKey) -> Result<Vec<v1::Pod>, Failure> {
    let request = v1::ListPodsRequest { job: Some(job) };
    let send =
        |node: NodeChannel, limit| node.send(rpc::logs::ListPods, request.clone(), Some(limit));
    // One long try: through another node, the agent would only begin anew.
    let limit = session.client.timeout + PODS_WAIT_MAX;
    Ok(Box::pin(session.client.retry(CallKind::Read, None, limit, send)).await?.pods)
}

impl PodFlags {
    /// The one chart among the jobs, and its container. `prefers_ready` is false for a log, which explains a failure.
    pub(super) async fn find(
        &self,
        session: &Session,
        (selection, jobs): (&JobSelection, &[Value]),
        prefers_ready: bool,
    ) -> Result<(JobCopy, v1::PodContainer), Failure> {
        let charts = Vec::from_iter(jobs.iter().filter(|job| is_chart(job)).map(job_name));
        let name = selection.name();
        let job = match &charts[..] {
            [job] => job.clone(),
            [] => {
                let message = format!("{name} has no job that is a chart, and so no pods");
                return Err(Failure::usage(message, "omit --pod").at("pod"));
            }
            [first, ..] => {
                let message = format!("{name} has {} releases", charts.len());
                return Err(
                    Failure::usage(message, &format!("name one, such as {first}")).at("job")
                );
            }
        };
        let copy = JobCopy { job, host: None };
        let pods = list(session, selection.key(&copy)).await?;
        let pod = choose(&pods, self.pod.as_deref(), prefers_ready)?.name.clone();
        if self.pod.as_ref() != Some(&pod) && pods.len() > 1 {
            session.printer.say(&format!("muster: using pod {pod}"));
        }
        let container = self.container.clone().unwrap_or_default();
        Ok((copy, v1::PodContainer { pod, container, previous: false }))
    }
}

/// The pod with a name, or else one whose name begins so. Without a name there has to be only one that runs.
fn choose<'a>(
    pods: &'a [v1::Pod],
    name: Option<&str>,
    prefers_ready: bool,
) -> Result<&'a v1::Pod, Failure> {
    let rank = |pod: &&v1::Pod| {
        let is_ready = pod.ready as usize == pod.containers.len();
        let has_ended = ["Completed", "Terminating"].contains(&pod.state.as_str());
        // The pods of `web` come before those of `web-admin`.
        (
            Some(&*pod.name) != name,
            has_ended,
            pod.name.matches('-').count(),
            is_ready != prefers_ready,
        )
    };
    let running = Vec::from_iter(pods.iter().filter(|pod| pod.state != "Completed"));
    let found = match name {
        Some(name) => pods.iter().filter(|pod| pod.name.starts_with(name)).min_by_key(rank),
        None => running.first().copied().filter(|_| running.len() == 1),
    };
    found.ok_or_else(|| {
        // A completed pod has only its log.
        let usable = if prefers_ready { running } else { Vec::from_iter(pods) };
        let names = Vec::from_iter(usable.iter().take(NAMED_MAX).map(|pod| pod.name.as_str()));
        let more = if usable.len() > NAMED_MAX { " and more" } else { "" };
        let remedy = match names[..] {
            [] => "see the reason with `muster status`".to_owned(),
            _ => format!("give --pod with one of {}{more}", names.join(", ")),
        };
        let message = match name {
            _ if pods.is_empty() => "the release has no pods".to_owned(),
            Some(name) => format!("the release has no pod {name:?}"),
            None => "no pod of the release is named".to_owned(),
        };
        Failure::usage(message, &remedy).at("pod")
    })
}

/// The pods of a chart's job as JSON, or the reason why they are unknown.
pub(super) async fn of_job(session: &Session, job: &Value) -> Result<Vec<Value>, String> {
    let listed = async {
        let pods = list(session, session.client.read(&job["key"])?).await?;
        pods.iter().map(|pod| session.client.json(pod)).collect::<Result<_, Failure>>()
    };
    let listed = tokio::time::timeout(LIST_MAX, listed).await;
    listed
        .map_err(|_| "its Kubernetes is slow to answer".to_owned())?
        .map_err(|failure| failure.message)
}

/// Prints the table of a chart's pods under a heading.
pub(super) async fn print(session: &Session, job: &Value, heading: &str) -> Result<(), Failure> {
    let pods = match of_job(session, job).await {
        Ok(pods) if !pods.is_empty() => pods,
        other => {
            let why = other.err().map_or("none".to_owned(), |why| format!("unknown: {why}"));
            return session.printer.text(&format!("\n{heading}: {}\n", visible(&why)));
        }
    };
    let row = |own: &Value| {
        let pod: v1::Pod = session.client.read(own)?;
        let (ready, restarts) =
            (format!("{}/{}", pod.ready, pod.containers.len()), pod.restarts.to_string());
        Ok([pod.name, ready, pod.state, restarts, age(&own["created_at"]), pod.node]
            .map(|cell| visible(&cell))
            .into())
    };
    session.printer.text(&format!("\n{heading}:\n"))?;
    let rows = pods.iter().map(row).collect::<Result<_, Failure>>()?;
    session.printer.cells(&["NAME", "READY", "STATE", "RESTARTS", "AGE", "NODE"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_workload_means_one_of_its_own_pods() {
        let pod = |name: &str, state: &str| v1::Pod {
            name: name.to_owned(),
            state: state.to_owned(),
            ready: u32::from(state == "Running"),
            containers: vec!["main".to_owned()],
            ..Default::default()
        };
        let pods = [
            pod("load-x", "Completed"),
            pod("web-1-a", "Running"),
            pod("web-2-b", "Error"),
            pod("web-admin-1-c", "Error"),
        ];
        let name = |pods, name, ready| choose(pods, name, ready).ok().map(|pod| pod.name.as_str());
        assert_eq!(name(&pods, Some("web"), true), Some("web-1-a"));
        assert_eq!(name(&pods, Some("web"), false), Some("web-2-b"));
        assert_eq!(name(&pods, Some("load"), false), Some("load-x"));
        assert_eq!((name(&pods, None, true), name(&pods, Some("db"), true)), (None, None));
        assert_eq!(name(&pods[..2], None, true), Some("web-1-a"));
    }
}
