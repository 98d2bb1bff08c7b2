//! How shards use the built-in schema registry: its [`mailbox`], and the [`validation`] of the ids that `batch_ids`
//! finds in records.

pub(crate) mod batch_ids;
pub mod mailbox;
pub(crate) mod validation;
