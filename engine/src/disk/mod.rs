//! Implementations of the [`Host`](crate::host::Host) seam.

#[cfg(feature = "runtime")]
pub mod linux;
#[cfg(feature = "runtime")]
mod page_cache;
pub mod sim;
#[cfg(feature = "runtime")]
mod tmpfs;
