//! Sends the standard input of `muster run -i`.

use super::{POLL, TASK, TaskAction, WAITING_PATIENCE};
use crate::{
    archive_file::{file_failure, progress, read_parts},
    command::Session,
    failure::{Failure, exit},
    render::{number, word},
};
use api::{rpc, v1};
use std::{
    io::{self, IsTerminal},
    path::Path,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::ReceiverStream;

/// Whether a file or a pipe has input for this process.
pub(super) fn has_bytes() -> bool {
    !io::stdin().is_terminal()
        && rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|bytes| bytes != 0)
}

/// Sends the input to the task's host. If that fails, the task is cancelled: nobody else has its input.
pub(super) async fn send(session: &Session, resource: &str, waits: bool) -> Result<(), Failure> {
    let sent = tokio::select! {
        sent = send_when_placed(session, resource, waits) => sent,
        _ = tokio::signal::ctrl_c() => Err(not_started("it was interrupted")),
    };
    if sent.is_err() {
        // Otherwise its deadline ends it.
        drop(super::send(session, TaskAction::Cancel, resource, None, (false, 0)).await);
    }
    sent
}

fn not_started(why: &str) -> Failure {
    let message = format!("the task has not started, and is cancelled: {why}");
    Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, "run it again")
}

async fn send_when_placed(session: &Session, resource: &str, waits: bool) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let status = TASK.get(&session.client, resource).await?["status"].take();
        if status["finished"] == true {
            return Ok(());
        } else if number(&status["counts"]["PENDING"]) > 0 {
            break;
        } else if !waits && began.elapsed() >= WAITING_PATIENCE {
            return Err(not_started(&word(&status["text"])));
        }
        sleep(POLL).await;
    }
    let (parts, to_send) = mpsc::channel(2);
    // Cannot fail: the queue is new.
    drop(parts.try_send(v1::TaskInput { resource: resource.to_owned(), ..Default::default() }));
    let bar = progress("sending");
    let part = |data: Vec<u8>| v1::TaskInput {
        end: data.is_empty(),
        data: data.into(),
        ..Default::default()
    };
    let mut read_error = read_parts(Box::new(io::stdin()), (parts, part), bar.clone());
    let parts = Box::pin(ReceiverStream::new(to_send));
    // Without a deadline, because it takes as long as the input needs. The node has just answered.
    let answer = session.client.server().1.send(rpc::tasks::SendInput, parts, None).await;
    bar.finish_and_clear();
    match (answer, read_error.try_recv()) {
        (Ok(_), _) => Ok(()),
        (Err(_), Ok(error)) => Err(file_failure(Path::new("standard input"), &error)),
        (Err(status), Err(_)) => Err(Failure::from_status(&status)),
    }
}
