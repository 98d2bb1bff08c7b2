//! The storage of a shard, on a simulated disk unless a test says otherwise.
//!
//! One binary for all of them: the crate under test is compiled for them once.
#![expect(clippy::disallowed_methods, reason = "some tests use files of this machine")]

mod backlogs;
mod capped_disk;
mod common;
mod compaction;
mod core_transfer;
mod crash;
mod disk_faults;
mod erasure;
mod file_reaper;
mod forged_records;
mod golden;
mod impossible_records;
mod indexes;
#[path = "../../runtime/tests/support/drivers.rs"]
mod io_drivers;
mod kept_pieces;
mod large;
mod lives;
mod memory_journal;
mod model;
mod neighbours;
mod producers;
#[cfg(feature = "runtime")]
mod recent_memory;
mod replica_removal;
mod runs;
mod salvage;
#[cfg(feature = "runtime")]
mod segment_files;
mod shared_disk;
mod transactions;
mod truncation;
mod write_back;
