//! Sets aside the changes of the metadata that the quorum has gone on without (`cluster/src/raft/quorum/forks.rs`).

use std::{io, path::Path, time::Duration};

use millrace_cluster::{metadata::MetadataRecord, raft::DroppedChanges};
use millrace_engine::{LeaderEpoch, Offset, host::Host};
use uuid::Uuid;

use super::QuorumDriver;
use crate::shard::{
    set_aside::{self, Form, SetAsideRecords},
    topics::METADATA_KEY,
};

/// Kafka's name of the metadata log.
const TOPIC: &str = "__cluster_metadata";
/// Time between two attempts to write an entry.
const RETRY: Duration = Duration::from_secs(5);

impl QuorumDriver {
    /// Makes the member wait for [`save_dropped_changes`](Self::save_dropped_changes).
    pub(crate) fn hold_dropped_changes(&self) {
        self.quorum.borrow_mut().hold_dropped_changes();
    }

    /// Saves dropped changes in the data folder while the member runs.
    pub(crate) async fn save_dropped_changes(&self, host: &impl Host, data_dir: &Path) {
        loop {
            let changes = (self.changed.wait(|| self.with(|q| q.dropped_changes().cloned()))).await;
            match save(host, data_dir, &changes).await {
                Ok(entry) => {
                    tracing::error!(
                        file = %entry.path().display(),
                        "the other voters have gone on without the last changes of the metadata that this node has, \
                         which may or may not have been acknowledged. The file lists them: repeat those of topics, \
                         settings and ACLs that are missing, and dismiss it"
                    );
                    self.quorum.borrow_mut().note_changes_saved();
                }
                Err(error) => {
                    tracing::error!(
                        %error,
                        "cannot set aside the changes of the metadata that the other voters have gone on without. This \
                         node follows no further changes until it can write to the folder set-aside"
                    );
                    host.sleep(RETRY).await;
                }
            }
        }
    }
}

async fn save(host: &impl Host, data_dir: &Path, changes: &DroppedChanges) -> io::Result<SetAsideRecords> {
    let text = String::from_iter(changes.records.iter().map(|record| describe(record) + "\n"));
    let offset = |index: u64| Offset(index.cast_signed());
    let entry = SetAsideRecords {
        topic: TOPIC.into(),
        key: METADATA_KEY,
        offsets: offset(changes.indexes.start)..offset(changes.indexes.end),
        epoch: LeaderEpoch(changes.term.try_into().unwrap_or(i32::MAX)),
        bytes: text.len() as u64,
        form: Form::Text,
    };
    set_aside::write(host, data_dir, &entry, text.as_bytes()).await?;
    Ok(entry)
}

/// One line for an operator, without secrets.
fn describe(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::Topic { id, name } => format!("create topic {name:?} with id {}", Uuid::from_bytes(*id)),
        MetadataRecord::RemoveTopic { id } => format!("delete topic {}", Uuid::from_bytes(*id)),
        MetadataRecord::Partition {
            topic,
            partition,
            state,
        } => {
            format!("partition {partition} of topic {}: {state:?}", Uuid::from_bytes(*topic))
        }
        MetadataRecord::Credential {
            user,
            mechanism,
            credential,
        } => {
            let verb = if credential.is_some() { "set" } else { "delete" };
            format!("{verb} the {mechanism:?} password of {user:?}")
        }
        MetadataRecord::DecoySecret { .. } => "set the secret for decoys".into(),
        other => format!("{other:?}"),
    }
}
