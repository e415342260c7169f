//! Refs, the answers of `git`, and servers on loopback that fail.

use super::{objects::*, refs::*, workspace::Access, *};
use crate::tests::node::TestNode;
use artifact::tree::Entry;
use model::Revision;
use node_core::{Config, config::GitConfig, testing::name};
use std::path::Path;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

fn id(digit: char) -> String {
    digit.to_string().repeat(40)
}

fn source(spec: GitSource) -> Source {
    let guard = SourceGuard { source: Revision(1), sync: Revision(0) };
    Source { tenant: name("acme"), name: name("stores"), spec, guard }
}

#[test]
fn refs_are_matched_exactly_and_tags_are_peeled() {
    let lines = [
        ('1', "HEAD"),
        ('2', "refs/heads/a/refs/heads/main"),
        ('3', "refs/heads/main"),
        ('4', "refs/tags/v1"),
        ('5', "refs/tags/v1^{}"),
        ('6', "refs/heads/both"),
        ('7', "refs/tags/both"),
        ('8', "refs/heads/same"),
        ('8', "refs/tags/same"),
    ];
    let lines = lines.map(|(digit, name)| format!("{}\t{name}\n", id(digit))).concat();
    for (reference, digit, name) in [
        ("", '1', "HEAD"),
        ("main", '3', "refs/heads/main"),
        ("v1", '5', "refs/tags/v1"),
        ("refs/tags/both", '7', "refs/tags/both"),
        ("same", '8', "refs/heads/same"),
    ] {
        assert_eq!(choose(&lines, reference), Ok(Target { id: id(digit), name: name.to_owned() }));
    }
    assert!(choose(&lines, "both").unwrap_err().is(Reason::RefAmbiguous));
    assert!(choose(&lines, "ain").unwrap_err().is(Reason::RefMissing));
    assert!(choose("", "").unwrap_err().is(Reason::RefMissing));
    assert_eq!(ls_remote("URL", "").join(" "), "ls-remote -- URL HEAD^{} HEAD");
    assert_eq!(Target::by_id(&id('A')).unwrap().id, id('a'));
    assert_eq!(Target::by_id("4f2a9c1"), None);
}

#[test]
fn messages_of_git_have_stable_reasons() {
    for (message, reason) in [
        (
            "fatal: could not read Username for 'URL': terminal prompts disabled",
            Reason::LoginRefused,
        ),
        ("git@127.0.0.1: Permission denied (publickey).", Reason::LoginRefused),
        (
            "Load key \"key\": error in libcrypto\r\nPermission denied (publickey).",
            Reason::SecretInvalid,
        ),
        ("Host key verification failed.\r\nfatal: Could not read from remote", Reason::HostKey),
        ("server certificate verification failed. CAfile: none", Reason::Certificate),
        ("SSL: certificate subject name (a) does not match target host name", Reason::Certificate),
        ("fatal: repository 'URL/' not found", Reason::RepositoryMissing),
        ("error: Cannot find repository: acme/certificates", Reason::RepositoryMissing),
        ("The requested URL returned error: 301", Reason::RepositoryMissing),
        ("The requested URL returned error: 502", Reason::Unreachable),
        ("error: 4013 bytes of body are still expected\nfatal: early EOF", Reason::Unreachable),
        ("fatal: remote error: upload-pack: not our ref 1111", Reason::RefMissing),
        ("fatal: attempting to allocate 3000001 over limit 2097152", Reason::TooLarge),
        ("", Reason::Failed),
    ] {
        assert!(FetchError::of_git(message).is(reason), "{message}");
    }
}

#[test]
fn password_is_in_no_log_and_keys_get_unix_lines() {
    let secret = |text: &str| identity::Secret::new(text.to_owned());
    let login =
        Login::Https { basic: Some([secret("hush"), secret("YTpodXNo")]), ca: String::new() };
    let logged = login.for_log("remote: page\nfatal: hush is wrong\nfatal: Basic YTpodXNo");
    assert_eq!(logged, "fatal: [secret] is wrong fatal: Basic [secret]");
    assert_eq!(login::with_unix_lines(&secret("a\r\nb")).expose(), "a\nb\n");
}

#[test]
fn incomplete_answer_is_never_a_smaller_folder() {
    let list =
        format!("100755 blob {}       2\ta\x00120000 blob {}       1\tb\0", id('1'), id('2'));
    let files = parse_list(&Bytes::from(list.clone())).unwrap();
    let first = format!("{} blob 2\nx\n\n", id('1'));
    let whole = Bytes::from(format!("{first}{} blob 1\na\n", id('2')));
    let file = Entry::File { bytes: Bytes::from_static(b"x\n"), executable: true };
    assert_eq!(entries_of(&files, whole.clone()), Some(vec![file, Entry::Link("a".to_owned())]));
    for end in 0..whole.len() {
        assert_eq!(entries_of(&files, whole.slice(..end)), None, "{end}");
    }
    assert_eq!(entries_of(&files, format!("{first}{} missing\n", id('2')).into()), None);
    assert!(parse_list(&list.replace("       1", "     BAD").into()).is_none());
    assert!(parse_list(&list.trim_end_matches('\0').to_owned().into()).is_none());
}

#[test]
fn path_brings_its_files_and_the_links_above_it() {
    let paths = ["a/b/c", "a/bc", "a/d", "link", "other"];
    let list = paths.map(|path| format!("100644 blob {} 0\t{path}\0", id('1'))).concat();
    let mut unread = parse_list(&list.into()).unwrap();
    let mut take = |paths: &[&str]| -> Vec<Bytes> {
        let paths: Vec<_> = paths.iter().map(|path| (*path).to_owned()).collect();
        take_needed(&mut unread, &paths).into_iter().map(|file| file.path).collect()
    };
    assert_eq!(take(&["a/b", "link/below", "absent"]), ["a/b/c", "link"]);
    assert_eq!(take(&[""]), ["a/bc", "a/d", "other"]);
}

const MANIFEST: &str = "apiVersion: muster/v1\nkind: Region\nmetadata: {name: north}\nspec: {}\n";

#[tokio::test]
async fn commit_is_read_through_a_link_and_without_other_files() {
    if !prerequisites::require_programs(&["git"]) {
        return;
    }
    let node = TestNode::start().await;
    let workspace = Workspace::create(&node.context, Access::default()).await.unwrap();
    workspace.init(false).await.unwrap();
    let data = |text: &str| format!("data {}\n{text}\n", text.len());
    let commit = [
        "commit refs/heads/main\ncommitter Ann Lee <ann@example.com> 1 +0000\n".to_owned(),
        data("Add\u{1b}north\n\nbody"),
        format!("M 100644 inline fleet/north.yaml\n{}", data(MANIFEST)),
        format!("M 120000 inline stores\n{}", data("fleet")),
        format!("M 100644 inline other/large\n{}", data(&"x".repeat(9_000))),
    ];
    workspace.read(&["fast-import", "--quiet"], commit.concat().as_bytes(), 99).await.unwrap();
    let head = workspace.read(&["rev-parse", "refs/heads/main"], &[], 99).await.unwrap();
    std::fs::write(workspace.folder.join("repository/FETCH_HEAD"), &head).unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    let at = |path: &str| source(GitSource { path: path.to_owned(), ..GitSource::default() });
    let (info, tree, folder) =
        read(&node.context, &at("stores"), &workspace, deadline).await.unwrap();
    assert_eq!((info.subject.as_str(), info.author.as_str()), ("Add north", "Ann Lee"));
    assert!(folder.unwrap().items.len() == 1 && tree.size() < 1_000);
    for path in ["absent", "other"] {
        let (_, _, folder) = read(&node.context, &at(path), &workspace, deadline).await.unwrap();
        assert_eq!(folder.unwrap_err()[0].file, path);
    }
}

/// A server that answers nothing by itself, and a source at it.
async fn server() -> (TcpListener, Source) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/fleet.git", listener.local_addr().unwrap());
    (listener, source(GitSource { url, ..GitSource::default() }))
}

#[tokio::test]
async fn server_that_hangs_runs_out_of_time_and_leaves_no_files() {
    if !prerequisites::require_programs(&["git"]) {
        return;
    }
    let mut config = Config::default();
    config.git.answer_ms = 300;
    let (node, (_listener, source)) = (TestNode::start_with(config).await, server().await);
    let remote = Remote::open(&node.context, &source, false).await.unwrap();
    let error = remote.resolve().await.unwrap_err();
    assert!(error.is(Reason::Timeout) && error.text.contains("within 0.3 s"), "{error}");
    let folder = remote.workspace.folder.clone();
    drop(remote);
    // The folder lasts until the processes are reaped.
    let gone = async {
        while folder.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), gone).await.unwrap();
}

#[tokio::test]
async fn remedy_for_a_missing_secret_names_all_keys_of_the_login() {
    let (node, name) = (TestNode::start().await, node_core::testing::name("git"));
    for (key, other) in [("username", "password=FILE"), ("sshKey", "knownHosts=FILE")] {
        let error = super::secret_text(&node.context, (&name, &name, key)).err().unwrap();
        assert!(error.text.contains(key) && error.text.contains(other), "{error}");
    }
}

#[tokio::test]
async fn relay_counts_bytes_and_dials_only_its_own_address() {
    let (listener, source) = server().await;
    let relay =
        Relay::open(&EgressFilter::default(), &source.spec.server().unwrap()).await.unwrap();
    let exchange = async {
        let mut git = tokio::net::TcpStream::connect(("127.0.0.1", relay.port())).await.unwrap();
        git.write_all(b"CONNECT git.invalid:443 HTTP/1.1\r\n\r\nask").await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let mut asked = [0; 3];
        server.read_exact(&mut asked).await.unwrap();
        assert_eq!(&asked, b"ask");
        server.write_all(&[0; 101]).await.unwrap();
        (git, server)
    };
    let limits = GitConfig { fetch_bytes_max: 100, ..GitConfig::default() };
    let (error, _open) = tokio::join!(relay.serve(&limits, Path::new(".")), exchange);
    assert!(error.is(Reason::TooLarge), "{error}");
}

#[tokio::test]
async fn relay_stops_before_the_disk_is_full() {
    let (listener, source) = server().await;
    let relay =
        Relay::open(&EgressFilter::default(), &source.spec.server().unwrap()).await.unwrap();
    let exchange = async {
        let mut git = tokio::net::TcpStream::connect(("127.0.0.1", relay.port())).await.unwrap();
        git.write_all(b"CONNECT git.invalid:443 HTTP/1.1\r\n\r\n").await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let (pack, mut arrived) = (vec![0_u8; 2 << 20], Vec::new());
        let _broken = tokio::join!(server.write_all(&pack), git.read_to_end(&mut arrived));
    };
    let limits = GitConfig { free_bytes_min: u64::MAX, ..GitConfig::default() };
    let both = Box::pin(async { tokio::join!(relay.serve(&limits, Path::new(".")), exchange) });
    let (error, ()) = timeout(Duration::from_secs(30), both).await.unwrap();
    assert!(error.text.contains("git.free_bytes_min"), "{error}");
}

#[tokio::test]
async fn confined_tenant_reaches_no_private_address() {
    let mut config = Config::default();
    config.egress.confine_registries = vec!["acme".to_owned()];
    let (node, (_listener, source)) = (TestNode::start_with(config).await, server().await);
    let refused = Remote::open(&node.context, &source, false).await.err().unwrap();
    assert!(refused.is(Reason::AddressRefused), "{refused}");
}
