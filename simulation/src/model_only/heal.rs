//! The end of a run. Faults end; then everything has to converge within a time limit, stay unchanged for a
//! while, and agree.

use super::{simulation::ModelSimulation, workload::accept_backup};
use model::{Command, Deletion, State, StopWait, Timestamp};

/// Time limit for convergence, in ms: slow retries come every ten minutes, and up to a tenth later.
const BOUND_MS: u64 = 1_500_000;
/// After convergence nothing may be written for this long, in ms.
const QUIET_MS: u64 = 40_000;
/// A run has not converged while something is due within this time, in ms. It covers the quiet time.
const SOON_MS: u64 = 60_000;
/// Time between two checks, in ms.
const LOOK_MS: u64 = 1_000;

impl ModelSimulation {
    /// Ends all faults and waits for convergence.
    pub(crate) fn heal(&mut self) {
        let began = self.now;
        self.trace.line(began, || "faults are over".to_owned());
        self.healing = true;
        self.mend_everything();
        // By then every message on its way has arrived or is lost.
        self.run_until(began + 10_000);
        let mut why = String::new();
        while self.violation.is_none() && self.now < began + BOUND_MS {
            let until = self.now + LOOK_MS;
            self.run_until(until);
            self.sweep_sessions();
            match self.converged() {
                Ok(()) => {
                    self.stats.healed_ms = self.now - began;
                    return self.stay_quiet();
                }
                Err(reason) => why = reason,
            }
            if self.now == began + 60_000 + 10_000 {
                self.force_deletions();
            }
            if (self.now - began).is_multiple_of(60_000) {
                self.end_waits_of_the_restore();
                self.leave_data_of_deleted_hosts();
            }
        }
        if self.violation.is_none() {
            self.fail("convergence", format!("after {BOUND_MS} ms without faults: {why}"));
        }
    }

    /// The time until which nothing may be due in a run that has converged.
    pub(crate) fn soon(&self, state: &State) -> Timestamp {
        let clocks = self.nodes.iter().map(|node| node.wall(self.now));
        clocks.fold(state.globals.time, Timestamp::max).plus_ms(SOON_MS)
    }

    /// Repairs all links and starts all nodes and agents.
    pub(crate) fn mend_everything(&mut self) {
        self.network.mend_all();
        for node in 0..self.nodes.len() {
            self.nodes[node].lag_ms = 0;
            let incarnation = self.nodes[node].incarnation;
            self.restart_node(node, incarnation);
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].machine.calm(self.now);
            if let Some(agent) = &mut self.hosts[host].agent {
                agent.doomed = false;
            }
            self.start_agent(host);
        }
    }

    fn stay_quiet(&mut self) {
        let since = self.log.committed.len();
        self.trace.line(self.now, || "converged".to_owned());
        let until = self.now + QUIET_MS;
        self.run_until(until);
        if self.violation.is_none() {
            self.check_quiet(since);
            self.check_end();
        }
    }

    /// Declares hosts lost that have not reported since a restore: their `stop` jobs would wait for a day. Newer jobs
    /// return to the backup, because deletions may wait for them.
    fn end_waits_of_the_restore(&mut self) {
        let state = &self.nodes[0].state;
        let waits = state.hosts.iter().filter_map(|(at, _)| state.next_stop_wait(&at.0, &at.1));
        let long: Vec<_> = waits.filter(|wait| wait.waited_ms > BOUND_MS).collect();
        for StopWait { tenant, host, .. } in long {
            self.ask(Command::DeclareHostLost { tenant, host, lost: true }, true);
        }
        if let Some(command) = accept_backup(&self.nodes[0].state) {
            self.ask(command, true);
        }
    }

    /// These agents move no data, so the deletion of a host with data waits for the consent to go without it.
    fn leave_data_of_deleted_hosts(&mut self) {
        let all = self.nodes[0].state.hosts.iter().filter(|(_, row)| row.meta.deletion.is_some());
        for (tenant, host) in all.map(|(at, _)| at.clone()).collect::<Vec<_>>() {
            let (drain, without_data) = (true.into(), true.into());
            self.ask(
                Command::CordonHost { tenant, host, cordoned: true, drain, without_data },
                true,
            );
        }
    }

    /// Repeats with force every deletion that waits for a host which never comes back.
    fn force_deletions(&mut self) {
        if !self.hosts.iter().any(|host| host.dead) {
            return;
        }
        let waits = |deletion: Option<&Deletion>| deletion.is_some_and(|deletion| !deletion.force);
        let state = &self.nodes[0].state;
        let mut commands = Vec::new();
        for ((tenant, name), row) in state.deployments.iter() {
            if waits(row.meta.deletion.as_deref()) {
                let (tenant, deployment) = (tenant.clone(), name.clone());
                commands.push(Command::DeleteDeployment { tenant, deployment, force: true });
            }
        }
        for ((tenant, name), row) in state.clusters.iter() {
            if waits(row.meta.deletion.as_deref()) {
                let (tenant, cluster) = (tenant.clone(), name.clone());
                commands.push(Command::DeleteCluster {
                    tenant,
                    cluster,
                    force: true,
                    keep_releases: false.into(),
                });
            }
        }
        for ((tenant, name), row) in state.hosts.iter() {
            if waits(row.meta.deletion.as_deref()) {
                let (tenant, host) = (tenant.clone(), name.clone());
                commands.push(Command::DeleteHost { tenant, host, force: true });
            }
        }
        for command in commands {
            self.ask(command, true);
        }
    }
}
