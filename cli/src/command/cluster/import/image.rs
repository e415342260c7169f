//! The image of the agent: this program and those that it calls, with their libraries and the public authorities.

use crate::{
    chart::output_of,
    failure::{Failure, exit},
    registry::{AGENT_REPOSITORY, RegistryClient},
    render::say,
};
use artifact::{Digest, Hasher, chart::ImagePart};
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
};

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// The folder of the libraries in the image.
const LIBRARIES: &str = "lib/muster";
/// The places of the certificates that log sinks and backup repositories need. The image has them at the first.
const AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// Pushes the image if the registry does not have it, and returns its name.
pub(super) async fn pushed(
    registry: &RegistryClient,
    architectures: &str,
    has_backups: bool,
) -> Result<String, Failure> {
    let own = match env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    if let Some(other) = architectures.split_whitespace().find(|architecture| *architecture != own)
    {
        let message = format!("the cluster has {other} nodes, but this binary is built for {own}");
        let remedy =
            "run the command on a machine of that architecture, or name an image with --image";
        return Err(Failure::usage(message, remedy).at("image"));
    }
    let files = files(has_backups)?;
    let unreadable = |error: io::Error| {
        let message = format!("cannot build the agent's image: {error}");
        Failure::of(exit::ERROR, "IMAGE", message, "check that helm and kubectl can be read")
    };
    let tag = tag(&files).map_err(unreadable)?;
    if !registry.repository(AGENT_REPOSITORY)?.has_tag(&tag).await? {
        say("building the agent's image and pushing it to the registry");
        let (bytes, whole) = layer(&files).map_err(unreadable)?;
        let environment = [
            format!("LD_LIBRARY_PATH=/{LIBRARIES}"),
            "PATH=/bin".to_owned(),
            "HOME=/tmp".to_owned(),
        ];
        let config = json!({
            "architecture": own, "os": "linux",
            "config": { "Entrypoint": ["/bin/muster"], "Env": environment },
            "rootfs": { "type": "layers", "diff_ids": [whole.to_string()] },
        });
        let config = ImagePart { media_type: CONFIG, bytes: config.to_string().into_bytes() };
        registry
            .push((AGENT_REPOSITORY, &tag), (config, ImagePart { media_type: LAYER, bytes }))
            .await?;
    }
    Ok(registry.name(AGENT_REPOSITORY, &tag))
}

/// The files of the image, by their paths in it.
fn files(has_backups: bool) -> Result<BTreeMap<PathBuf, PathBuf>, Failure> {
    let missing = |program: &str| {
        let message = format!("the agent needs {program}, which is not installed on this machine");
        Failure::usage(message, &format!("install {program}, or name an image with --image"))
            .at("image")
    };
    let own = env::current_exe().map_err(|_| missing("muster"))?;
    let mut files = BTreeMap::from([(PathBuf::from("bin/muster"), own)]);
    let folders = env::var_os("PATH").unwrap_or_default();
    let find = |program: &str| {
        env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.is_file())
    };
    for program in ["helm", "kubectl"].into_iter().chain(has_backups.then_some("restic")) {
        let found = find(program).ok_or_else(|| missing(program))?;
        files.insert(Path::new("bin").join(program), found);
    }
    // Only SFTP repositories need it.
    files.extend(find("ssh").filter(|_| has_backups).map(|ssh| (PathBuf::from("bin/ssh"), ssh)));
    for program in files.clone().into_values() {
        // It fails for a program without libraries.
        let listed = output_of(Command::new("ldd").arg(&program)).unwrap_or_default();
        files.extend(String::from_utf8_lossy(&listed).lines().filter_map(library));
    }
    if let Some(found) = AUTHORITIES.into_iter().map(PathBuf::from).find(|path| path.is_file()) {
        files.insert(PathBuf::from(&AUTHORITIES[0][1..]), found);
    }
    Ok(files)
}

/// Reads a line of `ldd`: `libc.so.6 => /lib/libc.so.6 (0x7f)`, or `/lib64/ld-linux-x86-64.so.2 (0x7f)` for the program
/// that loads the others, whose path is fixed.
fn library(line: &str) -> Option<(PathBuf, PathBuf)> {
    let (line, _address) = line.trim().rsplit_once(" (")?;
    match line.split_once(" => ") {
        Some((name, path)) => Some((Path::new(LIBRARIES).join(name), path.into())),
        None => Some((line.strip_prefix('/')?.into(), line.into())),
    }
}

/// A name for the contents: equal files have an equal tag.
fn tag(files: &BTreeMap<PathBuf, PathBuf>) -> io::Result<String> {
    let mut all = Hasher::new();
    for (place, path) in files {
        all.update(place.as_os_str().as_encoded_bytes());
        all.update(Digest::of(&fs::read(path)?).as_bytes());
    }
    Ok(all.finish().to_hex()[..16].to_owned())
}

/// The compressed files, and the digest of the archive before that.
fn layer(files: &BTreeMap<PathBuf, PathBuf>) -> io::Result<(Vec<u8>, Digest)> {
    let compressed = GzEncoder::new(Vec::new(), Compression::fast());
    let mut archive = tar::Builder::new(Hashed { inner: compressed, hasher: Hasher::new() });
    let mut add = |path: &Path, (kind, mode): (tar::EntryType, u32), bytes: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(bytes.len() as u64);
        header.set_mode(mode);
        archive.append_data(&mut header, path, bytes)
    };
    add(Path::new("tmp/"), (tar::EntryType::Directory, 0o1777), &[])?;
    // ssh refuses to run as a user without a name.
    add(
        Path::new("etc/passwd"),
        (tar::EntryType::Regular, 0o644),
        b"root:x:0:0::/tmp:/bin/false\n",
    )?;
    for (place, path) in files {
        add(place, (tar::EntryType::Regular, 0o755), &fs::read(path)?)?;
    }
    let Hashed { inner, hasher } = archive.into_inner()?;
    Ok((inner.finish()?, hasher.finish()))
}

/// Hashes the bytes on their way.
struct Hashed<W> {
    inner: W,
    hasher: Hasher,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_found_where_programs_look() {
        let read =
            |line: &str| library(line).map(|(place, path)| (place.display().to_string(), path));
        let libc = "\tlibc.so.6 => /usr/lib/libc.so.6 (0x00007f1)";
        assert_eq!(read(libc), Some(("lib/muster/libc.so.6".into(), "/usr/lib/libc.so.6".into())));
        let loader = ("lib64/ld-linux-x86-64.so.2".into(), "/lib64/ld-linux-x86-64.so.2".into());
        assert_eq!(read("\t/lib64/ld-linux-x86-64.so.2 (0x00007f2)"), Some(loader));
        assert_eq!(read("\tlinux-vdso.so.1 (0x00007f3)"), None);
        assert_eq!(read("\tstatically linked"), None);
    }
}
