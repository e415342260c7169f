//! Charts from classic repositories, whose archives may lie on other hosts.

use crate::{BINARY, runtime};
use artifact::Digest;
use std::{
    collections::BTreeMap,
    fs,
    process::Command,
    sync::{Arc, Mutex},
};
use tests::{Cluster, ClusterSettings};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    runtime::Runtime,
    task::JoinHandle,
};

/// Serves HTTP on loopback, one request per connection. `answer` gets the lines of a request's head and returns
/// the raw response. Returns the address and the server's task.
pub(super) fn serve_http(
    runtime: &Runtime,
    answer: impl Fn(&[String]) -> Vec<u8> + Send + Sync + 'static,
) -> (String, JoinHandle<()>) {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = runtime.spawn(async move {
        loop {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            let mut head: Vec<String> = Vec::new();
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty())
            {
                head.push(line);
            }
            lines.into_inner().write_all(&answer(&head)).await.unwrap();
        }
    });
    (address, server)
}

/// A web server without HTTPS. It ends when it is dropped.
pub(crate) struct WebServer {
    pub(crate) address: String,
    shared: Arc<Mutex<WebServerState>>,
    _runtime: Runtime,
}

#[derive(Default)]
struct WebServerState {
    /// By path. A file that begins with `http` is a redirect.
    files: BTreeMap<String, Vec<u8>>,
    /// The path of each request, and whether it had a login.
    requests: Vec<(String, bool)>,
}

impl WebServer {
    pub(crate) fn start() -> Self {
        let (runtime, shared) = (runtime(), Arc::new(Mutex::new(WebServerState::default())));
        let own = shared.clone();
        let (address, _) = serve_http(&runtime, move |head| own.lock().unwrap().answer(head));
        Self { address, shared, _runtime: runtime }
    }

    pub(crate) fn put(&self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.shared.lock().unwrap().files.insert(path.to_owned(), bytes.into());
    }

    pub(crate) fn take_requests(&self) -> Vec<(String, bool)> {
        std::mem::take(&mut self.shared.lock().unwrap().requests)
    }
}

impl WebServerState {
    fn answer(&mut self, head: &[String]) -> Vec<u8> {
        let path = head[0].split(' ').nth(1).unwrap();
        self.requests.push((
            path.to_owned(),
            head.iter().any(|line| line.to_lowercase().starts_with("authorization:")),
        ));
        let (status, body) = match self.files.get(path) {
            Some(url) if url.starts_with(b"http") => {
                (format!("302 Found\r\nLocation: {}", str::from_utf8(url).unwrap()), &[][..])
            }
            Some(bytes) => ("200 OK".to_owned(), &bytes[..]),
            None => ("404 Not Found".to_owned(), &[][..]),
        };
        [
            format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                body.len()
            )
            .as_bytes(),
            body,
        ]
        .concat()
    }
}

fn archive(version: &str) -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("web")).unwrap();
    fs::write(
        folder.path().join("web/Chart.yaml"),
        format!("apiVersion: v2\nname: web\nversion: {version}\n"),
    )
    .unwrap();
    Command::new("tar")
        .args(["-cz", "web/Chart.yaml"])
        .current_dir(folder.path())
        .output()
        .unwrap()
        .stdout
}

#[test]
fn archives_are_fetched_once_and_logins_stay_on_their_host() {
    let (repository, other) = (WebServer::start(), WebServer::start());
    let mut index = "apiVersion: v1\nentries:\n  web:\n".to_owned();
    for version in ["2.0.0-rc.1", "1.2.0", "1.1.0", "1.0.0"] {
        let (bytes, file) = (archive(version), format!("web-{version}.tgz"));
        index += &format!(
            "  - version: {version}\n    digest: {}\n    urls: [{file}]\n",
            Digest::of(&bytes).to_hex()
        );
        repository.put(&format!("/charts/{file}"), format!("http://{}/{file}", other.address));
        other.put(&format!("/{file}"), if version == "1.0.0" { archive("6.6.6") } else { bytes });
    }
    repository.put("/charts/index.yaml", index);
    let mut settings = ClusterSettings::new(1);
    settings.env.insert(
        "MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(),
        format!("{:?}", [&repository.address, &other.address]),
    );
    let cluster = Cluster::start(BINARY, settings);
    let run = |line: &str| cluster.cli(&line.split(' ').collect::<Vec<_>>());
    let (url, file) =
        (format!("http://{}/charts", repository.address), cluster.root().join("registry.yaml"));
    let spec = format!("{{address: '{url}', type: helm, credentials: login}}");
    fs::write(
        &file,
        format!("apiVersion: muster/v1\nkind: Registry\nmetadata: {{name: shop}}\nspec: {spec}\n"),
    )
    .unwrap();
    for line in [
        "tenant create acme",
        "cluster create north",
        "secret set login username=ann password=hush",
    ] {
        run(line).ok();
    }
    run(&format!("apply -f {}", file.display())).ok();
    let deploy = |what: &str| run(&format!("deploy {what} --cluster north"));
    let version = || {
        run("get deployment web -o json").json()["spec"]["version"].as_str().unwrap()[..5]
            .to_owned()
    };

    deploy("web shop/web --dry-run").ok();
    assert_eq!(run("get images -o name").ok(), "");
    drop((repository.take_requests(), other.take_requests()));
    deploy("web shop/web").ok();
    assert_eq!(version(), "1.2.0");
    assert_eq!(
        repository.take_requests(),
        [("/charts/index.yaml".into(), true), ("/charts/web-1.2.0.tgz".into(), true)]
    );
    assert_eq!(other.take_requests(), [("/web-1.2.0.tgz".into(), false)]);
    assert_eq!(deploy(&format!("web --repo {url}")).ok(), "deployment/web unchanged\n");
    assert_eq!(other.take_requests(), []);

    for (what, error) in [
        ("shop/web --version 1.0.0", "does not match the digest"),
        ("shop/web --version 3", "it has 2.0.0-rc.1, 1.2.0"),
        ("web shop/wep", "there is no chart"),
        ("web shop/web -n other", "RELEASE_MOVED"),
    ] {
        let answer = deploy(&format!("{what} -o json"));
        assert!(answer.code == 1 && answer.stderr.contains(error), "{what}: {}", answer.stderr);
    }
    deploy(&format!("http://{}/web-1.1.0.tgz", other.address)).ok();
    assert_eq!(version(), "1.1.0");

    drop(repository);
    let offline = deploy("shop/web --version 1.2.0");
    assert!(offline.stderr.contains("the copy of an earlier pull"), "{}", offline.stderr);
    assert_eq!(version(), "1.2.0");
}
