//! The runtimes, each of which runs a driver's keeper in its own way.

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    thread,
};

use super::shared::{DriverShared, Kept};
use crate::network::Machine;

#[cfg(all(feature = "glommio", millrace_portable))]
compile_error!("the feature `glommio` of millrace-client needs Linux and its epoll backend");

/// Decides whether a client's methods block or are async, and where its background work runs.
#[expect(private_bounds, reason = "only this crate implements it")]
pub trait Runtime: Spawn + Send + Sync + Unpin + 'static {}

/// A runtime whose clients have async methods.
pub trait AsyncRuntime: Runtime {}

pub(super) trait Spawn {
    const IS_BLOCKING: bool;

    fn spawn_keeper<M: Machine>(shared: Arc<DriverShared<M>>) -> io::Result<()>;

    /// Makes a task yield if it has used up its turn, although what it asks for is ready.
    #[inline]
    fn poll_budget(_: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

/// Methods block the calling thread, or [spin](crate::Config::spin). Each client has one background
/// thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Blocking;

impl Runtime for Blocking {}

impl Spawn for Blocking {
    const IS_BLOCKING: bool = true;

    fn spawn_keeper<M: Machine>(shared: Arc<DriverShared<M>>) -> io::Result<()> {
        keep_on_thread(shared, || {})
    }
}

/// Starts a thread that runs the keeper, and calls `ended` after its last round.
fn keep_on_thread<M: Machine>(shared: Arc<DriverShared<M>>, ended: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let keeper = move || {
        while !matches!(shared.keep(), Kept::Finished) {
            #[cfg(not(millrace_portable))]
            shared.relief.as_ref().expect("a blocking driver has one").sleep();
            #[cfg(millrace_portable)]
            shared.poller.events(&mut Vec::new(), true);
        }
        ended();
    };
    thread::Builder::new()
        .name("millrace-keeper".into())
        .spawn(keeper)
        .map(drop)
}

/// Methods are async. Each client has one task on the Tokio runtime in which it was created, which
/// needs `enable_io`. A thread stands in for that task while other tasks keep it from running. On
/// other systems than Linux, a thread does all of the background work.
///
/// `send` and `recv` take part in Tokio's cooperative scheduling. Once the runtime is gone, they fail
/// with [`Error::Runtime`](crate::Error::Runtime), and `flush` and `close` still finish what was begun.
#[cfg(feature = "tokio")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Tokio;

#[cfg(feature = "tokio")]
mod on_tokio {
    use std::pin::pin;

    use super::{Arc, AsyncRuntime, Context, DriverShared, Machine, Poll, Runtime, Spawn, Tokio, io};

    impl Runtime for Tokio {}
    impl AsyncRuntime for Tokio {}

    impl Spawn for Tokio {
        const IS_BLOCKING: bool = false;

        #[cfg(not(millrace_portable))]
        fn spawn_keeper<M: Machine>(shared: Arc<DriverShared<M>>) -> io::Result<()> {
            use std::os::fd::AsFd;

            use tokio::io::{Interest, unix::AsyncFd};

            use super::Kept;
            use crate::driver::standby::Task;

            let runtime = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
            #[allow(
                deprecated,
                reason = "it is sound for an owned descriptor, and older Tokio has no other"
            )]
            let poller = AsyncFd::with_interest(shared.poller.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
            let task = Task::with_standby(shared)?;
            runtime.spawn(async move {
                // Waiting fails only when the runtime shuts down.
                while let Ok(mut readiness) = poller.readable().await {
                    match task.keep() {
                        // Tokio reports edges, so the readiness stays until the set has no event left.
                        Kept::Busy => tokio::task::yield_now().await,
                        Kept::Idle => readiness.clear_ready(),
                        Kept::Finished => break,
                    }
                }
            });
            Ok(())
        }

        #[cfg(millrace_portable)]
        fn spawn_keeper<M: Machine>(shared: Arc<DriverShared<M>>) -> io::Result<()> {
            use std::sync::{Weak, atomic::Ordering::Relaxed};

            /// A task holds it only to learn when the runtime shuts down.
            struct Witness<M>(Weak<DriverShared<M>>);

            impl<M> Drop for Witness<M> {
                fn drop(&mut self) {
                    if let Some(shared) = self.0.upgrade() {
                        shared.is_task_gone.store(true, Relaxed);
                    }
                }
            }

            let runtime = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
            let witness = Witness(Arc::downgrade(&shared));
            let task = runtime.spawn(async move {
                let _witness = witness;
                std::future::pending::<()>().await;
            });
            let task = task.abort_handle();
            let finished = task.clone();
            super::keep_on_thread(shared, move || finished.abort()).inspect_err(|_| task.abort())
        }

        #[inline]
        fn poll_budget(context: &mut Context<'_>) -> Poll<()> {
            pin!(tokio::task::coop::consume_budget()).poll(context)
        }
    }
}

/// Methods are async. Each client has one task in the glommio task queue in which it was created.
/// A thread stands in for that task while other tasks keep it from running. Creating a client outside
/// an executor panics, as `glommio::spawn_local` does.
#[cfg(feature = "glommio")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Glommio;

#[cfg(feature = "glommio")]
mod on_glommio {
    use std::{
        os::fd::{AsFd, FromRawFd, IntoRawFd},
        time::Duration,
    };

    use futures_lite::AsyncReadExt;
    use glommio::net::UnixStream;

    use super::{Arc, AsyncRuntime, DriverShared, Glommio, Kept, Machine, Runtime, Spawn, io};
    use crate::driver::standby::Task;

    /// The keeper polls at this interval while the process has no descriptor to spare.
    const POLL_INTERVAL: Duration = Duration::from_millis(1);

    impl Runtime for Glommio {}
    impl AsyncRuntime for Glommio {}

    impl Spawn for Glommio {
        const IS_BLOCKING: bool = false;

        fn spawn_keeper<M: Machine>(shared: Arc<DriverShared<M>>) -> io::Result<()> {
            // Outside an executor this panics, before a standby is started that nothing would end.
            glommio::executor().current_task_queue();
            let task = Task::with_standby(shared)?;
            let keeper = async move {
                while !matches!(task.keep(), Kept::Finished) {
                    if readable(&*task.0.poller).await.is_err() {
                        glommio::timer::sleep(POLL_INTERVAL).await;
                    }
                }
            };
            glommio::spawn_local(keeper).detach();
            Ok(())
        }
    }

    /// glommio 0.9 has no public way to wait for a descriptor. But a new stream polls its descriptor
    /// before the first `recv`, so that read ends when the descriptor is readable.
    async fn readable(source: impl AsFd) -> io::Result<()> {
        let copy = source.as_fd().try_clone_to_owned()?;
        // SAFETY: the stream becomes the only owner of the copy, which is open.
        let mut stream = unsafe { UnixStream::from_raw_fd(copy.into_raw_fd()) };
        // `recv` fails with ENOTSOCK, and takes nothing.
        _ = stream.read(&mut [0]).await;
        Ok(())
    }
}
