//! Files of validators' runs in the content store, and the test results in them.

use super::{Artifacts, errors, spool::of_io};
use api::{BoxStream, v1};
use artifact::junit::{self, TestCase, TestChange, TestStatus};
use futures::{StreamExt, TryStreamExt, stream};
use model::{Blob, Name, Run, RunReport, TestCounts, TestResults, limits::COMMENT_MAX_BYTES};
use node_core::{
    blocking::aside,
    limits::{MEMORY_SHARE, WorkPermit, parsed_size},
};
use std::io::{self, BufReader, BufWriter, Write};
use tonic::Status;

impl Artifacts {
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
            let chunk = v1::DownloadChunk { offset, data, size_bytes, ..Default::default() };
            offset += chunk.data.len() as u64;
            chunk
        }))
    }

    /// [`Artifacts::send_parts`], with the error of a missing file before the answer begins.
    pub async fn open_parts(
        &self,
        tenant: &Name,
        parts: &[Blob],
        offset: u64,
    ) -> Result<BoxStream<'static, Result<v1::DownloadChunk, Status>>, Status> {
        let mut chunks = self.send_parts(tenant, parts, offset).fuse();
        Ok(Box::pin(stream::iter(chunks.try_next().await?.map(Ok)).chain(chunks)))
    }

    /// Reads the stored list of a run's tests. The caller has a turn for it.
    async fn read_tests(&self, tenant: &Name, list: Blob) -> Result<Vec<TestCase>, Status> {
        self.parse(tenant, list, |text| Ok(serde_json::from_reader(BufReader::new(text))?)).await
    }

    /// The tests of a run, with the turn for their memory.
    pub async fn test_cases(
        &self,
        tenant: &Name,
        list: Blob,
    ) -> Result<(Vec<TestCase>, WorkPermit), Status> {
        let turn = self.file_turn(tenant, (list.size_bytes as usize).saturating_mul(4)).await?;
        Ok((self.read_tests(tenant, list).await?, turn))
    }

    /// Completes a run's final report: whole files, and its tests compared with the list `before`. An unreadable
    /// JUnit file is named in the comment, so that the verdict still counts.
    pub async fn complete_report(
        &self,
        tenant: &Name,
        run: &Run,
        before: Option<Blob>,
        report: &mut RunReport,
    ) -> Result<(), Status> {
        let (mut cases, mut turn) = (Vec::new(), None);
        for (name, file) in &run.files {
            if file.parts.len() > 1 {
                report.joined.insert(name.clone(), self.join(tenant, &file.parts).await?);
            }
            if !name.to_ascii_lowercase().ends_with(".xml") {
                continue;
            }
            if turn.is_none() {
                // Each test repeats the names of its suites, so even a small file can take a whole share.
                let blobs = run.files.values().flat_map(|file| &file.parts).chain(&before);
                let memory = parsed_size(blobs.map(|blob| blob.size_bytes).sum()).max(MEMORY_SHARE);
                turn = Some(self.file_turn(tenant, memory).await?);
            }
            let parts = self.send_parts(tenant, &file.parts, 0).map_ok(|chunk| chunk.data);
            let (text, _) = self.spool(parts, usize::MAX, api::status::fault).await?;
            let found;
            (found, cases, turn) = aside(move || (junit::read(text, &cases), cases, turn)).await?;
            let note = match found {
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
                self.read_tests(tenant, list).await?
            }
            _ => Vec::new(),
        };
        let mut text = BufWriter::new(self.temp_file(256 << 10));
        let written = aside(move || -> io::Result<_> {
            let (cases, _turn) = (junit::compare(cases, before), turn);
            serde_json::to_writer(&mut text, &cases)?;
            text.flush()?;
            Ok((counts(&cases), text.into_parts().0))
        });
        let (counts, text) = written.await?.map_err(of_io)?;
        report.tests =
            Some(TestResults { counts, list: Some(self.keep_temp_file(tenant, text).await?) });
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
    let changed = |change| cases.iter().filter(|case| case.change == change).count() as u32;
    let ended = |status| {
        cases
            .iter()
            .filter(|case| case.status == status && case.change != TestChange::Removed)
            .count() as u32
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
