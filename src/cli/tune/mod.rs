//! `millrace tune`: finds what makes a broker slower on this host, changes what can be changed while
//! it runs, and undoes that; measures cores, and proposes how many shards to run.
//!
//! [`facts`] reads the host, [`checks`] decides, [`apply`] writes, [`command`] is the command line.
//! The shards' CPUs come from the broker's own settings and code.
//! [`measure`] measures for [`cores`], which proposes, as does [`spinning`]. All files are reached
//! through [`tree`], below a root folder that tests choose.

mod apply;
mod checks;
mod command;
mod cores;
mod facts;
mod finding;
mod measure;
mod spinning;
mod tree;

pub use apply::TuneError;
pub use command::Tune;
pub(crate) use command::check_host_of;
