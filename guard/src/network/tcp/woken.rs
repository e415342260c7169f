//! Keeps the futures that wait for rare events out of the way of a connection's data.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct Signal {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Polls a future only after its own wake-ups, whereas `select!` does so after each of the task. It must stay in one task.
pub(super) async fn when_woken(mut future: Pin<&mut impl Future<Output = ()>>) {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task });
    let waker = Waker::from(signal.clone());
    poll_fn(|_| {
        if signal.is_woken.swap(false, Ordering::Acquire) {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        } else {
            Poll::Pending
        }
    })
    .await;
}
