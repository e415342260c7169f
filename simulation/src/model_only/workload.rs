//! Users. They create the first resources, change them again and again, and send wrong requests. A request
//! without an answer is repeated with the same request id through another node.

mod acts;
mod alerts;
mod backups;
mod bad_updates;
mod breaking_change;
mod catalog;
mod claims;
mod databases;
mod features;
mod forwards;
mod git_sources;
mod host_configs;
mod kubernetes;
mod log_sinks;
mod metered_hosts;
mod migrations;
mod named_volumes;
mod operations;
mod people;
mod pins;
mod providers;
mod regions;
mod rehearsals;
mod releases;
mod restarts;
mod restores;
mod routes;
mod site_secrets;
mod site_services;
mod steps;
mod stop_after;
mod task_runs;
mod volumes;
mod windows;

pub(crate) use alerts::mail_notifier;
pub use breaking_change::ChangeKind;
pub(crate) use catalog::{cluster_of, package_of};
pub(crate) use host_configs::HeldConfigs;

pub(crate) use restores::accept_backup;

use super::{event::SimEvent, ledger::EPOCH_MS, ledger::Proposer, simulation::ModelSimulation};
use crate::names::operator;
use model::{Command, Outcome, RequestId, Timestamp};

/// Time until a user repeats a request, in ms.
const PATIENCE_MS: u64 = 3_000;
/// Tries of a request, unless it `keeps_trying`.
const TRIES_MAX: u32 = 5;

/// A request of a user.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: RequestId,
    pub(crate) command: Command,
    pub(crate) tries: u32,
    /// The first answer.
    pub(crate) answer: Option<Outcome>,
    /// Repeated until there is an answer.
    keeps_trying: bool,
}

/// All requests so far.
#[derive(Debug, Default)]
pub(crate) struct Users {
    pub(crate) requests: Vec<Request>,
    /// The newest run of an operation that each host has begun. Like the agent's journal, it outlasts a boot.
    begun_runs: std::collections::BTreeMap<usize, model::Revision>,
    backup: Option<Box<restores::Backup>>,
}

impl ModelSimulation {
    /// Sends a request and returns its number.
    pub(crate) fn ask(&mut self, command: Command, keeps_trying: bool) -> usize {
        let unique = u128::from(self.rng.next_u64() >> 1);
        let id = RequestId::new(Timestamp(EPOCH_MS + self.now), unique);
        let request = self.users.requests.len();
        self.users.requests.push(Request { id, command, tries: 0, answer: None, keeps_trying });
        self.send_request(request);
        request
    }

    fn send_request(&mut self, request: usize) {
        let up: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].up).collect();
        self.users.requests[request].tries += 1;
        let sent = self.users.requests[request].clone();
        if let Some(node) = self.rng.pick(&up).copied() {
            let proposal = (operator(), sent.command.clone());
            let origin = Proposer::User { request };
            self.propose_named(node, proposal.clone(), Some(sent.id.clone()), origin.clone());
            // A client without an answer cannot know that its first try arrived: some requests are sent
            // twice.
            if self.settings.faults.messages && !self.healing && self.rng.permille(60) {
                self.propose_named(node, proposal, Some(sent.id), origin);
            }
        }
        let at = self.now + PATIENCE_MS + self.rng.range(0, 500);
        self.at(at, SimEvent::Retry { request });
    }

    /// Repeats a request that has no answer.
    pub(crate) fn user_retries(&mut self, request: usize) {
        let sent = &self.users.requests[request];
        if sent.answer.is_none() && (sent.tries < TRIES_MAX || sent.keeps_trying) {
            self.send_request(request);
        }
    }

    /// Notes the answer to a request.
    pub(crate) fn user_answered(&mut self, request: usize, outcome: Outcome) {
        self.check_acknowledged(request, &outcome);
        let sent = &mut self.users.requests[request];
        if sent.answer.is_none() {
            self.stats.acknowledged += u64::from(outcome.result.is_ok());
            sent.answer = Some(outcome);
        }
    }
}
