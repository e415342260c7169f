//! Requests that real clients do not send. The story has those that they do.

use super::*;
use base64::{Engine, prelude::BASE64_STANDARD};
use ring::digest::{SHA512, digest};

fn request(version: &str, content: &str) -> Value {
    let text = json!({ "name": "lib", "version": version, "description": content }).to_string();
    let mut archive =
        tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), Default::default()));
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    archive.append_data(&mut header, "package/package.json", text.as_bytes()).unwrap();
    let tarball = archive.into_inner().unwrap().finish().unwrap();
    let integrity = format!("sha512-{}", BASE64_STANDARD.encode(digest(&SHA512, &tarball)));
    json!({
        "dist-tags": { "latest": version }, "versions": { version: { "dist": { "integrity": integrity } } },
        "_attachments": { "lib.tgz": { "data": BASE64_STANDARD.encode(tarball) } },
    })
}

fn publish(package: &mut Packument, version: &str, content: &str) -> Result<(), NpmError> {
    package.publish(
        &Publication::read("lib", &request(version, content), "ci")?,
        |it| it == "1.0.0",
        "now",
    )
}

#[test]
fn names_cannot_leave_their_path() {
    assert!(["a", "@a/b", "JSONStream", "a.b_c-d"].into_iter().all(is_name));
    assert!(
        !["", "-", "..", "a/b", "@a", "@a/", "@a/../b", "@a/b/c", "_a", "a b", "a?b", "ä"]
            .into_iter()
            .any(is_name)
    );
}

#[test]
fn tarball_has_to_be_that_of_its_version() {
    let (good, other) = (request("1.0.0", ""), request("2.0.0", ""));
    let error = |name, sent: &Value| Publication::read(name, sent, "ci").unwrap_err().to_string();
    let with = |field: &str, value: Value| {
        let mut sent = good.clone();
        sent[field] = value;
        sent
    };
    assert!(
        error("lib", &with("_attachments", other["_attachments"].clone())).contains("checksum")
    );
    assert!(error("lib", &with("versions", json!({ "1.0.0": {} }))).contains("neither"));
    let renamed = json!({ "2.0.0": good["versions"]["1.0.0"] });
    assert!(error("lib", &with("versions", renamed)).contains("no package.json of lib@2.0.0"));
    assert!(error("other", &good).contains("no package.json of other@1.0.0"));
}

#[test]
fn version_never_changes_or_returns() {
    let mut package = Packument::new("lib");
    ["1.0.0", "1.10.0", "2.0.0-rc.1", "1.9.0"]
        .into_iter()
        .for_each(|it| publish(&mut package, it, "a").unwrap());
    let before = package.clone();
    publish(&mut package, "1.0.0", "a").unwrap();
    assert!(matches!(publish(&mut package, "1.0.0", "b"), Err(NpmError::Conflict(_))));
    package
        .deprecate(
            &json!({ "versions": { "1.0.0": { "dist": {}, "scripts": { "install": "x" } } } }),
        )
        .unwrap();
    assert!(package.unpublish(&json!({ "maintainers": [] })).is_err());
    assert!(package.set_tag("1.x", "1.0.0").is_err());
    assert_eq!(package, before);
    package
        .unpublish(&json!({ "versions": { "1.0.0": {}, "1.10.0": {}, "2.0.0-rc.1": {} } }))
        .unwrap();
    assert_eq!(package.tags["latest"], "1.10.0");
    assert!(matches!(publish(&mut package, "1.9.0", "a"), Err(NpmError::Conflict(_))));
}

#[test]
fn served_version_of_a_copy_stays_until_the_name_is_published() {
    let upstream = |sum: &str, versions: &[&str]| {
        let versions: BTreeMap<_, _> =
            versions.iter().map(|it| (it, json!({ "dist": { "shasum": sum } }))).collect();
        json!({ "name": "lib", "versions": versions })
    };
    let (mut package, served) = (Packument::new("lib"), |it: &str| it == "1.0.0");
    package.copy(&upstream("a", &["1.0.0", "2.0.0"]), served).unwrap();
    package.copy(&upstream("b", &["1.0.0", "3.0.0"]), served).unwrap();
    package.copy(&upstream("b", &["3.0.0"]), served).unwrap();
    assert!(package.versions.keys().eq(["1.0.0", "3.0.0"]));
    assert_eq!(package.versions["1.0.0"]["dist"]["shasum"], "a");
    assert!(publish(&mut package.clone(), "1.0.0", "").is_err());
    publish(&mut package, "3.0.0", "").unwrap();
    assert!(!package.is_copy && package.versions.keys().eq(["3.0.0"]));
}
