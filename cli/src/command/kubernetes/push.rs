//! Stores a folder as a distribution of Kubernetes in the registry. Its files are read in pieces.

use crate::{
    command::{Session, image::digest_of},
    failure::Failure,
    oci::body_of,
    registry::RegistryClient,
};
use artifact::{
    Digest,
    distribution::{self, ARCHITECTURES, DistributionFile, FILES_MAX, REPOSITORY},
};
use serde_json::json;
use std::{
    fs::{self, File},
    io,
    path::Path,
};

fn tag_of(version: &str) -> Result<String, Failure> {
    distribution::tag_of(version).map_err(|message| {
        Failure::usage(message, "write the version that its API server reports").at("version")
    })
}

fn unusable(message: String) -> Failure {
    Failure::usage(message, "correct the folder: docs/kubernetes.md").at("folder")
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    unusable(format!("cannot read {}: {error}", path.display()))
}

/// The names in a folder, without hidden ones such as `.git`.
fn names_in(folder: &Path) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| unreadable(folder, &error))? {
        let entry = entry.map_err(|error| unreadable(folder, &error))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

/// The paths of all files, after checking each.
fn paths_in(folder: &Path) -> Result<Vec<String>, Failure> {
    let mut paths = Vec::new();
    for name in names_in(folder)? {
        if ARCHITECTURES.contains(&name.as_str()) {
            paths.extend(names_in(&folder.join(&name))?.iter().map(|own| format!("{name}/{own}")));
        } else {
            paths.push(name);
        }
    }
    if !(1..=FILES_MAX).contains(&paths.len()) {
        let (folder, number) = (folder.display(), paths.len());
        return Err(unusable(format!("{folder} has {number} files, and needs 1 to {FILES_MAX}")));
    }
    for path in &paths {
        distribution::split_path(path).map_err(unusable)?;
        let file = folder.join(path);
        let found = fs::metadata(&file).map_err(|error| unreadable(&file, &error))?;
        if !found.is_file() {
            let folders = ARCHITECTURES.join(" and ");
            return Err(unusable(format!(
                "{path} is not a file, and the only folders are {folders}"
            )));
        }
        if found.len() == 0 {
            return Err(unusable(format!("{path} is empty")));
        }
    }
    Ok(paths)
}

pub(super) async fn push(session: &Session, folder: &Path, version: &str) -> Result<(), Failure> {
    let (tag, paths) = (tag_of(version)?, paths_in(folder)?);
    let tenant = session.client.tenant().await?;
    let mut stored =
        RegistryClient::open(&session.client, &tenant).await?.repository(REPOSITORY)?;
    let mut files = Vec::new();
    for path in paths {
        let place = folder.join(&path);
        let failed = |error: io::Error| unreadable(&place, &error);
        let mut file = File::open(&place).map_err(failed)?;
        let (digest, size_bytes) = digest_of(&mut file).map_err(failed)?;
        session.printer.say(&format!("storing {path} ({size_bytes} bytes)"));
        stored.push_blob(&digest, size_bytes, &|| body_of(&file)).await?;
        files.push(DistributionFile { path, digest, size_bytes });
    }
    let (config, manifest) = distribution::documents(&tag, &files);
    let digest = Digest::of(manifest.as_bytes()).to_string();
    stored.push(&tag, vec![config.into_bytes()], manifest.as_bytes()).await?;
    let version = tag.replace('_', "+");
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "version": version, "digest": digest }));
    }
    session.printer.text(&format!("Kubernetes {version} stored as {digest:.19}\n"))
}

pub(super) async fn delete(session: &Session, version: &str) -> Result<(), Failure> {
    let (tag, tenant) = (tag_of(version)?, session.client.tenant().await?);
    let mut stored =
        RegistryClient::open(&session.client, &tenant).await?.repository(REPOSITORY)?;
    if !stored.has_tag(&tag).await? {
        let message = format!("there is no distribution of Kubernetes {version}");
        let remedy = "`muster kubernetes versions` lists the stored ones";
        return Err(Failure::usage(message, remedy).at("version"));
    }
    stored.delete_tag(&tag).await?;
    session.printer.say(&format!("the distribution of Kubernetes {version} is deleted"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result for a folder with these files, of which those named `empty` have no content.
    fn read(files: &[&str]) -> Result<Vec<String>, String> {
        let folder = tempfile::tempdir().unwrap();
        for file in files {
            let path = folder.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, if *file == "empty" { "" } else { "text" }).unwrap();
        }
        paths_in(folder.path()).map_err(|failure| failure.message)
    }

    #[test]
    fn folder_is_stored_whole_or_rejected() {
        let good = read(&["x86_64/k3s", "install.sh", "aarch64/k3s", ".git/config"]);
        assert_eq!(good.unwrap(), ["aarch64/k3s", "install.sh", "x86_64/k3s"]);
        for (file, reason) in [
            ("amd64/k3s", "amd64 is not a file"),
            ("x86_64/images/all.tar", "x86_64/images is not a file"),
            ("empty", "empty is empty"),
            ("k3s (1)", "needs a name"),
            (".hidden", "has 0 files"),
        ] {
            let message = read(&[file]).unwrap_err();
            assert!(message.contains(reason), "{file}: {message}");
        }
    }
}
