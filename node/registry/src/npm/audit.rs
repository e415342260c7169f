//! Passes `npm audit` on to a tenant's other registries. A client takes a report without findings for a clean project, so
//! every failure is an error.

use super::{
    NpmStore, PUBLISHED, media_type, of_npm,
    refresh::PATIENCE,
    upstream::{failed, url_in},
};
use crate::{spool::TempFile, upstream};
use artifact::npm::{AUDIT_BYTES_MAX, AuditKind, NpmAudit};
use bytes::Bytes;
use model::{Name, Registry, Repository, State};
use node_core::{
    blocking::aside,
    limits::{QuotaOwner, WorkPermit},
};
use reqwest::{Method, header::CONTENT_TYPE};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Memory for the requests of all audits that wait for other registries.
pub(super) const WAITING_BYTES_MAX: usize = 128 << 20;
/// Memory of a waiting audit beside its request: the start of an answer.
const WAITING_BYTES: usize = 512 << 10;
/// Memory of a parsed request or answer, at the limits of its size and its values.
const PARSED_BYTES: usize = 60 << 20;
/// Time for the answers of all registries. `npm install` waits for its audit, so slow registries get [`PATIENCE`].
const LONGEST: Duration = Duration::from_secs(15);
/// The statuses of a registry that has no such service.
const UNSUPPORTED: [u16; 4] = [404, 405, 410, 501];

/// Whether other registries must not learn a name.
fn is_own(state: &State, tenant: &Name, package: &str) -> bool {
    media_type(state, tenant, &Repository::of_npm(package)) == Some(PUBLISHED)
        || state.is_npm_reserved(tenant, package)
}

impl NpmStore {
    /// The report for the request of a client, and the turn for its memory.
    pub async fn audit(
        &self,
        tenant: &Name,
        kind: AuditKind,
        mut text: TempFile,
    ) -> Result<(NpmAudit, WorkPermit), Status> {
        let state = self.state().await?;
        let unsupported = || {
            Status::not_found(format!(
                "muster has no advisories, and tenant {tenant} has no Registry of the type npm that answers this audit"
            ))
        };
        if state.npm_registries(tenant).is_empty() {
            return Err(unsupported());
        }
        let turn = self.artifacts.file_turn(tenant, PARSED_BYTES).await?;
        let (names, owner) = (state.clone(), tenant.clone());
        let read = aside(move || {
            (NpmAudit::read(kind, &mut text, &|name: &str| is_own(&names, &owner, name)), turn)
        });
        let (read, turn) = read.await?;
        let (mut audit, request) = read.map_err(of_npm)?;
        let Some(request) = request else { return Ok((audit, turn)) };
        drop(turn);
        let answers = self.ask_all(&state, tenant, kind, request.into()).await?;
        if answers.is_empty() {
            return Err(unsupported());
        }
        let turn = self.artifacts.file_turn(tenant, PARSED_BYTES).await?;
        let merged = aside(move || -> Result<_, Status> {
            for (registry, mut answer) in answers {
                audit.add(&mut answer).map_err(|error| failed(&registry, error))?;
            }
            Ok((audit, turn))
        });
        merged.await?
    }

    /// The answers of all registries that have advisories.
    async fn ask_all(
        &self,
        state: &State,
        tenant: &Name,
        kind: AuditKind,
        request: Bytes,
    ) -> Result<Vec<(Registry, TempFile)>, Status> {
        let mut memory = self.audits.open(Some(QuotaOwner::Tenant(tenant.clone())));
        if !memory.grow(request.len() + WAITING_BYTES) {
            return Err(api::status::overloaded());
        }
        let longest = if self.refreshes.is_slow(tenant) { PATIENCE } else { LONGEST };
        let (deadline, mut answers) = (Instant::now() + longest, Vec::new());
        for registry in state.npm_registries(tenant) {
            let asked =
                timeout_at(deadline, self.ask(tenant, registry, kind, request.clone())).await;
            let Ok(answer) = asked else {
                // npm follows a failed audit with one of the other form.
                if longest == LONGEST {
                    self.refreshes.note_slow(tenant);
                }
                return Err(failed(
                    registry,
                    format!("it sent no audit within {} s", longest.as_secs()),
                ));
            };
            if let Some(answer) = answer? {
                answers.push((registry.clone(), answer));
            }
        }
        Ok(answers)
    }

    /// The answer of one registry; `None` if it has no advisories. A redirect is an error: the names are for this registry.
    async fn ask(
        &self,
        tenant: &Name,
        registry: &Registry,
        kind: AuditKind,
        request: Bytes,
    ) -> Result<Option<TempFile>, Status> {
        let post = self
            .upstream_request(tenant, registry, Method::POST, url_in(registry, kind.path())?)
            .await?;
        let response = post.header(CONTENT_TYPE, "application/json").body(request).send().await;
        let response =
            response.map_err(|error| failed(registry, upstream::failed("its audit", &error)))?;
        if UNSUPPORTED.contains(&response.status().as_u16()) {
            return Ok(None);
        }
        Ok(Some(self.receive(registry, response, AUDIT_BYTES_MAX).await?.0))
    }
}
