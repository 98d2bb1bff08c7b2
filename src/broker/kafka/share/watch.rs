//! The partitions in which a connection's share fetches have found nothing to acquire. They are not visited until
//! their marks are triggered.

use std::sync::Arc;

use millrace_engine::{
    PartitionKey,
    host::Host,
    watch::{Mark, MarkReceiver},
};

use crate::{kafka::service::lasting::Lasting, shard::context::Context, share::partitions::Fetch};

/// Memory of a partition with its mark.
const PARTITION_BYTES: usize = 96;

/// What a connection keeps from one share fetch to the next.
#[derive(Default)]
pub(crate) struct ShareWatch {
    group: Arc<str>,
    /// In ascending order. A partition's position is the place of its mark.
    partitions: Vec<PartitionKey>,
    marks: MarkReceiver,
    lasting: Lasting,
}

impl ShareWatch {
    /// Begins a fetch.
    pub(super) fn begin(&mut self, fetch: &Fetch) {
        let mut partitions = fetch.partitions.clone();
        partitions.sort_unstable();
        if self.group != fetch.group || self.partitions != partitions {
            (self.group, self.partitions) = (Arc::clone(&fetch.group), partitions);
            self.marks = MarkReceiver::default();
        }
    }

    /// The partitions that may have records, in ascending order.
    pub(super) fn due(&mut self, context: &Context<impl Host>) -> Vec<PartitionKey> {
        if !self.lasting.renew(context) {
            self.marks = MarkReceiver::default();
        }
        self.marks.take_changed();
        let all = self.partitions.iter().enumerate();
        all.filter_map(|(place, key)| (!self.marks.is_armed(place)).then_some(*key))
            .collect()
    }

    /// The mark for a partition that is about to be visited.
    pub(super) fn arm(&mut self, key: &PartitionKey) -> Mark {
        let place = self.partitions.binary_search(key).expect("it is one of the fetch's");
        self.marks.arm(place)
    }

    /// Waits until a mark is triggered.
    pub(super) async fn wait(&self) {
        self.marks.wait().await;
    }

    /// Approximate size.
    pub(crate) fn bytes(&self) -> usize {
        self.partitions.len() * PARTITION_BYTES
    }
}
