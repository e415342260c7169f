//! The resource that a denied request names.

use api::{resource::RESOURCE_BYTES_MAX, v1};
use model::Name;
use std::any::Any;

/// Returns the field `resource` of a request that has one of these types.
macro_rules! return_resource {
    ($request:ident: $($kind:ident),+) => {$(
        if let Some(asked) = $request.downcast_ref::<v1::$kind>() {
            return Some(asked.resource.clone());
        }
    )+};
}

/// The resource name in a request, unchecked; `None` if it has none.
pub(crate) fn target_of(request: &dyn Any) -> Option<String> {
    return_resource!(request:
        ApproveCommitRequest, ApproveHostRequest, CordonHostRequest, DecideReleaseRequest, DeclareHostLostRequest,
        DeleteRequest, DeleteVolumeRequest, DistrustHostRequest, DownloadArtifactRequest,
        DownloadVolumeRequest, FleetResourceRequest, GetRequest, GetRunRequest,
        ImportDockerRequest, IssueTokenRequest, ListDeploymentClustersRequest, ListTaskResultsRequest, ListTaskTargetsRequest,
        PauseRolloutRequest, PromoteRequest, PlanFilesRequest, ReadFailuresRequest, ReadRunFileRequest,
        ReadTaskOutputRequest, RepeatMigrationsRequest, ReportRunRequest, RestartJobRequest,
        RetryDeploymentRequest, RetryJobRequest, RetryOperationRequest, RetryValidationRequest,
        RollbackDeploymentRequest, ScaleRequest, SetSecretRequest, SourcePlanRequest,
        SourceRequest, SubmitReleaseRequest, SyncSourceRequest, TaskInput,
        TakeShippedRequest, TaskRequest, TestNotifierRequest, UploadRunFileRequest, UploadVolumeRequest,
        UsageHistoryRequest, UseVolumeRequest, AcceptLossRequest, AcceptBackupRequest,
        AcceptExposureRequest, RetireRepositoryRequest, PinRequest, UnpinRequest
    );
    if let Some(asked) = request.downcast_ref::<v1::ApplyHostRequest>() {
        return Some(asked.host.as_ref()?.resource.clone());
    }
    if let Some(asked) = request.downcast_ref::<v1::ApplyClusterRequest>() {
        return Some(asked.cluster.as_ref()?.resource.clone());
    }
    if let Some(asked) = request.downcast_ref::<v1::ApplyPackageRequest>() {
        return Some(asked.package.as_ref()?.resource.clone());
    }
    if let Some(asked) = request.downcast_ref::<v1::ApplyDeploymentRequest>() {
        return Some(asked.deployment.as_ref()?.resource.clone());
    }
    if let Some(asked) = request.downcast_ref::<v1::DeployRequest>() {
        return Some(format!("tenants/{}/deployments/{}", asked.tenant, asked.name));
    }
    if let Some(asked) = request.downcast_ref::<v1::BeginUploadRequest>() {
        return Some(format!("tenants/{}/images/{}", asked.tenant, asked.digest));
    }
    if let Some(asked) = request.downcast_ref::<v1::PortForwardInput>() {
        let (kind, name) =
            if asked.jobs.is_empty() { ("hosts", &asked.host) } else { ("jobs", &asked.jobs) };
        return Some(format!("tenants/{}/{kind}/{name}", asked.tenant));
    }
    let job = match request.downcast_ref::<v1::ExecInput>() {
        Some(asked) => asked.job.as_ref()?,
        None => match request.downcast_ref::<v1::ListPodsRequest>() {
            Some(asked) => asked.job.as_ref()?,
            None => request.downcast_ref::<v1::ReadLogsRequest>()?.job.as_ref()?,
        },
    };
    let key = api::convert::job::key_from_proto("job", Some(job.clone())).ok()?;
    api::resource::format(&model::Key::Job(key))
}

/// The resource name of a document that belongs to a tenant; otherwise empty.
pub fn target_of_document(document: &v1::Document) -> &str {
    use v1::document::Draft;
    match &document.draft {
        Some(Draft::Host(draft)) => &draft.resource,
        Some(Draft::Cluster(draft)) => &draft.resource,
        Some(Draft::Package(draft)) => &draft.resource,
        Some(Draft::Deployment(draft)) => &draft.resource,
        Some(Draft::Object(draft)) => &draft.resource,
        _ => "",
    }
}

/// `target` if it is a valid name in the tenant, otherwise the tenant. A denied caller must not choose free text.
pub(super) fn checked(tenant: &Name, target: &str) -> String {
    let own = format!("tenants/{tenant}");
    let below = target.strip_prefix(own.as_str()).and_then(|rest| rest.strip_prefix('/'));
    let is_plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c))
    };
    let is_valid = target.len() <= RESOURCE_BYTES_MAX
        && match below.and_then(|rest| rest.split_once('/')) {
            None => false,
            Some(("jobs" | "volumes" | "repositories" | "npm", name)) => {
                name.split('/').all(is_plain)
            }
            Some(_) => api::resource::parse("resource", target).is_ok(),
        };
    if is_valid { target.to_owned() } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_names_of_the_tenant_are_kept() {
        let acme = Name::new("acme").unwrap();
        for valid in ["deployments/shop", "jobs/shop/north", "repositories/a/b", "npm/@acme/ui"] {
            let resource = format!("tenants/acme/{valid}");
            let asked = v1::DeleteRequest { resource: resource.clone(), ..Default::default() };
            assert_eq!(checked(&acme, &target_of(&asked).unwrap()), resource);
        }
        let long = format!("tenants/acme/npm/{}", "a".repeat(600));
        let others = ["tenants/acme2/hosts/h1", "tenants/acme/hosts/H 1", "tenants/acme/npm/a b"];
        for wrong in others.into_iter().chain(["", long.as_str()]) {
            assert_eq!(checked(&acme, wrong), "tenants/acme");
        }
        assert_eq!(target_of(&v1::ListRequest::default()), None);
    }
}
