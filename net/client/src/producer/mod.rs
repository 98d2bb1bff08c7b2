//! Writes records: idempotently by default, and in transactions if asked to.
//!
//! [`Producer`] is the handle that applications use. `ProducerMachine` makes all decisions, without
//! I/O or a clock, so that a simulation can drive it.
//!
//! A [`Record`] is encoded into its partition's open `batch` on the caller's thread. `topics` chooses
//! the partition, and `partition` keeps batches in order through retries. `requests` sends them and
//! reads the responses. `ledger` counts memory, reuses buffers and settles each [`Delivery`], and
//! `failures` decides what a flush reports.
//! `idempotence` and `transaction` talk to the brokers that hand out producer ids.
//! `descriptions` publishes the layouts of derived types.

mod active;
mod batch;
mod config;
mod delivery;
mod descriptions;
mod failures;
mod handle;
mod idempotence;
mod ledger;
pub(crate) mod machine;
mod partition;
mod record;
mod requests;
mod response;
mod retry;
mod topics;
mod transaction;

pub use config::{Acks, Compression, ProducerConfig};
pub use delivery::{Delivery, DeliveryFuture, Receipt};
pub use handle::Producer;
pub use machine::Status;
pub use record::Record;

pub use crate::{
    error::{ProduceError, Recovery},
    partitioner::Partitioner,
};
