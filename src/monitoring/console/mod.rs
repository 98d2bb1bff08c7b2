//! The console: a page that shows the whole cluster, and the JSON behind it.
//!
//! [`routes`] lists what browsers and other nodes can ask for. All of it runs on the monitoring
//! thread. Shards only copy numbers, and the first one passes bytes between nodes ([`nodes`]). The
//! node that serves a page merges what all nodes say, under the ACLs of its [`viewer`].

pub mod browse;
mod buckets;
mod census;
mod clients;
mod context;
mod coordinators;
mod copier;
mod cores;
pub(super) mod files;
pub mod formats;
mod group_copies;
mod groups;
mod history;
mod http;
mod load;
mod mirrors;
mod nodes;
mod overview;
mod parts;
mod questions;
mod readers;
mod recent;
mod records;
mod replicas;
mod routes;
mod schemas;
mod security;
mod state;
mod streams_copies;
mod topic;
mod topics;
mod transactions;
mod types;
mod viewer;

pub(super) use self::{
    context::Console,
    routes::{get, start},
    viewer::Visitor,
};
