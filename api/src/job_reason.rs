//! Reasons why a job does not run: one word each, with its meaning. Agents report them for copies,
//! and control sets them for jobs. Each has a paragraph in `docs/job-reasons.md`.

/// Every reason with its meaning, in the order of the page.
pub const ALL: &[(&str, &str)] = &[
    ("COMPLETED", "the program exited successfully and is restarted"),
    ("CRASHED", "the program exited with an error or was killed by a signal"),
    ("OOM", "the kernel killed the program: it used more memory than its limit"),
    ("GUARD_LOST", "the job ended with its guard, which was killed or lost in a reboot"),
    ("UNHEALTHY", "a health probe failed, so the program was terminated and is restarted"),
    ("UNSTABLE", "it has kept crashing soon after an update, which may not be the cause"),
    ("REGRESSION", "it has kept crashing soon after an update, which should be taken back"),
    ("UNREADY", "it runs, but its health probes do not succeed"),
    ("EXITED_UNREADY", "the program exited with code 0 before its health check had ever passed"),
    ("WAITING", "it starts after another application of its group"),
    ("DEFERRED", "its update or restart waits until a busy application is idle"),
    ("DEFER_EXPIRED", "it was still busy at the end of its `maxDefer`, so the change went ahead"),
    ("DRIFT", "it is running, but its Kubernetes objects were modified externally"),
    ("OTHER_IMAGE", "it is running, but a pod has another image than its package carries"),
    ("NO_MIRROR", "it is running, but its pods do not get their images from the agent"),
    ("NO_ANSWER", "the Kubernetes cluster of a chart does not answer in time"),
    ("CHART_NOT_ENDED", "its Helm release could not be uninstalled or scaled to zero"),
    ("LEASE_EXPIRED", "the host's lease ended, so a `stop` job was terminated"),
    ("LOOPBACK", "it runs, but listens only on loopback at a port that a route names"),
    ("ADDRESS", "it runs, but its host has lost its address, or another machine answers for it"),
    ("STOPPED", "it was told to stop"),
    ("DRIVER", "the program could not be started"),
    ("IMAGE", "the image could not be fetched, verified or unpacked on the host"),
    ("DOWNLOAD_STALLED", "its download has had no data for five minutes"),
    ("SPEC", "the workload is inconsistent or needs something that the host does not have"),
    ("NO_DRIVER", "the host has no driver of that kind"),
    ("ISOLATION", "the host cannot isolate the job as its policy needs"),
    ("PROGRAM", "a module could not be started or compiled"),
    ("NO_LEASE", "too little of the host's lease is left to start a `stop` job"),
    ("GUARD", "the guard does not answer, or could not be started"),
    ("STILL_RUNNING", "the previous workload has not stopped yet"),
    ("UNKNOWN_JOB", "the driver of the host does not know the job"),
    ("DISK", "a file operation failed on the host"),
    ("PORT_TAKEN", "another program on the host is using a port of the job"),
    ("NO_ADDRESS", "the host does not have the address of a published port"),
    ("NOT_MOUNTED", "the disk of one of the job's folders is not mounted"),
    ("NO_DEVICE", "a CDI device of the job is not ready on the host"),
    ("NO_SECRET", "a secret that the job names is not set"),
    ("UNSCHEDULABLE", "no host in the cluster can run the job now"),
    ("UPDATE_HELD", "the job keeps its version, because the new one cannot be placed"),
    ("PROGRESS_DEADLINE", "the job did not reach its desired state within its progress deadline"),
];

/// The meaning of a reason, in half a sentence; `None` for an unknown one.
pub fn meaning(reason: &str) -> Option<&'static str> {
    ALL.iter().find(|(code, _)| *code == reason).map(|(_, meaning)| *meaning)
}

/// The message of a task that failed with this exit code and no other cause. Deployed agents send it, so it cannot change.
pub fn exit_message(code: i32) -> String {
    format!("exit code {code}")
}

pub use model::without_retry_note;
