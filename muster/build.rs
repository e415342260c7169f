//! Embeds the files of the web console, and the commit that `muster --version` names.

use std::{env, error::Error, fmt::Write, fs, path::Path, process::Command};

fn embed_console() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../ui");
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../ui").canonicalize()?;
    let (mut folders, mut files) = (vec![root.clone()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files.sort();
    let mut list = String::from("&[\n");
    for path in
        files.iter().filter(|path| path.extension().is_some_and(|end| end != "json" && end != "ts"))
    {
        writeln!(list, "({:?}, include_bytes!({path:?})),", path.strip_prefix(&root)?)?;
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("console.rs"), list + "]")?;
    Ok(())
}

/// A line of Git's output. A folder without a repository of its own, such as a source archive, has none.
fn git(arguments: &[&str]) -> Option<String> {
    let done = Command::new("git").args(["--git-dir", "../.git"]).args(arguments).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

fn checked_out() -> Option<String> {
    // Git appends to this file whenever HEAD moves. A missing file would run this script at every build.
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    if let Some(moves) = moves.filter(|path| Path::new(path).exists()) {
        println!("cargo:rerun-if-changed={moves}");
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-env-changed=MUSTER_BUILD_COMMIT");
    let commit = env::var("MUSTER_BUILD_COMMIT").ok().or_else(checked_out);
    println!("cargo:rustc-env=BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    embed_console()
}
