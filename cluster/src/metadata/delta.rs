//! What differs between two images: a shard that has installed the earlier one looks only at this
//! to install the later one.

use std::collections::BTreeSet;

use millrace_engine::PartitionKey;

/// Partitions that a delta names; one with more says that any may have changed.
const NAMED_MAX: usize = 100_000;

/// The partitions that were created, removed or changed between two images, with those of topics
/// that were configured.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delta {
    /// Version of the earlier image; `None` if any partition may have changed.
    from: Option<u64>,
    partitions: BTreeSet<PartitionKey>,
}

impl Delta {
    /// Any partition may have changed.
    #[must_use]
    pub fn everything() -> Self {
        Self {
            from: None,
            partitions: BTreeSet::new(),
        }
    }

    /// Nothing has changed since the image of this version.
    #[must_use]
    pub fn nothing_since(version: u64) -> Self {
        Self {
            from: Some(version),
            partitions: BTreeSet::new(),
        }
    }

    pub(super) fn note(&mut self, key: PartitionKey) {
        if self.from.is_some() {
            self.partitions.insert(key);
            if self.partitions.len() > NAMED_MAX {
                self.note_everything();
            }
        }
    }

    pub(super) fn note_everything(&mut self) {
        *self = Self::everything();
    }

    /// The partitions that have changed since the image of this version; `None` if that is not
    /// known, because the delta begins at another version or any partition may have changed.
    #[must_use]
    pub fn since(&self, version: u64) -> Option<&BTreeSet<PartitionKey>> {
        (self.from == Some(version)).then_some(&self.partitions)
    }
}
