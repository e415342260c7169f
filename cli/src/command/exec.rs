//! `muster exec`: runs a command in a job and connects it with this terminal.

use crate::{
    command::{
        Session,
        logs::JobSelection,
        pods::{PodFlags, is_chart},
    },
    failure::{Failure, exit},
    global::GlobalFlags,
    render::Printer,
    retry::CallKind,
};
use api::{rpc, v1};
use futures::{Stream, StreamExt as _};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::{
    io::{IsTerminal, Read, Write, stderr, stdin, stdout},
    process::ExitCode,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Most bytes of input in one message.
const PART_BYTES: usize = 32 << 10;
/// Messages that wait for the control node.
const PARTS_AHEAD: usize = 4;

/// Flags of `muster exec`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster exec shop -- sh                                a shell in the first running job of a deployment\n  \
    muster exec shop/north/db/0 --user postgres -- psql\n  \
    muster exec shop/north/db/0 --host edge-3 -- cat /etc/hostname\n  \
    muster exec store/north --pod db-0 -- sh              a pod of a chart\n  \
    muster exec shop/north/db/0 -- pg_dump shop > shop.sql\n\
    \n\
    Exits with the code of the command. Standard input goes to the command: add < /dev/null in a loop that reads it.")]
pub struct Arguments {
    /// Job as `muster get jobs` shows it, DEPLOYMENT or DEPLOYMENT/CLUSTER
    #[arg(value_name = "JOB")]
    name: String,
    /// Host of the replica
    #[arg(long)]
    host: Option<String>,
    /// User in a container, as USER or USER:GROUP [default: the user of the job's program]
    #[arg(short, long)]
    user: Option<String>,
    #[command(flatten)]
    pod: PodFlags,
    /// Command with its arguments, after --
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<ExitCode, Failure> {
    let tenant = session.client.tenant().await?;
    let selection = JobSelection::parse(tenant, &arguments.name, arguments.host)?;
    let jobs = selection.jobs(session).await?;
    let copy = selection.running_copy(&jobs).or_else(|| selection.missing_copy(&jobs));
    let (mut copy, mut pod) = (copy.ok_or_else(|| selection.no_jobs())?, None);
    if arguments.pod.pod.is_some() || jobs.iter().all(is_chart) {
        let (chart, place) = arguments.pod.find(session, (&selection, &jobs), true).await?;
        (copy, pod) = (chart, Some(place));
    }
    let first = v1::ExecInput {
        pod,
        job: Some(selection.key(&copy)),
        host: copy.host.clone(),
        command: arguments.command,
        user: arguments.user.unwrap_or_default(),
        terminal: terminal_size(),
        ..v1::ExecInput::default()
    };
    let (input, messages) = connect(session, first).await?;
    attach(session.printer, input, messages).await
}

/// The size of the terminal, if both input and output are one.
pub fn terminal_size() -> Option<v1::TerminalSize> {
    size().filter(|_| stdin().is_terminal() && stdout().is_terminal())
}

/// Connects a command on this machine with this terminal. Returns its exit code.
///
/// # Errors
/// If the output ends without an exit code, or cannot be written.
pub async fn attach_terminal(
    input: mpsc::Sender<v1::ExecInput>,
    output: mpsc::Receiver<v1::ExecOutput>,
    global: &GlobalFlags,
) -> Result<ExitCode, Failure> {
    attach(Printer::new(global), input, ReceiverStream::new(output).map(Ok::<_, Status>)).await
}

async fn attach(
    printer: Printer,
    input: mpsc::Sender<v1::ExecInput>,
    messages: impl Stream<Item = Result<v1::ExecOutput, Status>> + Unpin,
) -> Result<ExitCode, Failure> {
    let has_terminal = terminal_size().is_some();
    let _raw = has_terminal.then(RawTerminal::new).flatten();
    read_input(input.clone());
    // `input` lives until the end, because the end of the call would end the command.
    tokio::select! {
        ended = print_output(printer, messages) => ended,
        never = send_sizes(&input), if has_terminal => match never {},
    }
}

/// Begins the call. Returns the queue for further input, and the output.
async fn connect(
    session: &Session,
    first: v1::ExecInput,
) -> Result<(mpsc::Sender<v1::ExecInput>, Streaming<v1::ExecOutput>), Failure> {
    let send = async |shared, timeout| {
        // The shared connection gives up on a stalled link early, so that other calls turn to the next node.
        let channel = session.client.own_channel().unwrap_or(shared);
        let (input, messages) = mpsc::channel(PARTS_AHEAD);
        // Cannot fail: the queue is new.
        drop(input.try_send(first.clone()));
        let messages = Box::pin(ReceiverStream::new(messages));
        Ok((input, channel.send(rpc::exec::Run, messages, Some(timeout)).await?))
    };
    // A command may have begun although no node answered, so it is not sent again.
    session.client.retry(CallKind::NotIdempotent, None, session.client.timeout, send).await
}

/// Passes the output on until the command ends. Returns its exit code.
async fn print_output(
    printer: Printer,
    mut messages: impl Stream<Item = Result<v1::ExecOutput, Status>> + Unpin,
) -> Result<ExitCode, Failure> {
    loop {
        let message =
            messages.next().await.transpose().map_err(|status| Failure::from_stream(&status))?;
        let Some(message) = message else {
            let remedy = "see `muster get jobs`: the job may have ended";
            let broke = "the connection to the command was lost".to_owned();
            return Err(Failure::of(exit::ERROR, "UNREACHABLE", broke, remedy));
        };
        if let Some(code) = message.exit_code {
            return Ok(ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)));
        }
        match message.stream() {
            // As for other programs, there is no place left to say that this failed.
            v1::LogStream::Stderr => drop(stderr().write_all(&message.data)),
            _ => printer.bytes(&message.data)?,
        }
    }
}

/// Sends standard input from a thread of its own: this program does not wait for the next key when it ends.
#[expect(clippy::disallowed_methods, reason = "reading standard input blocks")]
fn read_input(to: mpsc::Sender<v1::ExecInput>) {
    std::thread::spawn(move || {
        let mut part = vec![0; PART_BYTES];
        loop {
            let count = stdin().lock().read(&mut part).unwrap_or(0);
            let (data, end) = (part[..count].to_vec().into(), count == 0);
            let sent = to.blocking_send(v1::ExecInput { data, end, ..v1::ExecInput::default() });
            if end || sent.is_err() {
                return;
            }
        }
    });
}

/// Sends the terminal's size whenever it changes.
async fn send_sizes(to: &mpsc::Sender<v1::ExecInput>) -> ! {
    if let Ok(mut changes) = signal(SignalKind::window_change()) {
        while changes.recv().await.is_some() {
            // Fails if the command has just ended.
            drop(to.send(v1::ExecInput { terminal: size(), ..v1::ExecInput::default() }).await);
        }
    }
    std::future::pending().await
}

fn size() -> Option<v1::TerminalSize> {
    let size = tcgetwinsize(stdout()).ok()?;
    Some(v1::TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}

/// Passes every key on to the command as it is pressed. Dropping it sets the terminal back.
struct RawTerminal(Termios);

impl RawTerminal {
    fn new() -> Option<Self> {
        let before = tcgetattr(stdin()).ok()?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // If the terminal has gone, there is nothing to set back.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
