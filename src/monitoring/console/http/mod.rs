//! What the routes share of HTTP: parameters, lists, responses and errors. It knows no cluster.

pub(super) mod list;
pub(super) mod query;
pub(super) mod reply;
pub(super) mod unread;
