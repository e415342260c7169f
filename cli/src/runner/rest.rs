//! A validator's calls, repeated with one control node after the other.

use super::{Arguments, TOKEN, local};
use crate::{
    failure::{Failure, exit},
    render::{say, word},
};
use artifact::{Digest, Hasher};
use identity::ApiToken;
use outbound::{Client, Error, Limits, Tls};
use reqwest::{
    Method, RequestBuilder, Response,
    header::{ACCEPT, CONTENT_TYPE},
};
use serde_json::{Value, json};
use std::{cell::Cell, env, fs, io::Write, path::Path, time::Duration};
use tokio::time::{Instant, sleep};

const PLAIN: &str = "application/octet-stream";
/// A stream that lasted this long was no outage.
const LASTING: Duration = Duration::from_secs(120);
/// A verdict waits this long for control nodes that are down.
const OUTAGE_MAX: Duration = Duration::from_secs(3_600);
/// Time between two rounds over all control nodes.
const PAUSE: Duration = Duration::from_secs(1);
/// Codes of errors that another try may not have.
const PASSING: [&str; 5] =
    ["UNREACHABLE", "UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "INTERNAL"];

/// The service `Validations` at the web ports.
pub(super) struct RestClient {
    http: Client,
    urls: Vec<String>,
    token: ApiToken,
    /// Index of the last node that answered. Before the first answer a wrong address is an error at once.
    current: Cell<Option<usize>>,
}

fn unreachable(message: String) -> Failure {
    Failure::of(
        exit::ERROR,
        "UNREACHABLE",
        message,
        "check --url, the web port of a control node, and --ca-file",
    )
}

fn broken(error: reqwest::Error) -> Failure {
    let place = error.url().map(|url| url.authority()).unwrap_or("the control node");
    unreachable(format!("{place} does not answer: {}", Error::of(&error)))
}

/// The last line of an answer, which may be an error.
async fn last_line(mut response: Response) -> Result<Value, Failure> {
    let mut text = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(broken)? {
        text.extend(chunk);
        let earlier = text.trim_ascii_end().iter().rposition(|byte| *byte == b'\n');
        text.drain(..earlier.unwrap_or(0));
    }
    let other =
        || unreachable(format!("{} answers {}", response.url().authority(), response.status()));
    let answer: Value = serde_json::from_slice(&text).map_err(|_| other())?;
    let text = |field: &str| answer["error"][field].as_str().unwrap_or_default().to_owned();
    match text("code") {
        code if !code.is_empty() => Err(Failure {
            code,
            ..Failure::of(exit::ERROR, &text("reason"), text("message"), &text("remedy"))
        }),
        _ if response.status().is_success() => Ok(answer),
        _ => Err(other()),
    }
}

impl RestClient {
    pub(super) fn new(arguments: &Arguments) -> Result<Self, Failure> {
        let token =
            env::var(TOKEN).ok().and_then(|token| token.trim().parse().ok()).ok_or_else(|| {
                Failure::usage(
                    format!("{TOKEN} does not contain a token"),
                    "set it to the output of `muster validator token NAME`",
                )
            })?;
        let unusable = |error: Error| {
            Failure::usage(
                format!("the certificate authority cannot be used: {error}"),
                "use the ca.pem of a login",
            )
            .at("ca_file")
        };
        let tls = Tls::from_file(arguments.ca_file.as_deref()).map_err(unusable)?;
        let http = Client::following(&tls, Limits::Failover).map_err(unusable)?;
        let url = |text: &String| {
            let scheme = if text.contains("://") { "" } else { "https://" };
            format!("{scheme}{}/v1/Validations", text.trim().trim_end_matches('/'))
        };
        let urls = arguments.url.iter().map(url).collect();
        Ok(Self { http, urls, token, current: Cell::default() })
    }

    /// Sends a request and reads its answer, until a node gives a result or a rejection.
    async fn repeat<T>(
        &self,
        method: &str,
        request: impl Fn(RequestBuilder) -> RequestBuilder,
        read: impl AsyncFn(Response) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (first, mut tries, mut since) = (self.current.get().unwrap_or(0), 0, Instant::now());
        loop {
            let (at, began) = ((first + tries) % self.urls.len(), Instant::now());
            let post = self
                .http
                .request(Method::POST, format!("{}/{method}", self.urls[at]))
                .bearer_auth(&self.token);
            let once = async {
                let response = request(post).send().await.map_err(broken)?;
                if !response.status().is_client_error() {
                    self.current.set(Some(at));
                }
                read(response).await
            };
            let failure = match once.await {
                Err(failure) if PASSING.contains(&failure.code.as_str()) => failure,
                ended => return ended,
            };
            if method == "Wait" && began.elapsed() > LASTING {
                since = Instant::now();
            }
            tries += 1;
            if tries % self.urls.len() > 0 {
                continue;
            }
            if self.current.get().is_none() || since.elapsed() > OUTAGE_MAX {
                return Err(failure);
            }
            if tries == self.urls.len() {
                say(&format!("{}; retrying", failure.message));
            }
            sleep(PAUSE).await;
        }
    }

    /// Calls with JSON. Returns the last message of the answer.
    pub(super) async fn call(&self, method: &str, body: &Value) -> Result<Value, Failure> {
        self.repeat(method, |request| request.body(body.to_string()), last_line).await
    }

    /// Reports on a run. Returns the stored comment, which names unreadable JUnit files too.
    pub(super) async fn report(
        &self,
        run: &str,
        phase: Option<&str>,
        comment: &str,
    ) -> Result<String, Failure> {
        let comment: String = comment.chars().filter(|c| !c.is_control()).take(240).collect();
        let report = json!({ "resource": run, "phase": phase, "comment": comment, "no_logs_reason": "the command printed nothing" });
        let run = self.call("Report", &report).await?;
        Ok(run["steps"]
            .as_array()
            .and_then(|steps| steps.last())
            .map_or(comment, |step| word(&step["comment"])))
    }

    pub(super) async fn upload(
        &self,
        run: &str,
        name: &str,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let query = [("resource", run), ("name", name), ("offset", &offset.to_string())];
        let request = |request: RequestBuilder| {
            request.query(&query).header(CONTENT_TYPE, PLAIN).body(bytes.to_vec())
        };
        self.repeat("Upload", request, last_line).await.map(drop)
    }

    /// Fetches a part of the run's version, and checks its digest.
    pub(super) async fn download(
        &self,
        run: &str,
        digest: Digest,
        path: &Path,
    ) -> Result<(), Failure> {
        let query = [("resource", run), ("digest", &digest.to_string())];
        let read = async |mut response: Response| {
            if !response.status().is_success() {
                return last_line(response).await.map(drop);
            }
            let (mut file, mut hasher) =
                (fs::File::create(path).map_err(local("store an image"))?, Hasher::new());
            while let Some(chunk) = response.chunk().await.map_err(broken)? {
                hasher.update(&chunk);
                file.write_all(&chunk).map_err(local("store an image"))?;
            }
            if hasher.finish() == digest {
                Ok(())
            } else {
                Err(unreachable(format!("the download of {digest} is corrupt")))
            }
        };
        self.repeat("Download", |request| request.query(&query).header(ACCEPT, PLAIN), read).await
    }
}
