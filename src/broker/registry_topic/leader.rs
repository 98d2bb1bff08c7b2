//! Serves reads and appends on the shard that leads the registry's topic.
//!
//! Invariants:
//! - A read that says that no record follows has every record that was acknowledged before the read began.
//! - A batch is appended only if the log is exactly what the batch's sender has read.

use std::{cell::Cell, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    controller::{leadership, registry_topic},
    metadata::record::{decode, encode},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, kafka_batch};
use millrace_records::fetched;

use super::messages::{BATCH_BYTES_MAX, End, LogRequest, Piece, Response};
use crate::{
    error::BrokerError,
    partitions::{self, Append, AppendRequest, Isolation, Read, append::Origin},
    replication::{Replication, calls::Channel, services::Platform, slot::Slot},
    tiering::reads::reader::StoreReader,
};

/// Longest wait for the followers, or for a download. It is below the timeout of a call.
const PATIENCE: Duration = Duration::from_secs(4);

/// Registers a shard's handler.
pub(crate) fn serve_calls<P: Platform>(replication: &Rc<Replication<P>>) {
    let weak = Rc::downgrade(replication);
    replication.calls.serve(Channel::Registry, move |key, request| {
        let replication = weak.upgrade();
        async move {
            let response = match replication {
                Some(replication) => respond(&replication, key, &request).await,
                None => Err(BrokerError::Stopping),
            };
            Bytes::from(encode(&response.unwrap_or_else(|error| failed(&error))))
        }
    });
}

fn failed(error: &BrokerError) -> Response {
    Response::Failed {
        reason: match error {
            BrokerError::NotLeader | BrokerError::EndUnknown => "its leader is changing, or is cut off".into(),
            other => other.to_string(),
        },
        is_lasting: matches!(error, BrokerError::NotEnoughReplicas { .. } | BrokerError::Append(_)),
    }
}

fn not_now(reason: &str) -> Response {
    Response::Failed {
        reason: reason.into(),
        is_lasting: false,
    }
}

async fn respond<P: Platform>(
    replication: &Rc<Replication<P>>,
    key: PartitionKey,
    request: &[u8],
) -> Result<Response, BrokerError> {
    let Ok(request) = decode(request) else {
        return Ok(not_now("the leader cannot read the request"));
    };
    let view = replication.context.view();
    let (topic, partition) = (view.image.find(&key.topic, key.partition)).ok_or(BrokerError::UnknownPartition)?;
    let leader = Leader {
        replication,
        slot: replication.slot(&key).ok_or(BrokerError::NotLeader)?,
        epoch: partition.leader_epoch,
    };
    leader.slot.check_leads(leader.epoch)?;
    leader.slot.check_not_deposed(replication)?;
    leader.slot.check_end_known()?;
    match request {
        LogRequest::Read { after, skipped_bytes } => leader.read(after, skipped_bytes as usize).await,
        LogRequest::Append { .. } if !registry_topic::is_managed(&view.image, &topic.name) => {
            Ok(not_now("the topic does not belong to the registry"))
        }
        LogRequest::Append { after, batch } => {
            let min_insync = leadership::min_insync(&view.image, topic, partition);
            let in_sync = partition.isr.len();
            if in_sync < min_insync {
                return Err(BrokerError::NotEnoughReplicas { in_sync, min_insync });
            }
            leader.append(after, batch.into(), min_insync).await
        }
    }
}

struct Leader<'a, P: Platform> {
    replication: &'a Rc<Replication<P>>,
    slot: Rc<Slot>,
    epoch: LeaderEpoch,
}

impl<P: Platform> Leader<'_, P> {
    /// Whether the log continues what a reader has.
    fn continues(&self, after: End) -> bool {
        let has_same_records = after.epoch == LeaderEpoch::NONE || {
            let (epoch, end) = self.slot.common_end(after.epoch);
            epoch == after.epoch && end >= after.offset
        };
        let kept = self.slot.log_start()..=self.slot.partition.status().log_end;
        after.offset == Offset(0) || has_same_records && kept.contains(&after.offset)
    }

    async fn read(&self, after: End, skipped_bytes: usize) -> Result<Response, BrokerError> {
        if !self.continues(after) {
            return Ok(Response::Diverged);
        }
        let read = Read {
            key: self.slot.key,
            epoch: self.epoch,
            followers: false,
            rack: None,
            offset: after.offset.max(self.slot.log_start()),
            max_bytes: BATCH_BYTES_MAX,
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        // As Confluent's registry reads it. No registry writes in transactions.
        let given = partitions::read_waiting(
            self.replication,
            &StoreReader::Broker,
            &read,
            Isolation::Uncommitted,
            PATIENCE,
        )
        .await?;
        self.slot.check_leads(self.epoch)?;
        let end = match fetched::next_offset(&given.bytes) {
            Some(offset) => self.end_at(Offset(offset)),
            None if read.offset < given.high_watermark => return Ok(not_now("its records are being downloaded")),
            None => End {
                offset: read.offset,
                epoch: after.epoch,
            },
        };
        let rest = given.bytes.get(skipped_bytes..).unwrap_or_default();
        Ok(Response::Read(Piece {
            bytes: rest[..rest.len().min(BATCH_BYTES_MAX)].to_vec(),
            total_bytes: u32::try_from(given.bytes.len()).unwrap_or(u32::MAX),
            end,
            is_last: end.offset >= given.high_watermark,
        }))
    }

    fn end_at(&self, offset: Offset) -> End {
        let epoch = self.slot.partition.with_state(|log| log.epochs.epoch_of(offset - 1));
        End {
            offset,
            epoch: epoch.unwrap_or(LeaderEpoch::NONE),
        }
    }

    async fn append(&self, after: End, batch: Bytes, min_insync: usize) -> Result<Response, BrokerError> {
        let context = &self.replication.context;
        let append = Append {
            key: self.slot.key,
            epoch: self.epoch,
            batches: kafka_batch::split(batch)?,
            min_insync,
        };
        let is_behind = Cell::new(false);
        let check = || {
            // After a move to another core and back, `self.slot` has a log that no longer grows.
            let partition = &self.slot.partition;
            is_behind
                .set(partition.is_removed() || partition.status().log_end != after.offset || !self.continues(after));
            if is_behind.get() {
                Err(BrokerError::NotLeader)
            } else {
                Ok(())
            }
        };
        let request = AppendRequest::batches(append, Origin::Coordinator).only_if(check);
        let late = async {
            context.sleep(PATIENCE).await;
            Err(BrokerError::AcknowledgementTimeout)
        };
        let appended = match future::or(request.submit(self.replication), late).await {
            Err(_) if is_behind.get() => {
                return Ok(not_now(
                    "other changes are in progress, or wait for replicas that are down",
                ));
            }
            appended => appended?,
        };
        assert_eq!(
            appended.base_offset, after.offset,
            "the batch follows what its sender has read"
        );
        Ok(match appended.committed_within(&context.host, PATIENCE).await {
            Ok(()) => Response::Appended(End {
                offset: appended.end_offset,
                epoch: self.epoch,
            }),
            Err(error) => Response::Unconfirmed {
                reason: error.to_string(),
            },
        })
    }
}
