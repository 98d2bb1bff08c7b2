//! Whether a partition's log may change, and whether it is on this shard at all.

use crate::error::StorageError;

/// A partition begins as `Serving` or, while another shard hands it over, as `Held`. `Removed` is
/// final.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Lifecycle {
    /// Takes appends.
    Serving,
    /// Held for a core transfer: the log does not change, reads go on.
    Held,
    /// A write or flush failed, or the log is damaged: this process does not write it again.
    Offline {
        /// What failed, with its error.
        cause: String,
        /// It was held: after a failed transfer several checkpoints may speak of the log.
        was_held: bool,
    },
    /// Deleted, or released to another shard.
    Removed,
}

impl Lifecycle {
    /// Fails unless the log may change.
    ///
    /// # Errors
    /// [`StorageError::Offline`], [`StorageError::Removed`], [`StorageError::InTransfer`].
    pub(super) fn check_writable(&self) -> Result<(), StorageError> {
        match self {
            Self::Held => Err(StorageError::InTransfer),
            _ => self.check_lasting(),
        }
    }

    /// Fails if nothing that is under way will be completed any more.
    ///
    /// # Errors
    /// [`StorageError::Offline`], [`StorageError::Removed`].
    pub(super) fn check_lasting(&self) -> Result<(), StorageError> {
        match self {
            Self::Serving | Self::Held => Ok(()),
            Self::Offline { cause, .. } => Err(StorageError::Offline { cause: cause.clone() }),
            Self::Removed => Err(StorageError::Removed),
        }
    }

    pub(super) fn hold(&mut self) -> Result<(), StorageError> {
        self.check_writable()?;
        *self = Self::Held;
        Ok(())
    }

    /// Ends a hold; a log that went offline meanwhile stays so.
    pub(super) fn resume(&mut self) {
        if *self == Self::Held {
            *self = Self::Serving;
        }
    }

    /// Notes that only this shard's checkpoint names a log that has failed during a transfer.
    pub(super) fn settle(&mut self) {
        if let Self::Offline { was_held, .. } = self {
            *was_held = false;
        }
    }

    /// The first cause stays.
    pub(super) fn take_offline(&mut self, cause: &str) {
        if matches!(self, Self::Serving | Self::Held) {
            *self = Self::Offline {
                cause: cause.to_owned(),
                was_held: *self == Self::Held,
            };
        }
    }
}
