//! `muster catalog export`: saves the archive of a package.

use crate::{
    archive_file::{ExportFile, file_failure, progress},
    command::{Session, image, require_consent},
    failure::{Failure, exit},
    render::bytes,
    retry::CallKind,
};
use api::{rpc, v1};
use artifact::archive;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
};

/// Flags of `muster catalog export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster catalog export shop@1.2 --out shop.tar\n  \
    muster catalog export shop@1.2 --out shop.tar --image shop/web:1.2 --image redis:7\n  \
    muster apply -f shop.tar          on the other installation\n\
    \n\
    On a terminal it asks before it replaces a file. Without one it replaces an earlier\n\
    export, and any other file only with --yes.")]
pub struct Arguments {
    /// PACKAGE[@VERSION]
    package: String,
    /// File to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Additional image, such as one that the pods of a chart run; repeat for more
    #[arg(long = "image", value_name = "NAME")]
    images: Vec<String>,
}

/// Whether the user has to agree that a file is replaced. Scripts write their export again and again, or into a file
/// of `mktemp`, and cannot be asked.
fn needs_consent(path: &Path, is_terminal: bool) -> bool {
    let has_content = path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
    has_content && (is_terminal || !is_export(path))
}

/// Whether a file begins with the two entries of every export. The first has one block of content.
fn is_export(path: &Path) -> bool {
    let mut head = [0; 3 * 512];
    File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok()
        && archive::is_archive(&head)
        && head.starts_with(archive::MARKER.0.as_bytes())
        && head[2 * 512..].starts_with(archive::PACKAGES.as_bytes())
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let (tenant, path) = (session.client.tenant().await?, arguments.out.as_path());
    let package = super::get(session, &arguments.package).await?.package.unwrap_or_default();
    let is_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    if !session.yes && needs_consent(path, is_terminal) {
        require_consent(&format!("this replaces the file {}", path.display()))?;
    }
    let failed = |error| file_failure(path, &error);
    let mut file = ExportFile::create(path).map_err(failed)?;
    let mut images = BTreeMap::new();
    for name in &arguments.images {
        let (image, full_name) = image::resolve_name(session, &tenant, name).await?;
        let own = full_name.split('@').next().and_then(|name| name.split_once('/'));
        images.insert(own.map_or(name.as_str(), |(_, own)| own).to_owned(), image.digest);
    }
    let name = format!("{}@{}", package.meta.unwrap_or_default().name, package.version);
    let request = v1::DownloadCatalogRequest { tenant, package: name.clone(), images };
    let call = session.client.call_as(CallKind::Read, rpc::catalog::Download, request);
    let (mut chunks, bar, mut size) = (call.await?, progress("exporting"), None);
    while let Some(chunk) =
        chunks.message().await.map_err(|status| Failure::from_status(&status))?
    {
        file.write(&chunk.data).map_err(failed)?;
        bar.inc(chunk.data.len() as u64);
        size = Some(chunk.size_bytes);
    }
    bar.finish_and_clear();
    if size != Some(bar.position()) {
        return Err(Failure::of(
            exit::ERROR,
            "ARCHIVE_FILE",
            "the received archive is incomplete".to_owned(),
            "export it again",
        ));
    }
    file.finish().map_err(failed)?;
    if arguments.images.is_empty()
        && package
            .applications
            .iter()
            .filter(|application| application.driver() == v1::DriverKind::Helm)
            .any(|application| {
                let chart = application.process.as_ref().and_then(|process| process.chart.as_ref());
                chart.is_none_or(|chart| chart.images.is_empty())
            })
    {
        session.printer.say("warning: the images that the pods of charts run are not in the archive; add them with --image");
    }
    if session.printer.is_structured() {
        return session.printer.document(&serde_json::json!({ "package": name, "file": path.display().to_string(), "size_bytes": size }));
    }
    session.printer.say(&format!("{}: package/{name}, {}", path.display(), bytes(bar.position())));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tar(files: &[(&str, &str)]) -> Vec<u8> {
        let entry = |(name, text): &(&str, &str)| {
            let (before, after) = archive::frame(name, text.len() as u64).unwrap();
            [before, text.as_bytes().to_vec(), after].concat()
        };
        files.iter().flat_map(entry).chain(archive::END).collect()
    }

    #[test]
    fn a_script_replaces_only_an_export_or_an_empty_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.tar");
        assert!(!needs_consent(&path, true));
        for (content, in_script, on_terminal) in [
            (Vec::new(), false, false),
            (tar(&[archive::MARKER, (archive::PACKAGES, "---")]), false, true),
            (tar(&[archive::MARKER, (archive::INDEX, "{}")]), true, true),
            (b"kind: Package".to_vec(), true, true),
        ] {
            std::fs::write(&path, content).unwrap();
            let asked = [false, true].map(|is_terminal| needs_consent(&path, is_terminal));
            assert_eq!(asked, [in_script, on_terminal]);
        }
    }
}
