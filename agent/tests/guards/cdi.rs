//! CDI devices in real containers. Devices that every host has stand for the GPU.

use std::fs;
use std::sync::Arc;

use agent::driver::conformance::{must, name};
use agent::driver::{Cause, Driver, DriverError, JobSpec};
use agent::drivers::guarded::{GuardedConfig, GuardedDriver};
use serde_json::{Value, json};

use crate::container;
use crate::fixture::{GuardedFixture, is_root};
use crate::mounts::{check, job};

/// Like NVIDIA's hook, it finds the root by the state and the bundle. It notes its stage, and makes a link in the container.
const HOOK: &str = r#"state=$(cat)
    field() { sed "s/.*\"$1\":\"\{0,1\}\([^\",}]*\).*/\1/"; }
    root=$(field path <"$(echo "$state" | field bundle)/config.json")
    where=container
    [ "$(readlink /proc/self/ns/mnt)" != "$HOST_MOUNTS" ] || where=host
    echo "$1 $(echo "$state" | field status) $where${COLOUR-}" >>"$NOTES"
    case $1 in
    createRuntime) test -e "/proc/$(echo "$state" | field pid)/root$root/dev/nvidia0" ;;
    createContainer) test -e "$root/proc/version" && ln -sf libcuda.so.$DRIVER "$root/usr/lib/libcuda.so.1" ;;
    esac"#;

async fn open() -> Option<GuardedFixture> {
    let mut fixture = container::open().await?;
    let mut config = GuardedConfig::new(fixture.path(""));
    config.containers.cdi_spec_dirs = vec![fixture.path("cdi")];
    config.containers.cdi_devices.push("nvidia.com/gpu=all".into());
    config.containers.privileged = true;
    fixture.driver = Arc::new(must(GuardedDriver::open(config).await, "open the driver"));
    fs::create_dir(fixture.path("cdi")).unwrap();
    Some(fixture)
}

fn hook(fixture: &GuardedFixture, stage: &str, script: &str, driver: &str) -> Value {
    let env = [
        format!("NOTES={}", fixture.path("notes").display()),
        format!("HOST_MOUNTS={}", fs::read_link("/proc/self/ns/mnt").unwrap().display()),
        format!("DRIVER={driver}"),
    ];
    json!({ "hookName": stage, "path": "/bin/sh", "args": ["sh", "-c", script, "sh", stage], "env": env })
}

fn install(fixture: &GuardedFixture, driver: &str, hooks: &[Value]) {
    let library = fixture.path(&format!("libcuda.so.{driver}"));
    fs::write(&library, driver).unwrap();
    let node =
        json!({ "path": "/dev/nvidia0", "hostPath": "/dev/full", "major": 195, "fileMode": 0o660 });
    let mount = json!({
        "hostPath": library, "containerPath": format!("/usr/lib/libcuda.so.{driver}"),
        "options": ["ro", "nosuid", "nodev", "rbind", "rprivate"],
    });
    let specification = json!({
        "cdiVersion": "0.7.0", "kind": "nvidia.com/gpu",
        "devices": [{ "name": "0", "containerEdits": { "deviceNodes": [node], "additionalGids": [0, 44] } }],
        "containerEdits": { "env": ["NVIDIA_VISIBLE_DEVICES=void"], "mounts": [mount], "hooks": hooks },
    });
    fs::write(fixture.path("cdi/nvidia.json"), specification.to_string()).unwrap();
}

fn with_gpu(fixture: &GuardedFixture, device: &str) -> JobSpec {
    let mut spec = job(fixture, "web", Vec::new());
    spec.process.devices.0 = vec![device.into()];
    spec.modules[0].env.push(("NVIDIA_VISIBLE_DEVICES".into(), "all".into()));
    spec
}

pub(crate) async fn container_gets_nodes_mounts_variables_groups_and_hooks() {
    let Some(fixture) = open().await else { return };
    for (driver, is_special) in [("550", false), ("580", true)] {
        let stages = ["poststop", "poststart", "createContainer", "createRuntime"];
        let mut hooks = stages.map(|stage| hook(&fixture, stage, HOOK, driver)).to_vec();
        hooks.push(json!({
            "hookName": "startContainer", "path": "/job", "env": ["LD_LIBRARY_PATH=/lib64"],
            "args": ["job", "job", "try-files", "write /dev/shm/hook"],
        }));
        install(&fixture, driver, &hooks);
        let mut spec = with_gpu(&fixture, "nvidia.com/gpu=0");
        let options = &mut spec.process.container;
        (options.privileged, options.without_init) = (is_special, is_special);
        options.read_only_root = true;
        let mut steps = vec![
            ("write /dev/nvidia0", "StorageFull"),
            ("read /usr/lib/libcuda.so.1", driver),
            ("is-read-only /usr/lib/libcuda.so.1", "true"),
            ("is-read-only /", "true"),
            ("variable NVIDIA_VISIBLE_DEVICES", "void"),
            ("stat /dev/shm/hook", "33 644"),
        ];
        if is_root() {
            steps.extend([("status Groups:", "33 44"), ("stat /dev/nvidia0", "33 660")]);
        }
        check(&fixture, spec, &steps).await;
        assert_eq!(
            fs::read_to_string(fixture.path("notes")).unwrap(),
            "createRuntime creating host\ncreateContainer creating container\npoststart running host\npoststop stopped host\n"
        );
        fs::remove_file(fixture.path("notes")).unwrap();
    }
}

async fn refusal(fixture: &GuardedFixture, device: &str) -> DriverError {
    must(fixture.driver.prepare(&name("gpu"), with_gpu(fixture, device)).await, "prepare");
    let error = fixture.driver.start(&name("gpu"), &[]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    error
}

pub(crate) async fn container_starts_only_with_an_allowed_and_working_device() {
    let Some(fixture) = open().await else { return };
    let error = refusal(&fixture, "intel.com/gpu=all").await.to_string();
    assert!(error.contains("containers.cdi_devices"), "{error}");

    // As after a boot, when the specification comes late.
    assert_eq!(refusal(&fixture, "nvidia.com/gpu=all").await.cause(), Cause::Device);
    assert!(fixture.driver.recheck(vec![name("gpu")]).await.due.is_empty());
    install(&fixture, "550", &[]);
    assert_eq!(fixture.driver.recheck(vec![name("gpu")]).await.due, [name("gpu")]);

    let mut hanging = hook(&fixture, "createContainer", "exec tail -f /dev/null", "");
    hanging["timeout"] = 1.into();
    let failing = |stage| hook(&fixture, stage, "echo no driver >&2; exit 3", "");
    for (hook, said) in [
        (hanging, "did not end within 1 s"),
        (failing("createContainer"), "exit status: 3: no driver"),
        (failing("prestart"), "exit status: 3: no driver"),
    ] {
        install(&fixture, "550", &[hook]);
        let error = refusal(&fixture, "nvidia.com/gpu=all").await.to_string();
        assert!(error.contains(said), "{error}");
        assert_eq!(fixture.stdout(&name("gpu")).await, "");
    }

    // A fault of the program stays permanent.
    install(&fixture, "550", &[hook(&fixture, "createContainer", "true", "")]);
    let mut spec = with_gpu(&fixture, "nvidia.com/gpu=all");
    spec.process.command = vec!["missing".into()];
    must(fixture.driver.prepare(&name("gpu"), spec).await, "prepare");
    assert!(!fixture.driver.start(&name("gpu"), &[]).await.unwrap_err().is_transient());
}
