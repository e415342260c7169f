//! The install script in a folder of its own, with stand-ins for `curl` and for the programs that would change a machine.

use super::{PAYLOAD_TYPE, STANDARD, download_command, nonce_in, signed, user_data};
use base64::Engine;
use identity::{Authority, AuthorityConfig, SystemEntropy};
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
    case $url in */install.sh\?*) exec cp signed "$out" ;; esac
    [ ! -e once ] || mv once offline
    offset=${url##*/}
    tail -c +$((${offset%.gz} + 1)) served >rest
    if [ -s rest ]; then gzip <rest; fi >whole
    head -c 60000 whole >"$out"
    cmp -s whole "$out" || exit 56"#;
/// It notes the arguments of `agent allow`. The file `version` gives it another version.
const PROGRAM: &str = r#"echo muster "$(cat version 2>/dev/null || echo 0.18.0)"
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
        let script = include_str!("../../../packaging/install.sh")
            .replace("@PROGRAMS@", &format!("{}={sha256}", std::env::consts::ARCH));
        fs::write(root.join("install.sh"), confined(script)).unwrap();
        fs::create_dir(root.join("bin")).unwrap();
        for (name, text) in [
            ("curl", CURL),
            ("wget", "exit 4"),
            ("sudo", SUDO),
            ("id", "echo $USER_ID"),
            ("sleep", ""),
            ("sync", ""),
            ("restic", ""),
            ("systemctl", r#"echo "$@" >>systemctl.log"#),
        ] {
            machine.add_program(name, text);
        }
        machine
    }

    fn add_program(&self, name: &str, text: &str) {
        let path = self.0.path().join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn install(&self, variables: &[(&str, &str)]) -> Output {
        self.install_with("", variables)
    }

    fn install_with(&self, end: &str, variables: &[(&str, &str)]) -> Output {
        let line =
            "sh install.sh https://muster.invalid muster.invalid:7400,https://muster.invalid";
        self.sh(&format!("{line}{end}"), variables)
    }

    fn sh(&self, script: &str, variables: &[(&str, &str)]) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        shell.current_dir(self.0.path()).env_clear().env("PATH", "bin:/usr/bin:/bin");
        shell.envs([("MUSTER_TOKEN", "secret-token"), ("USER_ID", "0"), ("TMPDIR", ".")]);
        shell.envs(variables.iter().copied()).output().unwrap()
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.0.path().join(path)).unwrap_or_default()
    }
}

/// Moves the paths of a script into the working folder.
fn confined(mut script: String) -> String {
    for folder in [" /lib/", "/usr/lib/", "/usr/local/", "/etc/", "/var/", "/run/"] {
        script = script.replace(folder, &folder.replacen('/', "./", 1));
    }
    script
}

fn authority() -> Authority {
    let cluster = model::Name::new("c1").unwrap();
    Authority::generate(
        cluster,
        1_800_000_000_000,
        &SystemEntropy::new(),
        AuthorityConfig::default(),
    )
    .unwrap()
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
    let grants = super::grants(&["privileged".into(), path.into()]).unwrap();
    let end = super::allow_words(&grants, false);
    fs::write(machine.0.path().join("version"), "0.16.0").unwrap();
    let output = machine.install_with(&end, &[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("0.16.0 is too old"), "{output:?}");
    assert!(machine.read("usr/local/bin/muster").is_empty() && !output.status.success());

    fs::remove_file(machine.0.path().join("version")).unwrap();
    succeeds(&machine.install_with(&end, &[("USER_ID", "1000")]));
    let allowed = machine.read("allowed");
    let wanted = format!("[agent][allow][--][managed][{path}][privileged]");
    assert!(allowed.ends_with(&wanted), "{allowed}");
    succeeds(&machine.install(&[]));
    assert!(machine.read("allowed") == allowed && !machine.0.path().join("ran").exists());
    assert!(super::grants(&["host_paths=/@TOKEN@".into()]).is_err());
}

#[test]
fn consent_is_left_out_of_a_locked_line_and_for_an_agent_that_does_not_know_it() {
    let grants = super::grants(&["managed".into()]).unwrap();
    assert_eq!(super::allow_words(&grants, false), " --allow managed");
    assert_eq!(super::allow_words(&grants, true), "");
    let machine = Machine::new();
    fs::write(machine.0.path().join("version"), "0.17.0").unwrap();
    succeeds(&machine.install_with(" --allow managed root", &[]));
    assert_eq!(
        machine.read("allowed"),
        "[agent][allow][--check][--][root][agent][allow][--][root]"
    );
    assert!(machine.0.path().join("var/lib/muster-agent/allow-managed").exists());
}

#[test]
fn line_runs_its_own_script_and_later_ones_of_its_authority_only() {
    let has_openssl = Command::new("openssl").arg("version").output().is_ok();
    if !prerequisites::require(has_openssl, "install openssl") {
        return;
    }
    let (machine, ours) = (Machine::new(), authority());
    let line = download_command("https://muster.invalid", "echo first\n", &ours) + " && sh \"$f\"";
    let printed = |served: &str| {
        fs::write(machine.0.path().join("signed"), served).unwrap();
        let output = machine.sh(&line, &[]);
        assert_eq!(output.status.success(), !output.stdout.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(printed(""), "");
    let asked = machine.read("asked");
    let nonce = nonce_in(asked.trim().split_once('?').unwrap().1);
    assert!(!nonce.is_empty() && nonce_in(&format!("nonce={nonce}0")).is_empty(), "{asked}");
    let later = signed("echo later\n", nonce, &ours).unwrap();
    assert_eq!(printed(&later), "", "the answer to an earlier run is a replay");
    machine.add_program("od", &format!("echo {nonce}"));
    assert_eq!(printed(&later), "later\n");
    let other_type = format!("{}{nonce}", PAYLOAD_TYPE.to_uppercase());
    let statement = ours.sign_statement(&other_type, "echo other\n").unwrap();
    for wrong in [
        later.replace("echo later", "echo other"),
        format!("{later}echo other\n"),
        signed("echo other\n", nonce, &authority()).unwrap(),
        format!("echo other\n# {}\n", STANDARD.encode(statement)),
        signed("echo other\n", "", &ours).unwrap(),
    ] {
        assert_eq!(printed(&wrong), "", "{wrong}");
    }
    machine.add_program("openssl", "exit 127");
    assert_eq!(printed(&signed("echo first\n", "", &ours).unwrap()), "first\n");
    assert_eq!(printed(&later), "");
}

#[test]
fn line_for_an_image_starts_nothing_and_refuses_a_disk_with_a_key() {
    let machine = Machine::new();
    let at = |name: &str| machine.0.path().join(name);
    fs::create_dir_all(at("run/systemd/system")).unwrap();
    succeeds(&machine.install_with(" --for-image", &[("USER_ID", "1000")]));
    assert!(at("etc/systemd/system/multi-user.target.wants/muster-agent.service").is_symlink());
    assert!(!at("systemctl.log").exists() && !at("var").exists());
    fs::create_dir_all(at("var/lib/muster-agent/identity")).unwrap();
    let output = machine.install_with(" --for-image --allow managed", &[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("would contain a key"), "{output:?}");
    assert!(!output.status.success() && !at("allowed").exists());
}

#[test]
fn first_boot_fails_until_the_network_is_up_and_spares_a_host() {
    let (machine, ours) = (Machine::new(), authority());
    let at = |name: &str| machine.0.path().join(name);
    let script = machine.read("install.sh");
    fs::write(at("signed"), signed(&script, "", &ours).unwrap()).unwrap();
    let download = download_command("https://muster.invalid", &script, &ours);
    let data = user_data(&format!("{download} && sh \"$f\" url servers --for-image"));
    let (_, rest) = data.split_once("content: |\n").unwrap();
    let first_boot = confined(rest.split_once("  - path:").unwrap().0.to_owned());
    fs::create_dir_all(at("etc/muster")).unwrap();
    let file = at("etc/muster/first-boot.sh");
    let boot = || machine.sh("sh etc/muster/first-boot.sh", &[]);

    fs::write(&file, &first_boot).unwrap();
    fs::write(at("offline"), "").unwrap();
    assert!(!boot().status.success() && file.exists() && !at("systemctl.log").exists());
    fs::remove_file(at("offline")).unwrap();
    succeeds(&boot());
    assert!(machine.read("systemctl.log").ends_with("start muster-agent\n") && !file.exists());

    fs::create_dir_all(at("var/lib/muster-agent/identity")).unwrap();
    fs::write(&file, &first_boot).unwrap();
    fs::remove_file(at("asked")).unwrap();
    succeeds(&boot());
    assert!(!at("asked").exists() && !file.exists());
}
