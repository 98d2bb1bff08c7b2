//! Runs work on other shards. `S` is the state that a layer has on each shard.
//!
//! Each shard has one bounded mailbox. The caller puts a slot into a sharded slab and sends its key
//! with the work; the result is put into the slot and wakes the caller.

use std::{
    any::Any,
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
};

use atomic_waker::AtomicWaker;
use millrace_engine::host::Host;
use sharded_slab::Slab;
use thiserror::Error;

/// Jobs that may wait at one shard. Further senders wait, and read no more requests meanwhile.
const MAILBOX: usize = 4096;

type Local = Pin<Box<dyn Future<Output = ()>>>;
/// Work for another shard.
pub type Job<S> = Box<dyn FnOnce(Rc<S>) -> Local + Send>;

/// The shard has stopped, and the broker with it.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
#[error("the broker is stopping")]
pub struct Stopping;

type Answer = Box<dyn Any + Send>;

#[derive(Default)]
struct Slot {
    /// Only the caller takes the lock, to move the result out of the shared slot.
    answer: OnceLock<std::sync::Mutex<Option<Answer>>>,
    waker: AtomicWaker,
}

fn deliver(slots: &Slab<Slot>, key: usize, answer: Answer) {
    // The slot is gone if the caller has given up.
    if let Some(slot) = slots.get(key) {
        let _ = slot.answer.set(Some(answer).into());
        slot.waker.wake();
    }
}

/// Sends work to every shard.
pub struct Router<S> {
    mailboxes: Arc<[flume::Sender<Job<S>>]>,
    slots: Arc<Slab<Slot>>,
    /// Shard that this copy belongs to; `None` on other threads.
    here: Option<usize>,
    /// Calls to other shards. Each shard has its own counter.
    calls: Arc<AtomicU64>,
}

impl<S> Clone for Router<S> {
    fn clone(&self) -> Self {
        Self {
            mailboxes: Arc::clone(&self.mailboxes),
            slots: Arc::clone(&self.slots),
            here: self.here,
            calls: Arc::clone(&self.calls),
        }
    }
}

/// Frees a slot when its caller has the result or gives up.
struct Claim<'a> {
    slots: &'a Slab<Slot>,
    key: usize,
}

impl<'a> Claim<'a> {
    fn new(slots: &'a Slab<Slot>) -> Result<Self, Stopping> {
        let key = slots.insert(Slot::default()).ok_or(Stopping)?;
        Ok(Self { slots, key })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.slots.remove(self.key);
    }
}

impl<S: 'static> Router<S> {
    /// A router for `shards` shards, and the mailbox of each.
    #[must_use]
    pub fn new(shards: usize) -> (Self, Vec<flume::Receiver<Job<S>>>) {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..shards).map(|_| flume::bounded(MAILBOX)).unzip();
        let router = Self {
            mailboxes: senders.into(),
            slots: Arc::new(Slab::new()),
            here: None,
            calls: Arc::default(),
        };
        (router, receivers)
    }

    /// A copy for use on `shard`, where work for that shard runs at once.
    #[must_use]
    pub fn on(&self, shard: usize) -> Self {
        Self {
            here: Some(shard),
            calls: Arc::default(),
            ..self.clone()
        }
    }

    /// Number of shards.
    #[must_use]
    pub fn shards(&self) -> usize {
        self.mailboxes.len()
    }

    /// Calls that this shard has made to others. Each may wake both shards.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }

    /// Runs `work` on `shard` and waits for its result.
    ///
    /// # Errors
    /// [`Stopping`].
    pub async fn call<T, F, W>(&self, from: &Rc<S>, shard: usize, work: W) -> Result<T, Stopping>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<S>) -> F + Send + 'static,
    {
        if self.here == Some(shard) {
            return Ok(work(Rc::clone(from)).await);
        }
        self.call_elsewhere(shard, work).await
    }

    /// As [`call`](Self::call), for threads that are no shard, and for shards other than `shard`.
    ///
    /// # Errors
    /// [`Stopping`].
    pub async fn call_elsewhere<T, F, W>(&self, shard: usize, work: W) -> Result<T, Stopping>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<S>) -> F + Send + 'static,
    {
        let claim = Claim::new(&self.slots)?;
        let key = claim.key;
        let slots = Arc::clone(&self.slots);
        let job: Job<S> = Box::new(move |state| {
            Box::pin(async move {
                let answer = work(state).await;
                deliver(&slots, key, Box::new(answer));
            })
        });
        let answer = self.exchange(shard, job, claim).await?;
        Ok(*answer.downcast().expect("the slot has this call's result"))
    }

    /// Sends a job, and waits for its result. All calls share this code, whatever their types.
    async fn exchange(&self, shard: usize, job: Job<S>, claim: Claim<'_>) -> Result<Answer, Stopping> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.mailboxes[shard].send_async(job).await.map_err(|_| Stopping)?;
        let answer = poll_fn(|cx| {
            let Some(slot) = self.slots.get(claim.key) else {
                return Poll::Ready(None);
            };
            slot.waker.register(cx.waker());
            match slot.answer.get() {
                Some(answer) => Poll::Ready(answer.lock().ok().and_then(|mut answer| answer.take())),
                None => Poll::Pending,
            }
        });
        answer.await.ok_or(Stopping)
    }

    /// Has every shard run `work`, without waiting. May be called from any thread.
    pub fn notify_all(&self, work: fn(&S)) {
        for mailbox in self.mailboxes.iter() {
            let job: Job<S> = Box::new(move |state| Box::pin(async move { work(&state) }));
            // The work is dropped if a mailbox stays full for a second, so it must not be
            // essential.
            let _ = mailbox.send_timeout(job, std::time::Duration::from_secs(1));
        }
    }

    /// Runs `work` on every shard, one after the other.
    ///
    /// # Errors
    /// [`Stopping`].
    pub async fn broadcast<F, W>(&self, from: &Rc<S>, work: W) -> Result<(), Stopping>
    where
        F: Future<Output = ()> + 'static,
        W: Fn(Rc<S>) -> F + Clone + Send + 'static,
    {
        for shard in 0..self.shards() {
            self.call(from, shard, work.clone()).await?;
        }
        Ok(())
    }

    /// Runs `work` on all shards concerned at the same time, once for each with its items. Results
    /// have the order of the items.
    ///
    /// # Errors
    /// [`Stopping`] for each item whose shard has stopped.
    pub(crate) async fn scatter<T, R, F, W>(
        &self,
        from: &Rc<S>,
        items: Vec<(usize, T)>,
        work: W,
    ) -> Vec<Result<R, Stopping>>
    where
        T: Send + 'static,
        R: Send + 'static,
        F: Future<Output = Vec<R>> + 'static,
        W: Fn(Rc<S>, Vec<T>) -> F + Clone + Send + 'static,
    {
        let count = items.len();
        if let Some(&(shard, _)) = items.first()
            && items.iter().all(|(other, _)| *other == shard)
        {
            // Most Produce requests concern one shard, and are spared the lists below.
            let items = items.into_iter().map(|(_, item)| item).collect();
            let answers = self.call(from, shard, move |state| work(state, items)).await;
            let mut results: Vec<_> = answers.unwrap_or_default().into_iter().map(Ok).collect();
            results.resize_with(count, || Err(Stopping));
            return results;
        }
        let items = items.into_iter().enumerate();
        let by_shard = by_shard(items.map(|(place, (shard, item))| (place, shard, item)));
        let mut results: Vec<Result<R, Stopping>> = (0..count).map(|_| Err(Stopping)).collect();
        let mut running: Vec<_> = by_shard
            .into_iter()
            .map(|part| {
                let work = work.clone();
                let call = self.call(from, part.shard, move |state| work(state, part.items));
                (part.places, Box::pin(call))
            })
            .collect();
        poll_fn(|cx| {
            running.retain_mut(|(indexes, call)| match call.as_mut().poll(cx) {
                Poll::Pending => true,
                Poll::Ready(Ok(answers)) => {
                    for (index, answer) in indexes.iter().zip(answers) {
                        results[*index] = Ok(answer);
                    }
                    false
                }
                Poll::Ready(Err(Stopping)) => false,
            });
            if running.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        results
    }
}

/// The items of a list that concern one shard.
pub struct ShardItems<T> {
    /// The shard.
    pub shard: usize,
    /// Positions of the items in the list.
    pub places: Vec<usize>,
    /// The items, in the order of the list.
    pub items: Vec<T>,
}

/// Splits a list of (position, shard, item) by shard.
pub fn by_shard<T>(items: impl Iterator<Item = (usize, usize, T)>) -> Vec<ShardItems<T>> {
    let mut parts: Vec<ShardItems<T>> = Vec::new();
    for (place, shard, item) in items {
        match parts.iter_mut().find(|part| part.shard == shard) {
            Some(part) => {
                part.places.push(place);
                part.items.push(item);
            }
            None => parts.push(ShardItems {
                shard,
                places: vec![place],
                items: vec![item],
            }),
        }
    }
    parts
}

/// Runs the jobs that a shard receives, each in a task of its own.
pub(crate) async fn run<S: 'static>(host: impl Host, mailbox: flume::Receiver<Job<S>>, state: Rc<S>) {
    while let Ok(job) = mailbox.recv_async().await {
        host.spawn(job(Rc::clone(&state)));
    }
}

/// Runs jobs that never wait, in the caller's task and so at its priority.
pub(crate) async fn run_inline<S: 'static>(mailbox: flume::Receiver<Job<S>>, state: Rc<S>) {
    while let Ok(job) = mailbox.recv_async().await {
        job(Rc::clone(&state)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_and_positions_when_they_are_split_by_shard() {
        let items = [(0, 1, "a"), (1, 0, "b"), (2, 1, "c")];
        let parts = by_shard(items.into_iter());
        let parts: Vec<_> = parts.into_iter().map(|p| (p.shard, p.places, p.items)).collect();
        assert_eq!(parts, [(1, vec![0, 2], vec!["a", "c"]), (0, vec![1], vec!["b"])]);
    }
}
