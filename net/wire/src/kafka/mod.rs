//! The Kafka protocol: [`frame`] lengths and limits, [`apis`] what is served, [`messages`] the
//! structure of requests and responses, [`wire`] how their fields are read and written, [`envelope`]
//! requests in and responses out, [`errors`] their codes, [`compression`] bounded unpacking.
//!
//! [`versions`] and [`codec`] are views of [`apis`] and [`envelope`] in exhaustive types. They lack
//! the APIs that came after release 0.2.

pub mod apis;
pub mod codec;
pub mod compression;
pub mod envelope;
pub mod errors;
pub mod frame;
pub mod messages;
pub mod versions;
pub mod wire;
