//! The domain of muster: resources, commands, events, and the functions `decide` and `evolve`.
//!
//! `decide(&State, &Context, &Command)` rejects a command or returns events. `evolve` applies
//! events; it is the only writer of state and never fails. Both are pure: no IO, no async, no
//! clock, no randomness, no hash order. The replicated log holds commands, so every control node
//! decides alike.
//!
//! Reading order: [`Name`], [`Meta`], the resources ([`Tenant`], [`Host`], [`Cluster`],
//! [`Package`], [`Deployment`], [`Job`]), [`Command`], then `decide`, `evolve`, `rollup`,
//! `invariants`.

mod access;
mod added;
mod apply;
mod batch_depth;
mod cluster;
mod command;
mod content;
mod deadlines;
mod decide;
mod deployment;
mod digest;
mod event;
mod evolve;
mod feasible;
mod feature_level;
mod hash;
mod history;
mod host;
mod id;
mod index;
pub mod invariants;
mod job;
mod job_counts;
mod lease;
pub mod limits;
mod meta;
mod name;
mod object;
mod package;
mod planted;
mod ports;
mod process;
mod read;
pub mod rejection;
mod release;
mod remaining;
mod resolve;
pub mod retry;
mod rollout;
mod rollup;
mod rows;
mod serving;
mod state;
mod state_loader;
mod table;
mod tenant;
mod time;
mod upcoming;
mod volume;
mod workload;

pub use access::{
    Caller, ControlNode, MoreRoles, RemovedNode, Role, RoleBinding, Scope, Token, TokenKind,
};
pub use added::{Added, FIRST_LEVEL, added_variant, at_level};
pub use apply::{Applied, Stamp};
pub use cluster::{Cluster, ClusterSpec};
pub use command::{Assign, Command, Context, Draft, HostProfile, Report, RequestId};
pub use content::*;
pub use decide::{decide, is_evictable, is_placeable, rollout_allowance};
pub use deployment::{
    ClusterOverride, Counts, Deployment, DeploymentCluster, DeploymentRevision, DeploymentSpec,
    DeploymentState, FrozenPartitions, Override, Strategy, Targets,
};
pub use digest::{BadDigest, Digest};
pub use event::{Event, Removal, Retirement, Summary, WrittenMeta};
pub use evolve::evolve;
pub use feasible::{Obstacle, feasible, waits_for};
pub use feature_level::{FEATURE_LEVEL_MAX, LEVEL_EXEC};
pub use hash::HASH_FORMAT;
pub use host::{AgentOffer, Component, Contact, DriverKind, Facts, Host, HostState, Resources};
pub use id::{Assignment, NodeId, Revision, Uid};
pub use job::{
    Current, ExecRecord, Job, JobError, JobKey, Phase, Placement, ReportNumber, Scheduled, Slot,
    Trouble, Workload,
};
pub use lease::{Heartbeats, LeaseTimes, SessionStatus, session_status};
pub use meta::{Condition, Deletion, Indicator, Labels, Meta, OwnerRef, Status};
pub use name::{BadName, Name};
pub use object::*;
pub use package::{Application, Image, ImageParts, OnDisconnect, Package, Value, Version};
pub use planted::PlantedBug;
pub use process::Process;
pub use read::Order;
pub use rejection::{Class, Outcome, Rejection, Reply};
pub use release::*;
pub use resolve::filled;
pub use rollout::{
    EarlierSpec, OnFailure, Rollout, RolloutPhase, RolloutStep, Wave, WaveClusters, rollout_step,
};
pub use serving::{Copies, PortNumbers, Probe, ProbeCheck, ProbePort, Probes, Serving};
pub use state::{DueItem, Globals, Key, Row, RowChange, State, Tombstone};
pub use state_loader::{JobsHash, StateLoader};
pub use table::Table;
pub use tenant::Tenant;
pub use time::{Clock, Timestamp};
pub use upcoming::{Stabilizing, Upcoming, UpcomingByDeployment};
pub use volume::Volume;
pub use workload::{expected_jobs, expected_jobs_on, expected_workload, is_synced, is_update};
