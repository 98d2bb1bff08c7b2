//! Feature bits in the header of a journal's first file.
//!
//! A checkpoint names a feature only some time after the first record that uses it. Until then the
//! journal's header makes older builds refuse the folder. It is rewritten in place, which takes no
//! disk space, and all of its fields are in one sector. The next start stores a base checkpoint with
//! the feature before it reuses the journal.

use std::rc::Rc;

use super::{Journal, io_error, slot_path};
use crate::{
    error::StorageError,
    format::layout::{BLOCK, Features, FileHeader, FileKind, Format},
    host::{Host, HostFile},
};

impl<H: Host, C> Journal<H, C> {
    /// Notes that records with these features are about to be written.
    pub(crate) fn require(&self, features: Features) {
        self.required.set(self.required.get() | features);
    }

    pub(super) fn has_stored_features(&self) -> bool {
        self.stored.get().contains(self.required.get())
    }

    /// Returns once the [required](Self::require) features are durable. Call it before any write of
    /// records, to the journal or to a segment.
    ///
    /// # Errors
    /// A failed write: the journal must not be used any more.
    pub(crate) async fn store_features(&self) -> Result<(), StorageError> {
        if self.has_stored_features() {
            return Ok(());
        }
        // Boxed, so that it does not add to the size of every write's future.
        Box::pin(self.rewrite_header()).await
    }

    async fn rewrite_header(&self) -> Result<(), StorageError> {
        // The write flushes, and may be the one that reports an earlier write's failure.
        let _turn = self.flush_turn.acquire(1).await;
        self.check_sound()?;
        let features = self.stored.get() | self.required.get();
        if features == self.stored.get() {
            return Ok(());
        }
        self.write_header(0, features).await?;
        self.stored.set(features);
        Ok(())
    }

    /// Rewrites a file's header. The caller holds `flush_turn`.
    pub(super) async fn write_header(&self, slot: u32, features: Features) -> Result<(), StorageError> {
        let file = Rc::clone(&self.files.borrow()[&slot]);
        let header = FileHeader {
            kind: FileKind::Journal,
            id: file.id.get(),
            number: self.config.shard.0,
            base: i64::from(slot),
        };
        let mut buf = self.host.buffer(BLOCK as usize);
        header.encode_as(Format { version: 1, features }, &mut buf);
        if let Err(error) = file.file.write_durable_at(buf, 0).await {
            let path = slot_path(&self.config.dir, self.config.shard, slot);
            let error = io_error("write the header of", path, error);
            self.failure.replace(Some(error.to_string()));
            return Err(error);
        }
        Ok(())
    }
}
