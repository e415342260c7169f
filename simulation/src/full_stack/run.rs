//! Runs one seed in this process, on a thread with one paused runtime.

use super::{
    entropy,
    points::PointCounts,
    recorder::{BrokenRule, Recorder, RunCounters},
    settings::FullSettings,
    simulation::FullSimulation,
    trace::Trace,
};
use model::PlantedBug;
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, fs::File, io, panic};

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullReport {
    /// The seed.
    pub seed: u64,
    /// Hash of the trace.
    pub trace: u64,
    /// Number of lines in the trace.
    pub lines: u64,
    /// Counters of the run.
    pub figures: RunCounters,
    /// Number of faults that were drawn. They are numbered from 0.
    pub faults_drawn: u64,
    /// Named points of the product that were reached, and that had a fault.
    pub points: PointCounts,
    /// Simulated time of the run, in ms.
    pub world_ms: u64,
    /// The first violation.
    pub broken: Option<BrokenRule>,
}

thread_local! {
    static PANICKED: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs one seed. Call it once in each process: libraries keep counters in statics, which a second run would
/// see.
///
/// # Errors
/// The thread cannot be started, or the trace file cannot be created.
pub fn run_in_this_process(settings: FullSettings) -> io::Result<FullReport> {
    panic::set_hook(Box::new(|panic| {
        let text = panic.to_string();
        PANICKED.with_borrow_mut(|first| {
            first.get_or_insert(text);
        });
    }));
    let file = settings.trace.as_ref().map(File::create).transpose()?;
    let world = std::thread::Builder::new().name("world".to_owned()).spawn(move || {
        PlantedBug::plant_here(settings.bug);
        entropy::begin(settings.seed);
        let lived = panic::catch_unwind(panic::AssertUnwindSafe(|| live(&settings, file)));
        lived.unwrap_or_else(|_| Err(io::Error::other(panicked().unwrap_or_default())))
    })?;
    world.join().unwrap_or_else(|_| Err(io::Error::other("the simulation panicked")))
}

/// The first panic on this thread. Panics of tasks are not visible otherwise.
pub(super) fn panicked() -> Option<String> {
    PANICKED.with_borrow(Clone::clone)
}

fn live(settings: &FullSettings, file: Option<File>) -> io::Result<FullReport> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let report = runtime.block_on(async {
        entropy::clock_begins();
        let trace = Trace::begin(file);
        if trace.is_kept() {
            trace.take_logs();
        }
        let recorder = Recorder::new(trace);
        let points = Box::pin(run_phases(settings, &recorder)).await;
        let (trace, lines) = recorder.trace.end();
        let world_ms = recorder.age().as_millis() as u64;
        let (figures, broken) = (recorder.figures(), recorder.broken());
        let (seed, faults_drawn) = (settings.seed, recorder.faults_drawn());
        FullReport { seed, trace, lines, figures, faults_drawn, points, world_ms, broken }
    });
    // Remaining tasks would go on writing to the trace.
    runtime.shutdown_background();
    if entropy::draws() == 0 {
        return Err(io::Error::other(
            "random numbers and clock are the real ones: the libc overrides are missing",
        ));
    }
    if threads()? > THREADS {
        return Err(io::Error::other(
            "the product started a thread: its order is not reproducible",
        ));
    }
    Ok(report)
}

/// The thread that waits for the report, and the simulated one.
const THREADS: usize = 2;

fn threads() -> io::Result<usize> {
    Ok(std::fs::read_dir("/proc/self/task")?.count())
}

/// One in this many seeds gives a secret to jobs.
const SEEDS_WITH_SECRET: u64 = 4;

/// Creates the cluster, runs the faults or the scenario, waits for convergence and runs the final checks.
async fn run_phases(settings: &FullSettings, recorder: &Recorder) -> PointCounts {
    let mut simulation = match Box::pin(FullSimulation::found(settings, recorder.clone())).await {
        Ok(simulation) => simulation,
        Err(why) => {
            recorder.fail("founding", why);
            return PointCounts::default();
        }
    };
    if settings.faults.alerts {
        Box::pin(simulation.apply_notifier()).await;
    }
    if settings.faults.has_volumes() {
        Box::pin(simulation.found_backups()).await;
    }
    if settings.faults.moves {
        Box::pin(simulation.found_moves()).await;
    }
    match &settings.scenario {
        Some(scenario) => Box::pin(simulation.run_scenario(scenario)).await,
        None => simulation.suffer().await,
    }
    if !recorder.is_broken() && settings.faults.backups {
        Box::pin(simulation.drill()).await;
    }
    if !recorder.is_broken() && settings.faults.moves {
        Box::pin(simulation.finish_moves()).await;
    }
    if !recorder.is_broken() && settings.faults.updates {
        Box::pin(simulation.finish_updates()).await;
    }
    if !recorder.is_broken() {
        simulation.heal().await;
    }
    if !recorder.is_broken() && settings.seed.is_multiple_of(SEEDS_WITH_SECRET) {
        Box::pin(simulation.keep_a_secret()).await;
    }
    if !recorder.is_broken() {
        simulation.audit().await;
    }
    if let Some(panic) = panicked() {
        recorder.fail("panic", panic);
    }
    simulation.points_seen()
}
