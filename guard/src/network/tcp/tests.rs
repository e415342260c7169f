//! The two ways of data, between sockets on the loopback interface.

use std::io::Write;

use super::*;

/// A sender, and the relay's socket for it.
async fn pair() -> (std::net::TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    sender.set_nodelay(true).unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    setsockopt(&stream, sockopt::OobInline, &true).unwrap();
    (sender, stream)
}

#[tokio::test]
async fn both_ways_pass_urgent_data_without_a_further_packet() {
    for is_bulk in [false, true] {
        let ((mut sender, from), (mut receiver, to)) = (pair().await, pair().await);
        sender.write_all(b"before ").unwrap();
        send(sender.as_raw_fd(), b"u", MsgFlags::MSG_OOB).unwrap();
        sender.write_all(b" after").unwrap();
        let (buffers, mut received) = (Buffers::default(), [0; 14]);
        let mut missing = received.len();
        while missing > 0 {
            let filled = from.async_io(Interest::READABLE, || buffers.fill(&from, is_bulk));
            let (data, bytes) = timeout(CONNECT_MAX, filled).await.unwrap().unwrap();
            assert_eq!(data.send_last(bytes, &to).unwrap(), bytes);
            missing -= bytes;
        }
        io::Read::read_exact(&mut receiver, &mut received).unwrap();
        assert_eq!(&received, b"before u after");
    }
}

#[tokio::test]
async fn copy_continues_where_a_short_write_ended() {
    let (receiver, to) = pair().await;
    assert_eq!(Data::Copied(b"sent, left".to_vec()).send_last(4, &to).unwrap(), 4);
    drop(to);
    assert_eq!(io::read_to_string(receiver).unwrap(), "left");
}

#[tokio::test]
async fn rare_future_is_polled_only_for_its_own_event() {
    let (event, mut polls) = (Notify::new(), 0);
    {
        let mut notified = pin!(event.notified());
        let counted = pin!(std::future::poll_fn(|context| {
            polls += 1;
            notified.as_mut().poll(context)
        }));
        let busy = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            event.notify_one();
        };
        tokio::join!(when_woken(counted), busy);
    }
    assert_eq!(polls, 2);
}
