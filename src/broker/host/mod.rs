//! The host that a broker runs on: its CPUs ([`topology`], [`cpus`]), its [`memory`], the limits of a
//! [`container`], and what a killed process still holds ([`leftovers`]). [`sizing`] chooses the
//! defaults of `cores` and `memory`, [`cpu_plan`] the shards' CPUs, and [`placement`] whether they
//! stay there. [`doctor`] checks whether the host has what a broker needs, and [`priority`] keeps
//! side work from delaying requests. [`client`] is the thread of a mirror's connections, which
//! has the settings of a [`client_file`], and may get [`tokens`] over [`https`].

pub(crate) mod client;
pub(crate) mod client_file;
#[doc(hidden)]
pub mod clock;
pub mod container;
#[doc(hidden)]
pub mod cpu_plan;
pub mod cpus;
pub mod doctor;
pub(crate) mod https;
pub(crate) mod huge_pages;
#[doc(hidden)]
pub mod io_driver;
pub(crate) mod leftovers;
pub mod memory;
pub mod placement;
#[doc(hidden)]
pub mod priority;
#[doc(hidden)]
pub mod sizing;
mod tokens;
#[doc(hidden)]
pub mod topology;
