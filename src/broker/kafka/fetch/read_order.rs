//! Orders the partitions of a push that cannot hold all their records, so that they share the pushes by bytes.
//!
//! A partition with few new records is then in the next push, however many others have a backlog.
//!
//! Invariant: partitions are in the queue only from [`ReadOrder::begin`] to [`ReadOrder::end`].

use millrace_engine::PartitionKey;
use millrace_load::{FairQueue, QueueKey};

/// A partition that may have records to push.
pub(super) struct Candidate {
    pub(super) key: PartitionKey,
    /// The partition's position in its feed.
    pub(super) position: usize,
    pub(super) expected_bytes: u64,
}

#[derive(Default)]
pub(super) struct ReadOrder {
    queue: FairQueue<PartitionKey, usize>,
    queued: Vec<QueueKey<PartitionKey>>,
}

impl ReadOrder {
    /// Returns the candidates' positions in the order in which they are to be read.
    pub(super) fn begin(&mut self, candidates: impl Iterator<Item = Candidate>) -> Vec<usize> {
        assert!(self.queue.is_empty(), "the last push has not ended");
        let push = |next: Candidate| self.queue.push(next.key, next.expected_bytes, next.position);
        self.queued.extend(candidates.map(push));
        self.queue.first_items().copied().collect()
    }

    /// Charges a partition that has had its turn. Call it in the order of [`begin`](Self::begin).
    pub(super) fn note_read(&mut self, key: PartitionKey, bytes: usize) {
        let served = if self.queue.next_flow() == Some(key) {
            self.queue.pop()
        } else {
            self.queue.pop_of(key)
        };
        if let Some(served) = served {
            self.queue.charge(key, bytes as i64 - served.cost.cast_signed());
        }
    }

    /// Ends a push. The partitions that it had no room for are due as early in the next one.
    pub(super) fn end(&mut self) {
        for key in self.queued.drain(..) {
            self.queue.withdraw(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// Reads the first of the partitions whose next read has some bytes, and returns its position.
    fn push(order: &mut ReadOrder, bytes: &[u64]) -> usize {
        let key = |position: usize| PartitionKey {
            topic: Uuid::nil(),
            partition: position as u32,
        };
        let candidates = bytes.iter().enumerate().map(|(position, bytes)| Candidate {
            key: key(position),
            position,
            expected_bytes: *bytes,
        });
        let first = order.begin(candidates)[0];
        order.note_read(key(first), bytes[first] as usize);
        order.end();
        first
    }

    #[test]
    fn backlogs_get_equal_bytes_whatever_their_batches() {
        let mut order = ReadOrder::default();
        let batch_bytes = [[1_000; 100], [10_000; 100]].concat();
        let mut pushed = vec![0; batch_bytes.len()];
        for _ in 0..100 * (10 + 1) * 3 {
            let position = push(&mut order, &batch_bytes);
            pushed[position] += batch_bytes[position];
        }
        assert_eq!(pushed, [30_000; 200]);
    }

    #[test]
    fn a_few_new_records_pass_all_backlogs() {
        let mut order = ReadOrder::default();
        let bytes = [vec![1_000_000; 100], vec![200]].concat();
        for turn in 0..500 {
            push(&mut order, &bytes[..100]);
            let passed = (0..).take_while(|_| push(&mut order, &bytes) != 100).count();
            assert!(passed <= 1, "{passed} at turn {turn}");
        }
    }
}
