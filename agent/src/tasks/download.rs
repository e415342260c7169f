//! The downloads of tasks: reports on slow ones, and the images that schedules will need without a link.

use model::{Digest, TaskProgress, TaskReport, TaskState};
use storage::Disk;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Activity, TaskRunner, TaskWorkResult};
use crate::agent_state::needed_by;
use crate::download_watch::{Contact, DownloadState};

impl<D: Disk> TaskRunner<D> {
    /// Looks at the downloads of all runs that are being prepared.
    pub(crate) fn follow_downloads(&mut self, contact: Contact) {
        for run in &self.journal.runs {
            if let Some(Activity::Preparing(_, watch)) = self.activities.get_mut(&run.claim) {
                let mut images = needed_by(&run.order.workload);
                let progress = images.find_map(|image| self.executor.images.progress(image));
                watch.update(progress, contact, Instant::now());
            }
        }
    }

    /// All that control should know. The download of a one-time run is not in the journal, because it ends with this process.
    pub(super) fn reports(&self) -> impl Iterator<Item = TaskReport> {
        let downloads = self.saved.runs.iter().filter_map(move |run| {
            let download = self.download_of(run.claim);
            // The journal has no news about a pending run, but control has to learn that its download has ended.
            let told = self.told.get(&(run.order.uid, run.order.assignment, run.number));
            let may_have_told = run.order.schedule.is_none() && self.earlier.contains(&run.claim);
            let has_ended = told.map_or(may_have_told, |told| told.download.is_some());
            if download.is_none() && !has_ended {
                return None;
            }
            Some(TaskReport {
                uid: run.order.uid,
                assignment: run.order.assignment,
                run: run.number,
                claim: run.claim,
                progress: TaskProgress {
                    message: download
                        .map_or_else(|| run.progress.message.clone(), DownloadState::text),
                    download: download.and_then(DownloadState::figures).into(),
                    ..run.progress.clone()
                },
            })
        });
        let others = self.saved.reports().filter(|report| self.download_of(report.claim).is_none());
        others.chain(downloads)
    }

    fn download_of(&self, claim: u64) -> Option<DownloadState> {
        let Activity::Preparing(_, watch) = self.activities.get(&claim)? else { return None };
        let run = self.saved.runs.iter().find(|run| run.claim == claim)?;
        let is_awaited = run.order.schedule.is_none() && run.progress.state == TaskState::Pending;
        watch.state().filter(|_| is_awaited)
    }

    fn images_of_schedules(&self) -> Vec<Digest> {
        let schedules = self.journal.schedules.iter();
        schedules.flat_map(|schedule| needed_by(&schedule.order.workload)).collect()
    }

    pub(super) fn fetch_for_schedules(&mut self) {
        let (images, executor) = (self.images_of_schedules(), self.executor.clone());
        let (wanted, unwanted) = oneshot::channel();
        self.fetching = Some((images.clone(), wanted));
        self.work.spawn(async move {
            let fetch = async {
                for image in images {
                    // The next round repeats it, and a run reports the reason.
                    drop(executor.fetch(image).await);
                }
            };
            tokio::select! {
                biased;
                () = fetch => {}
                _ = unwanted => {}
            }
            TaskWorkResult::Fetched
        });
    }

    /// Ends the round of downloads if the schedules need other images now. The next round continues those that stay.
    pub(super) fn end_unwanted_fetch(&mut self) {
        let needed = self.images_of_schedules();
        self.fetching.take_if(|(images, _)| *images != needed);
    }
}
