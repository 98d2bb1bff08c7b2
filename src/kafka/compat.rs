//! Other paths of this folder's modules, which programs outside this crate rely on. The unit tests
//! are built without this module, so code of the library that uses it fails to compile there.

pub use super::{
    auth::{audit, provider_keys, security, token_keys},
    common::{
        acls, check, configs, core_dirs, create, features, operations, quota_entities, raft_voters, repeats, topics,
    },
    connection::{login, slow_requests},
    fetch::{reads, times},
    limits::{connection_counts, long_responses, request_memory, response_memory, unpacking_memory},
    service::{api_stats, endpoints, idle, sessions},
};

/// [`connection::dispatch`](super::connection::dispatch), with what it returns.
pub mod dispatch {
    pub use crate::kafka::{connection::dispatch::*, service::Reply};
}

/// [`service::quotas`](super::service::quotas), with its buckets.
pub mod quotas {
    pub use crate::kafka::{
        limits::buckets::{Bucket, Buckets, Tolerance},
        service::quotas::*,
    };
}
