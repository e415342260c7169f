//! A repository in Gitea (`tests/browser/git_server.py`), and a developer's clone of it.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use tests::{CommandOutput, free_addr};

pub(in crate::story) const PASSWORD: &str = "test-pass-1";
pub(super) const WEBHOOK_TOKEN: &str = "token-of-the-webhook";

pub(in crate::story) struct Repository {
    server: Child,
    /// Has the server's certificate, the SSH keys, and the files that hold a fetch.
    pub(in crate::story) files: PathBuf,
    pub(super) clone: PathBuf,
    pub(in crate::story) https_url: String,
    pub(super) ssh_url: String,
    push_url: String,
}

impl Repository {
    /// Starts the server, which reports each push to `webhook`.
    pub(in crate::story) fn start(root: &Path, webhook: &str) -> Self {
        let (files, clone) = (root.join("git-server"), root.join("clone"));
        for folder in [&files, &clone] {
            fs::create_dir(folder).unwrap();
        }
        let (http, https, ssh) = (free_addr(), free_addr(), free_addr());
        let mut server = Command::new("python3")
            .arg("-B")
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/browser/git_server.py"))
            .envs([("HTTP", &http), ("HTTPS", &https), ("SSH", &ssh)])
            .envs([("WEBHOOK", webhook), ("WEBHOOK_TOKEN", WEBHOOK_TOKEN)])
            .current_dir(&files)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let said = BufReader::new(server.stdout.take().unwrap()).lines().next();
        let repository = Self {
            server,
            files,
            clone,
            https_url: format!("https://{https}/root1/fleet.git"),
            ssh_url: format!("ssh://git@{ssh}/root1/fleet.git"),
            push_url: format!("http://root1:{PASSWORD}@{http}/root1/fleet.git"),
        };
        assert_eq!(said.and_then(Result::ok).as_deref(), Some("ready"));
        repository.git(&["init", "--quiet", "--initial-branch=main"]);
        repository
    }

    pub(super) fn git(&self, words: &[&str]) -> String {
        let output = Command::new("git")
            .args(["-c", "user.name=Ann", "-c", "user.email=ann@example.com"])
            .args(words)
            .envs([("GIT_CONFIG_GLOBAL", "/dev/null"), ("no_proxy", "*")])
            .current_dir(&self.clone)
            .output()
            .unwrap();
        CommandOutput::of(&output).ok().trim().to_owned()
    }

    pub(in crate::story) fn write(&self, path: &str, text: &str) {
        let path = self.clone.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Replaces text in a file, which has to contain it.
    pub(super) fn edit(&self, path: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.clone.join(path)).unwrap();
        assert!(text.contains(old), "{text}");
        self.write(path, &text.replace(old, new));
    }

    /// Commits and pushes all changes. Returns the id of the commit.
    pub(in crate::story) fn push(&self, subject: &str) -> String {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--message", subject]);
        self.git(&["push", "--quiet", &self.push_url, "main"]);
        self.git(&["rev-parse", "HEAD"])
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        // `wait` closes its input, so it stops Gitea.
        let _ = self.server.wait();
    }
}
