//! What the workloads need of a client library.

use std::{sync::Arc, time::Duration};

#[cfg(feature = "rdkafka")]
use super::librdkafka;
use super::{own, owners::Owners};
use crate::Outcome;

/// A client library.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Library {
    /// The crate millrace-client, over TCP.
    Millrace,
    /// The client that most languages wrap.
    #[cfg(feature = "rdkafka")]
    Librdkafka,
}

/// What a client joins.
#[derive(Clone, Copy)]
pub(super) struct Subscription<'a> {
    pub address: &'a str,
    pub group: &'a str,
    pub topic: &'a str,
}

/// A member of a consumer group, which tells [`Owners`] what it is assigned and what it gives up.
pub(super) trait Consumer {
    /// Serves the group's events. It fails if the member has lost its partitions.
    fn poll(&mut self, timeout: Duration) -> Outcome<()>;
    /// Gives up all partitions and leaves the group.
    fn close(self: Box<Self>) -> Outcome<()>;
}

/// A member of a share group.
pub(super) trait Worker {
    /// Passes the offset and value of each record of one poll to `each`. There may be none.
    fn acquire(&mut self, timeout: Duration, each: &mut dyn FnMut(i64, &[u8])) -> Outcome<()>;
    /// Accepts these records, and waits until the broker has confirmed that.
    fn confirm(&mut self) -> Outcome<()>;
    fn close(self: Box<Self>) -> Outcome<()>;
}

impl Library {
    /// Its name in the table.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Millrace => "millrace-client",
            #[cfg(feature = "rdkafka")]
            Self::Librdkafka => "librdkafka",
        }
    }

    /// A consumer that `owners` knows as `member`.
    pub(super) fn consumer(
        self,
        subscription: Subscription<'_>,
        owners: &Arc<Owners>,
        member: usize,
    ) -> Outcome<Box<dyn Consumer>> {
        let owners = Arc::clone(owners);
        Ok(match self {
            Self::Millrace => Box::new(own::OwnMember::join(subscription, owners, member)?),
            #[cfg(feature = "rdkafka")]
            Self::Librdkafka => Box::new(librdkafka::LibrdkafkaMember::join(subscription, owners, member)?),
        })
    }

    /// A worker that asks for `poll_records` at a time.
    pub(super) fn worker(self, subscription: Subscription<'_>, poll_records: u16) -> Outcome<Box<dyn Worker>> {
        Ok(match self {
            Self::Millrace => Box::new(own::ShareMember::join(subscription, poll_records)?),
            #[cfg(feature = "rdkafka")]
            Self::Librdkafka => Box::new(librdkafka::ShareMember::join(subscription, poll_records)?),
        })
    }
}
