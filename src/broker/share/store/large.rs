//! Reads and writes of a state that may be larger than one call.

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        Image, LARGE_SHARE_STATE_LEVEL,
        record::{decode, encode},
    },
    share::state::{
        StateError, Stored, Update,
        calls::Operation,
        large_calls::{LargeAnswer, LargeOperation, LargeRequest, LargeResponse},
    },
};
use millrace_engine::PartitionKey;

use super::{Store, unexpected};
use crate::replication::{calls::Channel, services::Platform};

pub(crate) fn allows_large_states(image: &Image) -> bool {
    image.feature_level >= LARGE_SHARE_STATE_LEVEL
}

impl<P: Platform> Store<P> {
    fn has_large_states(&self) -> bool {
        allows_large_states(&self.replication.context.view().image)
    }

    /// Completes a state whose first part a read has returned.
    pub(super) async fn read_rest(
        &self,
        group: &str,
        key: PartitionKey,
        leader_epoch: i32,
        mut stored: Stored,
    ) -> Result<Stored, StateError> {
        let mut next = stored.continued_at();
        if next.is_some() && !self.has_large_states() {
            // Only the quorum can say that the state has no further part.
            self.catch_up().await.map_err(StateError::unavailable)?;
        }
        while let Some(offset) = next.filter(|_| self.has_large_states()) {
            let read = LargeOperation::ReadFrom { leader_epoch, offset };
            let LargeAnswer::Part(part) = self.call_large(group, key, read).await? else {
                return Err(unexpected());
            };
            next = part.continued_at();
            stored.extend(offset, part)?;
        }
        Ok(stored)
    }

    /// As [`write`](Self::write). Returns the use of the coordinator's memory in percent, or 0 if the feature level
    /// does not report it. After an error, some parts of the update may be stored.
    pub(crate) async fn write_in_parts(
        &self,
        group: &str,
        key: PartitionKey,
        update: Update,
    ) -> Result<u8, StateError> {
        let mut used_percent = 0;
        for part in update.into_parts() {
            if !self.has_large_states() {
                self.run_one(group, key, Operation::Write(part)).await?;
                continue;
            }
            used_percent = match self.call_large(group, key, LargeOperation::Write(part)).await? {
                LargeAnswer::Written { memory_percent } => memory_percent,
                _ => return Err(unexpected()),
            };
        }
        Ok(used_percent)
    }

    async fn call_large(&self, group: &str, key: PartitionKey, operation: LargeOperation) -> LargeResponse {
        let to = self.coordinating_known(group, key)?;
        let request = Bytes::from(encode(&LargeRequest::new(group, key.into(), operation)));
        self.persist(async || {
            let response = self.send(Channel::LargeShareState, to, request.clone()).await?;
            decode::<LargeResponse>(&response).map_err(StateError::invalid)?
        })
        .await
    }
}
