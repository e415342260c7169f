//! A Kubernetes whose claims are temporary folders.

use std::sync::{Mutex, MutexGuard};

use super::*;
use crate::driver::LogStream;

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) claims: Vec<Claim>,
    pub(crate) released: Vec<VolumeKey>,
    pub(crate) is_down: bool,
    pub(crate) pod: Option<String>,
    /// Whether a pod starts during each pause.
    pub(crate) breaks_pauses: bool,
    /// Whether pods beside that of the dump have yet to end.
    pub(crate) has_clients: bool,
    pub(crate) created: u32,
}

#[derive(Debug)]
pub(crate) struct FakeClaims {
    node: tempfile::TempDir,
    cluster: Mutex<Cluster>,
}

struct Pause(bool);

impl ClaimPause for Pause {
    fn holds(&self) -> bool {
        self.0
    }
}

impl FakeClaims {
    pub(crate) const DEFINITION: &[u8] = b"kind: PersistentVolumeClaim";

    pub(crate) fn of(store: &VolumeStore) -> Arc<Self> {
        let claims =
            Arc::new(Self { node: tempfile::tempdir().unwrap(), cluster: Mutex::default() });
        store.use_claims(claims.clone());
        claims
    }

    pub(crate) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        storage::lock(&self.cluster)
    }
}

impl Claims for FakeClaims {
    fn known(&self) -> Option<Vec<Claim>> {
        self.look().ok()
    }

    fn look(&self) -> io::Result<Vec<Claim>> {
        let cluster = self.cluster();
        if cluster.is_down {
            Err(io::ErrorKind::TimedOut.into())
        } else {
            Ok(cluster.claims.clone())
        }
    }

    fn released(&self) -> Vec<VolumeKey> {
        self.cluster().released.clone()
    }

    fn delete(&self, key: &VolumeKey) -> io::Result<()> {
        self.cluster().claims.retain(|claim| claim.key != *key);
        Ok(())
    }

    fn user(&self, _: &VolumeKey) -> io::Result<Option<String>> {
        Ok(self.cluster().pod.clone())
    }

    fn pause(&self, _: &[VolumeKey], _: u64) -> io::Result<Box<dyn ClaimPause>> {
        Ok(Box::new(Pause(!self.cluster().breaks_pauses)))
    }

    fn definition(&self, _: &VolumeKey) -> io::Result<Vec<u8>> {
        Ok(Self::DEFINITION.to_vec())
    }

    fn create(&self, key: &VolumeKey, definition: &[u8]) -> io::Result<Claim> {
        assert_eq!(definition, Self::DEFINITION);
        if let Some(claim) = self.look()?.into_iter().find(|claim| claim.key == *key) {
            return Ok(claim);
        }
        let mut cluster = self.cluster();
        cluster.created += 1;
        let uid = cluster.created.to_string();
        let folder = self.node.path().join(&uid);
        std::fs::create_dir(&folder)?;
        let claim =
            Claim { key: key.clone(), uid, facts: ClaimFacts::default(), folder: Some(folder) };
        cluster.claims.push(claim.clone());
        Ok(claim)
    }

    fn exec<'a>(
        &'a self,
        _: &'a JobId,
        _: &'a str,
        command: &'a [String],
    ) -> BoxFuture<'a, io::Result<(JobCommand, Vec<VolumeKey>)>> {
        Box::pin(async move {
            let (claim, piped) = (self.look()?.remove(0), std::process::Stdio::piped);
            let mut program = tokio::process::Command::new("sh");
            program
                .arg("-c")
                .args(command)
                .current_dir(claim.folder.as_deref().unwrap_or(self.node.path()));
            let mut process = program.stdin(piped()).stdout(piped()).stderr(piped()).spawn()?;
            let (input, output, errors) =
                (process.stdin.take(), process.stdout.take(), process.stderr.take());
            let input = Box::new(input.unwrap());
            let mut command = JobCommand { process, input, outputs: Vec::new(), terminal: None };
            command.outputs.push((LogStream::Stdout, Box::new(output.unwrap())));
            command.outputs.push((LogStream::Stderr, Box::new(errors.unwrap())));
            Ok((command, vec![claim.key]))
        })
    }

    fn seclude<'a>(
        &'a self,
        _: &'a JobId,
        _: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn ClaimPause>>> {
        Box::pin(async move {
            if self.cluster().has_clients {
                return Err(io::Error::other("other pods run"));
            }
            Ok(Box::new(Pause(true)) as Box<dyn ClaimPause>)
        })
    }

    fn is_ready<'a>(&'a self, _: &'a JobId, _: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(self.cluster().pod.is_some()))
    }
}
