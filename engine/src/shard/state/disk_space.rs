//! Free space on the disk, and which appends it allows.
//!
//! Invariant: a full disk is not a failure. Appends are rejected until there is space again.

use std::{cell::Cell, path::PathBuf};

use crate::{config::ShardConfig, host::Host, log::LogConfig, types::ShardId};

/// The broker's own logs are refused only when less than this part of `free_bytes_min` is free.
/// What is left then is for metadata, which goes on as long as there is any space.
const INTERNAL_SHARE: u64 = 4;
/// The cleaner frees a full disk, so it may write until only this part of `free_bytes_min` is free.
const CLEANER_SHARE: u64 = 2;

/// Free space as the shard knows it: asked for once a second and after each pass of write-back, and
/// counted down by appends.
pub(in crate::shard) struct DiskSpace {
    dir: PathBuf,
    shard: ShardId,
    free_bytes_min: u64,
    free_bytes: Cell<u64>,
    /// Clients' appends are refused.
    is_full: Cell<bool>,
    /// The last pass of write-back found no space, whatever the disk says is free: a quota, or no
    /// inodes. Everybody's appends are refused.
    is_blocked: Cell<bool>,
}

impl DiskSpace {
    pub(in crate::shard) fn new(config: &ShardConfig, host: &impl Host) -> Self {
        let space = Self {
            dir: config.dir.clone(),
            shard: config.shard,
            free_bytes_min: config.free_bytes_min,
            free_bytes: Cell::new(0),
            is_full: Cell::new(false),
            is_blocked: Cell::new(false),
        };
        space.check(host, 0, 0);
        space
    }

    /// Asks the disk how much is free, less what is `unwritten`: bytes in the journal that have yet to
    /// go to segments. A running pass may have written up to `in_pass` of them, which would count twice. Within that
    /// doubt, the count of appends stands.
    pub(in crate::shard) fn check(&self, host: &impl Host, unwritten: u64, in_pass: u64) {
        let free_bytes = match host.free_space(&self.dir) {
            Ok(on_disk) => (self.free_bytes.get()).clamp(
                on_disk.saturating_sub(unwritten),
                on_disk.saturating_sub(unwritten - in_pass),
            ),
            Err(error) => {
                tracing::warn!(
                    shard = %self.shard, %error,
                    "the free space of the data folder is unknown"
                );
                return;
            }
        };
        self.free_bytes.set(free_bytes);
        let is_full = self.is_blocked.get() || self.for_clients() == 0;
        match (self.is_full.replace(is_full), is_full) {
            (false, true) => tracing::error!(
                shard = %self.shard,
                free_bytes,
                needed_bytes = self.free_bytes_min,
                "the disk is full: clients' appends are refused until space is free again, reads go on; free some \
                 space, or delete topics"
            ),
            (true, false) => {
                tracing::info!(shard = %self.shard, free_bytes, "the disk has free space again")
            }
            _ => {}
        }
    }

    /// Bytes that are free, those that are kept free of clients' appends included.
    pub(in crate::shard) fn free(&self) -> u64 {
        self.free_bytes.get()
    }

    /// Bytes that clients may still append.
    pub(in crate::shard) fn for_clients(&self) -> u64 {
        self.free_bytes.get().saturating_sub(self.free_bytes_min)
    }

    /// Bytes that the cleaner may still write.
    pub(in crate::shard) fn for_cleaner(&self) -> u64 {
        (self.free_bytes.get()).saturating_sub(self.free_bytes_min / CLEANER_SHARE)
    }

    /// Whether clients' appends are refused.
    pub(in crate::shard) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    fn kept_free_of(&self, log: &LogConfig) -> u64 {
        match log.is_internal {
            true => self.free_bytes_min / INTERNAL_SHARE,
            false => self.free_bytes_min,
        }
    }

    /// Whether appends to a log are refused, however short.
    pub(in crate::shard) fn refuses(&self, log: &LogConfig) -> bool {
        let is_full = match log.is_internal {
            true => self.free_bytes.get() < self.kept_free_of(log),
            false => self.is_full.get(),
        };
        is_full || self.is_blocked.get()
    }

    /// Fails unless `bytes` may be appended to a log.
    ///
    /// # Errors
    /// What is missing.
    pub(in crate::shard) fn check_append(&self, bytes: u64, log: &LogConfig) -> Result<(), String> {
        let kept = self.kept_free_of(log);
        let left = self.free_bytes.get().checked_sub(bytes);
        if left.is_none_or(|left| left < kept) || self.refuses(log) {
            let dir = self.dir.display();
            return Err(match self.is_blocked.get() {
                true => format!("files in {dir} cannot grow: the disk, a quota or its inodes are used up"),
                false => format!("fewer than {kept} bytes are free in {dir}"),
            });
        }
        Ok(())
    }

    /// Counts what was appended.
    pub(in crate::shard) fn take(&self, bytes: u64) {
        self.free_bytes.set(self.free_bytes.get().saturating_sub(bytes));
    }

    /// A segment could not grow: clients' appends are refused until the next
    /// [`check`](Self::check).
    pub(in crate::shard) fn refuse_clients(&self) {
        self.is_full.set(true);
    }

    /// Whether write-back finds no space: if not, everybody's appends are refused.
    pub(in crate::shard) fn set_blocked(&self, is_blocked: bool) {
        self.is_blocked.set(is_blocked);
        self.is_full.set(self.is_full.get() || is_blocked);
    }

    pub(in crate::shard) fn is_blocked(&self) -> bool {
        self.is_blocked.get()
    }
}
