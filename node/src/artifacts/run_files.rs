//! Files of validators' runs in the content store, and the test results in them.

use super::{Artifacts, aside, errors};
use api::{BoxStream, v1};
use artifact::junit::{self, TestCase, TestChange, TestStatus};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, stream};
use model::{Blob, Name, Run, RunReport, TestCounts, TestResults, limits::COMMENT_MAX_BYTES};
use storage::Disk;
use tonic::Status;

impl<L: Ledger, D: Disk> Artifacts<L, D> {
    /// Sends parts as one file, from `offset` on.
    fn send_parts(
        &self,
        tenant: &Name,
        parts: &[Blob],
        mut offset: u64,
    ) -> BoxStream<'static, Result<v1::DownloadChunk, Status>> {
        let (mut size_bytes, mut wanted) = (0, Vec::new());
        for part in parts {
            let skipped = offset.saturating_sub(size_bytes);
            wanted.extend((skipped < part.size_bytes).then_some((*part, skipped)));
            size_bytes += part.size_bytes;
        }
        let (all, tenant) = (self.clone(), tenant.clone());
        let parts = stream::iter(wanted).then(move |(part, skipped)| {
            let (all, tenant) = (all.clone(), tenant.clone());
            async move { all.content(&tenant, part, (skipped, part.size_bytes)).await }
        });
        Box::pin(parts.try_flatten().map_ok(move |data| {
            let chunk = v1::DownloadChunk { offset, data, size_bytes };
            offset += chunk.data.len() as u64;
            chunk
        }))
    }

    /// [`Artifacts::send_parts`], with the error of a missing file before the answer begins.
    pub(crate) async fn open_parts(
        &self,
        tenant: &Name,
        parts: &[Blob],
        offset: u64,
    ) -> Result<BoxStream<'static, Result<v1::DownloadChunk, Status>>, Status> {
        let mut chunks = self.send_parts(tenant, parts, offset).fuse();
        Ok(Box::pin(stream::iter(chunks.try_next().await?.map(Ok)).chain(chunks)))
    }

    async fn read_parts(&self, tenant: &Name, parts: &[Blob]) -> Result<Vec<u8>, Status> {
        self.send_parts(tenant, parts, 0).map_ok(|chunk| Vec::from(chunk.data)).try_concat().await
    }

    /// Reads the stored list of a run's tests.
    pub(crate) async fn test_cases(
        &self,
        tenant: &Name,
        list: Blob,
    ) -> Result<Vec<TestCase>, Status> {
        let text = self.read_parts(tenant, &[list]).await?;
        aside(move || serde_json::from_slice(&text))
            .await?
            .map_err(|error| Status::internal(error.to_string()))
    }

    /// Completes a run's final report: whole files, and its tests compared with the list `before`. An unreadable
    /// JUnit file is named in the comment, so that the verdict still counts.
    pub(crate) async fn complete_report(
        &self,
        tenant: &Name,
        run: &Run,
        before: Option<Blob>,
        report: &mut RunReport,
    ) -> Result<(), Status> {
        let mut cases = Vec::new();
        for (name, file) in &run.files {
            if file.parts.len() > 1 {
                report.joined.insert(name.clone(), self.join(tenant, &file.parts).await?);
            }
            if !name.to_ascii_lowercase().ends_with(".xml") {
                continue;
            }
            let text = self.read_parts(tenant, &file.parts).await?;
            let note = match aside(move || junit::read(&text)).await? {
                Ok(found) if found.is_empty() => format!("{name} has no JUnit tests"),
                Ok(found) => {
                    cases.extend(found);
                    continue;
                }
                Err(error) => format!("{name} is unreadable: {error}"),
            };
            let longer = format!("{} ({note})", report.comment);
            if longer.len() <= COMMENT_MAX_BYTES {
                report.comment = longer.trim_start().to_owned();
            }
        }
        if cases.is_empty() {
            return Ok(());
        }
        let before = match before {
            // A backup has no files.
            Some(list) if self.is_available(tenant, list).await => {
                self.test_cases(tenant, list).await?
            }
            _ => Vec::new(),
        };
        let (counts, text) = aside(move || {
            let cases = junit::compare(cases, before);
            (counts(&cases), serde_json::to_vec(&cases))
        })
        .await?;
        let text = text.map_err(|error| Status::internal(error.to_string()))?;
        report.tests =
            Some(TestResults { counts, list: Some(self.keep_bytes(tenant, &text).await?) });
        Ok(())
    }

    async fn join(&self, tenant: &Name, parts: &[Blob]) -> Result<Blob, Status> {
        let mut staging = self.stage(self.push_id()?).await?;
        let mut chunks = self.send_parts(tenant, parts, 0);
        while let Some(chunk) = chunks.try_next().await? {
            staging.append(&chunk.data).await.map_err(errors::of_store)?;
        }
        self.keep_content(tenant, staging).await
    }
}

fn counts(cases: &[TestCase]) -> TestCounts {
    let changed = |change| cases.iter().filter(|it| it.change == change).count() as u32;
    let ended = |status| {
        cases.iter().filter(|it| it.status == status && it.change != TestChange::Removed).count()
            as u32
    };
    TestCounts {
        passed: ended(TestStatus::Passed),
        failed: ended(TestStatus::Failed),
        errors: ended(TestStatus::Error),
        skipped: ended(TestStatus::Skipped),
        regressed: changed(TestChange::Regressed),
        recovered: changed(TestChange::Recovered),
        added: changed(TestChange::Added),
        removed: changed(TestChange::Removed),
    }
}
