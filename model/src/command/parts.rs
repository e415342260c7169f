//! The parts of commands, and the context in which one is decided.

use super::Command;
use crate::{
    Added, AgentCapabilities, Assignment, Caller, Digest, DriverKind, ExtraRoles, Facts, JobError,
    JobKey, Labels, Name, Phase, Resources, Revision, Role, Scope, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// All inputs of a decision beside the state. The log entry holds them or determines them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Context {
    /// Revision of this command.
    pub revision: Revision,
    /// The leader's clock, never earlier than the command before.
    pub time: Timestamp,
    /// The feature level to decide by.
    pub feature_level: u32,
    /// Caller.
    pub caller: Caller,
    /// Identifies a repeated request; `None` for muster's own proposals, which are safe to repeat.
    pub request_id: Option<RequestId>,
}

/// Identifies a request across retries. It carries its time, so that old answers can be dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// Time of the request on the client's clock.
    pub at: Timestamp,
    /// 128 random bits.
    pub unique: u128,
    /// A hash of caller and request, which tells a repetition from another use of the id; 0 if it is unknown.
    pub request: Added<1018, u64>,
}

impl RequestId {
    /// An id whose request is unknown.
    pub fn new(at: Timestamp, unique: u128) -> Self {
        Self { at, unique, request: Added::default() }
    }
}

/// Name, labels and annotations from a user, with a guard against lost updates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Draft {
    /// Name.
    pub name: Name,
    /// Labels.
    pub labels: Labels,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
    /// Reject unless the resource has this revision; 0: reject unless it does not exist yet.
    pub if_revision: Option<Revision>,
}

/// Assigns a job to a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobAssignment {
    /// The job.
    pub key: JobKey,
    /// The host.
    pub host: Name,
    /// `Job::revision` that the planner saw. Rejected as stale when the job has changed since.
    pub seen: Revision,
}

/// An agent's report on one placement.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The job.
    pub key: JobKey,
    /// Assignment that the agent follows.
    pub assignment: Assignment,
    /// `Scheduled::revision` that the agent follows.
    pub order: Revision,
    /// Phase.
    pub phase: Phase,
    /// Revision of the spec that runs.
    pub spec_revision: Revision,
    /// Image that runs.
    pub image: Digest,
    /// Restarts under this assignment.
    pub restarts: u32,
    /// Whether the job's data stayed on another host.
    pub data_left_behind: bool,
    /// Last error.
    pub error: Option<JobError>,
    /// Whether an earlier version is ready on the order's ports, although the phase is not `Running`.
    #[serde(default)]
    pub still_ready: Added<1302, bool>,
    /// Whether its program has exited with code 0 and is not started again. The phase is `Running`, because the job
    /// follows its order.
    #[serde(default)]
    pub completed: Added<1543, bool>,
    /// The download that the order waits for, while bytes arrive. A quick one is not reported.
    #[serde(default)]
    pub download: Added<1651, Option<Box<crate::Download>>>,
    /// Like `still_ready`, for a version that lacks the order's ports. No route leads to it.
    #[serde(default)]
    pub ready_on_other_ports: Added<1713, bool>,
}

/// An agent's description of its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostProfile {
    /// Facts.
    pub facts: Facts,
    /// Resources for jobs.
    pub capacity: Resources,
    /// Runtimes offered.
    pub drivers: BTreeSet<DriverKind>,
    /// Whether the agent can contain `stop` jobs.
    pub fenced: bool,
    /// Feature level, addresses, ports and paths.
    pub agent: Added<611, AgentCapabilities>,
}

impl Command {
    /// Gives an operator one role.
    pub fn bind_role(operator: Name, scope: Scope, role: Role) -> Self {
        Self::BindRole {
            operator,
            scope,
            role,
            more_roles: ExtraRoles::default(),
            limit: None.into(),
        }
    }

    /// Gives an operator one role in a part of a tenant.
    pub fn bind_limited(operator: Name, tenant: Name, role: Role, limit: crate::RoleLimit) -> Self {
        let (scope, limit) = (Scope::Tenant(tenant), Some(Box::new(limit)).into());
        Self::BindRole { operator, scope, role, more_roles: ExtraRoles::default(), limit }
    }
}
