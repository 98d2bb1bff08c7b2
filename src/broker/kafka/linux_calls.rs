//! Calls of the console and of the schema registry into the broker, for Linux alone.
//!
//! A generic or `async` function is compiled in each crate that calls it, with all that it calls in turn. These
//! functions are neither, so they use the code that the broker's crate has anyway.

use std::{pin::Pin, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{Offset, PartitionKey, ReadError, log::Aborted, shard::Records};
use serde_json::Value;

use super::{auth::password::UsedPassword, common::topics, connection::login, service::Service};
use crate::{
    error::BrokerError,
    mirror::api::{Command, MirrorRefusal},
    node::controller::CaughtUp,
    partitions::{self, Given, Isolation, Read},
    registry_topic::client::{self as registry_topic, Position, ReadRecords, TopicError},
    replication::{
        calls::Channel,
        node_calls::{self, NodeCallError},
    },
    tiering::reads::reader::StoreReader,
};

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// As [`Mirrors::run`](crate::mirror::Mirrors::run).
pub fn run_mirror_command(service: &Service, command: Command) -> Boxed<'_, Result<Value, MirrorRefusal>> {
    Box::pin(async move { service.mirrors().run(command).await })
}

/// As [`topics::catch_up`].
pub fn catch_up(service: &Rc<Service>) -> Boxed<'_, CaughtUp> {
    Box::pin(topics::catch_up(service))
}

/// As [`node_calls::call_node`].
pub fn call_node(
    service: &Service,
    channel: Channel,
    node: NodeId,
    request: Bytes,
) -> Boxed<'_, Result<Bytes, NodeCallError>> {
    Box::pin(node_calls::call_node(&service.replication, channel, node, request))
}

/// As [`partitions::read_waiting`], of committed records.
pub fn read_waiting<'a>(
    service: &'a Service,
    read: &'a Read,
    patience: Duration,
) -> Boxed<'a, Result<Given, BrokerError>> {
    Box::pin(partitions::read_waiting(
        &service.replication,
        &StoreReader::Broker,
        read,
        Isolation::Committed,
        patience,
    ))
}

/// As [`Shard::inspect`](millrace_engine::shard::Shard::inspect).
pub fn inspect(
    service: &Service,
    key: PartitionKey,
    offset: Offset,
    max_bytes: usize,
    is_committed: bool,
) -> Boxed<'_, Result<(Records, Vec<Aborted>), ReadError>> {
    Box::pin(service.context.engine.inspect(key, offset, max_bytes, is_committed))
}

/// As [`registry_topic::read`].
pub fn read_registry_topic(service: &Service, from: Position) -> Boxed<'_, Result<ReadRecords, TopicError>> {
    Box::pin(registry_topic::read(&service.node, from))
}

/// As [`registry_topic::append`].
pub fn append_to_registry_topic(
    service: &Service,
    after: Position,
    batch: Bytes,
) -> Boxed<'_, Result<Position, TopicError>> {
    Box::pin(registry_topic::append(&service.node, after, batch))
}

/// As [`login::check_password`].
pub fn check_password<'a>(
    service: &'a Rc<Service>,
    user: &'a str,
    password: &'a str,
) -> Boxed<'a, Option<UsedPassword>> {
    Box::pin(login::check_password(service, user, password))
}
