//! Reads whose pieces are held for long, as an upload holds them.

use millrace_engine::{Offset, disk::sim::SimHost, log::LogState, recovery};

use crate::common::{LOG, append, config, key, open_shards};

/// Appends batches with values of these lengths, and reads them. Returns the number of pieces.
fn pieces_of(value_lens: impl Iterator<Item = usize>) -> usize {
    let host = SimHost::new();
    let counted = host.run(async {
        let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
        let mut shards = open_shards(&host, recovered.incarnation, 1).await.expect("opens");
        let shard = shards.remove(0);
        shard.add_partition(LogState::new(key(0)), LOG);
        for (number, len) in value_lens.enumerate() {
            append(&shard, 0, &vec![number as u8; len]).await.expect("durable");
        }
        let (whole, _) = shard.inspect(key(0), Offset(0), 1 << 20, true).await.expect("read");
        let (pieces, _) = shard.inspect_in_pieces(key(0), Offset(0), 1 << 20).await.expect("read");
        assert!(pieces.concat() == whole.bytes);
        pieces.len()
    });
    counted.expect("ends")
}

#[test]
fn only_batches_with_buffers_of_their_own_are_kept_without_a_copy() {
    // Each has a copied head. Most are read from segments, and the last from memory.
    assert!(pieces_of([20_000; 20].into_iter()) >= 40);
    assert_eq!(pieces_of([10_000; 40].into_iter()), 1);
    let mixed = [20_000, 10_000].into_iter().cycle().take(40);
    assert_eq!(pieces_of(mixed), 1);
}
