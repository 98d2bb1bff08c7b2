//! Options and output that the commands share. `millrace-cli` re-exports the stable items.

pub mod at;
pub mod output;
#[doc(hidden)]
pub mod place;
#[doc(hidden)]
pub mod profile_file;
#[doc(hidden)]
pub mod progress;
pub mod properties;
