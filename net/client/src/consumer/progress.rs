//! The consumer's methods that ask the cluster for its committed offsets and lag.

use std::collections::BTreeMap;

use super::{
    handle::{Consumer, Limit},
    lag::Lag,
    machine::ConsumerMachine,
    position::{Offsets, TopicPartition},
};
use crate::{
    driver::{AsyncRuntime, Blocking},
    error::Error,
    typed::Readable,
};

/// The methods, written once for the blocking consumer and the async ones.
macro_rules! methods {
    ($($async:ident)?; $($await:tt)*) => {
        /// The group's committed offsets of these partitions, which need not be assigned. Partitions
        /// without one are left out. With `read_committed` this waits for open transactions that
        /// have offsets for them.
        ///
        /// # Errors
        /// [`Error::Config`] without a group, [`Error::TimedOut`] after `request_timeout`, or why the
        /// coordinator refuses.
        pub $($async)? fn committed(
            &mut self,
            partitions: impl IntoIterator<Item = TopicPartition>,
        ) -> Result<Offsets, Error> {
            let partitions = partitions.into_iter().collect();
            self.driver.enter()$($await)*?;
            let outcome = self.driver.with(|machine, _| machine.read_committed_offsets(partitions))?;
            let result = self.driver.wait(None, move |_, _| outcome.try_recv().ok())$($await)*;
            result.unwrap_or(Err(Error::Closed))
        }

        /// How far the position of each assigned partition is behind its end. The leaders are asked,
        /// so this is also right for paused partitions. It waits for positions that are being looked
        /// up. Partitions that do not exist, or that wait for a seek without a position, are left out.
        ///
        /// For the lag of the group's commits, see [`Admin::group_lag`](crate::Admin::group_lag).
        ///
        /// # Errors
        /// [`Error::TimedOut`] after `request_timeout`, or why a broker refuses.
        pub $($async)? fn lag(&mut self) -> Result<BTreeMap<TopicPartition, Lag>, Error> {
            self.driver.enter()$($await)*?;
            let deadline = Limit::new(self.request_timeout).deadline();
            let has_positions = |machine: &mut ConsumerMachine, _| machine.has_positions().then_some(());
            let found = self.driver.wait(deadline, has_positions)$($await)*;
            found.ok_or_else(|| self.driver.timed_out("looking up the positions"))?;
            let outcome = self.driver.with(|machine, _| machine.read_lag());
            let result = self.driver.wait(None, move |_, _| outcome.try_recv().ok())$($await)*;
            result.unwrap_or(Err(Error::Closed))
        }
    };
}

impl<T: Readable> Consumer<T, Blocking> {
    methods!(;);
}

impl<T: Readable, R: AsyncRuntime> Consumer<T, R> {
    methods!(async; .await);
}
