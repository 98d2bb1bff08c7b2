//! The client of a mirror's source.
//!
//! All requests reach the [`source`] through the node's [`relay`]. A fetch belongs to a
//! [`session`].

mod relay;
pub(super) mod session;
pub(super) mod source;
