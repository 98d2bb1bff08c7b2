//! What all stored files have in common: [`layout`] is the data folder and the header of a file,
//! [`batch`] a stored batch. `archive.rs` stores one rkyv archive in a file, and `damage.rs` reports
//! what cannot be read.

pub(crate) mod archive;
pub mod batch;
pub(crate) mod damage;
pub mod layout;
