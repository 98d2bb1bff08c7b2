//! A client for Millrace and for Apache Kafka, on Linux and, for development, on macOS.
//!
//! A [`Config`] says where the cluster is and how to connect. A [`Producer`] writes records, a
//! [`Consumer`] reads them, and [`exactly_once`] joins the two. A [`ShareConsumer`] takes them as
//! from a work queue, and [`Admin`] manages topics. Their methods block, or are async if they are
//! created with an async [`Runtime`]. Every call fails with the one [`Error`] type, whose
//! [`handling`](Error::handling) says whether to go on, retry or stop.
//!
//! To consume, call [`Consumer`]'s `recv` in a loop, with [`ConsumerConfig::auto_commit`]. The README has
//! a complete service. [`Value`](trait@Value) is for typed values. The crate logs through `tracing`.
//!
//! # Features
//!
//! The default build is pure Rust.
//!
//! | feature | adds | needs a C compiler |
//! |---|---|---|
//! | `tokio` | the runtime `Tokio` | no |
//! | `glommio` | the runtime `Glommio` | yes |
//! | `tls` | TLS by rustls, with PEM, PKCS#12 and JKS stores | yes |
//! | `scram` | SASL SCRAM; PLAIN and OAUTHBEARER are always there | yes |
//! | `gssapi` | SASL GSSAPI (Kerberos), with MIT's library, which is loaded at run time | no |
//! | `gzip`, `snappy` | these codecs | no |
//! | `lz4`, `zstd` | these codecs | yes |
//!
//! # Internals
//!
//! Each client is a state machine without I/O, so a simulation can run it. The feature `internals` shows
//! the modules `machines`, `driver`, `network` and `requests` in this reference. Millrace's
//! tests and commands build on them. Applications need none of them.

#![warn(missing_docs)]

pub mod admin;
mod arguments;
pub mod assignors;
mod calls;
mod config;
pub mod consumer;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod driver;
pub mod error;
pub mod exactly_once;
mod isolation;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod machines;
mod metrics;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod network;
pub mod partitioner;
pub mod producer;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod requests;
pub mod security;
pub mod typed;

pub use admin::Admin;
pub use arguments::{Key, TopicName};
pub use config::{Config, Transport};
pub use consumer::{
    Consumer, ConsumerConfig,
    share::{self, ShareConfig, ShareConsumer},
};
#[cfg(feature = "glommio")]
pub use driver::Glommio;
#[cfg(feature = "tokio")]
pub use driver::Tokio;
pub use driver::{AsyncRuntime, Blocking, Runtime};
pub use error::{Error, Handling};
pub use metrics::Metrics;
pub use millrace_wire::kafka::errors::ResponseError;
pub use network::{Lane, Route};
pub use producer::{Delivery, ProduceError, Producer, ProducerConfig};
pub use security::Security;
pub use typed::{Raw, Value};
