//! One line per event, for the journal's readers.

use super::{Event, RemovalReason, RetireReason, Summary, WrittenMeta};
use crate::{Key, RolloutStep, Scope};
use std::fmt;

impl fmt::Display for WrittenMeta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match (self.created.is_some(), self.respecified) {
            (true, _) => "created",
            (false, true) => "changed",
            (false, false) => "labelled",
        };
        write!(f, "{} {what}", self.name)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.state.as_str(), self.text)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Task(key) => write!(f, "{key} of {}", key.tenant),
            Self::TaskRun(key, number) => write!(f, "run {number} of {key} of {}", key.tenant),
            Self::Alert(key) => write!(f, "alert {} of {}/{}", key.cause, key.tenant, key.notifier),
            Self::Delivery(tenant, notifier) => write!(f, "delivery of {tenant}/{notifier}"),
            Self::Sync(tenant, source) => write!(f, "source progress of {tenant}/{source}"),
            Self::ClusterList(tenant, number) => write!(f, "cluster list {number} of {tenant}"),
            Self::Backup(key) => write!(f, "backups of {}/{key}", key.tenant),
            Self::Tenant(tenant) => write!(f, "tenant {tenant}"),
            Self::Host(tenant, host) => write!(f, "host {tenant}/{host}"),
            Self::Cluster(tenant, cluster) => write!(f, "cluster {tenant}/{cluster}"),
            Self::Image(tenant, digest) => write!(f, "image {tenant}/{digest}"),
            Self::Package(tenant, package, version) => {
                write!(f, "package {tenant}/{package} {version}")
            }
            Self::Deployment(tenant, deployment) => write!(f, "deployment {tenant}/{deployment}"),
            Self::DeploymentCluster(tenant, deployment, cluster) => {
                write!(f, "deployment {tenant}/{deployment} on {cluster}")
            }
            Self::Job(key) => write!(f, "job {}/{key}", key.tenant),
            Self::Binding(operator, scope) => write!(f, "binding of {operator} {scope}"),
            Self::Token(id) => write!(f, "token {id}"),
            Self::Provider(name) => write!(f, "identity provider {name}"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Tombstone(tenant, host) => write!(f, "tombstone {tenant}/{host}"),
            Self::Request(id) => write!(f, "request {:032x}", id.unique),
            Self::RemovedNode(id) => write!(f, "removed node {id}"),
            Self::Frozen(tenant, deployment) => {
                write!(f, "frozen partitions of {tenant}/{deployment}")
            }
            Self::Object(tenant, kind, name) => write!(f, "{} {tenant}/{name}", kind.word()),
            Self::Release(key) => f.write_str(&key.resource()),
            Self::Run(key) => f.write_str(&key.resource()),
            Self::Volume(key) => write!(f, "volume {}/{key} on {}", key.tenant, key.host),
            Self::Content(tenant, repository, name) => write!(f, "{name} of {tenant}/{repository}"),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("everywhere"),
            Self::Tenant(tenant) => write!(f, "in tenant {tenant}"),
        }
    }
}

impl RetireReason {
    fn as_str(self) -> &'static str {
        match self {
            Self::Unfit => "it cannot go on there",
            Self::Duplicate => "a newer copy runs",
        }
    }
}

impl RemovalReason {
    fn as_str(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Evicted => "evicted",
            Self::Dropped => "dropped",
        }
    }
}

impl fmt::Display for RolloutStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begin { wave, clusters } => match clusters.as_slice() {
                [one] => write!(f, "begins wave {wave} with cluster {one}"),
                several => write!(f, "begins wave {wave} with {} clusters", several.len()),
            },
            Self::Soak { .. } => f.write_str("watches the clusters of the wave"),
            Self::Interrupt => f.write_str("waits: a cluster of the wave does not run any more"),
            Self::Fail { reason, .. } => write!(f, "failed: {reason}"),
            Self::Halt { reason, .. } => write!(f, "is halted: {reason}"),
            Self::TakeBack { reason } => write!(f, "is taken back: {reason}"),
            Self::Finish => f.write_str("has reached all clusters"),
            Self::Pause => f.write_str("paused"),
            Self::Queue { wave, clusters } => write!(
                f,
                "waits in wave {wave}: {}",
                clusters
                    .iter()
                    .take(5)
                    .map(|(name, wait)| format!("{name} is {}", wait.text))
                    .collect::<Vec<_>>()
                    .join("; ")
            ),
            Self::IgnoreWindows => f.write_str("no longer waits for windows"),
            Self::HurrySecrets => f.write_str("no longer holds changed secrets"),
            Self::Resume => f.write_str("goes on"),
            Self::AwaitApproval { .. } => f.write_str("waits for approval"),
            Self::Promote => f.write_str("is promoted"),
            Self::RenewStable => f.write_str("restarts the version before with changed secrets"),
            Self::Withdraw(clusters) => write!(f, "is withdrawn from {} frozen", clusters.len()),
        }
    }
}

impl fmt::Display for Event {
    #[rustfmt::skip]
    #[expect(clippy::too_many_lines, reason = "one match over all events, one line per variant")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TenantApplied { written, .. } => write!(f, "tenant {written}"),
            Self::TenantRemoved { tenant } => write!(f, "tenant {tenant} removed"),
            Self::HostApplied { tenant, written, .. } => write!(f, "host {tenant}/{written}"),
            Self::MoveStored { tenant, stored } => write!(f, "move {} of {tenant}/{}/{} from {} to {}: {:?}", stored.id, stored.deployment, stored.cluster, stored.from, stored.to, stored.step),
            Self::MoveEnded { id, .. } => write!(f, "move {id} ended"),
            Self::JobDataMoved { key, host } => write!(f, "the data of job {key} is on {host}"),
            Self::HostCordoned { tenant, host, with_data, .. } if **with_data => write!(f, "host {tenant}/{host} drained with its data"),
            Self::HostCordoned { tenant, host, drain, .. } if **drain => write!(f, "host {tenant}/{host} drained"),
            Self::HostCordoned { tenant, host, cordoned: true, .. } => write!(f, "host {tenant}/{host} cordoned"),
            Self::HostCordoned { tenant, host, cordoned: false, .. } => write!(f, "host {tenant}/{host} not cordoned any more"),
            Self::HostReplaced { tenant, host, replaced } => match &replaced.by {
                Some(by) => write!(f, "machine of host {tenant}/{host} barred, and replaced by host {by}"),
                None => write!(f, "machine of host {tenant}/{host} barred"),
            },
            Self::HostDeclaredLost { tenant, host, lost: true } => write!(f, "host {tenant}/{host} declared lost"),
            Self::HostDeclaredLost { tenant, host, lost: false } => write!(f, "host {tenant}/{host} not declared lost any more"),
            Self::HostDistrusted { tenant, host, reason } => write!(f, "host {tenant}/{host} distrusted: {reason}"),
            Self::HostConnected { tenant, host, node, session, profile } => write!(f, "host {tenant}/{host} connected to node {node}, session {session}{}", if profile.is_some() { ", new profile" } else { "" }),
            Self::HostEnrolled { tenant, host, agent_key, .. } => write!(f, "host {tenant}/{host} is the machine with key {}", agent_key.short()),
            Self::HostWaited { tenant, host, waited_ms } => write!(f, "host {tenant}/{host} lost for {waited_ms} ms"),
            Self::ReadmissionStored { tenant, host, readmission } => write!(f, "host {tenant}/{host} {} a new certificate", if readmission.approved_until.is_some() { "may get" } else { "asks for" }),
            Self::TheftsStored { tenant, thefts } => write!(f, "stolen machines of tenant {tenant} knew {} credentials", thefts.hosts.values().map(|theft| theft.exposures.len()).sum::<usize>()),
            Self::HostLost { tenant, host } => write!(f, "host {tenant}/{host} lost"),
            Self::HostReported { tenant, host, .. } => write!(f, "host {tenant}/{host} reported a new profile"),
            Self::HostGraceEnded { tenant, host } => write!(f, "host {tenant}/{host} stayed away for the grace"),
            Self::HostRemoved { tenant, host, tombstone: Some(at) } => write!(f, "host {tenant}/{host} removed, tombstone {at}"),
            Self::HostRemoved { tenant, host, tombstone: None } => write!(f, "host {tenant}/{host} removed"),
            Self::ClusterApplied { tenant, written, .. } => write!(f, "cluster {tenant}/{written}"),
            Self::ClusterRemoved { tenant, cluster } => write!(f, "cluster {tenant}/{cluster} removed"),
            Self::ImageRegistered { tenant, application, .. } => write!(f, "image of {tenant}/{} registered", application.name),
            Self::ImageRemoved { tenant, digest } => write!(f, "image {tenant}/{} removed", &digest.to_string()[..15]),
            Self::PackageStored { tenant, written, version, .. } => write!(f, "package {tenant}/{written}, version {version}"),
            Self::PackageRemoved { tenant, package, version } => write!(f, "package {tenant}/{package} {version} removed"),
            Self::PackageExpirySet { tenant, package, version, expiry: crate::Expiry::UnusedSince(_) } => write!(f, "package {tenant}/{package} {version} is unused"),
            Self::PackageExpirySet { tenant, package, version, expiry: crate::Expiry::Never } => write!(f, "package {tenant}/{package} {version} no longer expires"),
            Self::PackageExpirySet { tenant, package, version, .. } => write!(f, "package {tenant}/{package} {version} expires when it is unused"),
            Self::DeploymentApplied { tenant, written, .. } => write!(f, "deployment {tenant}/{written}"),
            Self::DeploymentGraceEnded { tenant, deployment } => write!(f, "deployment {tenant}/{deployment} had no target for the grace"),
            Self::DeploymentSummarised { tenant, deployment, summary } => write!(f, "deployment {tenant}/{deployment} is {summary}"),
            Self::DeploymentTargetless { tenant, deployment, targetless } => write!(f, "deployment {tenant}/{deployment} has {}", if *targetless { "no target" } else { "targets" }),
            Self::DeploymentRemoved { tenant, deployment } => write!(f, "deployment {tenant}/{deployment} removed"),
            Self::DeploymentClusterTargeted { tenant, deployment, cluster, targeted: true, .. } => write!(f, "deployment {tenant}/{deployment} goes to {cluster}"),
            Self::DeploymentClusterTargeted { tenant, deployment, cluster, targeted: false, .. } => write!(f, "deployment {tenant}/{deployment} leaves {cluster}"),
            Self::DeploymentClusterSummarised { tenant, deployment, cluster, summary } => write!(f, "deployment {tenant}/{deployment} on {cluster} is {summary}"),
            Self::DeploymentClusterRemoved { tenant, deployment, cluster } => write!(f, "deployment {tenant}/{deployment} is gone from {cluster}"),
            Self::DeletionRequested { key, force: true } => write!(f, "deletion of {key} requested by force"),
            Self::DeletionRequested { key, force: false } => write!(f, "deletion of {key} requested"),
            Self::DeletionWaits { key, waiting_on } => write!(f, "deletion of {key} waits for {}", waiting_on.join(", ")),
            Self::JobCreated { key, .. } => write!(f, "job {key} created"),
            Self::JobUpdated { key, revived: None } => write!(f, "job {key} updated"),
            Self::JobUpdated { key, revived: Some(assignment) } => write!(f, "job {key} updated, copy {assignment} revived"),
            Self::StandbyEnded { key } => write!(f, "job {key} is no longer on standby"),
            Self::JobRetired { key } => write!(f, "job {key} retired"),
            Self::PlacementRetired { key, assignment, why } => write!(f, "job {key} copy {assignment} retired: {}", why.as_str()),
            Self::PlacementRemoved { key, assignment, why } => write!(f, "job {key} copy {assignment} {}", why.as_str()),
            Self::JobRemoved { key } => write!(f, "job {key} removed"),
            Self::HostDataReported { tenant, host } => write!(f, "host {tenant}/{host} reported its data"),
            Self::NewerJobsNoted { tenant, host, jobs } => write!(f, "host {tenant}/{host} has newer orders than the backup: {}", jobs.len()),
            Self::NewerJobReleased { key, host } => write!(f, "job {key} on {host} follows its deployment again"),
            Self::Redeployed { tenant, deployment } => write!(f, "deployment {tenant}/{deployment} replaces jobs that are newer than the backup"),
            Self::JobAdopted { key, host, assignment } => write!(f, "job {key} keeps its copy {assignment} on {host}, which has its newest data"),
            Self::JobAssigned { key, host } => write!(f, "job {key} assigned to {host}"),
            Self::JobExplained { key, text } => write!(f, "job {key} cannot be placed: {text}"),
            Self::JobReported { key, assignment, current } => write!(f, "job {key} copy {assignment} is {}", current.phase.as_str()),
            Self::JobStable { key, assignment } => write!(f, "job {key} copy {assignment} stable"),
            Self::ObjectApplied { tenant, written, spec } => write!(f, "{} {tenant}/{written}", spec.kind().word()),
            Self::ObjectRemoved { tenant, kind, name } => write!(f, "{} {tenant}/{name} removed", kind.word()),
            Self::RolloutStepped { tenant, deployment, step } => write!(f, "rollout of {tenant}/{deployment} {step}"),
            Self::ContentPut { tenant, repository, name, .. } => write!(f, "{name} pushed to {tenant}/{repository}"),
            Self::ContentRemoved { tenant, repository, name } => write!(f, "{name} removed from {tenant}/{repository}"),
            Self::JobPortsChanged { key, .. } => write!(f, "job {key} got other ports"),
            Self::ReleaseStored { key, release } => write!(f, "release {}/{key}: {}", key.tenant, release.timeline.last().map_or("", |note| &note.text)),
            Self::RunStored { key, run } => write!(f, "run {} of {}/{} by {}: {}", key.number, key.release.tenant, key.release, run.validator, run.phase().as_str()),
            Self::DeploymentFlagged { tenant, deployment, text } => write!(f, "flag of {tenant}/{deployment}: {}", text.as_deref().unwrap_or("none")),
            Self::JobExecuted { key, host, command } => write!(f, "command run in job {key} on {host}: {command}"),
            Self::PortForwarded { tenant, host, to, .. } => write!(f, "port-forward through host {tenant}/{host} to {to}"),
            Self::VolumeStored { key, volume } if let Some(restore) = &*volume.failed_restore => write!(f, "volume {key} on {} was not restored from {}: {}", key.host, restore.source.id, restore.failure.as_deref().unwrap_or_default()),
            Self::VolumeStored { key, volume } if let Some(restore) = &*volume.restore => write!(f, "volume {key} on {} is restored from {}: {}", key.host, restore.source.id, restore.failure.as_deref().unwrap_or(restore.step.as_str())),
            Self::VolumeStored { key, volume } if volume.deleting => write!(f, "deletion of volume {key} on {} requested", key.host),
            Self::VolumeStored { key, volume } => match (*volume.doubt, &volume.left_on) {
                (Some(doubt), _) => write!(f, "volume {key} on {} {}", key.host, doubt.as_str()),
                (None, Some(other)) => write!(f, "volume {key} is on {}, without the data on {other}", key.host),
                (None, None) => write!(f, "volume {key} is on {}", key.host),
            },
            Self::VolumeRemoved { key } => write!(f, "volume {key} on {} deleted", key.host),
            Self::DeploymentDeletesVolumes { tenant, deployment } => write!(f, "deployment {tenant}/{deployment} is deleted with its volumes"),
            Self::JobHeld { key, held: Some(held) } => write!(f, "job {key} is held: {}", held.text),
            Self::JobHeld { key, held: None } => write!(f, "job {key} is no longer held"),
            Self::SecretValuesKept { tenant, name, previous } => write!(f, "previous values of secret {tenant}/{name}: {}", previous.len()),
            Self::ChartEnds { key, ending, .. } => write!(f, "Helm release of job {key} ends: {ending:?}"),
            Self::ClusterKeepsReleases { tenant, cluster } => write!(f, "cluster {tenant}/{cluster} keeps its Helm releases"),
            Self::DeploymentLinked { tenant, deployment, links } => {
                let providers: Vec<_> = links.providers.values().map(crate::Name::as_str).collect();
                let providers = if providers.is_empty() { "no other".to_owned() } else { providers.join(", ") };
                write!(f, "deployment {tenant}/{deployment} requires {providers}{}", if links.automatic { ", and goes with its last user" } else { "" })
            }
            Self::ExtensionSourceSet { tenant: Some(tenant) } => write!(f, "new tenants get the extensions of {tenant}"),
            Self::DeploymentRolledBack { tenant, deployment, is_accepted: false } => write!(f, "deployment {tenant}/{deployment} is rolled back"),
            Self::DeploymentRolledBack { tenant, deployment, .. } => write!(f, "the rollback of deployment {tenant}/{deployment} is accepted"),
            Self::DataReturns { tenant, deployment } => write!(f, "the rollback of deployment {tenant}/{deployment} includes its data"),
            Self::CanarySet { tenant, deployment, clusters } => write!(f, "the update of deployment {tenant}/{deployment} has a canary of {}", clusters.len()),
            Self::RollbackNoted { tenant, deployment, .. } => write!(f, "the new generation of deployment {tenant}/{deployment} is a rollback"),
            Self::DeploymentExplained { tenant, deployment, reason } => write!(f, "deployment {tenant}/{deployment} has the reason {reason:?}"),
            Self::ExtensionSourceSet { tenant: None } => f.write_str("new tenants get no extensions"),
            Self::TaskStored { key, target } if target.reason.is_empty() => write!(f, "{key} is {}", target.state.as_str()),
            Self::TaskStored { key, target } => write!(f, "{key} is {}: {}", target.state.as_str(), target.reason),
            Self::TaskRemoved { key } => write!(f, "{key} removed"),
            Self::TaskRunStored { key, number, run } => write!(f, "run {number} of {key}: {}", run.progress.state.as_str()),
            Self::TaskRunRemoved { key, number } => write!(f, "run {number} of {key} forgotten"),
            Self::DatabaseStepped { tenant, database, rollout } if Some(rollout.urgent.max(rollout.urgent_labels)) > rollout.proofs.first().and_then(|proof| proof.change.first) => write!(f, "rollout of database {tenant}/{database} goes on without waiting for windows"),
            Self::DatabaseStepped { tenant, database, .. } => write!(f, "rollout of database {tenant}/{database} has passed its first wave"),
            Self::TaskControlled { owner, control, .. } if control.dropping => write!(f, "{owner} is being dropped"),
            Self::TaskControlled { owner, control, .. } if control.change.number > 0 && control.change.before.is_none() => write!(f, "the change of {owner} ignores freezes"),
            Self::TaskControlled { owner, control, .. } => write!(f, "{owner} {}", if control.cancelled { "cancelled" } else { "retried" }),
            Self::HostInherits { tenant, host, labels } => write!(f, "host {tenant}/{host} inherits {}", inherited(labels)),
            Self::ClusterInherits { tenant, cluster, labels } => write!(f, "cluster {tenant}/{cluster} inherits {}", inherited(labels)),
            Self::CalendarSet { tenant, window, zone, .. } => write!(f, "window {tenant}/{window} has its next times in {}", if zone.is_empty() { "UTC" } else { zone }),
            Self::HostRunsChanged { tenant, host, runs } => match runs.iter().max_by_key(|run| run.since) {
                Some(run) => write!(f, "{} {} on host {tenant}/{host} is {}{}{}", run.action.as_str(), run.operation, run.state.as_str(), if run.text.is_empty() { "" } else { ": " }, run.text),
                None => write!(f, "host {tenant}/{host} has no operations"),
            },
            Self::EntriesPinned { tenant, deployment, cluster, pinned } if pinned.is_empty() => write!(f, "deployment {tenant}/{deployment} follows the labels of {cluster}"),
            Self::EntriesPinned { tenant, deployment, cluster, .. } => write!(f, "deployment {tenant}/{deployment} keeps its settings on {cluster}"),
            Self::LabelsNoted { tenant, deployment, cluster, note: Some(note) } => write!(f, "deployment {tenant}/{deployment} on {cluster}: {}", note.text),
            Self::LabelsNoted { tenant, deployment, cluster, note: None } => write!(f, "deployment {tenant}/{deployment} on {cluster} misses no label"),
            Self::ValuesPinned { tenant, deployment, cluster, pinned } if pinned.is_empty() => write!(f, "deployment {tenant}/{deployment} has the values of the labels of {cluster}"),
            Self::ValuesPinned { tenant, deployment, cluster, .. } => write!(f, "deployment {tenant}/{deployment} keeps its values on {cluster}"),
            Self::ValuesFailed { tenant, deployment, cluster, failed } => write!(f, "failed label values of deployment {tenant}/{deployment} on {cluster}: {}", failed.len()),
            Self::DeploymentRelabelled { tenant, deployment } => write!(f, "deployment {tenant}/{deployment} is updated for changed labels"),
            Self::PinChanged { tenant, deployment, cluster, change } => write!(f, "pin of {tenant}/{deployment} on {cluster} {change}"),
            Self::RestartStepped { tenant, deployment, step } => write!(f, "restart of {tenant}/{deployment} {step}"),
            Self::AlertStored { key, alert: None } => write!(f, "alert {} of {}/{} removed", key.cause, key.tenant, key.notifier),
            Self::AlertStored { key, alert: Some(alert) } => write!(f, "alert {} of {}/{} {}", key.cause, key.tenant, key.notifier, if alert.is_firing() { "fires" } else { "is resolved" }),
            Self::DeliveryStored { tenant, notifier, delivery } => match (&delivery.failure, &delivery.batch) {
                (Some(failure), _) => write!(f, "notifier {tenant}/{notifier} fails: {}", failure.text),
                (None, Some(batch)) => write!(f, "notifier {tenant}/{notifier} sends message {}", batch.sequence),
                (None, None) => write!(f, "notifier {tenant}/{notifier} has no message under way"),
            },
            Self::SyncStored { tenant, source, text, .. } => write!(f, "source {tenant}/{source}: {text}"),
            Self::JobRestarted { key, .. } => write!(f, "job {key} restarted"),
            Self::HostProgramsSet { programs: Some(programs) } => write!(f, "hosts get the programs of image {}", programs.image),
            Self::RestoreConfirmed => write!(f, "the tokens of the restored backup are on"),
            Self::LeaseSet { lease } => write!(f, "the fleet's lease is {} ms, and losses wait for {} ms", lease.ttl_ms, lease.longest_ms),
            Self::HostProgramsSet { programs: None } => f.write_str("hosts get the program of the control node"),
            Self::RoutesConfirmed { tenant, host, released, .. } => write!(f, "host {tenant}/{host} has the present routes, and releases {} ports", released.len()),
            Self::JobRetried { key } => write!(f, "job {key} is to be tried again at once"),
            Self::JobDeadlineChanged { key } => write!(f, "job {key} has a new progress deadline"),
            Self::JobDeadlineRenewed { key } => write!(f, "progress deadline of job {key} begins anew"),
            Self::BackupStored { key, record: Some(record) } => write!(f, "backups of {key}: {record}"),
            Self::BackupStored { key, record: None } => write!(f, "backups of {key} forgotten"),
            Self::ClusterIsSlow { tenant, deployment, cluster } => write!(f, "deployment {tenant}/{deployment} still downloads on {cluster}"),
            Self::JobStalled { key } => write!(f, "job {key} missed its progress deadline"),
            Self::RoleBound { operator, scope, role, more_roles, limit, .. } => {
                write!(f, "{operator} is {role:?}")?;
                more_roles.iter().try_for_each(|role| write!(f, " and {role:?}"))?;
                write!(f, " {scope}")?;
                limit.iter().try_for_each(|limit| write!(f, " for {limit}"))
            }
            Self::RoleUnbound { operator, scope } => write!(f, "{operator} has no role {scope} any more"),
            Self::TokenCreated { id, uses, .. } => write!(f, "token {id} created for {uses} uses"),
            Self::TokenUsed { id } => write!(f, "token {id} used"),
            Self::TokenRevoked { id } => write!(f, "token {id} revoked"),
            Self::People(event) => write!(f, "{event}"),
            Self::Work(event) => write!(f, "{event}"),
            Self::NodeApplied { id, peer_addr, .. } => write!(f, "node {id} is at {peer_addr}"),
            Self::NodeMarked { id, alive: true } => write!(f, "node {id} is back"),
            Self::NodeMarked { id, alive: false } => write!(f, "node {id} is lost"),
            Self::NodeRemoved { id } => write!(f, "node {id} removed"),
            Self::FeatureLevelRaised { level } => write!(f, "feature level {level} is in force"),
        }
    }
}

fn inherited(labels: &crate::InheritedLabels) -> String {
    let all: Vec<_> = labels
        .iter()
        .map(|(key, label)| format!("{key}={} from {}", label.value, label.from))
        .collect();
    if all.is_empty() { "nothing".to_owned() } else { all.join(", ") }
}
