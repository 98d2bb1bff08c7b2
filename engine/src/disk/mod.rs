//! Implementations of the [`Host`](crate::host::Host) seam.

#[cfg(feature = "runtime")]
pub mod linux;
pub mod sim;
#[cfg(feature = "runtime")]
mod tmpfs;
