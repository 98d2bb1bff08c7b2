//! What brokers and clients share, without a runtime: the [`kafka`] protocol's frames, messages and
//! error codes, and the [`address`]es, [`settings`] and [`text`] files that users give to both.
//! [`backoff`] has the pauses between their attempts.
//!
//! The features `gzip`, `snappy`, `lz4` and `zstd` add the codecs. The last two need a C compiler.

#![warn(missing_docs)]
// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

pub mod address;
pub mod backoff;
pub mod kafka;
pub mod settings;
pub mod text;
