//! Shorthands for an [`AppendRequest`], which programs outside this crate rely on. The unit tests
//! are built without this module, so code of the library that uses it fails to compile there.

use millrace_engine::{LeaderEpoch, PartitionKey, kafka_batch::Marker};

use super::append::{Acked, Append, AppendRequest, Appended, Client, Nobody, Origin, Wait, append_each};
use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform},
};

/// Appends to a partition of this shard once there is room in its queue, if `check` allows it then.
///
/// # Errors
/// The error of `check`, or the reason why this node cannot append.
pub async fn append_if<P: Platform>(
    replication: &Replication<P>,
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    append_as(replication, (&Nobody, Origin::Client), append, check).await
}

/// As [`append_if`], for a coordinator's batches, which may be part of a producer's transaction.
///
/// # Errors
/// The error of `check`, or the reason why this node cannot append.
pub async fn append_own<P: Platform>(
    replication: &Replication<P>,
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    append_as(replication, (&Nobody, Origin::Coordinator), append, check).await
}

/// As [`append_if`], for any client and origin.
///
/// # Errors
/// The error of `check`, or the reason why this node cannot append.
pub async fn append_as<P: Platform>(
    replication: &Replication<P>,
    (client, origin): (&impl Client, Origin),
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    let request = AppendRequest::batches(append, origin).client(client).only_if(check);
    request.submit(replication).await
}

/// Appends a transaction's marker to a partition of this shard once there is room in its queue.
///
/// # Errors
/// The marker is out of date, or this node cannot append.
pub async fn append_marker<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    marker: Marker,
    min_insync: usize,
) -> Result<Appended, BrokerError> {
    let request = AppendRequest::marker(key, epoch, marker, min_insync);
    request.submit(replication).await
}

/// Appends to partitions of this shard in order, calls `appended` when all batches are in their logs
/// or refused, and waits until they are acknowledged as `wait` asks.
pub async fn append<P: Platform>(
    replication: &Replication<P>,
    appends: Vec<Append>,
    wait: Wait,
    appended: impl FnOnce(),
) -> Vec<Result<Acked, BrokerError>> {
    append_for(replication, &Nobody, appends, wait, appended).await
}

/// As [`append`], for a client.
pub async fn append_for<P: Platform>(
    replication: &Replication<P>,
    client: &impl Client,
    appends: Vec<Append>,
    wait: Wait,
    appended: impl FnOnce(),
) -> Vec<Result<Acked, BrokerError>> {
    let one = |append| append_as(replication, (client, Origin::Client), append, || Ok(()));
    append_each(replication, appends, wait, appended, one).await
}
