//! What an acknowledgement promises for a topic, from its settings.

use millrace_engine::{format::layout::BLOCK, memory_journal::MemoryJournalConfig};
use millrace_settings::{BrokerSettings, Durability, TopicSettings};

use super::topics::InternalTopic;

/// A memory journal takes its shard's memory divided by this.
const MEMORY_JOURNAL_SHARE: u64 = 128;
/// Bounds of a memory journal's size. The largest holds 0.8 s of records at 5 MB/s, and 16 fit a
/// container's /dev/shm.
const MEMORY_JOURNAL_BYTES: (u64, u64) = (4 * BLOCK, 4 << 20);

/// The durability in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// Acknowledged after the flush.
    Flushed,
    /// Acknowledged after the write.
    Written,
    /// Acknowledged after the append, with a copy in the memory journal.
    Memory,
}

impl Level {
    /// The level of the topic with this name and these settings.
    #[must_use]
    pub fn of(topic: &str, settings: &TopicSettings) -> Self {
        if InternalTopic::find(topic).is_some() || flush_messages(settings) == 1 || settings.flush.is_zero() {
            Self::Flushed
        } else if settings.durability == Durability::Memory {
            Self::Memory
        } else {
            Self::Written
        }
    }

    /// The level's value of the setting `durability`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Flushed => Durability::Flushed,
            Self::Written => Durability::Written,
            Self::Memory => Durability::Memory,
        }
        .name()
    }

    /// What the level guarantees, in words for users.
    #[must_use]
    pub fn promise(self) -> &'static str {
        match self {
            Self::Flushed => "acknowledged once flushed to disk; survives kill -9 and a power failure",
            Self::Written => "acknowledged once written to disk; survives kill -9, but not a power failure",
            Self::Memory => {
                "acknowledged once in shared memory; survives kill -9 while the tmpfs lasts, but not a power failure"
            }
        }
    }
}

/// Number of records after which a topic's log is flushed.
pub(super) fn flush_messages(settings: &TopicSettings) -> i64 {
    match (settings.durability, settings.flush_messages) {
        (Durability::Flushed, _) => 1,
        (Durability::Written | Durability::Memory, 1) => i64::MAX,
        (_, records) => records,
    }
}

/// The memory journal of one of `shards` shards; `None` if the settings name no folder.
pub(super) fn memory_journal(settings: &BrokerSettings, shards: usize) -> Option<MemoryJournalConfig> {
    let (least, most) = MEMORY_JOURNAL_BYTES;
    let file_bytes = (settings.memory.0 / shards as u64 / MEMORY_JOURNAL_SHARE).clamp(least, most);
    let dir = settings.memory_journal_dir.as_ref()?;
    Some(MemoryJournalConfig {
        // The next start may have another working directory.
        dir: std::path::absolute(dir).unwrap_or_else(|_| dir.clone()),
        bytes: file_bytes / BLOCK * BLOCK - BLOCK,
    })
}

#[cfg(test)]
mod tests {
    use millrace_settings::StaticSettings;

    use super::*;
    use crate::shard::topics::OFFSETS_TOPIC;

    #[test]
    fn the_level_follows_the_setting_and_else_the_flush_policy() {
        let never = i64::MAX;
        for (topic, given, level, records) in [
            ("t", "", Level::Flushed, 1),
            ("t", "flush.messages=5", Level::Written, 5),
            ("t", "flush.messages=5 durability=flushed", Level::Flushed, 1),
            ("t", "durability=written", Level::Written, never),
            ("t", "durability=memory", Level::Memory, never),
            ("t", "durability=memory flush.messages=5", Level::Memory, 5),
            ("t", "durability=memory flush.ms=0", Level::Flushed, never),
            (OFFSETS_TOPIC, "durability=memory", Level::Flushed, never),
        ] {
            let value = |name: &str| given.split(' ').find_map(|s| s.strip_prefix(name)?.strip_prefix('='));
            let defaults = StaticSettings::default();
            let settings = defaults.topic(value);
            let found = (Level::of(topic, &settings), flush_messages(&settings));
            assert_eq!(found, (level, records), "{topic} {given}");
        }
    }
}
