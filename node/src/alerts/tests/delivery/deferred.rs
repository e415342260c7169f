//! Mails to a team, one of whose mailboxes is refused for a while.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const BUSY: &str = "busy@example.com";

#[derive(Default)]
struct Relay {
    is_open: AtomicBool,
    /// A line for each recipient and alert.
    mails: Mutex<Vec<String>>,
}

impl Sender for Relay {
    fn send<'a>(
        &'a self,
        notifier: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        let (reached, deferred): (Vec<String>, Vec<String>) =
            notifier.to.iter().cloned().partition(|to| to != BUSY || self.is_open.load(Relaxed));
        for to in &reached {
            let lines = firing(std::slice::from_ref(message)).into_iter();
            self.mails.lock().unwrap().extend(lines.map(|fires| format!("{to} {fires}")));
        }
        let error = SendError {
            is_partial: !reached.is_empty(),
            deferred,
            ..SendError::new("450", "wait")
        };
        Box::pin(std::future::ready(if error.deferred.is_empty() { Ok(()) } else { Err(error) }))
    }
}

#[tokio::test]
async fn deferred_recipient_gets_the_newest_notice_once_and_holds_up_nobody() {
    let team = Notifier { to: vec![BUSY.to_owned(), "ann@example.com".to_owned()], ..mail() };
    let first = Plane::new(&[("ops", team)]).await;
    for ends in [false, true] {
        let (plane, relay) = (first.with_state(first.state()), Arc::new(Relay::default()));
        let take = || std::mem::take(&mut *relay.mails.lock().unwrap());
        start(&plane.context, relay.clone());
        minutes(3).await;
        assert_eq!(take(), ["ann@example.com true"]);
        if ends {
            plane.must(connect(1, None)).await;
            minutes(12).await;
            assert_eq!(take(), ["ann@example.com false"]);
        }
        assert!(plane.has_problem("notifiers/ops"));
        relay.is_open.store(true, Relaxed);
        minutes(11).await;
        assert_eq!(take(), [format!("{BUSY} {}", !ends)]);
        assert!(!plane.has_problem("notifiers/ops"));
        plane.context.stop.cancel();
    }
}
