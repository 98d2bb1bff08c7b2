//! quinn's runtime on the executor of a shard. Everything stays on the executor's thread: quinn asks
//! for `Send`, which is granted by wrappers that panic on any other thread.

use std::{
    fmt,
    future::Future,
    io,
    net::UdpSocket,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use millrace_runtime::Sleep;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime};
use send_wrapper::SendWrapper;

use super::socket::Socket;

/// The executor of the thread that made it, for the endpoint with this socket.
#[derive(Debug)]
pub(super) struct ShardRuntime(pub Socket);

impl Runtime for ShardRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(ExactTimer(SendWrapper::new(Sleep::until(at))))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // The quorum shares its socket with replication, so the socket is emptied before clients are served.
        millrace_runtime::spawn_urgent(self.0.clone().drive(future)).detach();
    }

    fn wrap_udp_socket(&self, _: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        // quinn calls this only to replace an endpoint's socket.
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// quinn moves its timer with every packet. A timer that stayed at an earlier time would wake the shard for nothing
/// (kernel-notes.md#a-lone-replicated-record).
struct ExactTimer(SendWrapper<Sleep>);

impl fmt::Debug for ExactTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExactTimer").finish_non_exhaustive()
    }
}

impl AsyncTimer for ExactTimer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        *self.0 = Sleep::until(at);
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut *self.0).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_timer_that_is_moved_does_not_wake_its_task_at_the_earlier_time() {
        let polls = millrace_runtime::block_on(async {
            let began = Instant::now();
            let socket = Socket::new(UdpSocket::bind("127.0.0.1:0").expect("a free port"), 1_200);
            let mut timer = ShardRuntime(socket.expect("a socket")).new_timer(began + Duration::from_millis(20));
            let mut polls = 0;
            std::future::poll_fn(|cx| {
                polls += 1;
                if polls == 1 {
                    let _ = timer.as_mut().poll(cx);
                    timer.as_mut().reset(began + Duration::from_millis(200));
                }
                timer.as_mut().poll(cx)
            })
            .await;
            assert!(began.elapsed() >= Duration::from_millis(200));
            polls
        });
        assert_eq!(polls.expect("an executor"), 2);
    }
}
