//! The install script in a folder of its own, with stand-ins for `curl`, `id`, `sudo` and `sleep`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Output},
};

/// It serves the file `served` from the offset in the URL, and breaks off after 60,000 bytes.
const CURL: &str = r#"for url; do [ "${last-}" != -o ] || out=$url; last=$url; done
    echo "$url" >>asked
    [ ! -e offline ] || exit 7
    [ ! -e once ] || mv once offline
    offset=${url##*/}
    tail -c +$((${offset%.gz} + 1)) served >rest
    if [ -s rest ]; then gzip <rest; fi >whole
    head -c 60000 whole >"$out"
    cmp -s whole "$out" || exit 56"#;
/// It notes the arguments of `agent allow`. The file `earlier` makes it outdated.
const PROGRAM: &str = r#"if [ -e earlier ]; then echo muster 0.16.0; else echo muster 0.17.0; fi
    [ "${2-}" != allow ] || printf '[%s]' "$@" >>allowed"#;
const SUDO: &str = r#"echo "$@" >>sudo.log; exec env -i PATH="$PATH" USER_ID=0 "$@""#;

struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        let root = machine.0.path();
        let noise =
            (0..4_000_u32).map(|number| artifact::Digest::of(&number.to_be_bytes()).to_hex());
        let program = format!("#!/bin/sh\n{PROGRAM}\n# {}\n", noise.collect::<String>());
        let sha256 = artifact::Digest::of(program.as_bytes()).to_hex();
        fs::write(root.join("served"), program).unwrap();
        let mut script = include_str!("../../../packaging/install.sh")
            .replace("@PROGRAMS@", &format!("{}={sha256}", std::env::consts::ARCH));
        for folder in [" /lib/", "/usr/lib/", "/usr/local/", "/etc/", "/var/", "/run/"] {
            script = script.replace(folder, &folder.replacen('/', "./", 1));
        }
        fs::write(root.join("install.sh"), script).unwrap();
        fs::create_dir(root.join("bin")).unwrap();
        for (name, text) in [("curl", CURL), ("sudo", SUDO), ("id", "echo $USER_ID"), ("sleep", "")]
        {
            let path = root.join("bin").join(name);
            fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        machine
    }

    fn install(&self, variables: &[(&str, &str)]) -> Output {
        self.install_with("", variables)
    }

    fn install_with(&self, end: &str, variables: &[(&str, &str)]) -> Output {
        let mut shell = Command::new("sh");
        let line =
            "sh install.sh https://muster.invalid muster.invalid:7400,https://muster.invalid";
        shell.args(["-c", &format!("{line}{end}")]);
        shell.current_dir(self.0.path()).env_clear().env("PATH", "bin:/usr/bin:/bin");
        shell.envs([("MUSTER_TOKEN", "secret-token"), ("USER_ID", "0")]);
        shell.envs(variables.iter().copied()).output().unwrap()
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.0.path().join(path)).unwrap_or_default()
    }
}

fn succeeds(output: &Output) {
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn download_continues_after_a_break_and_in_the_next_run() {
    let machine = Machine::new();
    let at = |name: &str| machine.0.path().join(name);
    fs::write(at("once"), "").unwrap();
    assert!(!machine.install(&[]).status.success() && !at("etc/muster").exists());
    fs::remove_file(at("offline")).unwrap();
    succeeds(&machine.install(&[]));
    assert!(machine.read("usr/local/bin/muster") == machine.read("served"));
    assert_eq!(machine.read("asked").matches("/0.gz").count(), 1);
    assert_eq!(fs::read_dir(at("usr/local/bin")).unwrap().count(), 1, "no part is left");
}

#[test]
fn program_with_another_hash_never_runs() {
    let machine = Machine::new();
    let root: &Path = machine.0.path();
    fs::write(root.join("served"), "#!/bin/sh\ntouch ran\n").unwrap();
    let output = machine.install(&[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("is not the program"), "{output:?}");
    assert!(!output.status.success() && !root.join("ran").exists());
    assert_eq!(fs::read_dir(root.join("usr/local/bin")).unwrap().count(), 0);
}

#[test]
fn proxy_of_the_shell_reaches_the_agent_through_sudo_and_stays_at_a_reinstall() {
    let machine = Machine::new();
    let proxy = ("HTTPS_PROXY", r#"http://corp\ann:a b"'$@#%40@proxy:3128"#);
    let output = machine.install(&[proxy, ("no_proxy", "a.test, 10.0.0.0/8"), ("USER_ID", "1000")]);
    succeeds(&output);
    let written = machine.read("etc/muster/agent.env");
    let wanted = "MUSTER_SERVER=muster.invalid:7400,https://muster.invalid\nMUSTER_TOKEN=secret-token\n\
        HTTPS_PROXY=http://corp%5cann:a%20b%22%27%24%40%23%40@proxy:3128\nNO_PROXY=a.test,10.0.0.0/8\n";
    assert_eq!(written, wanted);
    let mode = fs::metadata(machine.0.path().join("etc/muster/agent.env")).unwrap().permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);
    let shown = format!("{}{output:?}", machine.read("sudo.log"));
    assert!(!shown.contains("corp") && !shown.contains("secret-token"), "{shown}");

    succeeds(&machine.install(&[]));
    assert_eq!(machine.read("etc/muster/agent.env"), written);
    succeeds(&machine.install(&[("https_proxy", "other:8080"), proxy]));
    let changed = machine.read("etc/muster/agent.env");
    assert!(
        changed.ends_with("token\nHTTPS_PROXY=other:8080\nNO_PROXY=a.test,10.0.0.0/8\n"),
        "{changed}"
    );
}

#[test]
fn permissions_of_the_line_reach_the_program_as_they_are() {
    let machine = Machine::new();
    let path = r#"host_paths=/a b'"$(touch ran)`touch ran`\*!"#;
    let end = super::allow_words(&super::grants(&["privileged".into(), path.into()]).unwrap());
    fs::write(machine.0.path().join("earlier"), "").unwrap();
    let output = machine.install_with(&end, &[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("0.16.0 is too old"), "{output:?}");
    assert!(machine.read("usr/local/bin/muster").is_empty() && !output.status.success());

    fs::remove_file(machine.0.path().join("earlier")).unwrap();
    succeeds(&machine.install_with(&end, &[("USER_ID", "1000")]));
    let allowed = machine.read("allowed");
    assert!(allowed.ends_with(&format!("[agent][allow][--][{path}][privileged]")), "{allowed}");
    succeeds(&machine.install(&[]));
    assert!(machine.read("allowed") == allowed && !machine.0.path().join("ran").exists());
    assert!(super::grants(&["host_paths=/@TOKEN@".into()]).is_err());
}
