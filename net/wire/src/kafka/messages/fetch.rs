// @generated
//! Fetch, versions 4–18. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for FetchRequest {
    const KEY: Api = Api::Fetch;
    type Response = FetchResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct FetchRequest {
    /// From version 12.
    pub cluster_id: Option<ByteString>,
    /// Up to version 14.
    pub replica_id: i32,
    /// From version 15.
    pub replica_state: ReplicaState,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    /// From version 7.
    pub session_id: i32,
    /// From version 7.
    pub session_epoch: i32,
    pub topics: Vec<FetchTopic>,
    /// From version 7.
    pub forgotten_topics_data: Vec<ForgottenTopic>,
    /// From version 11.
    pub rack_id: ByteString,
}

impl Default for FetchRequest {
    fn default() -> Self {
        Self {
            cluster_id: Default::default(),
            replica_id: -1,
            replica_state: Default::default(),
            max_wait_ms: Default::default(),
            min_bytes: Default::default(),
            max_bytes: i32::MAX,
            isolation_level: Default::default(),
            session_id: Default::default(),
            session_epoch: -1,
            topics: Default::default(),
            forgotten_topics_data: Default::default(),
            rack_id: Default::default(),
        }
    }
}

impl Wire for FetchRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            cluster_id: Default::default(),
            replica_id: if version <= 14 { r.read()? } else { -1 },
            replica_state: Default::default(),
            max_wait_ms: r.read()?,
            min_bytes: r.read()?,
            max_bytes: r.read()?,
            isolation_level: r.read()?,
            session_id: if version >= 7 { r.read()? } else { Default::default() },
            session_epoch: if version >= 7 { r.read()? } else { -1 },
            topics: r.read()?,
            forgotten_topics_data: if version >= 7 { r.read()? } else { Default::default() },
            rack_id: if version >= 11 { r.read()? } else { Default::default() },
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 12 => it.cluster_id = r.read()?,
                1 if version >= 15 => it.replica_state = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 14 {
            self.replica_id.write(w)?;
        } else {
            absent("replica_id", self.replica_id == -1)?;
        }
        if version < 15 {
            absent("replica_state", self.replica_state == ReplicaState::default())?;
        }
        self.max_wait_ms.write(w)?;
        self.min_bytes.write(w)?;
        self.max_bytes.write(w)?;
        self.isolation_level.write(w)?;
        if version >= 7 {
            self.session_id.write(w)?;
        }
        if version >= 7 {
            self.session_epoch.write(w)?;
        }
        self.topics.write(w)?;
        if version >= 7 {
            self.forgotten_topics_data.write(w)?;
        } else {
            absent("forgotten_topics_data", self.forgotten_topics_data.is_empty())?;
        }
        if version >= 11 {
            self.rack_id.write(w)?;
        }
        w.tags(&[
            (0, version >= 12 && self.cluster_id.is_some(), &self.cluster_id),
            (
                1,
                version >= 15 && self.replica_state != ReplicaState::default(),
                &self.replica_state,
            ),
        ])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaState {
    pub replica_id: i32,
    pub replica_epoch: i64,
}

impl Default for ReplicaState {
    fn default() -> Self {
        Self {
            replica_id: -1,
            replica_epoch: -1,
        }
    }
}

impl Wire for ReplicaState {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            replica_id: r.read()?,
            replica_epoch: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.replica_id.write(w)?;
        self.replica_epoch.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct FetchTopic {
    /// Up to version 12.
    pub topic: ByteString,
    /// From version 13.
    pub topic_id: Uuid,
    pub partitions: Vec<FetchPartition>,
}

impl Wire for FetchTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topic: if version <= 12 { r.read()? } else { Default::default() },
            topic_id: if version >= 13 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 12 {
            self.topic.write(w)?;
        }
        if version >= 13 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct FetchPartition {
    pub partition: i32,
    /// From version 9.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// From version 12.
    pub last_fetched_epoch: i32,
    /// From version 5.
    pub log_start_offset: i64,
    pub partition_max_bytes: i32,
    /// From version 17.
    pub replica_directory_id: Uuid,
    /// From version 18.
    pub high_watermark: i64,
}

impl Default for FetchPartition {
    fn default() -> Self {
        Self {
            partition: Default::default(),
            current_leader_epoch: -1,
            fetch_offset: Default::default(),
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: Default::default(),
            replica_directory_id: Default::default(),
            high_watermark: i64::MAX,
        }
    }
}

impl Wire for FetchPartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            partition: r.read()?,
            current_leader_epoch: if version >= 9 { r.read()? } else { -1 },
            fetch_offset: r.read()?,
            last_fetched_epoch: if version >= 12 { r.read()? } else { -1 },
            log_start_offset: if version >= 5 { r.read()? } else { -1 },
            partition_max_bytes: r.read()?,
            replica_directory_id: Default::default(),
            high_watermark: i64::MAX,
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 17 => it.replica_directory_id = r.read()?,
                1 if version >= 18 => it.high_watermark = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.partition.write(w)?;
        if version >= 9 {
            self.current_leader_epoch.write(w)?;
        }
        self.fetch_offset.write(w)?;
        if version >= 12 {
            self.last_fetched_epoch.write(w)?;
        } else {
            absent("last_fetched_epoch", self.last_fetched_epoch == -1)?;
        }
        if version >= 5 {
            self.log_start_offset.write(w)?;
        }
        self.partition_max_bytes.write(w)?;
        w.tags(&[
            (
                0,
                version >= 17 && !self.replica_directory_id.is_nil(),
                &self.replica_directory_id,
            ),
            (
                1,
                version >= 18 && self.high_watermark != i64::MAX,
                &self.high_watermark,
            ),
        ])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ForgottenTopic {
    /// Up to version 12.
    pub topic: ByteString,
    /// From version 13.
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

impl Wire for ForgottenTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topic: if version <= 12 { r.read()? } else { Default::default() },
            topic_id: if version >= 13 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 12 {
            self.topic.write(w)?;
        }
        if version >= 13 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct FetchResponse {
    pub throttle_time_ms: i32,
    /// From version 7.
    pub error_code: i16,
    /// From version 7.
    pub session_id: i32,
    pub responses: Vec<FetchableTopicResponse>,
    /// From version 16.
    pub node_endpoints: Vec<NodeEndpoint>,
}

impl Wire for FetchResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            throttle_time_ms: r.read()?,
            error_code: if version >= 7 { r.read()? } else { Default::default() },
            session_id: if version >= 7 { r.read()? } else { Default::default() },
            responses: r.read()?,
            node_endpoints: Default::default(),
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 16 => it.node_endpoints = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.throttle_time_ms.write(w)?;
        if version >= 7 {
            w.error_code(self.error_code)?;
        }
        if version >= 7 {
            self.session_id.write(w)?;
        } else {
            absent("session_id", self.session_id == 0)?;
        }
        self.responses.write(w)?;
        if version < 16 {
            absent("node_endpoints", self.node_endpoints.is_empty())?;
        }
        w.tags(&[(
            0,
            version >= 16 && !self.node_endpoints.is_empty(),
            &self.node_endpoints,
        )])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct FetchableTopicResponse {
    /// Up to version 12.
    pub topic: ByteString,
    /// From version 13.
    pub topic_id: Uuid,
    pub partitions: Vec<PartitionData>,
}

impl Wire for FetchableTopicResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topic: if version <= 12 { r.read()? } else { Default::default() },
            topic_id: if version >= 13 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 12 {
            self.topic.write(w)?;
        }
        if version >= 13 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionData {
    pub partition_index: i32,
    pub error_code: i16,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// From version 5.
    pub log_start_offset: i64,
    /// From version 12.
    pub diverging_epoch: EpochEndOffset,
    /// From version 12.
    pub current_leader: LeaderIdAndEpoch,
    /// From version 12.
    pub snapshot_id: SnapshotId,
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// From version 11.
    pub preferred_read_replica: i32,
    pub records: Option<Bytes>,
}

impl Default for PartitionData {
    fn default() -> Self {
        Self {
            partition_index: Default::default(),
            error_code: Default::default(),
            high_watermark: Default::default(),
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: Default::default(),
            current_leader: Default::default(),
            snapshot_id: Default::default(),
            aborted_transactions: Some(Vec::new()),
            preferred_read_replica: -1,
            records: Some(Bytes::new()),
        }
    }
}

impl Wire for PartitionData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            partition_index: r.read()?,
            error_code: r.read()?,
            high_watermark: r.read()?,
            last_stable_offset: r.read()?,
            log_start_offset: if version >= 5 { r.read()? } else { -1 },
            diverging_epoch: Default::default(),
            current_leader: Default::default(),
            snapshot_id: Default::default(),
            aborted_transactions: r.read()?,
            preferred_read_replica: if version >= 11 { r.read()? } else { -1 },
            records: r.read()?,
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 12 => it.diverging_epoch = r.read()?,
                1 if version >= 12 => it.current_leader = r.read()?,
                2 if version >= 12 => it.snapshot_id = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.partition_index.write(w)?;
        w.error_code(self.error_code)?;
        self.high_watermark.write(w)?;
        self.last_stable_offset.write(w)?;
        if version >= 5 {
            self.log_start_offset.write(w)?;
        }
        if version < 12 {
            absent("diverging_epoch", self.diverging_epoch == EpochEndOffset::default())?;
        }
        if version < 12 {
            absent("current_leader", self.current_leader == LeaderIdAndEpoch::default())?;
        }
        if version < 12 {
            absent("snapshot_id", self.snapshot_id == SnapshotId::default())?;
        }
        self.aborted_transactions.write(w)?;
        if version >= 11 {
            self.preferred_read_replica.write(w)?;
        } else {
            absent("preferred_read_replica", self.preferred_read_replica == -1)?;
        }
        self.records.write(w)?;
        w.tags(&[
            (
                0,
                version >= 12 && self.diverging_epoch != EpochEndOffset::default(),
                &self.diverging_epoch,
            ),
            (
                1,
                version >= 12 && self.current_leader != LeaderIdAndEpoch::default(),
                &self.current_leader,
            ),
            (
                2,
                version >= 12 && self.snapshot_id != SnapshotId::default(),
                &self.snapshot_id,
            ),
        ])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct EpochEndOffset {
    pub epoch: i32,
    pub end_offset: i64,
}

impl Default for EpochEndOffset {
    fn default() -> Self {
        Self {
            epoch: -1,
            end_offset: -1,
        }
    }
}

impl Wire for EpochEndOffset {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            epoch: r.read()?,
            end_offset: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.epoch.write(w)?;
        self.end_offset.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LeaderIdAndEpoch {
    pub leader_id: i32,
    pub leader_epoch: i32,
}

impl Default for LeaderIdAndEpoch {
    fn default() -> Self {
        Self {
            leader_id: -1,
            leader_epoch: -1,
        }
    }
}

impl Wire for LeaderIdAndEpoch {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            leader_id: r.read()?,
            leader_epoch: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.leader_id.write(w)?;
        self.leader_epoch.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotId {
    pub end_offset: i64,
    pub epoch: i32,
}

impl Default for SnapshotId {
    fn default() -> Self {
        Self {
            end_offset: -1,
            epoch: -1,
        }
    }
}

impl Wire for SnapshotId {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            end_offset: r.read()?,
            epoch: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.end_offset.write(w)?;
        self.epoch.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

impl Wire for AbortedTransaction {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            producer_id: r.read()?,
            first_offset: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.producer_id.write(w)?;
        self.first_offset.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: ByteString,
    pub port: i32,
    pub rack: Option<ByteString>,
}

impl Wire for NodeEndpoint {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            node_id: r.read()?,
            host: r.read()?,
            port: r.read()?,
            rack: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.node_id.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        self.rack.write(w)?;
        w.tags(&[])
    }
}
