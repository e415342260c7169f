//! Commands that operators run in jobs of this host, their work on its volumes, and their forwarded connections.
//!
//! Each has a connection of its own, so that a slow operator holds up nothing else. It also outlives the session, which
//! gives up on a stalled link much earlier.

use std::path::Path;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::network::RpcChannel;
use api::v1::{self, agents_client::AgentsClient, volume_task::Action};
use futures::{Stream, StreamExt as _};
use model::{Rejection, rejection::Code};
use rustix::process::{Pid, Signal, kill_process};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::backups::{DiskBackups, HistoryReader};
use crate::config::ForwardConfig;
use crate::driver::{CommandSpec, Driver, DriverError, JobCommand, JobId, LogStream};
use crate::drivers::guarded::command::start_command;
use crate::host::naming;
use crate::logs::{rejection_of, rejection_of_pod, unknown_job};
use crate::moves::DiskMoves;
use crate::port_forward::PortForwarder;
use crate::volumes::tasks;

/// Most bytes of output in one message.
const PART_BYTES: usize = 32 << 10;
/// Messages that wait for the operator.
const PARTS_AHEAD: usize = 4;
/// A program that a command left behind may keep its output open. Its output is read until it is silent for this long.
const SILENCE: Duration = Duration::from_millis(300);
/// Pause before another attempt to call the node.
const CALL_PAUSE: Duration = Duration::from_secs(1);

type Output = mpsc::Sender<v1::ExecOutput>;

/// The commands in progress. They end with this value.
pub(crate) struct CommandRunner {
    driver: Arc<dyn Driver>,
    forwarder: Arc<PortForwarder>,
    pub(crate) backups: Option<HistoryReader>,
    pub(crate) volumes: Option<DiskBackups>,
    pub(crate) moves: Option<DiskMoves>,
    /// With their ids. A node may ask twice for one command, and gives it to the first call.
    tasks: Mutex<Vec<(u64, JoinHandle<()>)>>,
}

impl CommandRunner {
    pub(crate) fn new(driver: Arc<dyn Driver>, forward: ForwardConfig) -> Self {
        let forwarder = Arc::new(PortForwarder::new(forward));
        Self {
            driver,
            forwarder,
            backups: None,
            volumes: None,
            moves: None,
            tasks: Mutex::default(),
        }
    }

    /// Asks the node behind `calls` for the command `id`, and runs it.
    pub(crate) fn start(&self, id: u64, calls: RpcChannel) {
        let (driver, forwarder) = (self.driver.clone(), self.forwarder.clone());
        let (backups, volumes) = (self.backups.clone(), self.volumes.clone());
        let moves = self.moves.clone();
        let task = tokio::spawn(async move {
            let work = run(&*driver, &forwarder, backups, volumes, moves, id, calls);
            if let Err(status) = Box::pin(work).await {
                tracing::info!(error = status.message(), "an exec command was interrupted");
            }
        });
        let mut tasks = storage::lock(&self.tasks);
        tasks.retain(|(_, task)| !task.is_finished());
        tasks.push((id, task));
    }

    /// Kills a command whose operator has gone.
    pub(crate) fn cancel(&self, id: u64) {
        let tasks = storage::lock(&self.tasks);
        tasks.iter().filter(|(own, _)| *own == id).for_each(|(_, task)| task.abort());
    }

    /// Kills all commands.
    pub(crate) fn cancel_all(&self) {
        storage::lock(&self.tasks).drain(..).for_each(|(_, task)| task.abort());
    }
}

impl Drop for CommandRunner {
    fn drop(&mut self) {
        self.cancel_all();
    }
}

/// Calls for a command for as long as a node waits. No command runs twice, because the node hands it out once.
async fn call(id: u64, calls: RpcChannel) -> Result<(Output, Streaming<v1::ExecInput>), Status> {
    let give_up_at = Instant::now() + api::limits::HOST_WAIT_MAX;
    loop {
        let (output, sent) = mpsc::channel(PARTS_AHEAD);
        // Cannot fail: the queue is new.
        drop(output.try_send(v1::ExecOutput { id, ..v1::ExecOutput::default() }));
        let mut client = AgentsClient::new(calls.clone());
        let status = match client.exec(ReceiverStream::new(sent)).await {
            Ok(input) => return Ok((output, input.into_inner())),
            Err(status) => status,
        };
        let is_final = matches!(
            status.code(),
            tonic::Code::NotFound | tonic::Code::PermissionDenied | tonic::Code::Unauthenticated
        );
        if is_final || Instant::now() >= give_up_at {
            return Err(status);
        }
        sleep(CALL_PAUSE).await;
    }
}

/// Sends the backups of `DEPLOYMENT/CLUSTER`; `None` if the operator has gone.
async fn list_backups(
    backups: Option<HistoryReader>,
    name: &str,
    input: &mut Streaming<v1::ExecInput>,
    output: &Output,
) -> Option<Result<(), Rejection>> {
    let Some(backups) = backups else {
        return Some(Err(Code::NoBackup.reject("this host makes no backups").at("host")));
    };
    let listed = tokio::select! {
        biased;
        listed = backups.list(name) => listed,
        () = async { while let Ok(Some(_)) = input.message().await {} } => return None,
    };
    let answer = match listed {
        Ok(history) => v1::ExecOutput { backup_history: Some(history), ..Default::default() },
        Err(rejection) => return Some(Err(rejection)),
    };
    output.send(answer).await.ok().map(Ok)
}

/// Passes a request of a move's new host on, and the answer back. Returns the exit code; `None` if that host has gone.
async fn send_move(
    moves: &DiskMoves,
    id: u64,
    input: &mut Streaming<v1::ExecInput>,
    output: &Output,
) -> Option<i32> {
    let (request, mut answer) = moves.send(id, None);
    let feed = async {
        while let Ok(Some(message @ v1::ExecInput { end: false, .. })) = input.message().await {
            drop(request.send(message.data).await);
        }
        // The decoder may hold back the last frame until its input ends.
        drop(request);
        while let Ok(Some(_)) = input.message().await {}
    };
    let pass = async {
        while let Some(data) = answer.recv().await {
            output.send(v1::ExecOutput { data, ..Default::default() }).await.ok()?;
        }
        Some(0)
    };
    tokio::select! {
        biased;
        code = pass => code,
        () = feed => None,
    }
}

async fn work_on_volumes(
    local: DiskBackups,
    asked: v1::ExecInput,
    input: &mut Streaming<v1::ExecInput>,
    output: &Output,
) -> Result<(), Rejection> {
    let copy = match tasks::exported(&asked) {
        Some(key) => local.copy_for_export(key).await.map_err(|error| {
            let message = format!("the volume is in use, and cannot be copied: {error}");
            tasks::failed(message, "stop its deployment with `muster stop`, and repeat the export")
        })?,
        None => None,
    };
    tasks::run(local.store, (asked, copy), input, output).await
}

async fn run(
    driver: &dyn Driver,
    forwarder: &PortForwarder,
    backups: Option<HistoryReader>,
    volumes: Option<DiskBackups>,
    moves: Option<DiskMoves>,
    id: u64,
    calls: RpcChannel,
) -> Result<(), Status> {
    let (output, mut input) = call(id, calls).await?;
    let gone = || Status::cancelled("the operator disconnected");
    let asked = input.message().await?.ok_or_else(gone)?;
    let ended = match (&asked.volume_task, volumes) {
        _ if asked.forward.is_some() => {
            let target = asked.forward.clone().unwrap_or_default();
            forwarder.run(driver, target, &mut input, &output).await.map(|()| 0)
        }
        _ if asked.lists_pods => match list_pods(driver, &asked).await {
            Ok(pods) => {
                let answer = v1::ExecOutput { pods: Some(pods), ..Default::default() };
                output.send(answer).await.map(|()| Ok(0)).map_err(|_| gone())?
            }
            Err(rejection) => Err(rejection),
        },
        (Some(task), _) if task.action() == Action::ListBackups => {
            let name = task.volumes.first().map_or("", String::as_str);
            list_backups(backups, name, &mut input, &output).await.ok_or_else(gone)?.map(|()| 0)
        }
        (Some(task), _) if task.action() == Action::SendMove => {
            let moves = moves.ok_or_else(gone)?;
            Ok(send_move(&moves, task.revision, &mut input, &output).await.ok_or_else(gone)?)
        }
        (Some(_), Some(local)) => {
            work_on_volumes(local, asked, &mut input, &output).await.map(|()| 0)
        }
        (None, Some(local)) if !asked.input_of.is_empty() => {
            crate::tasks::input::receive(local.store.root(), &asked.input_of, &mut input)
                .await
                .map(|()| 0)
        }
        (Some(_), None) => {
            Err(Code::UnknownVolume.reject("this host does not support volumes").at("host"))
        }
        (None, _) => match begin(driver, &asked).await {
            Ok(command) => Ok(serve(command, &mut input, &output).await.ok_or_else(gone)?),
            Err(rejection) => Err(rejection),
        },
    };
    let last = match ended {
        Ok(code) => v1::ExecOutput { exit_code: Some(code), ..v1::ExecOutput::default() },
        Err(rejection) => {
            let rejection = Some(api::convert::rejection::to_proto(&rejection));
            v1::ExecOutput { rejection, ..v1::ExecOutput::default() }
        }
    };
    drop(output.send(last).await);
    drop(output);
    // Dropping the answer now would reset the call, and with it what is still on its way. The link or the reader may
    // be slow, and the node ends the answer when the reader is done or gone.
    while let Ok(Some(_)) = input.message().await {}
    Ok(())
}

/// Runs a command in the job of a folder, without an agent. The last message has its exit code.
///
/// # Errors
/// If the command cannot be started.
pub async fn run_command(
    dir: &Path,
    asked: v1::ExecInput,
    input: mpsc::Receiver<v1::ExecInput>,
    output: mpsc::Sender<v1::ExecOutput>,
) -> std::io::Result<()> {
    let terminal = asked.terminal.as_ref().map(size_of);
    let command = CommandSpec { command: asked.command, user: asked.user };
    let command = start_command(Path::new("/proc/self/exe"), dir, &command, terminal)?;
    let mut input = ReceiverStream::new(input).map(Ok::<_, Status>);
    let exit_code = serve(command, &mut input, &output).await;
    drop(output.send(v1::ExecOutput { exit_code, ..v1::ExecOutput::default() }).await);
    Ok(())
}

async fn begin(driver: &dyn Driver, asked: &v1::ExecInput) -> Result<JobCommand, Rejection> {
    let (job, terminal) = (job_of(asked)?, asked.terminal.as_ref().map(size_of));
    if let Some(place) = &asked.pod {
        if !asked.user.is_empty() {
            let rule = "Kubernetes runs a command only as the user of its container";
            return Err(api::reason::bad_field("user", rule, "leave out the user"));
        }
        let run =
            async { driver.pods_or_error()?.run(&job, place, &asked.command, terminal).await };
        return run.await.map_err(|error| rejection_of_pod(&error));
    }
    let command = CommandSpec { command: asked.command.clone(), user: asked.user.clone() };
    let begun = driver.exec(&job, &command, terminal).await;
    begun.map_err(|error: DriverError| rejection_of(&error))
}

async fn list_pods(driver: &dyn Driver, asked: &v1::ExecInput) -> Result<v1::PodList, Rejection> {
    let job = job_of(asked)?;
    let list = async { driver.pods_or_error()?.list(&job).await };
    list.await.map_err(|error| rejection_of_pod(&error))
}

fn job_of(asked: &v1::ExecInput) -> Result<JobId, Rejection> {
    let key = api::convert::job::key_from_proto("job", asked.job.clone())?;
    naming::job_id(&key).ok_or_else(unknown_job)
}

fn size_of(terminal: &v1::TerminalSize) -> Winsize {
    let cells = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
    let (ws_row, ws_col) = (cells(terminal.rows), cells(terminal.columns));
    Winsize { ws_row, ws_col, ws_xpixel: 0, ws_ypixel: 0 }
}

/// Passes input and output on until the command ends. Returns its exit code, or `None` if the operator has gone: then the
/// command is killed.
async fn serve(
    command: JobCommand,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &Output,
) -> Option<i32> {
    let JobCommand { mut process, input: stdin, outputs, terminal } = command;
    let pid = process.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let pumps = outputs.into_iter().map(|(stream, from)| pump(from, stream, output));
    let all_read = futures::future::join_all(pumps);
    let ended = async {
        tokio::pin!(all_read);
        let wait = process.wait();
        tokio::pin!(wait);
        let status = tokio::select! {
            biased;
            _ = &mut all_read => return wait.await,
            status = &mut wait => status,
        };
        while timeout(SILENCE, &mut all_read).await.is_err() {
            if output.capacity() == output.max_capacity() {
                break;
            }
        }
        status
    };
    let feed = async {
        let mut stdin = Some(stdin);
        while let Some(Ok(message)) = input.next().await {
            if let (Some(size), Some(terminal)) = (&message.terminal, &terminal) {
                // Fails if the command has just ended.
                let _ = tcsetwinsize(terminal, size_of(size));
                // `kubectl` has no controlling terminal, which would tell it.
                let _ = pid.map(|pid| kill_process(pid, Signal::WINCH));
            }
            if let Some(to) = &mut stdin
                && to.write_all(&message.data).await.is_err()
            {
                stdin = None;
            }
            if message.end {
                stdin = None;
            }
        }
    };
    let status = tokio::select! {
        biased;
        status = ended => status,
        () = feed => return None,
        // A command that reads nothing keeps `feed` from noticing a broken connection.
        () = output.closed() => return None,
    };
    Some(status.map_or(-1, exit_code))
}

fn exit_code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}

async fn pump(mut from: impl AsyncRead + Unpin, stream: LogStream, output: &Output) {
    let stream = match stream {
        LogStream::Stdout => v1::LogStream::Stdout,
        LogStream::Stderr => v1::LogStream::Stderr,
    };
    let mut part = vec![0; PART_BYTES];
    // A terminal ends with an error.
    while let Ok(count @ 1..) = from.read(&mut part).await {
        let data = part[..count].to_vec().into();
        let message = v1::ExecOutput { stream: stream.into(), data, ..v1::ExecOutput::default() };
        if output.send(message).await.is_err() {
            return;
        }
    }
}
