//! Counts the responses that browsers have yet to read.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;

/// Bytes of responses that the HTTP server still holds.
#[derive(Default)]
pub(in crate::console) struct Unread(Arc<AtomicU64>);

struct Counted {
    response: Bytes,
    total: Arc<AtomicU64>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.response.len() as u64, Ordering::Relaxed);
    }
}

impl Unread {
    /// Counts a response until it is sent or its connection ends. Returns `None` if the total would
    /// exceed `limit`. A single response may have any size.
    pub(in crate::console) fn admit(&self, response: Bytes, limit: u64) -> Option<Bytes> {
        let length = response.len() as u64;
        let others = self.0.fetch_add(length, Ordering::Relaxed);
        let total = Arc::clone(&self.0);
        let counted = Counted { response, total };
        (others == 0 || others + length <= limit).then(|| Bytes::from_owner(counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_until_it_is_dropped() {
        let unread = Unread::default();
        let admit = |length: usize| unread.admit(vec![0; length].into(), 10);
        let large = admit(11).expect("it is alone");
        assert!(admit(1).is_none());
        drop(large);
        let both = [admit(4), admit(6)];
        assert!(both.iter().all(Option::is_some) && admit(1).is_none());
    }
}
