//! Folders of test images, which `muster` packs.

use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A script that records when and on which host it runs. Every second it appends `<boottime ms> <copy>
/// <event>` to `$TICKS/<deployment>-<partition>.ticks`, and it holds a lock beside that file. A copy that
/// finds the lock held writes `overlap`.
const TICKER: &str = r#"#!/bin/sh
# The copies on other hosts may have another user.
umask 0
name="$TICKS/$MUSTER_DEPLOYMENT-$MUSTER_PARTITION"
read -r copy < /proc/sys/kernel/random/uuid
note() {
    read -r up rest < /proc/uptime
    echo "${up%.*}${up#*.}0 $copy $1" >> "$name.ticks"
}
exec 9>> "$name.lock"
flock -n 9 || note overlap
trap 'note stop; exit 0' TERM
note start
while :; do
    note tick
    # A signal interrupts `wait`, but not a program in the foreground.
    sleep 1 9>&- &
    wait
done
"#;

/// A script that takes more and more memory.
const HOG: &str = r#"#!/bin/sh
data=0123456789abcdef
while :; do data="$data$data"; done
"#;

/// Writes an image with one shell script, for this machine's architecture and the other one.
pub(crate) fn image(folder: &Path, name: &str, version: &str, script: &str) -> PathBuf {
    let image = folder.join(format!("{name}-{version}"));
    let module = image.join("main");
    fs::create_dir_all(&module).unwrap();
    let application = json!({
        "schema_version": 1, "name": name, "version": version, "driver": "exec",
        "num_partitions": 4, "on_disconnect": "stop",
        "limits": { "cpu_millis": 100, "memory_bytes": 64 << 20 }, "stop_grace_ms": 500,
    });
    fs::write(image.join("application.json"), application.to_string()).unwrap();
    let package = json!({ "name": "main", "version": "1.0.0" });
    fs::write(module.join("package.json"), package.to_string()).unwrap();
    for arch in ["x86_64", "aarch64"] {
        fs::write(module.join(format!("package.exe.{arch}")), script).unwrap();
    }
    image
}

/// An image with the recording script.
pub(crate) fn ticker(folder: &Path, version: &str) -> PathBuf {
    image(folder, "ticker", version, TICKER)
}

/// An image whose jobs only wait, and may take `stop_grace_ms` to stop.
pub(crate) fn idler(folder: &Path, stop_grace_ms: u64) -> PathBuf {
    let image = image(folder, "idler", "1.0.0", "#!/bin/sh\nexec sleep 600\n");
    let path = image.join("application.json");
    let mut application: serde_json::Value =
        serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    application["stop_grace_ms"] = stop_grace_ms.into();
    fs::write(path, application.to_string()).unwrap();
    image
}

/// An image whose job exceeds any memory limit.
pub(crate) fn hog(folder: &Path) -> PathBuf {
    image(folder, "hog", "1.0.0", HOG)
}

/// An image of about `mib` MiB, most of it a static file.
pub(crate) fn large(folder: &Path, mib: usize) -> PathBuf {
    let image = image(folder, "large", "1.0.0", TICKER);
    let files = image.join("assets");
    fs::create_dir_all(&files).unwrap();
    fs::write(files.join("static.json"), json!({ "name": "assets" }).to_string()).unwrap();
    // Random bytes that do not compress, the same in every run.
    let mut state = 1_u64;
    let mut bytes = Vec::with_capacity(mib << 20);
    while bytes.len() < mib << 20 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    fs::write(files.join("noise.bin"), bytes).unwrap();
    image
}
