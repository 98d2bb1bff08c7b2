//! Copies the responses of a client that reads slowly.
//!
//! A response refers to batches in the cache, and a piece of it keeps a whole chunk from being used again. The response
//! memory counts only the pieces. So no response may hold them for long after the cache has dropped them.

use std::{cell::RefCell, collections::VecDeque, time::Duration};

use bytes::Bytes;
use millrace_engine::host::Host;

use crate::kafka::service::Reply;

/// Time that a write may take before its pieces are copied. Meanwhile they keep at most as much of the cache as
/// producers write in this time.
pub(super) const PATIENCE: Duration = Duration::from_millis(50);
/// Bytes that are copied before other tasks have their turn.
const TURN_BYTES: usize = 512 << 10;
/// A piece beyond this length takes a noticeable time to copy.
const LONG_BYTES: usize = 256 << 10;

fn copy(piece: &mut Bytes) {
    // A long read of small batches has a buffer of its own, whose copy would only stall the shard.
    if piece.len() <= LONG_BYTES || !piece.is_unique() {
        *piece = Bytes::copy_from_slice(piece);
    }
}

pub(super) fn copy_reply(reply: &mut Reply) {
    if let Reply::Pieces(pieces, _) = reply {
        pieces.iter_mut().for_each(copy);
    }
}

/// Copies pieces from the back, while the connection goes on sending from the front.
pub(super) async fn copy_unsent(pieces: &RefCell<VecDeque<Bytes>>, host: &impl Host) {
    let (mut copied, mut bytes) = (0, 0);
    loop {
        let Some(len) = pieces.borrow_mut().iter_mut().nth_back(copied).map(|piece| {
            copy(piece);
            piece.len()
        }) else {
            return;
        };
        (copied, bytes) = (copied + 1, bytes + len);
        if bytes >= TURN_BYTES {
            bytes = 0;
            host.yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_copied(mut piece: Bytes) -> bool {
        let before = piece.as_ptr();
        copy(&mut piece);
        piece.as_ptr() != before
    }

    #[test]
    fn only_a_long_piece_with_a_buffer_of_its_own_is_not_copied() {
        let long = Bytes::from(vec![1; 2 * LONG_BYTES]);
        assert!(is_copied(long.clone()));
        assert!(!is_copied(long));
        assert!(is_copied(Bytes::from(vec![1; LONG_BYTES]).slice(..4_096)));
    }
}
