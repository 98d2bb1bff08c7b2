//! What a mirror is: its stored state, its commands and its errors.
//!
//! [`stored`] is what the metadata holds of a mirror, and its [`selection`] chooses topics and
//! groups. [`keep`] decides the retention of copies, and [`stages`] which topics can be promoted
//! together. The [`api`] has the commands and their responses, and an [`error`] says why one has
//! failed.

pub mod api;
pub(super) mod error;
pub(super) mod keep;
pub(super) mod selection;
pub(super) mod stages;
pub(super) mod stored;
