//! Container images of this machine's PostgreSQL, which start as the official image does.

use crate::story::containers::{oci_layout, output};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

pub(super) const PORT: u16 = 23_532;
pub(in crate::story) const DATA: &str = "/var/lib/postgresql/data";

/// Creates a database in an empty volume, so a lost volume shows as missing rows and not as a crash.
const ENTRYPOINT: &str = r#"#!/bin/sh
set -e
[ $# = 0 ] || exec "$@"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --no-sync --auth-host=scram-sha-256 --pwfile="$POSTGRES_PASSWORD_FILE"
    echo "include '$SETTINGS'" >>"$PGDATA/postgresql.conf"
fi
exec postgres -h 127.0.0.1 -k /tmp -p "${PORT_SQL:-$PGPORT}"
"#;

/// The folder with PostgreSQL's programs, as Debian installs them.
pub(in crate::story) fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions
        .map(|version| version.path().join("bin"))
        .filter(|bin| bin.join("initdb").exists())
        .max()
}

/// One image by the OCI layout for each release. They differ in the file `/release`.
pub(in crate::story) fn build(folder: &Path, releases: &[&str]) -> Vec<PathBuf> {
    let bin = programs().unwrap();
    let installed = bin.parent().unwrap();
    let mut files: BTreeSet<String> = BTreeSet::new();
    for file in [
        "bin/postgres",
        "bin/initdb",
        "bin/pg_isready",
        "bin/psql",
        "bin/pg_dump",
        "bin/pg_dumpall",
        "bin/pg_restore",
        "lib/pg_buffercache.so",
        "lib/pg_trgm.so",
        "lib/plpgsql.so",
        "lib/dict_snowball.so",
    ] {
        let file = installed.join(file).display().to_string();
        let libraries = output("ldd", &[&file]);
        files.extend(
            libraries.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned),
        );
        files.insert(file);
    }
    files.insert(installed.display().to_string().replace("/lib/", "/share/"));
    files.insert("/usr/share/zoneinfo/UTC".to_owned());
    let tar = |name: &str, arguments: &[&str]| {
        let path = folder.join(name);
        output("tar", &[&["-cf", path.to_str().unwrap()], arguments].concat());
        path
    };
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    let postgres = tar("postgres.tar", &[&["--dereference", "--exclude=man"], &files[..]].concat());
    let root = base(folder);
    let root = root.to_str().unwrap();
    let base = tar("base.tar", &["-C", root, "--owner=0", "--group=0", "bin", "etc", "tmp"]);
    let homes =
        tar("homes.tar", &["-C", root, "--owner=999", "--group=999", "home/postgres", &DATA[1..]]);
    let config = json!({
        "Entrypoint": ["/bin/entrypoint"], "User": "postgres", "StopSignal": "SIGINT",
        "Env": [format!("PATH={}:/bin", bin.display()), format!("PGDATA={DATA}"), format!("PGPORT={PORT}"), "TZ=UTC"],
        "Volumes": { DATA: {} }, "ExposedPorts": { format!("{PORT}/tcp"): {} },
        "Healthcheck": { "Test": ["CMD-SHELL", "pg_isready -h 127.0.0.1"], "Interval": 1_000_000_000 },
    });
    let image = |release: &&str| {
        fs::write(Path::new(root).join("release"), release).unwrap();
        let layers = [
            postgres.clone(),
            base.clone(),
            homes.clone(),
            tar("release.tar", &["-C", root, "release"]),
        ];
        oci_layout(&folder.join(format!("postgres-{release}")), &layers, &config)
    };
    releases.iter().map(image).collect()
}

/// A shell, the users, and the folders that PostgreSQL writes to.
fn base(folder: &Path) -> PathBuf {
    let root = folder.join("postgres-root");
    for (path, mode) in [
        ("bin", 0o755),
        ("etc", 0o755),
        ("tmp", 0o1777),
        ("home/postgres", 0o755),
        (&DATA[1..], 0o700),
    ] {
        fs::create_dir_all(root.join(path)).unwrap();
        fs::set_permissions(root.join(path), PermissionsExt::from_mode(mode)).unwrap();
    }
    fs::copy(output("sh", &["-c", "command -v busybox"]).trim(), root.join("bin/busybox")).unwrap();
    for program in ["sh", "cat", "ls", "touch", "sed", "sleep"] {
        symlink("busybox", root.join("bin").join(program)).unwrap();
    }
    fs::write(root.join("bin/entrypoint"), ENTRYPOINT).unwrap();
    fs::set_permissions(root.join("bin/entrypoint"), PermissionsExt::from_mode(0o755)).unwrap();
    fs::write(
        root.join("etc/passwd"),
        "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/home/postgres:/bin/sh\n",
    )
    .unwrap();
    fs::write(root.join("etc/group"), "root:x:0:\npostgres:x:999:\n").unwrap();
    root
}
