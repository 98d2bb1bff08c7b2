//! The commands that read or write every record. A release optimises this crate, but not `millrace-cli`,
//! which re-exports it.

mod client_errors;
pub mod consume;
mod lines;
mod meter;
pub mod offline;
pub mod produce;
mod record_json;
pub mod resend;
pub mod retried_batches;
mod schema_source;
mod signals;
pub mod stored_batches;
pub mod text;
