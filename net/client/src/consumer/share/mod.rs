//! Takes records from a share group (KIP-932): a work queue in which each record is acknowledged
//! alone.
//!
//! [`ShareConsumer`] is the handle, and `ShareMachine` the state machine behind it, which does no
//! I/O. Each record comes with a [`Lease`], through which any thread accepts, releases or rejects
//! it.
//!
//! Inside the machine, `sources` knows the assigned partitions and their leaders, `session` speaks
//! to one leader, and `ledger` keeps what was acquired until its verdicts have an outcome. `demand`
//! decides when and how much is fetched.
//!
//! Invariants:
//! - A record is accepted only by [`Lease::accept`].
//! - An acquired offset counts as a gap only if sound batches show that it has no record. Every other
//!   offset that is not handed to the application is released.
//! - Once a record of another type is released, nothing is fetched until the application subscribes
//!   again. Each fetch would use up one of that record's deliveries.

mod batch;
mod config;
mod demand;
mod handle;
mod lease;
pub(crate) mod ledger;
pub(crate) mod machine;
mod session;
mod sources;

pub use batch::ShareBatch;
pub use config::ShareConfig;
pub use handle::ShareConsumer;
pub use lease::Lease;
pub use ledger::ShareStats;
