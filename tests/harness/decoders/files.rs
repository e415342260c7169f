//! Files of other programs: test results, npm packages, tar archives, charts, OCI documents and bodies of REST calls.

use api::json::Schema;
use artifact::{
    container::{ImageConfig, OciDocument},
    npm::{AuditKind, NpmAudit, NpmDocument, NpmStamp, Packument, Publication, has_shrinkwrap},
    tar_file,
    tree::{Entry, NamedFiles, Reader, Tree},
};
use std::{io, sync::LazyLock};

pub(super) fn junit(bytes: &[u8]) -> bool {
    let Ok(cases) = artifact::junit::read(io::Cursor::new(bytes), &[]) else { return false };
    assert!(artifact::junit::compare(cases.clone(), cases.clone()).len() >= cases.len());
    true
}

/// Reads a document as the answer of another registry and as the request of a client, also of an audit.
pub(super) fn npm(bytes: &[u8]) -> bool {
    drop((NpmStamp::read(bytes), has_shrinkwrap(&mut &*bytes)));
    for kind in AuditKind::ALL {
        let audit = NpmAudit::read(kind, &mut &*bytes, &|name: &str| name.len() < 4);
        drop(audit.and_then(|(mut audit, _)| audit.add(&mut &*bytes)));
    }
    let (mut package, mut tarball) = (Packument::new("lib"), io::Cursor::new(Vec::new()));
    let copied = NpmDocument::of_registry(bytes).and_then(|other| package.copy(&other, |_| true));
    let Ok(sent) = NpmDocument::of_client(bytes, &mut tarball) else { return false };
    let published = Publication::read("lib", &sent, tarball, "ci")
        .and_then(|new| package.publish(&new, |_| false, "now"));
    drop(package.deprecate(&sent));
    let mut text = Vec::new();
    package.write_document("https://example.com", false, &mut text).expect("it can be written");
    serde_json::from_slice::<serde::de::IgnoredAny>(&text).expect("the document is JSON");
    drop(package.unpublish(&sent));
    copied.is_ok() && published.is_ok()
}

/// Reads a tar archive in the ways of its users.
pub(super) fn archives(bytes: &[u8]) -> bool {
    drop(artifact::chart::chart_yaml(bytes));
    drop(tar_file::each(bytes, 16 << 20, |entry| {
        drop((entry.link_name()?, entry.header().mode(), entry.header().device_major()));
        entry.pax_records().for_each(drop);
        tar_file::content(entry, 1 << 20).map(drop)
    }));
    if let Ok((project, _)) = artifact::project::ProjectFolder::unpack(bytes) {
        assert!(project.below("").all(|(path, _)| path.split('/').all(|part| part != "..")));
    }
    artifact::archive::files(bytes).is_ok_and(|files| !files.is_empty())
}

/// Reads a text as the index of a repository, as `Chart.yaml` and as values.
pub(super) fn charts(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let versions = manifest::chart::listed(text, "web").unwrap_or_default();
    let constraint = text.lines().next().unwrap_or_default().trim_start_matches('#');
    let newest =
        manifest::chart::newest(versions.iter().map(|entry| entry.version.as_str()), constraint);
    assert!(newest.is_none_or(|newest| versions.iter().any(|entry| entry.version == newest)));
    drop(manifest::chart::about(text));
    manifest::chart::values(text).is_ok() && !versions.is_empty()
}

/// Packages the chart `web` of a commit. Each file begins with a line `=PATH`, and a link is a line `=PATH->TARGET`.
pub(super) fn trees(bytes: &[u8]) -> bool {
    let (text, mut tree) = (String::from_utf8_lossy(bytes), Tree::new(1 << 20));
    for file in text.split("\n=").skip(1) {
        let (head, content) = file.split_once('\n').unwrap_or((file, ""));
        let _ = manifest::Recogniser::default().has_manifest(content);
        let (path, entry) = match head.split_once("->") {
            Some((path, target)) => (path, Entry::Link(target.to_owned())),
            None => (head, Entry::File { bytes: content.to_owned().into(), executable: false }),
        };
        drop(tree.insert(path, entry));
    }
    tree.mark_loaded("");
    let reader = Reader::new(&tree);
    drop(NamedFiles::content(&reader, "web").map(|files| files.pack_content()));
    let values = |text: &str| manifest::chart::values(text).map_err(|error| error.to_string());
    NamedFiles::image(&reader, "web")
        .and_then(|files| artifact::chart::PackagedChart::of_folder(&files, &values))
        .is_ok()
}

pub(super) fn oci(bytes: &[u8]) -> bool {
    drop(artifact::archive::media_type_of(bytes));
    drop(artifact::distribution::files_for(bytes, "x86_64"));
    let document = OciDocument::read(bytes);
    if let Ok(OciDocument::Index(manifests)) = &document {
        drop(artifact::container::for_architecture(manifests, "arm", "armv7l"));
    }
    document.is_ok() || ImageConfig::read(bytes).is_ok()
}

/// Reads a path with its query in the first line, and then a body.
pub(super) fn rest(bytes: &[u8]) -> bool {
    static SCHEMA: LazyLock<Schema> =
        LazyLock::new(|| Schema::load().expect("the schema is valid"));
    let Some((line, body)) = std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n'))
    else {
        return false;
    };
    let (path, query) = line.split_once('?').unwrap_or((line, ""));
    let find = |verb: &str| api::rest::RestCall::find(&SCHEMA, &verb.parse().ok()?, path);
    let Some(mut call) = find("POST").or_else(|| find("GET")) else { return false };
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .for_each(|(key, text)| call.set(key, text));
    call.request(body.as_bytes().to_vec().into(), false).is_ok()
}
