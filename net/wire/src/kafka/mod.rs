//! The Kafka protocol: [`frame`] lengths and limits, [`apis`] what is served, [`messages`] the
//! structure of requests and responses, [`wire`] how their fields are read and written, [`envelope`]
//! requests in and responses out, [`errors`] their codes, [`compression`] bounded unpacking.

pub mod apis;
pub mod compression;
pub mod envelope;
pub mod errors;
pub mod frame;
pub mod messages;
pub mod wire;
