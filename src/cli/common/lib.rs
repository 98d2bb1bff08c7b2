//! Options and output that the commands share. `millrace-cli` re-exports the stable items.

pub mod at;
pub mod output;
pub mod place;
pub mod profile_file;
pub mod progress;
pub mod properties;
