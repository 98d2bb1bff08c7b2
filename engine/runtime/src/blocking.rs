//! Helper threads of an executor, for calls that block.

use std::{
    io,
    thread::{self, JoinHandle},
};

use crate::cores::set_affinity;

type Work = Box<dyn FnOnce() + Send>;

/// Threads of each kind: other calls go on while one of them removes a large file.
const THREADS: usize = 2;

/// Hands work to the helper threads. Whoever drops this waits until they have finished all of it.
pub(crate) struct Helpers {
    /// `None` once they are to end.
    work: Option<flume::Sender<Work>>,
    threads: Vec<JoinHandle<()>>,
}

impl Helpers {
    /// Starts the threads on these cores; on those of the calling thread if the list is empty.
    pub(crate) fn start(name: &str, cores: &[usize]) -> io::Result<Self> {
        let (sender, receiver) = flume::unbounded::<Work>();
        let start = |number| {
            let (receiver, cores) = (receiver.clone(), cores.to_vec());
            let thread = thread::Builder::new().name(format!("{name}-{number}"));
            thread.spawn(move || {
                // Without its cores it is only slower.
                let _ = set_affinity(&cores);
                receiver.iter().for_each(|work| work());
            })
        };
        Ok(Self {
            work: Some(sender),
            threads: (0..THREADS).map(start).collect::<io::Result<_>>()?,
        })
    }

    /// Runs work on a helper thread, which goes on with it even if nobody waits for the result.
    pub(crate) fn run<T, W>(&self, work: W) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (sender, receiver) = flume::bounded(1);
        let work = Box::new(move || {
            // Nobody may wait any more.
            let _ = sender.send(work());
        });
        let threads = self.work.as_ref().expect("they end with the executor");
        threads
            .send(work)
            .expect("a thread takes work until there is no sender");
        async move { receiver.into_recv_async().await.expect("the work does not panic") }
    }
}

impl Drop for Helpers {
    fn drop(&mut self) {
        self.work = None;
        for thread in self.threads.drain(..) {
            // A panic was reported by its thread.
            let _ = thread.join();
        }
    }
}
