//! Starts the job, unless it could outlive its lease.

use std::io;

use super::Supervisor;
use crate::exec::{self, ExecJob, InitTarget};
use crate::files;
use crate::host_user::HostUser;
use crate::network::lasting::LastingAddress;
use crate::running_job::{LaunchedJob, launch_failure};
use crate::spec::{DriverKind, OnDisconnect};
use crate::state::{Containment, ExitReason, Isolation, JobExit};

impl Supervisor {
    pub(super) fn launch(&mut self) -> Result<LaunchedJob, JobExit> {
        // First, because it takes time of the lease.
        self.address = LastingAddress::start(&self.spec).map_err(|error| launch_failure(&error))?;
        if self.lease_bound().is_some_and(|stop_at| files::boottime_ms() >= stop_at) {
            return Err(JobExit::because(
                ExitReason::LeaseExpired,
                "not started: the host's remaining lease is shorter than the time the job needs to stop",
            ));
        }
        let mut isolation = Isolation::default();
        let launched = match self.spec.driver {
            DriverKind::Exec => {
                let user = HostUser::of(&self.spec).map_err(|error| launch_failure(&error))?;
                let own_ids = exec::contain(&mut isolation);
                self.check(&isolation)?;
                ExecJob::launch(
                    &self.dir,
                    &self.spec,
                    InitTarget::Modules(own_ids, user),
                    &mut isolation,
                )
            }
            DriverKind::Container => exec::launch_container(&self.dir, &self.spec, &mut isolation),
            DriverKind::Helm => Err(io::ErrorKind::Unsupported.into()),
            #[cfg(feature = "wasm")]
            DriverKind::Wasm => crate::wasm::launch(&self.dir, &self.spec, &mut isolation),
            #[cfg(not(feature = "wasm"))]
            DriverKind::Wasm => Err(io::Error::other("this build has no wasm driver")),
        };
        self.state.isolation = isolation;
        launched.map_err(|error| launch_failure(&error))
    }

    /// Rejects a `stop` job if a killed guard could leave processes behind.
    fn check(&self, isolation: &Isolation) -> Result<(), JobExit> {
        let kept = isolation.containment > Containment::ProcessGroup;
        if kept || self.spec.on_disconnect != OnDisconnect::Stop {
            return Ok(());
        }
        let message = format!("not started: {}", isolation.shortfalls.join("; "));
        Err(JobExit::because(ExitReason::StartFailed, message))
    }
}
