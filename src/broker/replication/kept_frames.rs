//! Decides whether large batches stay in the frame in which they came.
//!
//! The engine copies small batches, and keeps large ones as they are. Those hold their whole frame, while a shard
//! counts only its own batches. So they must nearly fill the frame, or else be copied.

use bytes::Bytes;
use millrace_engine::host::COPIED_PAYLOAD_BYTES_MAX;

/// The rest of a kept frame is at most this fraction of it. The headers beside one large batch are less.
const REST_DIVISOR: usize = 16;

/// Whether the engine keeps this payload without a copy.
pub(crate) fn is_kept(payload: &Bytes) -> bool {
    payload.len() > COPIED_PAYLOAD_BYTES_MAX
}

/// Whether one shard's kept payloads, which have `kept_bytes` together, may stay in their frame.
pub(crate) fn may_stay(kept_bytes: usize, frame_len: usize) -> bool {
    frame_len.saturating_sub(kept_bytes) <= frame_len / REST_DIVISOR
}
