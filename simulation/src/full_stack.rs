//! The **full-stack simulation**: control nodes and agents in one thread, from a seed.
//!
//! Control nodes run the real ledger (openraft), actors, sessions and services; agents run the real loop, memory and
//! sessions. Simulated are disks, stores, network, clocks and job processes, and the process's own random numbers and
//! time. `simulation/README.md` lists every replacement and its reason.
//!
//! One process runs one seed ([`run_in_this_process`]). [`run_processes`] starts many of them, and can run each seed twice
//! to compare the traces. Reading order: [`FullSettings`], `simulation` (all state, and the main loop), `control`, `edge`,
//! `net` with `message_transport`, `session_stream` and `byte_transport`, `users`, `faults`, `heal`, `observe`, and
//! `entropy`, which replaces random numbers and time.
//!
//! | oracle | invariant | checked |
//! |---|---|---|
//! | `replicas` | a revision has one state, on every node and after every restart, applied, loaded or rebuilt | each entry |
//! | `raft` | all logs agree, a leader has every committed entry, votes and commits never go back, a purged entry is in a snapshot | synced disks: one each second, each start, each check of `egress`, the end |
//! | `raft` | a majority of disks has every entry that a node knows to be committed | synced disks, every few seconds |
//! | `watch` | every revision arrives once and in order, is the same everywhere and continues the one before; compaction is reported | each event |
//! | `watch service` | the same for API clients, who get only what they asked for, and in the end the last change of every resource | each event, the end |
//! | `isolation` | a viewer of one tenant sees no other tenant, neither in a watch nor in a list | each event, and each bookmark without an event |
//! | `orphans`, `capacity`, `placement`, `rollout` | as in the model simulation | each entry that a node shows by itself |
//! | `egress` | votes, log entries, snapshots and reports are synced before they are answered or sent | each vote and snapshot, 1 in 40 of the others |
//! | `linearizability` | a request that begins after an answer gets no older revision, and a write a newer one | each answer |
//! | `exclusive` | a `stop` job runs once, counted on the machines | each start, four times a second |
//! | `secrets` | no disk has the value of a secret, and the hosts of its jobs get it | the end, one in 4 seeds |
//! | `single` | an agent has one step of a job under way | each start and stop |
//! | `lease` | no guard gets a longer lease than control grants, a `stop` job ends with its lease, and the host of a lost lease has none left | each grant, four times a second, each loss |
//! | `availability` | no job is stopped for its lease if its host could reach a node of a healthy majority throughout that lease | four times a second |
//! | `slow link` | a host on a slow link has a lease at least once a minute while it can reach a node of a healthy majority | four times a second |
//! | `alerts` | a lost host or cluster is named by one firing incident in time and until it returns, and the incident is then resolved in time; none fires before `for` | each accepted message, four times a second; with `--faults alerts` |
//! | `data` | restores bring the volumes of one instant, jobs wait for them, shown backups are complete, no loss is silent, and a barred machine gets no lease | each start, restore and removal, four times a second; with `--faults backups` |
//! | `data` | a move loses no write, and no volume has two writers | each start; with `--faults moves` |
//! | `data` | a listed copy has the data that its update found; data is set aside only on request, while no job runs, and is kept | each exchange, four times a second; with `--faults updates` |
//! | `memory` | an agent has synced a start before the job starts | each start |
//! | `panic` | nothing panics | four times a second |
//! | `log` | a crash of a healthy disk never leaves a log that cannot be opened | each start |
//! | `convergence` | without faults: one leader, equal nodes, all trusted hosts in contact, every job runs its ordered image or has a reason, no deletion is unfinished | the end |
//! | `quiescence` | for 45 s after convergence only `AdvanceTime` and rejected `ConnectHost` commands, and a few for each alert that changes, are written | the end |
//! | `invariants`, `deletion` | as in the model simulation | the end |
//! | `journal` | the journals of all nodes agree | the end |
//! | `acknowledged` | the journal has every acknowledged request once, with the same answer, and no request that was reported as not done | the end |
//! | `rebuild` | a node that lost its store rebuilds the same states from snapshot and log | the end |

mod alerts;
mod availability;
mod backups;
mod byte_transport;
mod checked_driver;
mod clock;
mod control;
mod edge;
pub mod entropy;
mod faults;
mod heal;
mod journals;
mod logs;
mod members;
mod message_transport;
mod net;
mod observe;
mod points;
mod process;
mod recorder;
mod run;
mod scenario_runner;
mod secrets;
mod session_stream;
mod settings;
mod simulation;
mod slow_links;
mod task_starts;
mod trace;
mod users;
mod watcher;

pub use points::PointCounts;
pub use process::{
    SeedBatch, SeedResult, TraceDifference, arguments, run_process, run_processes, run_twice,
};
pub use recorder::{BrokenRule, RunCounters};
pub use run::{FullReport, run_in_this_process};
pub use settings::{EnvironmentBug, FullSettings, TransportKind};
