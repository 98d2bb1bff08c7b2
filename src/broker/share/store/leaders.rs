//! Calls to the leaders of the partitions that share groups consume.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::{decode, encode},
    share::state::{
        StateError,
        calls::{LeaderRequest, LeaderResponse},
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey, sync::concurrently};

use super::{AT_ONCE, Store, retry, unexpected};
use crate::{
    error::BrokerError,
    replication::{
        calls::{self, Channel},
        services::Platform,
    },
};

/// Time that a partition's new leader gets to learn its high watermark.
const END_PATIENCE: Duration = Duration::from_millis(500);

/// Handles a call on the shard that leads the partition.
pub(super) async fn serve<P: Platform>(store: Option<Rc<Store<P>>>, key: PartitionKey, call: Bytes) -> Bytes {
    let failed = |error: &dyn std::error::Error| LeaderResponse::Failed(error.to_string());
    let response = match (store, decode(&call)) {
        (None, _) => failed(&BrokerError::Stopping),
        (_, Err(error)) => failed(&error),
        (Some(store), Ok(LeaderRequest::Forget { group })) => {
            if let Some(forget) = store.forget.get() {
                forget(&group, key);
            }
            LeaderResponse::Forgotten
        }
        (Some(store), Ok(LeaderRequest::EndOffset)) => {
            (store.high_watermark(key)).map_or_else(|error| failed(&error), LeaderResponse::EndOffset)
        }
    };
    encode(&response).into()
}

impl<P: Platform> Store<P> {
    fn high_watermark(&self, key: PartitionKey) -> Result<i64, BrokerError> {
        let slot = self.replication.slot(&key).ok_or(BrokerError::NotLeader)?;
        let (_, epoch) = self.leadership(key).ok_or(BrokerError::UnknownPartition)?;
        slot.check_leads(epoch)?;
        slot.check_not_deposed(&self.replication)?;
        slot.check_end_known()?;
        Ok(slot.partition.status().high_watermark.0)
    }

    /// Whether a partition has a leader, and its leader epoch; `None` if it is deleted.
    fn leadership(&self, key: PartitionKey) -> Option<(bool, LeaderEpoch)> {
        let view = self.replication.context.view();
        let partition = view.image.partition(&key.topic, key.partition)?;
        Some((partition.leader.is_some(), partition.leader_epoch))
    }

    async fn ask_leader(&self, key: PartitionKey, request: &LeaderRequest) -> Result<LeaderResponse, StateError> {
        let response = calls::call(&self.replication, Channel::ShareLeader, key, encode(request).into()).await;
        let response = response.map_err(|error| error.to_string());
        match response.and_then(|response| decode(&response).map_err(|error| error.to_string())) {
            Ok(LeaderResponse::Failed(reason)) | Err(reason) => Err(StateError::unavailable(format_args!(
                "the leader of {key} has not answered: {reason}"
            ))),
            Ok(response) => Ok(response),
        }
    }

    /// Tells a partition's leader to drop a group's cached state. The leader of epoch `read_in` has
    /// read that state.
    pub(super) async fn tell_leader(
        &self,
        group: &str,
        key: PartitionKey,
        read_in: LeaderEpoch,
    ) -> Result<(), StateError> {
        let request = LeaderRequest::Forget { group: group.into() };
        self.persist(async || match self.leadership(key) {
            Some((_, epoch)) if epoch < read_in => Err(StateError::unavailable("this broker's metadata is behind")),
            Some((true, _)) => self.ask_leader(key, &request).await.map(drop),
            // A next leader reads the state again.
            Some((false, _)) | None => Ok(()),
        })
        .await
    }

    /// The high watermark of each partition, from its leader on any node. `None` if the leader does
    /// not respond.
    pub(crate) async fn end_offsets(&self, partitions: &[PartitionKey]) -> Vec<Option<i64>> {
        let end_offset = async |key: PartitionKey| {
            let has_leader = |_: &StateError| self.leadership(key).is_some_and(|(has_leader, _)| has_leader);
            let attempt = async || match self.ask_leader(key, &LeaderRequest::EndOffset).await? {
                LeaderResponse::EndOffset(offset) => Ok(offset),
                _ => Err(unexpected()),
            };
            retry(&self.replication, END_PATIENCE, has_leader, attempt).await.ok()
        };
        concurrently(AT_ONCE, partitions.iter().map(|key| end_offset(*key))).await
    }
}
