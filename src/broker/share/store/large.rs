//! Reads and writes of a state that may be larger than one call.

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::{decode, encode},
    share::state::{
        StateError, StoredState, Update,
        large_calls::{LargeAnswer, LargeOperation, LargeRequest, LargeResponse},
    },
};
use millrace_engine::PartitionKey;

use super::{Store, unexpected};
use crate::replication::{calls::Channel, services::Platform};

impl<P: Platform> Store<P> {
    /// Completes a state whose first part a read has returned.
    pub(super) async fn read_rest(
        &self,
        group: &str,
        key: PartitionKey,
        leader_epoch: i32,
        mut stored: StoredState,
    ) -> Result<StoredState, StateError> {
        let mut next = stored.continued_at();
        while let Some(offset) = next {
            let read = LargeOperation::ReadFrom { leader_epoch, offset };
            let LargeAnswer::Part(part) = self.call_large(group, key, read).await? else {
                return Err(unexpected());
            };
            next = part.continued_at();
            stored.extend(offset, part)?;
        }
        Ok(stored)
    }

    /// As [`write`](Self::write). Returns the use of the coordinator's memory in percent. After an error, some parts of
    /// the update may be stored.
    pub(crate) async fn write_in_parts(
        &self,
        group: &str,
        key: PartitionKey,
        update: Update,
    ) -> Result<u8, StateError> {
        let mut used_percent = 0;
        for part in update.into_parts() {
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
