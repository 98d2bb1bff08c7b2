//! Ids for idempotent producers, in blocks that the controller assigns.

use std::{cell::Cell, rc::Rc};

use millrace_cluster::metadata::{Image, MetadataRecord};
use millrace_net::random;

use super::{services::NodePlatform, state::Node};
use crate::error::BrokerError;

/// The rest of this node's current block.
#[derive(Default)]
pub struct ProducerIds {
    free: Cell<(i64, i64)>,
}

/// Ids in a block, as in Kafka: one record of the metadata log serves a thousand producers.
const BLOCK: i64 = 1000;
/// Kafka counts producer ids from 0, and so do data folders from before version 0.1.
const LOW_IDS: i64 = 1 << 32;

/// First id of the next block; `next` is what the metadata says, 0 if no id was given out yet. A
/// new cluster begins at a random one: clients may still have ids of the cluster that was at its
/// address before, and records of two producers with one id would be taken for each other's
/// retries.
fn begin_block(next: i64, random: [u8; 32]) -> i64 {
    if next > 0 {
        return next;
    }
    let below_2_to_48 = random[..6].iter().fold(0_i64, |id, byte| id << 8 | i64::from(*byte));
    below_2_to_48 / BLOCK * BLOCK
}

/// The record that ends the use of ids below [`LOW_IDS`], if this cluster hands those out. A mirror
/// keeps the ids of Kafka's producers, and a producer here with the same id could lose a batch as
/// a duplicate.
pub(crate) fn leave_low_ids(image: &Image) -> Vec<MetadataRecord> {
    let next = 2 * LOW_IDS + begin_block(0, random::bytes());
    Vec::from_iter(
        (1..LOW_IDS)
            .contains(&image.next_producer_id)
            .then_some(MetadataRecord::ProducerIds { next }),
    )
}

impl ProducerIds {
    /// Returns an id that no other producer of the cluster has.
    ///
    /// # Errors
    /// [`BrokerError`]: the controller cannot assign a block.
    pub async fn next<P: NodePlatform>(&self, node: &Rc<Node<P>>) -> Result<i64, BrokerError> {
        let (next, end) = self.free.get();
        let is_left = end < LOW_IDS && node.context.view().image.next_producer_id > 2 * LOW_IDS;
        if next < end && !is_left {
            self.free.set((next + 1, end));
            return Ok(next);
        }
        let random = random::bytes();
        let start = node
            .coordinator()
            .controller
            .change(node, |image| {
                let start = begin_block(image.next_producer_id, random);
                (vec![MetadataRecord::ProducerIds { next: start + BLOCK }], start)
            })
            .await?;
        // Several callers may have got a block at the same time; the rest of the older one is never
        // used.
        self.free.set((start + 1, start + BLOCK));
        Ok(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_begin_at_different_ids_and_go_on_from_there() {
        let starts = [random::bytes(), random::bytes()].map(|random| begin_block(0, random));
        assert_ne!(starts[0], starts[1]);
        assert!(starts.iter().all(|s| s % BLOCK == 0), "{starts:?}");
        assert_eq!(begin_block(0, [0xff; 32]), (1 << 48) / BLOCK * BLOCK);
        assert_eq!(begin_block(7 * BLOCK, random::bytes()), 7 * BLOCK);
    }
}
