//! Kafka's record batch, magic 2, for the broker, the client and the benchmarks. No I/O, and no
//! compression codecs.
//!
//! [`kafka_batch`] is the header and the checks of what a producer sends; [`record_walk`] makes the
//! same checks of records that come out of a decompressor. [`writer`] builds batches, and [`fetched`]
//! reads them as a consumer does. [`stored`] reads what a log holds, such as the [`Marker`] that ends
//! a transaction, and [`rewrite`] removes records from it. [`checksum`] combines checksums.
//!
//! The times, counts and offsets in a client's batch header are not trusted. Time lookups and
//! retention use those of the records, and a segment without timestamps ages from when it was written.

#![warn(missing_docs)]
// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

pub mod checksum;
mod error;
pub mod fetched;
pub mod kafka_batch;
mod marker;
mod record;
pub mod record_walk;
pub mod rewrite;
pub mod stored;
pub mod writer;

pub use error::BatchError;
pub use marker::{Marker, Outcome};
pub use record::Record;
