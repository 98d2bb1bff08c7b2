//! Reads records, alone or as a member of a group.
//!
//! [`Consumer`] is the handle, and `ConsumerMachine` the state machine behind it, which does no I/O.
//! Inside the machine, `reads` has the partitions and the queue of what was fetched. `fetch` and
//! `subscription` fill that queue, and `lookups` finds the offsets that seeks stand for. `group` decides
//! which partitions are read, and commits their offsets. A [`Batch`] is decompressed and parsed by
//! whoever holds it, outside the machine.
//!
//! Invariants:
//! - An automatic commit covers a record only once the application has asked for the next record, or
//!   has closed the consumer.
//! - A follower supplies only records. Only the leader can make the consumer reset or truncate.
//! - A batch with a wrong checksum, or with a codec that is not built in, is never skipped. Neither is
//!   a record whose layout differs from a derived type's, unless the application asks for that.

mod batch;
mod config;
mod descriptions;
mod event;
mod fetch;
mod fetch_session;
mod frames;
mod group;
mod handle;
mod lag;
mod lender;
mod lookups;
pub(crate) mod machine;
mod owned;
mod partition_lists;
mod pattern;
mod position;
mod progress;
mod reads;
mod record;
pub mod share;
mod shared;
mod stream;
mod subscription;

pub use batch::Batch;
pub use config::{ConsumerConfig, GroupProtocol, Reset};
pub use descriptions::fetch_description;
pub use event::{Cause, Event};
pub use frames::Headers;
pub(crate) use group::ReadOffsets;
pub use group::{CommitId, GroupMetadata};
pub use handle::Consumer;
pub use lag::Lag;
pub(crate) use lag::ReadLag;
pub use machine::Stats;
pub use owned::OwnedRecord;
pub use position::{Offsets, Position, Seek, TopicPartition};
pub use record::Record;

pub use crate::{
    assignors::Assignor,
    error::{ConsumeError, RefusedRecord},
    isolation::Isolation,
};
