//! The commands of the program, other than the broker itself.
//!
//! [`command_line`] has those that are clients of a running cluster, and [`admin`] what they do with
//! nodes and replicas. [`offline`] reads the records of a stopped broker, [`tune`] finds what makes
//! a host slower, [`exposure`] reports a broker's network exposure, and [`store_check`] tries its
//! object store. They print through [`output`].

pub mod admin;
mod admin_command;
pub mod command_line;
pub mod exposure;
mod settings;
pub mod store_check;
mod systemd_unit;
pub mod tune;

pub use millrace_cli_common::output;
use millrace_cli_common::progress;
pub use millrace_cli_records::offline;
pub use settings::{node_id_of, surroundings_of};
