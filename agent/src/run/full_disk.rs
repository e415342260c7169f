//! The work of the main loop while the disk is full.

use model::{Component, Facts};
use storage::Disk;

use super::{AgentLoop, RunError};
use crate::agent_state::StateRecord;
use crate::host::add_component;
use crate::host_files::reserve::Shortage;
use crate::reconcile::{ActiveStep, Step};

impl<D: Disk> AgentLoop<D> {
    pub(super) fn lacks_room(&self) -> bool {
        self.log.state().is_disk_full() || self.log.shortage() != Shortage::Nobody
    }

    /// Removes unused images when the disk becomes full. Saves the state and refills the reserve, if the disk has room again.
    pub(super) async fn look_for_room(&mut self) -> Result<(), RunError> {
        let is_short = self.log.shortage() != Shortage::Nobody;
        if !std::mem::replace(&mut self.usage.was_disk_short, is_short) && is_short {
            Box::pin(self.refresh_host()).await;
        }
        self.log.remember(&[]).await?;
        if let Some(reserve) = &self.log.reserve {
            reserve.refill();
        }
        Ok(())
    }

    /// Leaves out starts and downloads if the disk had no room for the records of this plan.
    pub(super) async fn without_unsaved_starts(
        &mut self,
        steps: Vec<Step>,
    ) -> Result<Vec<Step>, RunError> {
        if !self.log.state().is_disk_full() {
            return Ok(steps);
        }
        let (stops, starts): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| step.busy() == ActiveStep::Stopping);
        let starts = starts.iter().filter(|step| step.busy() == ActiveStep::Starting);
        let ended = starts.map(|step| StateRecord::Ended { key: step.key().clone() });
        self.log.remember(&ended.collect::<Vec<_>>()).await?;
        Ok(stops)
    }

    /// Tells control when the disk becomes full, and when it has room again.
    pub(super) fn report_full_disk(&self) {
        let is_problem = |component: &Component| {
            component.kind == Component::PROBLEM && component.name == Component::DISK_FULL
        };
        let told = self.hello.borrow().profile.facts.components.iter().any(is_problem);
        if told != self.lacks_room() {
            self.refresh_profile();
        }
    }

    pub(super) fn add_disk_problem(&self, facts: &mut Facts) {
        if self.lacks_room() {
            let folder = self.config.data.display();
            let detail = format!(
                "free up space in {folder}; until then jobs may not start, and updates may wait"
            );
            add_component(facts, Component::PROBLEM, Component::DISK_FULL, &detail);
        }
    }
}
