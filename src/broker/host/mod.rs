//! The host that a broker runs on: its CPUs ([`topology`], [`cpus`]), its [`memory`], the limits of a
//! [`cgroup`], and what a killed process still holds ([`leftovers`]). [`sizing`] chooses the
//! defaults of `cores` and `memory`, [`cpu_plan`] the shards' CPUs, and [`placement`] whether they
//! stay there. [`doctor`] checks whether the host has what a broker needs, and [`priority`] keeps
//! side work from delaying requests. [`client`] is the thread of a mirror's connections, which
//! has the settings of a [`client_file`], and may get [`tokens`] over [`https`].

pub mod cgroup;
pub(crate) mod client;
pub(crate) mod client_file;
pub mod clock;
pub mod cpu_plan;
pub mod cpus;
pub mod doctor;
pub mod https;
pub(crate) mod huge_pages;
pub mod io_driver;
pub(crate) mod leftovers;
pub mod memory;
pub mod placement;
pub mod priority;
pub mod sizing;
mod tokens;
pub mod topology;
