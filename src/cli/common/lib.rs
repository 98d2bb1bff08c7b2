//! The options, requests and output that the commands share.

pub mod at;
pub mod output;
pub mod place;
pub mod profile_file;
pub mod progress;
pub mod properties;
pub mod requests;
