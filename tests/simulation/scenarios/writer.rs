//! A transactional producer, request by request, and what a `read_committed` consumer sees of it.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_broker::shard::topics::TRANSACTIONS_TOPIC;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AddOffsetsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest,
        add_partitions_to_txn::*, fetch::AbortedTransaction, txn_offset_commit::*,
    },
};
use millrace_records::fetched;
use uuid::Uuid;

use super::{
    Scene,
    steps::{first_partition, name_of, poll, to_leader},
};
use crate::{
    coordinator_faults::{OFFSETS, internal_topics},
    node::{self, TOPIC_NAME},
    plan::Plan,
    requests::{self, FETCH, OFFSET_FETCH},
};

/// The only partitions of the coordinators' topics.
pub(super) const TRANSACTION_LOG: PartitionKey = first_partition(Uuid::from_u128(10));
pub(super) const GROUP_LOG: PartitionKey = first_partition(OFFSETS);

pub(super) fn plan(seed: u64) -> Plan {
    let transactions = node::topic(TRANSACTION_LOG.topic, TRANSACTIONS_TOPIC, 1, &[]);
    Plan::new(seed).with(internal_topics(1, 1)).with(transactions)
}

/// The versions of the transaction protocol (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Protocol {
    V1,
    V2,
}

/// A transactional producer. A clone stays behind, as a delayed request does.
#[derive(Clone)]
pub(super) struct Writer {
    /// Its transactional id, and the group whose offsets it commits.
    pub(super) name: String,
    protocol: Protocol,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<PartitionKey, i32>,
}

impl Writer {
    pub(super) fn start(scene: &mut Scene, name: &str, protocol: Protocol, timeout_ms: i32) -> Self {
        let mut writer = Self {
            name: name.into(),
            protocol,
            id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
        };
        writer.init(scene, timeout_ms);
        writer
    }

    /// A producer that has an id asks for its next epoch (KIP-360).
    pub(super) fn init(&mut self, scene: &mut Scene, timeout_ms: i32) {
        self.try_init(scene, timeout_ms).expect("a producer id");
    }

    pub(super) fn try_init(&mut self, scene: &mut Scene, timeout_ms: i32) -> Result<(), ResponseError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name.as_str().into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: self.id,
            producer_epoch: self.epoch,
        };
        let response = to_leader(scene, TRANSACTION_LOG, (5, request), |r| r.error_code)?;
        (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        Ok(())
    }

    /// The version of a request whose last version under protocol 1 is `v1`.
    fn version(&self, v1: i16) -> i16 {
        v1 + i16::from(self.protocol == Protocol::V2)
    }

    /// Produces without AddPartitionsToTxn.
    pub(super) fn send(&mut self, scene: &mut Scene, key: PartitionKey, value: &str) -> Result<(), ResponseError> {
        let value = Some(Bytes::copy_from_slice(value.as_bytes()));
        let record = NewRecord {
            // A compacted topic needs keys.
            key: value.clone(),
            value,
            timestamp: scene.wire.now(),
        };
        let sequence = self.sequences.get(&key).copied().unwrap_or(0);
        let batch = kafka_batch::build_transactional(&[record], (self.id, self.epoch, sequence));
        let mut request = requests::produce([(key, batch)], 5_000);
        (request.topic_data[0].name, request.topic_data[0].topic_id) = (name_of(scene, key).into(), Uuid::nil());
        request.transactional_id = Some(self.name.as_str().into());
        to_leader(scene, key, (self.version(11), request), |r| {
            r.responses[0].partition_responses[0].error_code
        })?;
        self.sequences.insert(key, sequence + 1);
        Ok(())
    }

    pub(super) fn add_partition(&self, scene: &mut Scene, key: PartitionKey) -> Result<(), ResponseError> {
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.name.as_str().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![AddPartitionsToTxnTopic {
                name: name_of(scene, key).into(),
                partitions: vec![key.partition as i32],
            }],
        };
        to_leader(scene, TRANSACTION_LOG, (3, request), |r| {
            r.results[0].results_by_partition[0].partition_error_code
        })
        .map(drop)
    }

    pub(super) fn write(&mut self, scene: &mut Scene, key: PartitionKey, value: &str) -> Result<(), ResponseError> {
        if self.protocol == Protocol::V1 {
            self.add_partition(scene, key)?;
        }
        self.send(scene, key, value)
    }

    /// Commits an offset of the first partition in the transaction.
    pub(super) fn write_offset(&self, scene: &mut Scene, committed_offset: i64) -> Result<(), ResponseError> {
        let name = || self.name.as_str().into();
        if self.protocol == Protocol::V1 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: name(),
                producer_id: self.id,
                producer_epoch: self.epoch,
                group_id: name(),
            };
            to_leader(scene, TRANSACTION_LOG, (3, request), |r| r.error_code)?;
        }
        let partitions = vec![TxnOffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: name(),
            group_id: name(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC_NAME.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        to_leader(scene, GROUP_LOG, (self.version(4), request), |r| {
            r.topics[0].partitions[0].error_code
        })
        .map(drop)
    }

    fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.name.as_str().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    /// Sends one EndTxn to a node, and does not retry.
    pub(super) fn commit_once(&self, scene: &mut Scene, node: usize) -> Result<(), ResponseError> {
        requests::result(scene.request(node, self.version(4), self.end_request(true)).error_code)
    }

    pub(super) fn end(&mut self, scene: &mut Scene, committed: bool) -> Result<(), ResponseError> {
        let request = self.end_request(committed);
        let response = to_leader(scene, TRANSACTION_LOG, (self.version(4), request), |r| r.error_code)?;
        if self.protocol == Protocol::V2 {
            (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }

    /// The state that DescribeTransactions gives.
    pub(super) fn state(&self, scene: &mut Scene) -> Result<String, ResponseError> {
        let transactional_ids = vec![self.name.as_str().into()];
        let request = DescribeTransactionsRequest { transactional_ids };
        let response = to_leader(scene, TRANSACTION_LOG, (0, request), |r| {
            r.transaction_states[0].error_code
        })?;
        Ok(response.transaction_states[0].transaction_state.to_string())
    }

    /// The stable offset of its group; -1 if the group has none.
    pub(super) fn offset(&self, scene: &mut Scene) -> Result<i64, ResponseError> {
        let mut request = requests::fetch_offsets(&self.name, &[TOPIC_NAME], 0);
        request.require_stable = true;
        let response = to_leader(scene, GROUP_LOG, (OFFSET_FETCH, request), |r| r.error_code)?;
        let partition = &response.topics[0].partitions[0];
        requests::result(partition.error_code).map(|()| partition.committed_offset)
    }
}

/// The committed values of a partition, its high watermark and its last stable offset.
pub(super) fn read_committed(scene: &mut Scene, key: PartitionKey) -> (Vec<Bytes>, i64, i64) {
    let (mut values, mut next) = (Vec::new(), 0);
    loop {
        let mut request = requests::fetch(key, LeaderEpoch::NONE, Offset(next), 1 << 20);
        request.isolation_level = 1;
        let response = to_leader(scene, key, (FETCH, request), |r| {
            r.responses[0].partitions[0].error_code
        });
        let data = requests::fetched(response.expect("a fetch")).expect("a partition");
        let batches = data.records.unwrap_or_default();
        let end = fetched::next_offset(&batches).filter(|end| *end < data.last_stable_offset);
        values.extend(committed_values(batches, data.aborted_transactions.unwrap_or_default()));
        match end {
            Some(end) => next = end,
            None => return (values, data.high_watermark, data.last_stable_offset),
        }
    }
}

fn committed_values(mut batches: Bytes, mut aborted: Vec<AbortedTransaction>) -> Vec<Bytes> {
    let mut values = Vec::new();
    while let Some((base, info, mut records)) = fetched::take_batch(&mut batches).expect("valid batches") {
        let within = aborted
            .iter()
            .position(|a| a.producer_id == info.producer_id && a.first_offset <= base);
        match within {
            Some(index) if info.is_control() => drop(aborted.remove(index)),
            // Each batch has one record, or none after compaction.
            None if !info.is_control() && !records.is_empty() => {
                let (_, record, _) = fetched::read_record(&mut records, usize::MAX).expect("a valid record");
                values.extend(record.value);
            }
            _ => {}
        }
    }
    values
}

/// The committed values, once the partition has records and no open transaction.
pub(super) fn settled(scene: &mut Scene, key: PartitionKey) -> Vec<Bytes> {
    poll(scene, "no transaction is open", |scene| {
        let (_, high_watermark, last_stable_offset) = read_committed(scene, key);
        high_watermark > 0 && high_watermark == last_stable_offset
    });
    read_committed(scene, key).0
}
