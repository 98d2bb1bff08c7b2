//! The formats, the state and the decisions of a schema registry with Confluent's API. It does no I/O.
//!
//! The state is a [`Store`], which is the result of the records of one log. A [`Call`] is decided on
//! a store, and may lead to further records. Each node has a [`Replica`], which keeps its store up to
//! date and appends those records, so that any node can serve any call.
//!
//! ```
//! use millrace_schemas::{Call, Store, Unrestricted};
//!
//! let mut store = Store::default();
//! let body = br#"{"schema": "\"string\""}"#.to_vec();
//! let call = Call::parse("POST", "/subjects/orders-value/versions", body).unwrap();
//! let decision = call.decide(&store, &Unrestricted::default());
//! for record in &decision.records {
//!     store.apply(store.log_end(), record).unwrap();
//! }
//! assert!(decision.response.body.contains(r#""id":1"#));
//! ```

mod api;
mod formats;
pub mod limits;
mod replica;
mod store;

pub use self::{
    api::{Access, Call, Decision, Operation, Response, Unrestricted},
    replica::{AppendError, Fetched, Lookups, Replica, SchemaLog, Unavailable},
    store::{HIGHEST_ID_HEADER, Record, SkippedRecord, Standing, Store},
};
