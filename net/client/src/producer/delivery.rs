//! The outcome of a record. All records of a batch share one outcome, so a record costs a reference
//! count and no allocation.

use std::{
    future::IntoFuture,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll, Waker},
};

use crate::error::Error;

/// Where a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Its partition.
    pub partition: i32,
    /// Its offset. `None` with [`Acks::None`](super::Acks::None), and if the broker has recognized a
    /// retry without telling the offset of the first attempt.
    pub offset: Option<i64>,
    /// The timestamp that the broker gave it, if its topic uses `LogAppendTime`.
    pub append_time_ms: Option<i64>,
}

/// Reports the outcome of one record. Deliveries of a partition finish in the order of sending.
///
/// Dropping it changes nothing: the record is delivered, and `flush` or `close` reports a failure.
/// To wait for it, use `Producer::wait`, or `.await` it.
#[derive(Clone, Debug)]
pub struct Delivery {
    outcome: Arc<BatchOutcome>,
    /// Number of records before it in the batch.
    index: i32,
}

/// The outcome of a batch.
#[derive(Debug, Default)]
pub(super) struct BatchOutcome {
    partition: i32,
    settled: OnceLock<Settled>,
    /// One for each future that waits.
    wakers: Mutex<Vec<Waker>>,
}

#[derive(Debug)]
pub(super) enum Settled {
    /// With the receipt of its first record.
    Written(Receipt),
    Failed(Error),
    /// The records before the index `at` are now in the first batch, the others in the second.
    Split {
        at: i32,
        halves: [Arc<BatchOutcome>; 2],
    },
}

impl BatchOutcome {
    pub(super) fn new(partition: i32) -> Self {
        Self {
            partition,
            ..Self::default()
        }
    }

    pub(super) fn settle(&self, settled: Settled) {
        self.settled.set(settled).expect("a batch is settled once");
        let wakers = std::mem::take(&mut *self.wakers());
        wakers.into_iter().for_each(Waker::wake);
    }

    fn wakers(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.wakers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Delivery {
    #[inline]
    pub(super) fn new(outcome: &Arc<BatchOutcome>, index: i32) -> Self {
        let outcome = Arc::clone(outcome);
        Self { outcome, index }
    }

    /// The partition that the record goes to.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.outcome.partition
    }

    /// Where the record was written, or [`ProduceError::NotDelivered`](super::ProduceError). `None`
    /// while that is open. It takes no lock and does no I/O.
    #[must_use]
    pub fn result(&self) -> Option<Result<Receipt, Error>> {
        let (outcome, index) = self.follow_splits();
        match outcome.settled.get()? {
            Settled::Written(first) => Some(Ok(Receipt {
                offset: first.offset.map(|offset| offset.saturating_add(index.into())),
                ..*first
            })),
            Settled::Failed(error) => Some(Err(error.clone())),
            // It was split just now.
            Settled::Split { .. } => self.result(),
        }
    }

    fn follow_splits(&self) -> (&Arc<BatchOutcome>, i32) {
        let (mut outcome, mut index) = (&self.outcome, self.index);
        while let Some(Settled::Split { at, halves }) = outcome.settled.get() {
            (outcome, index) = if index < *at {
                (&halves[0], index)
            } else {
                (&halves[1], index - at)
            };
        }
        (outcome, index)
    }
}

impl IntoFuture for Delivery {
    type Output = Result<Receipt, Error>;
    type IntoFuture = DeliveryFuture;

    fn into_future(self) -> DeliveryFuture {
        DeliveryFuture {
            delivery: self,
            waker_index: None,
        }
    }
}

/// Waits for a [`Delivery`], on any runtime.
#[derive(Debug)]
#[must_use]
pub struct DeliveryFuture {
    delivery: Delivery,
    /// Its place among the wakers of the delivery's outcome.
    waker_index: Option<usize>,
}

impl Future for DeliveryFuture {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { delivery, waker_index } = &mut *self;
        loop {
            if let Some(result) = delivery.result() {
                return Poll::Ready(result);
            }
            let (outcome, index) = delivery.follow_splits();
            if !Arc::ptr_eq(outcome, &delivery.outcome) {
                (*delivery, *waker_index) = (Delivery::new(outcome, index), None);
            }
            let mut wakers = delivery.outcome.wakers();
            // `settle` takes the wakers after it has set the outcome, so none is missed.
            if delivery.outcome.settled.get().is_none() {
                match *waker_index {
                    Some(index) => wakers[index].clone_from(cx.waker()),
                    None => {
                        *waker_index = Some(wakers.len());
                        wakers.push(cx.waker().clone());
                    }
                }
                return Poll::Pending;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
        task::Wake,
    };

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn a_future_follows_its_record_through_a_split() {
        let [whole, first, second] = [(); 3].map(|()| Arc::new(BatchOutcome::new(2)));
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::clone(&wakes));
        let mut future = Delivery::new(&whole, 7).into_future();
        let mut poll = || Pin::new(&mut future).poll(&mut Context::from_waker(&waker));
        assert!(poll().is_pending() && poll().is_pending());

        let halves = [first, Arc::clone(&second)];
        whole.settle(Settled::Split { at: 5, halves });
        assert_eq!(wakes.0.load(Relaxed), 1);
        assert!(poll().is_pending());

        second.settle(Settled::Written(Receipt {
            partition: 2,
            offset: Some(100),
            append_time_ms: None,
        }));
        assert_eq!(wakes.0.load(Relaxed), 2);
        assert!(matches!(poll(), Poll::Ready(Ok(receipt)) if receipt.offset == Some(102)));
    }
}
