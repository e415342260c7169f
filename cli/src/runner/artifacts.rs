//! Puts the images of a version into a folder, each in the form that its usual tools read.

use super::{ValidatorRun, local};
use crate::{
    failure::{Failure, exit},
    render::word,
};
use artifact::{Digest, container::OciDocument};
use serde_json::{Value, json};
use std::{fs, path::Path};

fn unreadable(error: impl ToString) -> Failure {
    Failure::of(
        exit::ERROR,
        "ANSWER",
        error.to_string(),
        "use a muster version that matches the control plane",
    )
}

fn digest(text: &Value) -> Result<Digest, Failure> {
    word(text).parse().map_err(unreadable)
}

fn write(path: &Path, document: &Value) -> Result<(), Failure> {
    fs::write(path, format!("{document:#}\n")).map_err(local("store an image"))
}

impl ValidatorRun<'_> {
    /// Writes `package.json`, and for each application an OCI layout, a chart's `.tgz` or a `.zip`.
    pub(super) async fn fetch(&self, folder: &Path) -> Result<(), Failure> {
        write(&folder.join("package.json"), &self.task["package"])?;
        for artifact in self.task["artifacts"].as_array().into_iter().flatten() {
            let (path, own) =
                (folder.join(word(&artifact["application"])), digest(&artifact["digest"])?);
            match artifact["driver"].as_str() {
                Some("container") => self.fetch_layout(own, &artifact["parts"], &path).await?,
                Some("helm") => self.fetch_chart(own, &path.with_extension("tgz")).await?,
                _ => self.rest.download(self.run, own, &path.with_extension("zip")).await?,
            }
        }
        Ok(())
    }

    async fn fetch_document(&self, digest: Digest, path: &Path) -> Result<Vec<u8>, Failure> {
        self.rest.download(self.run, digest, path).await?;
        fs::read(path).map_err(local("read a manifest"))
    }

    async fn fetch_chart(&self, own: Digest, path: &Path) -> Result<(), Failure> {
        let archive =
            match OciDocument::read(&self.fetch_document(own, path).await?).map_err(unreadable)? {
                OciDocument::Manifest(manifest) => manifest.chart().map(|chart| chart.digest),
                OciDocument::Index(_) => None,
            };
        self.rest
            .download(
                self.run,
                archive.ok_or_else(|| unreadable(format!("{own} is not a chart")))?,
                path,
            )
            .await
    }

    async fn fetch_layout(&self, own: Digest, parts: &Value, folder: &Path) -> Result<(), Failure> {
        let blobs = folder.join("blobs/sha256");
        fs::create_dir_all(&blobs).map_err(local("store an image"))?;
        for part in parts.as_array().into_iter().flatten() {
            let part = digest(part)?;
            self.rest.download(self.run, part, &blobs.join(part.to_hex())).await?;
        }
        let text = self.fetch_document(own, &blobs.join(own.to_hex())).await?;
        let manifest: Value = serde_json::from_slice(&text).map_err(unreadable)?;
        let kind = if manifest["manifests"].is_array() { "index" } else { "manifest" };
        let usual = format!("application/vnd.oci.image.{kind}.v1+json");
        let media_type = manifest["mediaType"].as_str().unwrap_or(&usual);
        let entry =
            json!({ "mediaType": media_type, "digest": own.to_string(), "size": text.len() });
        write(&folder.join("index.json"), &json!({ "schemaVersion": 2, "manifests": [entry] }))?;
        write(&folder.join("oci-layout"), &json!({ "imageLayoutVersion": "1.0.0" }))
    }
}
