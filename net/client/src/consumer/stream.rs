//! An async consumer as a `Stream` of owned records.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_core::Stream;

use super::{
    descriptions::{Search, explain},
    handle::Consumer,
    lender::Unit,
    machine::ConsumerMachine,
    owned::OwnedRecord,
};
use crate::{
    driver::AsyncRuntime,
    error::{ConsumeError, Error, RefusedRecord},
    typed::Readable,
};

/// What a stream keeps between polls.
#[derive(Default)]
pub(super) struct PendingPoll {
    /// Names the waker that the driver has.
    key: Option<u64>,
    /// A refused record whose error waits for the description of its layout.
    refused: Option<(Box<RefusedRecord>, Search)>,
}

/// Yields what `recv` returns, as owned records, and never ends. Between two items the consumer is
/// free for other calls, such as `commit`.
///
/// An automatic commit covers a record as soon as the next is asked for. So adapters that read ahead,
/// such as `buffered` and `for_each_concurrent`, need commits by hand.
impl<T: Readable, R: AsyncRuntime> Stream for Consumer<T, R> {
    type Item = Result<OwnedRecord<T>, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_owned(context).map(Some)
    }
}

impl<T: Readable, R: AsyncRuntime> Consumer<T, R> {
    fn poll_owned(&mut self, context: &mut Context<'_>) -> Poll<Result<OwnedRecord<T>, Error>> {
        ready!(self.driver.poll_enter(context))?;
        let PendingPoll { key, refused } = &mut self.waiting;
        loop {
            if let Some((record, search)) = refused {
                ready!(
                    self.driver
                        .poll_wait(context, key, None, &mut |_, _| search.get().map(drop))
                );
                explain(record, search, &T::descriptions());
                let (record, _) = refused.take().expect("it was just explained");
                return Poll::Ready(Err(Error::Consume(ConsumeError::OtherLayout(record))));
            }
            while !self.lender.has_record() {
                let mut exchange = |machine: &mut ConsumerMachine, _| self.lender.exchange(machine, Unit::Record);
                ready!(self.driver.poll_wait(context, key, None, &mut exchange)).transpose()?;
            }
            match self.lender.take() {
                Err(Error::Consume(ConsumeError::OtherLayout(record))) => match self.searches.start(&record) {
                    Some(search) => *refused = Some((record, search)),
                    None => return Poll::Ready(Err(Error::Consume(ConsumeError::OtherLayout(record)))),
                },
                taken => return Poll::Ready(taken.map(|record| record.to_owned())),
            }
        }
    }
}
